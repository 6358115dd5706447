//! What the files of a server say when a router starts.

use std::fs::{self, File, OpenOptions};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use tracing::{error, warn};

use super::super::record::{self, Next, Record};
use super::segments::Segments;
use super::{SpoolError, at};

/// What the files said of one server.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Its address. In format 1 its pool and its name in that, with a zero byte between.
    pub server: String,
    /// Where the files are.
    pub folder: PathBuf,
    /// Sequence, since when, key; oldest first.
    pub enqueued: Vec<(u64, u64, Box<[u8]>)>,
    /// The highest sequence ever used.
    pub last_sequence: u64,
    /// A segment is damaged: what it held is unknown.
    pub damaged: bool,
}

impl Recovered {
    /// The pool and the server's name in it, if the files have format 1.
    pub(crate) fn named_in_format_1(&self) -> Option<(&str, &str)> {
        self.server.split_once('\0')
    }
}

fn number_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_suffix(".debt")?.parse().ok()
}

/// The files of one server, oldest first.
fn numbered_files(folder: &Path) -> Result<Vec<(u64, PathBuf)>, SpoolError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(at(folder))? {
        let path = entry.map_err(at(folder))?.path();
        if let Some(number) = number_of(&path) {
            files.push((number, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}

pub(super) fn load_replica(folder: &Path) -> Result<Option<(Recovered, Segments)>, SpoolError> {
    let files = numbered_files(folder)?;
    let last = files.len().saturating_sub(1);
    let mut recovered = Recovered::default();
    let mut known = None;
    let mut full = Vec::new();
    let mut replayed = 0;
    for (index, (_, path)) in files.iter().enumerate() {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|mut file| file.read_to_end(&mut bytes))
            .map_err(at(path))?;
        let mut used = 0;
        let mut highest = 0;
        loop {
            match record::next(&bytes[used..]) {
                Next::End => break,
                Next::Broken if index == last && record::is_torn(&bytes[used..]) => {
                    warn!(path = %path.display(), at = used, bytes = bytes.len() - used, "a file in the --state folder has an incomplete last record: the record is removed");
                    let cut = OpenOptions::new().write(true).open(path);
                    cut.and_then(|file| file.set_len(used as u64)).map_err(at(path))?;
                    break;
                }
                Next::Broken => {
                    error!(path = %path.display(), at = used, "a file in the --state folder is damaged: the server will be emptied, because it may have missed any delete");
                    recovered.damaged = true;
                    break;
                }
                Next::Record { record, length } => {
                    used += length;
                    match record {
                        Record::Of { replica } => known = Some(String::from_utf8_lossy(replica).into_owned()),
                        Record::Enqueued {
                            sequence,
                            since_unix,
                            key,
                        } => {
                            highest = sequence;
                            recovered.last_sequence = recovered.last_sequence.max(sequence);
                            recovered.enqueued.push((sequence, since_unix, key.into()));
                        }
                        Record::Replayed { sequence } => replayed = replayed.max(sequence),
                        Record::Removed { .. } => {}
                    }
                }
            }
        }
        full.push((highest, path.clone()));
    }
    let Some(server) = known else {
        // Nothing whole in it: nothing was ever acknowledged from it.
        for (_, path) in files {
            fs::remove_file(&path).map_err(at(&path))?;
        }
        return Ok(None);
    };
    recovered.enqueued.retain(|(sequence, ..)| *sequence > replayed);
    recovered.last_sequence = recovered.last_sequence.max(replayed);
    let next = files.last().map_or(1, |(number, _)| number + 1);
    let mut segments = Segments::new(folder.to_owned(), &server).found(full, next);
    recovered.server = server;
    folder.clone_into(&mut recovered.folder);
    if !recovered.damaged {
        segments.replayed(replayed);
    }
    Ok(Some((recovered, segments)))
}

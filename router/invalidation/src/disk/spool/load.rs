//! Loads each server's saved pending deletes when a router starts.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use host::disk::Files;
use tracing::{error, warn};

use super::segments::{Segment, Segments};
use super::{SpoolError, at, if_possible};
use crate::disk::record::{self, Next, Record};

/// The pending deletes of one server, as loaded from the state directory.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// The server's address. In the old format 1, it is the pool name and the server name, separated by a zero
    /// byte.
    pub server: String,
    /// The directory with this server's files of pending deletes.
    pub directory: PathBuf,
    /// The pending deletes as sequence number, Unix time of creation and key, oldest first.
    pub enqueued: Vec<(u64, u64, Box<[u8]>)>,
    /// The highest sequence number ever given to a pending delete of this server.
    pub last_sequence: u64,
    /// Whether one of the server's files is damaged, so that some pending deletes may be lost.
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
fn numbered_files(disk: &dyn Files, directory: &Path) -> Result<Vec<(u64, PathBuf)>, SpoolError> {
    let paths = match disk.list(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotADirectory | ErrorKind::NotFound) => Vec::new(),
        paths => paths.map_err(at(directory))?,
    };
    let mut files: Vec<_> = paths
        .into_iter()
        .filter_map(|path| Some((number_of(&path)?, path)))
        .collect();
    files.sort_unstable();
    Ok(files)
}

pub(super) fn load_server(
    disk: &dyn Files,
    directory: &Path,
) -> Result<Option<(Recovered, Segments)>, SpoolError> {
    let files = numbered_files(disk, directory)?;
    let last = files.len().saturating_sub(1);
    let mut recovered = Recovered::default();
    let mut known = None;
    let mut full = Vec::new();
    let mut replayed = 0;
    for (index, (_, path)) in files.iter().enumerate() {
        let bytes = disk.read(path).map_err(at(path))?;
        let mut used = 0;
        let mut highest = 0;
        loop {
            match record::next(&bytes[used..]) {
                Next::End => break,
                Next::Broken if index == last && record::is_torn(&bytes[used..]) => {
                    warn!(path = %path.display(), at = used, bytes = bytes.len() - used, "a file in the --state directory has an incomplete last record: the record is removed");
                    if_possible(disk.truncate(path, used as u64)).map_err(at(path))?;
                    break;
                }
                Next::Broken => {
                    error!(path = %path.display(), at = used, "a file in the --state directory is damaged: the server will be emptied, because it may have missed any delete");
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
                            highest = highest.max(sequence);
                            recovered.last_sequence = recovered.last_sequence.max(sequence);
                            recovered.enqueued.push((sequence, since_unix, key.into()));
                        }
                        Record::Replayed { sequence } => replayed = replayed.max(sequence),
                        Record::Removed { .. } => {}
                    }
                }
            }
        }
        let path = path.clone();
        let length = used as u64;
        full.push(Segment {
            path,
            length,
            highest,
        });
    }
    let Some(server) = known else {
        // The files hold no complete record, so no acknowledged delete is lost by removing them.
        for (_, path) in files {
            if_possible(disk.remove(&path)).map_err(at(&path))?;
        }
        return Ok(None);
    };
    recovered.enqueued.retain(|(sequence, ..)| *sequence > replayed);
    // Sort by sequence number, because a pending delete whose first save failed comes after newer ones in the
    // file.
    recovered.enqueued.sort_by_key(|(sequence, ..)| *sequence);
    recovered.enqueued.dedup_by_key(|(sequence, ..)| *sequence);
    recovered.last_sequence = recovered.last_sequence.max(replayed);
    let next = files.last().map_or(1, |(number, _)| number + 1);
    let mut segments = Segments::new(directory.to_owned(), &server).found(full, next);
    recovered.server = server;
    directory.clone_into(&mut recovered.directory);
    if !recovered.damaged {
        segments.replayed(disk, replayed);
    }
    Ok(Some((recovered, segments)))
}

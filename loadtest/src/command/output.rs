//! Decides whether a command may write the file that an option names. The check comes before the command's work.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::refuse;
use crate::exit::Exit;
use crate::workload::trace::HEADER;

/// The first bytes of a file, which show what it holds.
const START_BYTES: u64 = 64;

/// What an option writes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    Json,
    Page,
    Recording,
    Trace,
}

impl Content {
    /// Whether an existing file is of this kind. Traces and recordings share their extension, so their columns decide.
    fn is_in(self, path: &Path, start: &str) -> bool {
        let is_named = |extension: &str| {
            path.extension()
                .is_some_and(|own| own.eq_ignore_ascii_case(extension))
        };
        match self {
            Self::Json => is_named("json") || start.starts_with('{'),
            Self::Page => is_named("html") || start.starts_with("<!doctype html>"),
            Self::Recording => start.starts_with(HEADER.trim_end()),
            Self::Trace => start.replace("value_size", "size").starts_with(HEADER),
        }
    }

    const fn words(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::Page => "a web page",
            Self::Recording => "a recording",
            Self::Trace => "a converted trace",
        }
    }

    /// Whether `path` is a file that holds something else. A pipe or a device is not read.
    pub(super) fn would_destroy(self, path: &Path) -> bool {
        let mut start = Vec::new();
        path.is_file()
            && File::open(path)
                .and_then(|file| file.take(START_BYTES).read_to_end(&mut start))
                .is_ok()
            && !start.trim_ascii().is_empty()
            && !self.is_in(path, &String::from_utf8_lossy(&start))
    }
}

/// Refuses an output that is one of the command's `inputs` under any name, or that holds something else.
pub(super) fn check(option: &str, path: &Path, content: Content, inputs: &[&Path]) -> Result<(), Exit> {
    let identity = |path: &Path| {
        let file = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some((file.dev(), file.ino()))
    };
    // The directory of a run stands for its result.
    let mut inputs = inputs
        .iter()
        .filter_map(|input| identity(input).or_else(|| identity(&input.join("run.json"))));
    let why = match () {
        () if path.is_dir() => "this is a directory".to_owned(),
        () if inputs.any(|input| Some(input) == identity(path)) => "the command reads this file".to_owned(),
        () if content.would_destroy(path) => format!("this file exists, and is not {}", content.words()),
        () => return Ok(()),
    };
    Err(refuse(
        &format!("{option} {}: {why}. Name another file", path.display()),
        Exit::BadInput,
    ))
}

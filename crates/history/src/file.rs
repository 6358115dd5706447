//! Saves a history to a file and loads it again, so that it survives a restart.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use atomic_file::Survives;

use crate::History;

/// Name of the file in the folder of `--persist` or `--state`.
const NAME: &str = "history";
/// The maximum size of a history file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Loads the history of metrics from this folder. Returns `None` if there is no file.
///
/// # Errors
/// Fails if the file cannot be read, or is damaged.
pub fn load(folder: &Path) -> io::Result<Option<History>> {
    let file = match File::open(folder.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    History::from_bytes(&bytes).map(Some).map_err(io::Error::other)
}

/// Atomically replaces the history file in this folder.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save(folder: &Path, history: &History) -> io::Result<()> {
    atomic_file::replace(&folder.join(NAME), &history.to_bytes(), Survives::ProcessCrash)
}

//! Saves a history to a file and loads it again, so that it survives a restart.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use atomic_file::Survives;

use crate::History;
use crate::cluster::ClusterHistory;
use crate::image::Damaged;

/// Name of the file in the directory of `--persist` or `--state`.
const NAME: &str = "history";
const CLUSTER_NAME: &str = "cluster-history";
/// The maximum size of a history file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Loads the history of metrics from this directory. Returns `None` if there is no file.
///
/// # Errors
/// Fails if the file cannot be read, or is damaged.
pub fn load(directory: &Path) -> io::Result<Option<History>> {
    read(&directory.join(NAME), History::from_bytes)
}

/// Like [`load`], for the history of the whole cluster.
///
/// # Errors
/// Fails if the file cannot be read, or is damaged.
pub fn load_cluster(directory: &Path) -> io::Result<Option<ClusterHistory>> {
    read(&directory.join(CLUSTER_NAME), ClusterHistory::from_bytes)
}

fn read<T>(path: &Path, parse: fn(&[u8]) -> Result<T, Damaged>) -> io::Result<Option<T>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    parse(&bytes).map(Some).map_err(io::Error::other)
}

/// Atomically replaces the history file in this directory.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save(directory: &Path, history: &History) -> io::Result<()> {
    atomic_file::replace(&directory.join(NAME), &history.to_bytes(), Survives::ProcessCrash)
}

/// Like [`save`], for the history of the whole cluster.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save_cluster(directory: &Path, history: &ClusterHistory) -> io::Result<()> {
    atomic_file::replace(
        &directory.join(CLUSTER_NAME),
        &history.to_bytes(),
        Survives::ProcessCrash,
    )
}

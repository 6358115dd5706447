//! A member's state directory.
//!
//! | name | content |
//! |---|---|
//! | `member.json` | [`Saved`] |
//! | `router/` | the router's state, in a cluster |
//! | `alone/` | the same, without `--join` |

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use atomic_file::Survives;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::place::Place;

const FILE: &str = "member.json";
const FORMAT: u32 = 1;

/// What a member knows of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Saved {
    format: u32,
    pub id: String,
    /// The admin address of its last start.
    pub admin: SocketAddr,
    /// The `--join` of its last start, without the machines of other clusters. It is empty for a machine that is alone.
    pub join: Vec<String>,
    /// The id of its cluster, once it has one.
    pub cluster: Option<String>,
    /// `None` if its server has never been in the pool.
    pub place: Option<Place>,
}

impl Saved {
    pub(crate) fn new(admin: SocketAddr, join: Vec<String>) -> Self {
        Self {
            format: FORMAT,
            id: new_id(),
            admin,
            join,
            cluster: None,
            place: None,
        }
    }
}

pub(crate) fn new_id() -> String {
    format!("{:016x}", host::random::u64())
}

/// The state directory, which is locked until this is dropped.
#[derive(Debug)]
pub(crate) struct StateDirectory {
    path: PathBuf,
    _lock: File,
}

impl StateDirectory {
    /// Creates the directory if it is missing.
    pub(crate) fn lock(path: &Path) -> Result<Self, Error> {
        let refused = |why: &dyn std::fmt::Display| {
            Error::Refused(format!("the state directory {}: {why}", path.display()))
        };
        let unusable = |error: io::Error| refused(&format!("{error}; name another one with --state"));
        (DirBuilder::new().recursive(true).mode(0o700).create(path)).map_err(unusable)?;
        let lock = File::open(path).map_err(unusable)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.canonicalize().map_err(unusable)?,
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(refused(
                &"another `hearth serve` is using it; stop that one, or give each its own --state",
            )),
            Err(TryLockError::Error(error)) => Err(unusable(error)),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The router's own directory.
    pub(crate) fn of_router(&self, join: &[String]) -> PathBuf {
        self.path.join(if join.is_empty() { "alone" } else { "router" })
    }

    /// Deletes what the router has saved while the member had this `join`.
    pub(crate) fn forget_router(&self, join: &[String]) -> io::Result<()> {
        match fs::remove_dir_all(self.of_router(join)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// `None` at the first start.
    pub(crate) fn read(&self) -> Result<Option<Saved>, Error> {
        let path = self.path.join(FILE);
        let refused = |why: String| Error::Refused(format!("{}: {why}", path.display()));
        let damaged = |error: serde_json::Error| {
            refused(format!(
                "the file is damaged ({error}); delete it, and this machine counts as reinstalled"
            ))
        };
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| refused(error.to_string()))?,
        };
        let document: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged)?;
        match document["format"]
            .as_u64()
            .filter(|format| *format > FORMAT.into())
        {
            Some(format) => Err(refused(format!(
                "a later release has written format {format}; start that release, or empty the directory"
            ))),
            None => serde_json::from_value(document).map(Some).map_err(damaged),
        }
    }

    pub(crate) fn write(&self, saved: &Saved) -> io::Result<()> {
        let bytes = serde_json::to_vec_pretty(saved)?;
        atomic_file::replace(&self.path.join(FILE), &bytes, Survives::PowerFailure)
    }
}

#[cfg(test)]
mod tests {
    use super::{FILE, StateDirectory};

    const STORED: &str = include_str!("../../tests/stored/member-1/member.json");

    #[test]
    fn the_stored_format_opens_and_other_files_are_refused_with_a_fix() {
        let folder = tempfile::tempdir().unwrap();
        let state = StateDirectory::lock(folder.path()).unwrap();
        assert_eq!(state.read().unwrap(), None);
        let read = |text: &str| {
            std::fs::write(folder.path().join(FILE), text).unwrap();
            state.read().map_err(|error| error.to_string())
        };
        let saved = read(STORED).unwrap().unwrap();
        assert_eq!(saved.place.as_ref().unwrap().name, "web2");
        assert!(saved.cluster.is_some() && saved.join.len() == 3);
        assert!(read(&STORED[..20]).unwrap_err().contains("delete it"));
        assert!(read(r#"{"format": 2}"#).unwrap_err().contains("later release"));
        state.write(&saved).unwrap();
        assert_eq!(state.read().unwrap(), Some(saved));
        let second = StateDirectory::lock(folder.path()).unwrap_err().to_string();
        assert!(second.contains("another `hearth serve`"), "{second}");
    }
}

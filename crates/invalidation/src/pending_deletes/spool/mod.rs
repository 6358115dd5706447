//! The spool: invalidations as files, one folder per server, append-only segments. Blocking; called by one thread.
//!
//! ```text
//! DIR/lock  DIR/router-id  DIR/10.0.0.1.11211.5d2c8f01/00000001.debt  00000002.debt …
//! ```
//! A segment whose invalidations are all replayed is removed. A crash can tear only the end of the newest segment: it is cut off.
//! Damage anywhere else means that nobody knows what was pending, so everything is pending for the server.

mod load;
mod segments;
#[cfg(test)]
mod tests;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use atomic_file::Survives;
pub use load::Recovered;

use load::load_replica;
pub use segments::Segments;

/// The folder, locked by this process.
#[derive(Debug)]
pub struct Spool {
    folder: PathBuf,
    sync: SyncPolicy,
    _lock: File,
}

/// Why a spool cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error("spool {path}: another router uses it")]
    Locked { path: PathBuf },
    /// As with the volume of a container whose image ran as another user.
    #[error(
        "spool {path}: it belongs to user {owner}, and the router runs as user {user}: start the router as user {owner} (a container: --user \
         {owner}:{group}), or give it the folder (chown -R {user} FOLDER)"
    )]
    Denied {
        path: PathBuf,
        owner: u32,
        group: u32,
        user: u32,
    },
    #[error("spool {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

impl SpoolError {
    /// Whether the same call can succeed later, without a change by the operator.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Locked { .. })
    }
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> SpoolError {
    let path = path.to_owned();
    move |source| {
        let user = rustix::process::geteuid().as_raw();
        // Of a file that may not be seen, the folder is known.
        let found = path.ancestors().find_map(|path| fs::metadata(path).ok());
        match found.filter(|found| source.kind() == io::ErrorKind::PermissionDenied && found.uid() != user) {
            Some(found) => SpoolError::Denied {
                path,
                owner: found.uid(),
                group: found.gid(),
                user,
            },
            None => SpoolError::Io { path, source },
        }
    }
}

impl Spool {
    /// Opens `folder`, made if it is not there.
    pub fn open(folder: &Path, sync: SyncPolicy) -> Result<Self, SpoolError> {
        fs::create_dir_all(folder).map_err(at(folder))?;
        let path = folder.join("lock");
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(at(&path))?;
        match rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => {
                return Err(SpoolError::Locked {
                    path: folder.to_owned(),
                });
            }
            Err(error) => return Err(at(&path)(error.into())),
        }
        Ok(Self {
            folder: folder.to_owned(),
            sync,
            _lock: lock,
        })
    }

    /// The name by which other routers know this one: drawn once, kept with the invalidations.
    pub fn router_id(&self, unwritten: u64) -> Result<String, SpoolError> {
        let path = self.folder.join("router-id");
        match fs::read_to_string(&path) {
            Ok(id) if id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => Ok(id),
            Ok(_) => self.write_id(&path, unwritten),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.write_id(&path, unwritten),
            Err(error) => Err(at(&path)(error)),
        }
    }

    fn write_id(&self, path: &Path, unwritten: u64) -> Result<String, SpoolError> {
        let id = format!("{unwritten:016x}");
        atomic_file::replace(path, id.as_bytes(), Survives::ProcessCrash).map_err(at(path))?;
        Ok(id)
    }

    /// Reads all that is pending. Torn ends are cut off.
    pub fn load(&self) -> Result<Vec<(Recovered, Segments)>, SpoolError> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.folder).map_err(at(&self.folder))? {
            let path = entry.map_err(at(&self.folder))?.path();
            if path.is_dir()
                && let Some(found) = load_replica(&path)?
            {
                all.push(found);
            }
        }
        Ok(all)
    }

    /// The files of a server that has none yet.
    pub(crate) fn segments(&self, server: &str) -> Segments {
        Segments::new(self.folder.join(folder_name(server)), server)
    }

    pub const fn syncs(&self) -> bool {
        matches!(self.sync, SyncPolicy::Each)
    }
}

/// A name that any file system takes, and that no other server has.
pub(crate) fn folder_name(server: &str) -> String {
    let plain: String = server
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '-' {
                c
            } else {
                '.'
            }
        })
        .take(100)
        .collect();
    format!("{plain}.{:08x}", crc32fast::hash(server.as_bytes()))
}

/// When pending deletes are forced to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SyncPolicy {
    /// Within seconds. They survive a crash of the router, but not a power failure.
    Off,
    /// Before the client gets its reply. They survive a power failure too.
    Each,
}

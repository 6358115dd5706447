//! The files of the pending deletes: one directory for each server, with append-only segments. Its functions block.
//!
//! ```text
//! DIR/lock  DIR/router-id  DIR/former-ids  DIR/10.0.0.1.11211.5d2c8f01/00000001.debt  00000002.debt …
//! ```
//! A segment file is removed when all its deletes are applied. A crash can leave only the end of the newest
//! segment incomplete, and that end is cut off. After damage anywhere else, the pending deletes are unknown,
//! so the server is emptied.

mod load;
mod segments;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use host::disk::{Files, Survives, takes_no_writes};

pub(crate) use load::Recovered;
use load::load_server;
pub(crate) use segments::Segments;

const FORMER_IDS_FILE: &str = "former-ids";
/// Only a router that keeps moving without reaching its coordinator collects many.
const FORMER_IDS_MAX: usize = 4096;

/// The state directory in which pending deletes are saved, locked by this process.
#[derive(Debug)]
pub(crate) struct Spool {
    pub directory: PathBuf,
    /// `None` while the disk has no room for the directory or its lock file.
    lock: Option<Box<dyn Any + Send + Sync>>,
    /// The router's id, until it is saved.
    unsaved_id: Option<String>,
    /// The ids that the directory had in other places, oldest first, until the router has succeeded them.
    pub former_ids: Vec<String>,
}

fn is_id(id: &[u8]) -> bool {
    id.len() == 16 && id.iter().all(u8::is_ascii_hexdigit)
}

/// Why the directory of saved pending deletes (the spool) cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error("spool {path}: another router uses it")]
    Locked { path: PathBuf },
    /// The directory belongs to another user, for example a container volume written by an image that ran as
    /// that user.
    #[error(
        "spool {path}: it belongs to user {owner}, and the router runs as user {user}: start the router as user {owner} (a container: --user \
         {owner}:{group}), or give it the directory (chown -R {user} DIR)"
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

pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> SpoolError {
    let path = path.to_owned();
    move |source| {
        let user = rustix::process::geteuid().as_raw();
        // If the file's metadata cannot be read, use that of its directory.
        let found = if source.kind() == io::ErrorKind::PermissionDenied {
            path.ancestors().find_map(|path| path.metadata().ok())
        } else {
            None
        };
        match found.filter(|found| found.uid() != user) {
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

/// Accepts the failure of a write that the start can do without, if the disk is full or read-only.
pub(crate) fn if_possible(written: io::Result<()>) -> io::Result<()> {
    written.or_else(|error| {
        if takes_no_writes(&error) {
            Ok(())
        } else {
            Err(error)
        }
    })
}

impl Spool {
    /// Opens and locks `directory`. Creates it if it does not exist. A full or read-only disk is no error.
    pub(crate) fn open(files: &dyn Files, directory: &Path) -> Result<Self, SpoolError> {
        let path = directory.join("lock");
        let created = files.create_folder(directory).map_err(|error| (directory, error));
        let lock = match created.and_then(|()| files.lock(&path).map_err(|error| (&*path, error))) {
            Ok(lock) => Some(lock),
            Err((_, error)) if takes_no_writes(&error) => None,
            Err((_, error)) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(SpoolError::Locked {
                    path: directory.to_owned(),
                });
            }
            Err((path, error)) => return Err(at(path)(error)),
        };
        Ok(Self {
            directory: directory.to_owned(),
            lock,
            unsaved_id: None,
            former_ids: Vec::new(),
        })
    }

    /// Returns the id by which other routers know this one. The first start saves the random id `drawn`.
    pub(crate) fn router_id(&mut self, files: &dyn Files, drawn: u64) -> Result<String, SpoolError> {
        let path = self.directory.join("router-id");
        match files.read(&path) {
            Ok(id) if is_id(&id) => {
                return Ok(String::from_utf8_lossy(&id).into_owned());
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(at(&path)(error)),
            _ => {}
        }
        let id = format!("{drawn:016x}");
        self.unsaved_id = Some(id.clone());
        if_possible(self.complete(files)).map_err(at(&path))?;
        Ok(id)
    }

    /// Notes the place in which the directory is used. If that was another one, the directory may be a copy whose original
    /// runs, so it gets a new id, which is returned. Its `present` one becomes a former id.
    pub(crate) fn move_to(
        &mut self,
        files: &dyn Files,
        home: &str,
        present: &str,
    ) -> Result<Option<String>, SpoolError> {
        let path = self.directory.join(FORMER_IDS_FILE);
        let former = match files.read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            former => former.map_err(at(&path))?,
        };
        let former = String::from_utf8_lossy(&former);
        let former = former.lines().filter(|id| {
            is_id(id.as_bytes()) && *id != present && !host::without(host::Rule::FormerIdsAreSaved)
        });
        self.former_ids = former.take(FORMER_IDS_MAX - 1).map(str::to_owned).collect();

        let path = self.directory.join("router-home");
        let id = match files.read(&path) {
            Ok(before) if before == home.as_bytes() => return Ok(None),
            Ok(_) => Some(format!("{:016x}", host::random::u64())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(at(&path)(error)),
        };
        self.former_ids.extend(id.is_some().then(|| present.to_owned()));
        self.unsaved_id = id.clone().or(self.unsaved_id.take());
        let written = (self.complete(files))
            .and_then(|()| files.replace(&path, home.as_bytes(), Survives::PowerFailure));
        if_possible(written).map_err(at(&path))?;
        Ok(id)
    }

    /// Drops a former id. If that is not saved, the next start only looks for its router again.
    pub(crate) fn forget(&mut self, files: &dyn Files, former: &str) {
        self.former_ids.retain(|id| id != former);
        let _is_full = self.save_former_ids(files);
    }

    fn save_former_ids(&self, files: &dyn Files) -> io::Result<()> {
        let lines = String::from_iter(self.former_ids.iter().flat_map(|id| [id, "\n"]));
        files.replace(
            &self.directory.join(FORMER_IDS_FILE),
            lines.as_bytes(),
            Survives::PowerFailure,
        )
    }

    /// Makes the writes for which the disk had no room at the start. Nothing else may be saved before them.
    pub(crate) fn complete(&mut self, files: &dyn Files) -> io::Result<()> {
        if self.lock.is_none() {
            files.create_folder(&self.directory)?;
            self.lock = Some(files.lock(&self.directory.join("lock"))?);
        }
        if let Some(id) = &self.unsaved_id {
            if !self.former_ids.is_empty() {
                self.save_former_ids(files)?;
            }
            files.replace(
                &self.directory.join("router-id"),
                id.as_bytes(),
                Survives::PowerFailure,
            )?;
            self.unsaved_id = None;
        }
        Ok(())
    }

    /// Reads all pending deletes, and cuts off torn ends.
    pub(crate) fn load(&self, files: &dyn Files) -> Result<Vec<(Recovered, Segments)>, SpoolError> {
        let paths = match files.list(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            paths => paths.map_err(at(&self.directory))?,
        };
        let mut all = Vec::new();
        for path in paths {
            all.extend(load_server(files, &path)?);
        }
        Ok(all)
    }

    /// The files of a server that has none yet.
    pub(crate) fn segments(&self, server: &str) -> Segments {
        Segments::new(self.directory.join(directory_name(server)), server)
    }
}

/// Returns the name of a server's directory. It is valid on any file system, and a checksum keeps it distinct
/// from other servers' names.
pub(crate) fn directory_name(server: &str) -> String {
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

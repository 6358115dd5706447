//! The file of a router's own store. It is replaced atomically, so a crash leaves the old or the new version.
//! A checksum in the first line detects corruption.

use std::io;
use std::path::{Path, PathBuf};

use host::disk::{Disk, Files, Survives};
use tracing::warn;

use super::table::Table;

/// The start of the store file's first line. The CRC-32 of the rest of the file follows it.
const HEAD: &str = "hearth coordination store 1 ";

#[derive(Debug, Clone)]
pub(super) struct File(PathBuf, Disk);

impl File {
    pub(super) fn in_directory(disk: &Disk, directory: &Path) -> Self {
        Self(directory.join("coordination.store"), disk.clone())
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) const fn disk(&self) -> &Disk {
        &self.1
    }

    /// Loads the table. `None` if the file is missing or corrupt.
    pub(super) fn read(&self) -> Option<Table> {
        let read = || -> io::Result<Table> {
            let text = String::from_utf8_lossy(&self.1.files().read(&self.0)?).into_owned();
            let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the file is damaged");
            let (head, body) = text.split_once('\n').ok_or_else(damaged)?;
            if head != header(body) {
                return Err(damaged());
            }
            Ok(serde_json::from_str(body)?)
        };
        match read() {
            Ok(table) => Some(table),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let path = self.0.display();
                warn!(%path, %error, "the coordinator starts without saved data: stale values are deleted from all servers before they get new keys");
                None
            }
        }
    }

    pub(super) fn write(&self, files: &dyn Files, table: &Table) -> io::Result<()> {
        let body = serde_json::to_string(table)?;
        let text = format!("{}\n{body}", header(&body));
        files.replace(&self.0, text.as_bytes(), Survives::PowerFailure)
    }
}

fn header(body: &str) -> String {
    format!("{HEAD}{:08x}", crc32fast::hash(body.as_bytes()))
}

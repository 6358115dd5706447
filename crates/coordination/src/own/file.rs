//! The file that a store is kept in: replaced as a whole, so that whatever ends the router leaves the old one or the new
//! one; and a checksum in its first line, in case the disk thinks otherwise.

use std::path::{Path, PathBuf};
use std::{fs, io};

use atomic_file::Survives;
use tracing::warn;

use super::table::Table;

/// The first line: this, and the CRC-32 of what follows.
const HEAD: &str = "hearth coordination store 1 ";

#[derive(Debug)]
pub(super) struct File(PathBuf);

impl File {
    pub(super) fn in_folder(folder: &Path) -> Self {
        Self(folder.join("coordination.store"))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// None if there is no file, or none that can be believed.
    pub(super) fn read(&self) -> Option<Table> {
        let read = || -> io::Result<Table> {
            let text = fs::read_to_string(&self.0)?;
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
                warn!(%path, %error, "the coordinator starts without saved data: old values are deleted from all servers before they get new keys");
                None
            }
        }
    }

    pub(super) fn write(&self, table: &Table) -> io::Result<()> {
        let body = serde_json::to_string(table)?;
        let text = format!("{}\n{body}", header(&body));
        atomic_file::replace(&self.0, text.as_bytes(), Survives::PowerFailure)
    }
}

fn header(body: &str) -> String {
    format!("{HEAD}{:08x}", crc32fast::hash(body.as_bytes()))
}

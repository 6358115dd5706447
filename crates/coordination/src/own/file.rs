//! The file that a store is kept in: replaced as a whole, so that whatever ends the router leaves the old one or the new
//! one; and a checksum in its first line, in case the disk thinks otherwise.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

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
        let new = self.0.with_extension("new");
        let mut open = OpenOptions::new();
        open.write(true).create(true).truncate(true).mode(0o600);
        let mut file = open.open(&new)?;
        file.write_all(format!("{}\n{body}", header(&body)).as_bytes())?;
        file.sync_all()?;
        fs::rename(new, &self.0)?;
        // The new name is on the disk once its folder is.
        fs::File::open(self.0.parent().unwrap_or(Path::new(".")))?.sync_all()
    }
}

fn header(body: &str) -> String {
    format!("{HEAD}{:08x}", crc32fast::hash(body.as_bytes()))
}

//! Replaces files so that the change can be undone.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use atomic_file::Survives;

pub(super) const EXECUTABLE: u32 = 0o755;
pub(super) const PUBLIC: u32 = 0o644;
pub(super) const PRIVATE: u32 = 0o600;

/// A file that has other contents than it should.
pub(super) struct Change {
    pub path: PathBuf,
    contents: Vec<u8>,
    mode: u32,
    /// The contents and the mode before the change.
    former: Option<(Vec<u8>, u32)>,
}

impl Change {
    /// `None` if the file has these contents.
    pub(super) fn of(path: &Path, contents: &[u8], mode: u32) -> Result<Option<Self>, String> {
        let former = match read(path)? {
            Some(former) if former == contents => return Ok(None),
            Some(former) => Some((former, fs::metadata(path).map_err(at(path))?.permissions().mode())),
            None => None,
        };
        Ok(Some(Self {
            path: path.to_owned(),
            contents: contents.to_owned(),
            mode,
            former,
        }))
    }

    pub(super) fn apply(&self) -> Result<(), String> {
        write(&self.path, &self.contents, self.mode).map_err(at(&self.path))
    }

    pub(super) fn undo(&self) -> Result<(), String> {
        match &self.former {
            Some((contents, mode)) => write(&self.path, contents, *mode).map_err(at(&self.path)),
            None => remove(&self.path).map(drop),
        }
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// `None` if the file is missing.
fn read(path: &Path) -> Result<Option<Vec<u8>>, String> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(at(path)),
    }
}

/// A missing file is empty.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    String::from_utf8(read(path)?.unwrap_or_default()).map_err(|error| at(path)(io::Error::other(error)))
}

/// The file appears with its mode in one step, because systemd may start the binary at any moment.
fn write(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(EXECUTABLE))?;
    }
    let draft = path.with_added_extension("draft");
    atomic_file::replace(&draft, contents, Survives::PowerFailure).inspect_err(|_| {
        // Half a binary would keep a full disk full.
        let _never_created = fs::remove_file(draft.with_added_extension("new"));
    })?;
    fs::set_permissions(&draft, Permissions::from_mode(mode))?;
    fs::rename(draft, path)?;
    File::open(directory)?.sync_all()
}

/// Removes a file or a directory, and follows no link. Returns whether it has existed.
pub(super) fn remove(path: &Path) -> Result<bool, String> {
    let removed = match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    };
    removed.map(|()| true).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::{Change, EXECUTABLE, PRIVATE};

    #[test]
    fn an_undone_change_leaves_the_former_contents_and_mode_or_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/file");
        let found = || {
            (
                fs::read(&path).unwrap(),
                path.metadata().unwrap().permissions().mode() & 0o777,
            )
        };
        let first = Change::of(&path, b"first", EXECUTABLE).unwrap().unwrap();
        first.apply().unwrap();
        assert!(Change::of(&path, b"first", PRIVATE).unwrap().is_none());
        let second = Change::of(&path, b"second", PRIVATE).unwrap().unwrap();
        second.apply().unwrap();
        assert_eq!(found(), (b"second".to_vec(), PRIVATE));
        second.undo().unwrap();
        assert_eq!(found(), (b"first".to_vec(), EXECUTABLE));
        first.undo().unwrap();
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 0);
    }
}

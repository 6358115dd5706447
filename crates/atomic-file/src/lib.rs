//! Replaces a small file in one step. A reader finds the old contents or the new ones, never a part of either.
//! [`private`] keeps this and all other files with keys from other users.
//!
//! ```
//! use atomic_file::{Survives, replace};
//!
//! let folder = tempfile::tempdir()?;
//! let path = folder.path().join("position");
//! replace(&path, b"log.000002", Survives::PowerFailure)?;
//! assert_eq!(std::fs::read(&path)?, b"log.000002");
//! # Ok::<(), std::io::Error>(())
//! ```

pub mod private;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// How durable a file write must be: whether it survives a crash of the process or a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survives {
    /// The write survives a process crash, and does not wait for the disk. After a power loss, the file may be
    /// old or empty.
    ProcessCrash,
    /// The write survives a power loss. The call returns when the file and its directory entry are on the disk.
    PowerFailure,
}

/// Writes `contents` to `PATH.new` and renames that to `path`. Only the owner may read the file.
///
/// # Errors
/// The directory does not exist, or the file cannot be written.
pub fn replace(path: &Path, contents: &[u8], survives: Survives) -> io::Result<()> {
    let new = path.with_added_extension("new");
    // Remove any temporary file left by an earlier attempt. It may be a symbolic link, which must not be
    // followed.
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = private::open(&new, File::options().write(true).create_new(true))?;
    file.write_all(contents)?;
    if survives == Survives::ProcessCrash {
        return fs::rename(new, path);
    }
    file.sync_all()?;
    fs::rename(new, path)?;
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{Survives, replace};

    #[test]
    fn a_leftover_link_is_not_followed() {
        for survives in [Survives::ProcessCrash, Survives::PowerFailure] {
            let directory = tempfile::tempdir().unwrap();
            let [path, other] = ["state.json", "other"].map(|name| directory.path().join(name));
            fs::write(&other, "untouched").unwrap();
            std::os::unix::fs::symlink(&other, directory.path().join("state.json.new")).unwrap();
            replace(&path, b"new", survives).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::read(&other).unwrap(), b"untouched");
        }
    }

    #[test]
    fn a_failed_write_leaves_the_old_contents() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        fs::write(&path, "old").unwrap();
        fs::create_dir(directory.path().join("state.new")).unwrap();
        assert!(replace(&path, b"new", Survives::PowerFailure).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"old");
    }
}

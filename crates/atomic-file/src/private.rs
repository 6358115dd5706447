//! Files and directories that only their owner can read. Whatever holds keys is created here, because a key can be a
//! secret, such as the id of a session.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// The permissions of the group and of other users.
const SHARED: u32 = 0o077;

/// Opens a file with `options`. A new file is private from the start, and an existing one is [tightened](tighten).
///
/// # Errors
/// The file cannot be opened.
pub fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let file = options.mode(0o600).open(path)?;
    // A file of another user, or on a file system with fixed modes, is the operator's choice.
    let _stays_shared = tighten(&file);
    Ok(file)
}

/// Creates a directory and its missing parents. Existing ones keep their modes, because they may be shared, as `/tmp` is.
///
/// # Errors
/// The directory cannot be created.
pub fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Closes a file or a directory to the group and to other users. Devices and pipes keep their modes.
///
/// # Errors
/// It belongs to another user, or its file system is read-only.
pub fn tighten(file: &File) -> io::Result<()> {
    let found = file.metadata()?;
    let mode = found.permissions().mode();
    if mode & SHARED == 0 || !(found.is_file() || found.is_dir()) {
        return Ok(());
    }
    file.set_permissions(Permissions::from_mode(mode & !SHARED))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File, Permissions};
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    use super::{create_directory, open};

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn new_and_existing_files_are_private_and_an_existing_directory_stays_shared() {
        let shared = tempfile::tempdir().unwrap();
        fs::set_permissions(shared.path(), Permissions::from_mode(0o755)).unwrap();
        let [directory, new, old] = ["a/b", "new", "old"].map(|name| shared.path().join(name));
        fs::write(&old, "key").unwrap();
        fs::set_permissions(&old, Permissions::from_mode(0o664)).unwrap();
        create_directory(shared.path()).unwrap();
        create_directory(&directory).unwrap();
        for file in [&new, &old] {
            open(file, File::options().create(true).append(true)).unwrap();
        }
        let modes = [shared.path(), &directory, &new, &old].map(mode);
        assert_eq!(modes, [0o755, 0o700, 0o600, 0o600]);
    }
}

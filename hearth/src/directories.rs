//! The places of a member's state and of its items.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

const SHARED_MEMORY: &str = "/dev/shm";
/// The unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// The state directory of the systemd service, or else the user's by the XDG rules. `variable` reads the environment.
pub(crate) fn state(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let absolute = |path: PathBuf| Some(path).filter(|path| path.is_absolute());
    let path = |name| absolute(variable(name)?.into());
    let systemds = variable("STATE_DIRECTORY").and_then(|list| std::env::split_paths(&list).next());
    (systemds.and_then(absolute))
        .or_else(|| Some(path("XDG_STATE_HOME")?.join("hearth")))
        .or_else(|| Some(path("HOME")?.join(".local/state/hearth")))
}

/// Creates the state directory if it is missing. Returns its full path, and a lock on it.
pub(crate) fn lock(path: &Path) -> Result<(PathBuf, File), String> {
    let refused = |why: &dyn std::fmt::Display| format!("the state directory {}: {why}", path.display());
    let unusable = |error: io::Error| refused(&format!("{error}; name another one with --state"));
    (DirBuilder::new().recursive(true).mode(0o700).create(path)).map_err(unusable)?;
    let lock = File::open(path).map_err(unusable)?;
    match lock.try_lock() {
        Ok(()) => Ok((path.canonicalize().map_err(unusable)?, lock)),
        Err(TryLockError::WouldBlock) => Err(refused(
            &"another `hearth serve` is using it; stop that one, or give each its own --state",
        )),
        Err(TryLockError::Error(error)) => Err(unusable(error)),
    }
}

/// Creates the directory in shared memory that belongs to the state directory `state`, or says why the items do not
/// fit there.
pub(crate) fn in_shared_memory(state: &Path, item_bytes: u64) -> Result<PathBuf, String> {
    let hash = xxh3_64(state.as_os_str().as_encoded_bytes());
    let path = Path::new(SHARED_MEMORY).join(format!("hearth-serve-{hash:016x}"));
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    match DirBuilder::new().mode(0o700).create(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(failed(error)),
        _ => {}
    }
    // Every user can create this name first.
    let found = path.symlink_metadata().map_err(failed)?;
    if !found.is_dir() || found.uid() != rustix::process::geteuid().as_raw() {
        return Err(format!("{} is not a directory of this user", path.display()));
    }
    let files = fs::read_dir(&path).map_err(failed)?.flatten();
    let blocks: u64 = files
        .filter_map(|file| Some(file.metadata().ok()?.blocks()))
        .sum();
    let system = rustix::fs::statvfs(&path).map_err(|error| failed(error.into()))?;
    let room_bytes = (system.f_bavail.saturating_mul(system.f_frsize)).saturating_add(blocks * BLOCK_BYTES);
    // The server saves its tables beside the items.
    let needed_bytes = item_bytes.saturating_add(item_bytes / 8);
    if room_bytes >= needed_bytes {
        return Ok(path);
    }
    // Items of an earlier start would only take memory, and be stale at the next one.
    fs::remove_dir_all(&path).map_err(failed)?;
    Err(format!(
        "{SHARED_MEMORY} has room for {} MiB, and the items need {} MiB",
        room_bytes >> 20,
        needed_bytes.div_ceil(1 << 20)
    ))
}

#[cfg(test)]
mod tests {
    use super::{lock, state};

    #[test]
    fn only_one_member_uses_a_state_directory() {
        let directory = tempfile::tempdir().unwrap();
        let _first = lock(directory.path()).unwrap();
        assert!(
            lock(directory.path())
                .unwrap_err()
                .contains("another `hearth serve`")
        );
    }

    #[test]
    fn the_state_is_systemds_or_else_the_users() {
        for (variables, expected) in [
            (
                "STATE_DIRECTORY=/var/lib/a:/var/lib/b HOME=/h",
                Some("/var/lib/a"),
            ),
            ("XDG_STATE_HOME=/x HOME=/h", Some("/x/hearth")),
            (
                "STATE_DIRECTORY= XDG_STATE_HOME=x HOME=/h",
                Some("/h/.local/state/hearth"),
            ),
            ("HOME=", None),
        ] {
            let variable = |name: &str| {
                let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
                pairs
                    .find(|(known, _)| *known == name)
                    .map(|(_, value)| value.into())
            };
            assert_eq!(state(variable), expected.map(Into::into), "{variables}");
        }
    }
}

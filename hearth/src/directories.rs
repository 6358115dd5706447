//! The places of a member's state and of its items.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use atomic_file::private;
use tracing::{info, warn};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const SHARED_MEMORY: &str = "/dev/shm";
/// The beginning of the names that members create there.
pub(crate) const ITEMS_PREFIX: &str = "hearth-serve-";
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
    private::create_directory(path).map_err(unusable)?;
    let lock = File::open(path).map_err(unusable)?;
    match lock.try_lock() {
        Ok(()) => Ok((path.canonicalize().map_err(unusable)?, lock)),
        Err(TryLockError::WouldBlock) => Err(refused(
            &"another `hearth serve` is using it; stop that one, or give each its own --state",
        )),
        Err(TryLockError::Error(error)) => Err(unusable(error)),
    }
}

fn default_for_items(state: &Path) -> PathBuf {
    let hash = xxh3_64(state.as_os_str().as_encoded_bytes());
    Path::new(SHARED_MEMORY).join(format!("{ITEMS_PREFIX}{hash:016x}"))
}

/// Every user can create a name in shared memory first.
fn is_own_directory(found: &Metadata) -> bool {
    found.is_dir() && found.uid() == rustix::process::geteuid().as_raw()
}

/// Deletes the items that the member of `state` has left in shared memory, for a start that does not use that default.
/// They would take their memory until the next reboot. They stay if `persist` names their directory.
pub(crate) fn free_shared_memory(state: &Path, persist: Option<&Path>) {
    let path = default_for_items(state);
    match remove_unused(&path, persist) {
        Ok(false) => {}
        Ok(true) => {
            info!(directory = %path.display(), "deleted the items of an earlier start, to free their memory")
        }
        Err(error) => {
            warn!(directory = %path.display(), %error, "cannot delete the items of an earlier start, which still take memory")
        }
    }
}

/// Returns whether it has removed the directory `items`.
fn remove_unused(items: &Path, persist: Option<&Path>) -> io::Result<bool> {
    if !items
        .symlink_metadata()
        .is_ok_and(|found| is_own_directory(&found))
    {
        return Ok(false);
    }
    let real = items.canonicalize()?;
    if persist.is_some_and(|named| named.canonicalize().is_ok_and(|named| named.starts_with(&real))) {
        return Ok(false);
    }
    // A running server holds this lock. Containers can share their /dev/shm, and have the same path for their state.
    let directory = File::open(items)?;
    directory.try_lock()?;
    fs::remove_dir_all(items).map(|()| true)
}

/// Creates the directory in shared memory that belongs to the state directory `state`, or says why the items do not
/// fit there.
pub(crate) fn in_shared_memory(state: &Path, item_bytes: u64) -> Result<PathBuf, String> {
    let path = default_for_items(state);
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    // Without the mount, the items must not land in a new directory of /dev.
    fs::metadata(SHARED_MEMORY).map_err(failed)?;
    match private::create_directory(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(failed(error)),
        _ => {}
    }
    if !is_own_directory(&path.symlink_metadata().map_err(failed)?) {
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
    let loss = if blocks > 0 {
        ". The items of the last start are deleted"
    } else {
        ""
    };
    Err(format!(
        "{SHARED_MEMORY} has room for {} MiB, and the items need {} MiB{loss}",
        room_bytes >> 20,
        needed_bytes.div_ceil(1 << 20)
    ))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::path::Path;

    use super::{default_for_items, in_shared_memory, lock, remove_unused, state};

    #[test]
    fn too_little_shared_memory_names_the_loss_of_saved_items() {
        let state = tempfile::tempdir().unwrap();
        let too_much = u64::MAX / 2;
        let without_items = in_shared_memory(state.path(), too_much).unwrap_err();
        assert!(!without_items.contains("deleted"), "{without_items}");
        let items = in_shared_memory(state.path(), 0).unwrap();
        fs::write(items.join("shard-0"), "items").unwrap();
        let with_items = in_shared_memory(state.path(), too_much).unwrap_err();
        assert!(with_items.contains("deleted"), "{with_items}");
        assert!(!default_for_items(state.path()).exists());
    }

    #[test]
    fn former_items_stay_only_if_they_are_named_in_use_or_behind_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let [items, link] = ["items", "link"].map(|name| directory.path().join(name));
        let off = Some(Path::new("off"));
        assert!(!remove_unused(&items, off).unwrap());
        fs::create_dir(&items).unwrap();
        fs::write(items.join("shard-0"), "items").unwrap();
        std::os::unix::fs::symlink(&items, &link).unwrap();
        assert!(!remove_unused(&link, off).unwrap());
        assert!(!remove_unused(&items, Some(&link)).unwrap());
        let server = File::open(&items).unwrap();
        server.lock().unwrap();
        assert!(remove_unused(&items, off).is_err() && items.join("shard-0").exists());
        drop(server);
        assert!(remove_unused(&items, off).unwrap() && !items.exists());
    }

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

//! Deletes that the router has not finished, in a file of the --state folder.

use std::io;
use std::path::Path;

use ahash::AHashMap;
use invalidation::pending_deletes::spool::key_set::KeySet;
use tracing::error;

use super::outbox::KeptKeys;

/// Limit for the keys in the file.
const KEYS_MAX: usize = 1_000_000;

/// The file, and how many deletes there are of each key. Without --state there is none.
#[derive(Default)]
pub(super) struct Kept {
    file: Option<KeySet>,
    keys: AHashMap<Box<[u8]>, u32>,
}

impl Kept {
    /// Opens the file, and returns the keys that a former process has not finished.
    pub(super) fn open(folder: Option<&Path>, syncs: bool) -> io::Result<(Self, Vec<Box<[u8]>>)> {
        let Some(folder) = folder else {
            return Ok((Self::default(), Vec::new()));
        };
        let (file, found) = KeySet::open(folder, "database", syncs)?;
        if found.damaged {
            error!(
                "some deletes for changes of the database are lost: empty the cache servers to remove old values"
            );
        }
        let keys = found.keys.iter().map(|key| (key.clone(), 1)).collect();
        let file = Some(file);
        Ok((Self { file, keys }, found.keys))
    }

    /// Takes the file down to what is still in it.
    fn tidy(&mut self) {
        if let Some(file) = &mut self.file
            && file.is_wasteful()
            && let Err(error) = file.replace(self.keys.keys().map(|key| &**key))
        {
            error!(%error, "cannot rewrite a file in the --state folder");
        }
    }
}

impl KeptKeys for Kept {
    fn keep(&mut self, key: &[u8]) -> bool {
        let Some(file) = &mut self.file else {
            return false;
        };
        if let Some(count) = self.keys.get_mut(key) {
            *count += 1;
            return true;
        }
        if self.keys.len() >= KEYS_MAX {
            return false;
        }
        if let Err(error) = file.insert(key) {
            error!(%error, "cannot write to the --state folder");
            return false;
        }
        self.keys.insert(key.into(), 1);
        self.tidy();
        true
    }

    fn forget(&mut self, key: &[u8]) {
        let Some(count) = self.keys.get_mut(key) else {
            return;
        };
        *count -= 1;
        if *count > 0 {
            return;
        }
        self.keys.remove(key);
        // A key that stays in the file is deleted once more after a restart, which costs one miss.
        if let Some(Err(error)) = self.file.as_mut().map(|file| file.remove(key)) {
            error!(%error, "cannot write to the --state folder");
        }
        self.tidy();
    }
}

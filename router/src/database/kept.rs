//! Saves the unfinished deletes for database changes in a file in the state folder.

use std::io;
use std::path::Path;

use ahash::AHashMap;
use invalidation::key_set::KeySet;
use tracing::error;

use super::outbox::KeptKeys;

/// Maximum number of keys in the file of unfinished deletes.
const KEYS_MAX: usize = 1_000_000;

/// The file of unfinished deletes, and their count per key. Without a state folder there is no file.
#[derive(Default)]
pub(super) struct SavedDeletes {
    file: Option<KeySet>,
    keys: AHashMap<Box<[u8]>, u32>,
}

impl SavedDeletes {
    /// Opens the file of unfinished deletes, and returns the keys that the previous router process left in
    /// it.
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

    /// Compacts the file if it holds many obsolete entries.
    fn tidy(&mut self) {
        if let Some(file) = &mut self.file
            && file.is_wasteful()
            && let Err(error) = file.replace(self.keys.keys().map(|key| &**key))
        {
            error!(%error, "cannot rewrite a file in the --state folder");
        }
    }
}

impl KeptKeys for SavedDeletes {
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

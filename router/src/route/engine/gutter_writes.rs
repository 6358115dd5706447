//! Tracks keys that were written to a failover child. When the first child is next written, the key is
//! deleted from the failover children, so that a later outage cannot serve the old value. See
//! `docs/model/gutter.py`.
//!
//! With `--state`, the keys are saved to a file for the router's next start. A key is saved before the client
//! gets its reply.

use std::sync::atomic::{AtomicBool, Ordering};

use ahash::AHashMap;
use bytes::Bytes;
use invalidation::key_set::{FoundKeys, KeySet};
use parking_lot::Mutex;
use tracing::error;

use crate::wire::request::Op;

/// Maximum number of tracked keys, at about 100 bytes each. Beyond it, a failover write is deleted again
/// immediately.
const STRAYS_MAX: usize = 500_000;

/// A marker in the file that means any key may be on a failover child.
const EVERY_KEY: &[u8] = b"";

/// The keys that this process has written to failover children.
#[derive(Debug, Default)]
pub(crate) struct GutterWrites {
    /// Whether any key is tracked. Most requests check only this flag and skip the lock.
    exist: AtomicBool,
    keys: Mutex<Keys>,
}

#[derive(Debug, Default)]
struct Keys {
    /// Each tracked key, with the sequence number of its last failover write.
    known: AHashMap<Bytes, u64>,
    strayed: u64,
    /// Treat every key as tracked, because the file was damaged.
    are_all: bool,
    /// The file in which the keys are saved, if there is one.
    kept: Option<KeySet>,
}

impl Keys {
    /// Applies a change to the file. If that fails, the error is logged and the change is lost at the next
    /// restart.
    fn keep(&mut self, change: impl FnOnce(&mut KeySet) -> std::io::Result<()>) {
        if let Some(Err(why)) = self.kept.as_mut().map(change) {
            error!(%why, "cannot save a key that was written to a failover pool: clients may read its old value there after a restart");
        }
    }

    /// Compacts the file when most of its entries are obsolete.
    fn tidy(&mut self) {
        let Some(kept) = self.kept.as_mut().filter(|kept| kept.is_wasteful()) else {
            return;
        };
        let all = self.are_all.then_some(EVERY_KEY);
        if let Err(why) = kept.replace(self.known.keys().map(|key| &**key).chain(all)) {
            error!(%why, "cannot rewrite the list of keys in failover pools");
        }
    }
}

impl GutterWrites {
    /// Loads the keys that an earlier process left in the file, and saves keys to that file from now on.
    pub(crate) fn keep_in(&self, file: KeySet, found: FoundKeys) {
        let mut keys = self.keys.lock();
        keys.are_all |= found.damaged;
        for key in found.keys {
            match &*key {
                EVERY_KEY => keys.are_all = true,
                _ => drop(keys.known.insert(Bytes::from(key), 0)),
            }
        }
        keys.kept = Some(file);
        self.exist
            .store(keys.are_all || !keys.known.is_empty(), Ordering::Release);
    }

    /// Records a write to a failover child. Returns false if the table is full, and the caller must then
    /// delete the key there.
    #[must_use]
    pub(crate) fn wrote(&self, op: Op, key: &[u8]) -> bool {
        op == Op::Delete || self.add(key)
    }

    fn add(&self, key: &[u8]) -> bool {
        let mut keys = self.keys.lock();
        keys.strayed += 1;
        let strayed = keys.strayed;
        if let Some(known) = keys.known.get_mut(key) {
            *known = strayed;
        } else if keys.known.len() < STRAYS_MAX {
            keys.known.insert(Bytes::copy_from_slice(key), strayed);
            keys.keep(|file| file.insert(key));
        } else {
            return false;
        }
        self.exist.store(true, Ordering::Release);
        true
    }

    /// Returns the sequence number of the key's last failover write, if the key may be on a failover child.
    pub(crate) fn find(&self, key: &[u8]) -> Option<u64> {
        if !self.exist.load(Ordering::Acquire) {
            return None;
        }
        let keys = self.keys.lock();
        let known = keys.known.get(key).copied();
        known.or_else(|| keys.are_all.then_some(keys.strayed))
    }

    /// Stops tracking a deleted key, unless it had another failover write after sequence number `since`.
    pub(crate) fn remove(&self, key: &[u8], since: u64) {
        let mut keys = self.keys.lock();
        if keys.known.get(key) == Some(&since) {
            keys.known.remove(key);
            keys.keep(|file| file.remove(key));
            keys.tidy();
        }
        self.exist
            .store(keys.are_all || !keys.known.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use invalidation::key_set::KeySet;

    use super::{GutterWrites, STRAYS_MAX};
    use crate::wire::request::Op;

    #[test]
    fn keys_in_the_gutter_are_known_after_a_restart() {
        let folder = tempfile::tempdir().expect("a folder");
        let start = || {
            let strays = GutterWrites::default();
            let (file, found) = KeySet::open(folder.path(), "gutter", false).expect("a file");
            strays.keep_in(file, found);
            strays
        };
        let strays = start();
        for op in [Op::Set, Op::Add, Op::Append, Op::Incr, Op::Touch] {
            assert!(strays.wrote(op, op.name().as_bytes()));
        }
        assert!(strays.wrote(Op::Delete, b"deleted"));
        let since = strays.find(b"touch").expect("it has strayed");
        strays.remove(b"touch", since);
        drop(strays);
        let strays = start();
        for (key, is_there) in [
            ("set", true),
            ("add", true),
            ("append", true),
            ("incr", true),
            ("touch", false),
            ("deleted", false),
        ] {
            assert_eq!(strays.find(key.as_bytes()).is_some(), is_there, "{key}");
        }
        let since = strays.find(b"set").expect("it has strayed");
        strays.remove(b"set", since);
        drop(strays);
        assert_eq!(start().find(b"set"), None);
    }

    #[test]
    fn a_key_that_strays_again_while_it_is_deleted_remains_one() {
        let strays = GutterWrites::default();
        assert_eq!(strays.find(b"k"), None);
        assert!(strays.add(b"k"));
        let first = strays.find(b"k").expect("it has strayed");
        assert!(strays.add(b"k"));
        strays.remove(b"k", first);
        let second = strays.find(b"k").expect("it has strayed again");
        strays.remove(b"k", second);
        assert_eq!(strays.find(b"k"), None);
    }

    #[test]
    fn a_full_table_rejects_new_keys_and_does_not_report_them() {
        let strays = GutterWrites::default();
        for key in 0..STRAYS_MAX {
            assert!(strays.add(key.to_string().as_bytes()));
        }
        assert!(!strays.add(b"one more"));
        assert!(strays.add(b"0"), "it is known");
        assert_eq!(strays.find(b"one more"), None);
        let since = strays.find(b"0").expect("it has strayed");
        strays.remove(b"0", since);
        assert!(strays.add(b"one more"), "there is room again");
    }
}

//! The keys that were written to a failover child, the gutter. The gutter must forget such a key when it is
//! next written elsewhere, or a later outage would return the old value.
//!
//! A key is recorded, and saved in the state directory, before its write is sent.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use host::disk::Disk;
use parking_lot::Mutex;

use crate::disk::key_file::{EVERY_KEY, KeyFile};
use crate::disk::spool::SpoolError;

/// The most keys that are tracked as written to failover (gutter) pools. Each takes about 150 bytes plus the
/// key.
const KEYS_MAX: usize = 500_000;

/// A gutter: a child of a failover route, which takes writes while the primary is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gutter {
    /// An id that distinguishes this failover route from the others in the configuration.
    pub route: u64,
    pub child: usize,
}

/// A logical timestamp that orders the writes to failover (gutter) pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

/// The keys that this router has written to gutters.
#[derive(Debug, Default)]
pub struct GutterKeys {
    /// Whether any key may be in a failover (gutter) pool. Most writes check only this flag and skip the
    /// lock.
    has_keys: AtomicBool,
    /// Whether the saved list of keys was damaged, so that any key may be in a failover (gutter) pool.
    has_every_key: bool,
    state: Mutex<State>,
    file: Option<KeyFile>,
}

#[derive(Debug, Default)]
struct State {
    keys: BTreeMap<Box<[u8]>, Entry>,
    now: Moment,
}

#[derive(Debug, Default)]
struct Entry {
    replicas: Vec<GutterCopy>,
    /// What the route needs besides the key, in order to find the value again.
    way: Box<[u8]>,
    /// Whether an earlier router process wrote the key. It is then unknown which failover (gutter) pool has
    /// it.
    is_inherited: bool,
    is_saved: bool,
    /// The number of writes that wait until this key is saved to disk. Later writes of the key wait too, so
    /// that they stay in order.
    waiting: u32,
}

#[derive(Debug)]
struct GutterCopy {
    gutter: Gutter,
    written: Moment,
    writes_under_way: u32,
}

/// A write to a gutter. The key stays recorded at least until this is dropped.
#[derive(Debug)]
pub struct GutterWrite<'k> {
    keys: &'k GutterKeys,
    key: &'k [u8],
    gutter: Gutter,
    /// Receives whether the key was saved to disk. `None` if the write does not wait for that.
    saving: Option<Arc<OnceLock<bool>>>,
}

impl GutterKeys {
    /// Starts with the keys that an earlier process left in the state directory, which must be locked.
    pub(crate) fn open(directory: Option<&Path>, disk: &Disk) -> Result<Self, SpoolError> {
        let Some(directory) = directory else {
            return Ok(Self::default());
        };
        let opened = KeyFile::open_at_start(directory, "gutter", disk);
        let (file, mut found) = opened.map_err(|source| SpoolError::Io {
            path: directory.join("gutter.keys"),
            source,
        })?;
        let has_keys = AtomicBool::new(!found.is_empty());
        let has_every_key = found.remove(EVERY_KEY);
        let inherited = || Entry {
            is_inherited: true,
            is_saved: true,
            ..Entry::default()
        };
        let keys = found.into_iter().map(|key| (key, inherited())).collect();
        Ok(Self {
            has_keys,
            has_every_key,
            state: Mutex::new(State { keys, now: Moment(0) }),
            file: Some(file),
        })
    }

    /// Saves changes to the list of failover (gutter) keys to disk, until the future is dropped.
    pub async fn run(&self) -> std::convert::Infallible {
        match &self.file {
            Some(file) => file.run().await,
            None => std::future::pending().await,
        }
    }

    /// Records a key that is about to be written to a failover (gutter) pool. Returns `None` if too many keys
    /// are tracked.
    ///
    /// If the write [waits](GutterWrite::waits) for the key to be saved, `wake` is called when it may be
    /// sent.
    pub fn begin<'k>(
        &'k self,
        key: &'k [u8],
        gutter: Gutter,
        wake: impl FnOnce() + Send + 'static,
    ) -> Option<GutterWrite<'k>> {
        let mut state = self.state.lock();
        if state.keys.len() >= KEYS_MAX && !state.keys.contains_key(key) {
            return None;
        }
        self.has_keys.store(true, Ordering::Release);
        let entry = state.keys.entry(key.into()).or_default();
        match entry.replicas.iter_mut().find(|copy| copy.gutter == gutter) {
            Some(copy) => copy.writes_under_way += 1,
            None => {
                entry.replicas.reserve_exact(1);
                entry.replicas.push(GutterCopy {
                    gutter,
                    written: Moment(0),
                    writes_under_way: 1,
                });
            }
        }
        let file = if !entry.is_saved || entry.waiting > 0 {
            self.file.as_ref()
        } else {
            None
        };
        let saving = file.map(|file| {
            entry.waiting += 1;
            let saving = Arc::new(OnceLock::new());
            let outcome = Arc::clone(&saving);
            file.insert(key, move |is_saved| {
                outcome.get_or_init(|| is_saved);
                wake();
            });
            saving
        });
        Some(GutterWrite {
            keys: self,
            key,
            gutter,
            saving,
        })
    }

    /// Returns the current logical time if a failover (gutter) pool other than `except` may hold the key.
    #[inline]
    pub fn find(&self, key: &[u8], except: Option<Gutter>) -> Option<Moment> {
        if !self.has_keys.load(Ordering::Acquire) {
            return None;
        }
        let state = self.state.lock();
        let is_held = |entry: &Entry| {
            entry.is_inherited || entry.replicas.iter().any(|copy| Some(copy.gutter) != except)
        };
        (self.has_every_key || state.keys.get(key).is_some_and(is_held)).then_some(state.now)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_keys.load(Ordering::Acquire)
    }

    /// Up to `most` keys behind `after` that `route` has written, each with its [way](GutterWrite::set_way).
    pub fn of_route(
        &self,
        route: u64,
        with_inherited: bool,
        after: &[u8],
        most: usize,
    ) -> Vec<[Box<[u8]>; 2]> {
        let state = self.state.lock();
        let keys = state
            .keys
            .range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        let own = keys.filter(|(_, entry)| {
            entry.is_inherited && with_inherited
                || entry.replicas.iter().any(|copy| copy.gutter.route == route)
        });
        own.take(most)
            .map(|(key, entry)| [key.clone(), entry.way.clone()])
            .collect()
    }

    /// Records that the key was deleted from all failover pools of `route` other than `except`, after the
    /// logical time `found`.
    pub fn deleted(&self, key: &[u8], route: u64, except: Option<Gutter>, found: Moment) {
        let mut state = self.state.lock();
        let Some(entry) = state.keys.get_mut(key) else {
            return;
        };
        entry.is_inherited &= except.is_some();
        entry.replicas.retain(|copy| {
            let was_deleted = copy.gutter.route == route && Some(copy.gutter) != except;
            !was_deleted || copy.written > found || copy.writes_under_way > 0
        });
        if entry.replicas.is_empty() && !entry.is_inherited {
            state.keys.remove(key);
            self.file.iter().for_each(|file| file.remove(key));
            let has_keys = self.has_every_key || !state.keys.is_empty();
            self.has_keys.store(has_keys, Ordering::Release);
        }
    }
}

impl GutterWrite<'_> {
    /// Notes what the route needs besides the key, in order to find the value again. It is not saved.
    pub fn set_way(&self, way: Box<[u8]>) {
        if let Some(entry) = self.keys.state.lock().keys.get_mut(self.key) {
            entry.way = way;
        }
    }

    /// Whether the write must wait until its key is saved to disk. The `wake` callback then ends the wait.
    #[must_use]
    pub const fn waits(&self) -> bool {
        self.saving.is_some()
    }

    /// Whether the attempt to save the key to disk has finished.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.saving.as_ref().is_none_or(|saving| saving.get().is_some())
    }

    /// Stops waiting for the key to be saved. Returns false if it is not saved, so that a restart may forget
    /// it.
    pub fn stop_waiting(&mut self) -> bool {
        let Some(saving) = self.saving.take() else {
            return true;
        };
        let mut state = self.keys.state.lock();
        state.keys.get_mut(self.key).is_some_and(|entry| {
            entry.waiting -= 1;
            entry.is_saved |= saving.get() == Some(&true);
            entry.is_saved
        })
    }
}

impl Drop for GutterWrite<'_> {
    fn drop(&mut self) {
        self.stop_waiting();
        let mut state = self.keys.state.lock();
        state.now.0 += 1;
        let now = state.now;
        let mut replicas = state
            .keys
            .get_mut(self.key)
            .into_iter()
            .flat_map(|entry| &mut entry.replicas);
        if let Some(copy) = replicas.find(|copy| copy.gutter == self.gutter) {
            copy.written = now;
            copy.writes_under_way -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use host::disk::Disk;
    use tokio::sync::oneshot;

    use super::{Entry, Gutter, GutterKeys, KEYS_MAX};

    const GUTTER: Gutter = Gutter { route: 1, child: 1 };

    fn write(keys: &GutterKeys, key: &[u8], gutter: Gutter) -> bool {
        keys.begin(key, gutter, || {}).is_some()
    }

    fn delete(keys: &GutterKeys, key: &[u8], route: u64) {
        keys.deleted(key, route, None, keys.find(key, None).expect("recorded"));
    }

    #[test]
    fn a_key_stays_recorded_while_a_write_overlaps_its_delete_or_another_route_has_it() {
        let keys = GutterKeys::default();
        let under_way = keys.begin(b"k", GUTTER, || {});
        delete(&keys, b"k", 1);
        let found = keys.find(b"k", None).expect("its write is under way");
        drop(under_way);
        keys.deleted(b"k", 1, None, found);
        assert_eq!(keys.find(b"k", Some(GUTTER)), None);
        write(&keys, b"k", Gutter { route: 2, ..GUTTER });
        delete(&keys, b"k", 2);
        delete(&keys, b"k", 1);
        assert_eq!(keys.find(b"k", None), None);
    }

    #[test]
    fn a_full_table_refuses_only_new_keys() {
        let keys = GutterKeys::default();
        let filling = (1..KEYS_MAX).map(|key| (key.to_le_bytes().into(), Entry::default()));
        keys.state.lock().keys.extend(filling);
        assert!(write(&keys, b"last", GUTTER) && write(&keys, b"last", GUTTER));
        assert!(!write(&keys, b"one more", GUTTER));
        delete(&keys, b"last", 1);
        assert!(write(&keys, b"one more", GUTTER));
    }

    #[tokio::test]
    async fn only_the_first_write_of_a_key_waits_for_the_disk_and_a_restart_knows_the_key() {
        let (directory, disk) = (
            tempfile::tempdir().expect("a folder"),
            Disk::start().expect("a thread"),
        );
        let start = || GutterKeys::open(Some(directory.path()), &disk).expect("a file");
        let keys = start();
        let waits = |key| keys.begin(key, GUTTER, || {}).is_some_and(|write| write.waits());
        let writes = async {
            assert!(waits(b"deleted"));
            delete(&keys, b"deleted", 1);
            let (wake, woken) = oneshot::channel();
            let first = keys.begin(b"k", GUTTER, || wake.send(()).unwrap_or_default());
            let mut first = first.expect("room");
            assert!(first.waits() && !first.is_answered());
            woken.await.expect("woken");
            assert!(waits(b"k"), "it must not overtake the first");
            assert!(first.stop_waiting());
            assert!(!waits(b"k"));
        };
        tokio::select! {
            biased;
            () = writes => {}
            never = keys.run() => match never {},
        }
        let keys = start();
        assert!(keys.find(b"k", Some(GUTTER)).is_some());
        assert_eq!(keys.find(b"deleted", None), None);
    }
}

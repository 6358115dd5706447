//! What is pending for one server. Sans-io: told what was missed, what was replayed and what reached the disk.
//!
//! An invalidation is a key to be deleted. Replaying one twice, or out of order with newer writes, costs a miss and never a
//! stale value; so a key that is pending already is not enqueued twice, unless its replay is on the way: a write missed now
//! may be newer than that. When there is no room for another key, one invalidation that stands for all keys takes their place.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::{AHashMap, AHashSet};

/// Memory and disk that an invalidation takes beside its key, about.
const ENTRY_BYTES: u64 = 64;

/// The key that stands for all: no item has it.
pub(crate) const EVERYTHING: &[u8] = b"";

/// Where an invalidation stands on its way to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// In the batch of this number, or before.
    Queued(u64),
    /// Could not be written.
    Lost,
}

#[derive(Debug)]
struct Entry {
    key: Arc<[u8]>,
    since_unix: u64,
    kept: Durability,
}

/// An invalidation that has to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unwritten {
    pub sequence: u64,
    pub key: Arc<[u8]>,
}

/// One server's invalidations.
#[derive(Debug, Default)]
pub(crate) struct DeleteBacklog {
    entries: BTreeMap<u64, Entry>,
    /// Keys whose replay is not on the way.
    waiting: AHashMap<Arc<[u8]>, u64>,
    /// Those whose replay is, and up to which sequence.
    replaying: AHashSet<Arc<[u8]>>,
    replaying_upto: Option<u64>,
    last_sequence: u64,
    bytes: u64,
}

/// What is to be replayed next.
#[derive(Debug, PartialEq, Eq)]
pub enum ReplayBatch {
    Nothing,
    Everything,
    Keys(Vec<Arc<[u8]>>),
}

impl DeleteBacklog {
    /// What it was before the router was restarted; `damaged` if there may have been more.
    pub(crate) fn restore(
        &mut self,
        enqueued: Vec<(u64, u64, Box<[u8]>)>,
        last_sequence: u64,
        damaged: bool,
        now_unix: u64,
    ) {
        self.last_sequence = last_sequence;
        for (sequence, since_unix, key) in enqueued {
            let key: Arc<[u8]> = key.into();
            if !self.waiting.contains_key(&key) {
                self.insert(sequence, key, since_unix, 0);
            }
        }
        if damaged {
            self.last_sequence += 1;
            self.insert(self.last_sequence, EVERYTHING.into(), now_unix, 0);
        }
    }

    fn insert(&mut self, sequence: u64, key: Arc<[u8]>, since_unix: u64, batch: u64) {
        self.bytes += key.len() as u64 + ENTRY_BYTES;
        self.waiting.insert(Arc::clone(&key), sequence);
        let kept = Durability::Queued(batch);
        let entry = Entry {
            key,
            since_unix,
            kept,
        };
        self.entries.insert(sequence, entry);
    }

    /// The server missed something about `key`: the batch that keeps this invalidation, and the invalidation if it is to be
    /// written. Without `room_bytes` for it everything is to go.
    pub(crate) fn enqueue(
        &mut self,
        key: &[u8],
        now_unix: u64,
        batch: u64,
        room_bytes: u64,
    ) -> (u64, Option<Unwritten>) {
        let known = self.waiting.get(EVERYTHING).or_else(|| self.waiting.get(key));
        if let Some(sequence) = known
            && let Some(entry) = self.entries.get_mut(sequence)
        {
            return match entry.kept {
                Durability::Queued(batch) => (batch, None),
                Durability::Lost => {
                    entry.kept = Durability::Queued(batch);
                    let unwritten = Unwritten {
                        sequence: *sequence,
                        key: Arc::clone(&entry.key),
                    };
                    (batch, Some(unwritten))
                }
            };
        }
        let fits = key.len() as u64 + ENTRY_BYTES <= room_bytes;
        let key: Arc<[u8]> = if fits { key } else { EVERYTHING }.into();
        if *key == *EVERYTHING {
            self.entries.clear();
            self.waiting.clear();
            self.bytes = 0;
        }
        self.last_sequence += 1;
        self.insert(self.last_sequence, Arc::clone(&key), now_unix, batch);
        let unwritten = Unwritten {
            sequence: self.last_sequence,
            key,
        };
        (batch, Some(unwritten))
    }

    /// An invalidation could not be written.
    pub(crate) fn lost(&mut self, sequence: u64) {
        if let Some(entry) = self.entries.get_mut(&sequence) {
            entry.kept = Durability::Lost;
        }
    }

    /// Takes the oldest invalidations, at most `count`, to be replayed; [`DeleteBacklog::replayed`] or [`DeleteBacklog::not_replayed`] has to follow.
    pub(crate) fn take(&mut self, count: usize) -> ReplayBatch {
        // Whoever took before is gone without a word.
        self.not_replayed();
        let everything = self.is_everything();
        let count = if everything { usize::MAX } else { count };
        let mut keys = Vec::new();
        for (sequence, entry) in self.entries.iter().take(count) {
            keys.push(Arc::clone(&entry.key));
            if self.waiting.get(&entry.key) == Some(sequence) {
                self.waiting.remove(&entry.key);
            }
            self.replaying_upto = Some(*sequence);
        }
        self.replaying.extend(keys.iter().cloned());
        match keys.is_empty() {
            true => ReplayBatch::Nothing,
            false if everything => ReplayBatch::Everything,
            false => ReplayBatch::Keys(keys),
        }
    }

    /// What was taken has been replayed: up to which sequence, and how many invalidations.
    pub(crate) fn replayed(&mut self) -> (u64, u64) {
        self.replaying.clear();
        let Some(upto) = self.replaying_upto.take() else {
            return (0, 0);
        };
        let rest = self.entries.split_off(&(upto + 1));
        let replayed = std::mem::replace(&mut self.entries, rest);
        for entry in replayed.values() {
            self.bytes -= entry.key.len() as u64 + ENTRY_BYTES;
        }
        (upto, replayed.len() as u64)
    }

    /// The server has nothing from before the invalidation `upto`: as [`DeleteBacklog::replayed`].
    pub(crate) fn need_no_replay(&mut self, upto: u64) -> (u64, u64) {
        self.not_replayed();
        self.waiting.retain(|_, sequence| *sequence > upto);
        self.replaying_upto = Some(upto);
        self.replayed()
    }

    /// What was taken has not been replayed, or nobody knows.
    pub(crate) fn not_replayed(&mut self) {
        self.replaying.clear();
        let Some(upto) = self.replaying_upto.take() else {
            return;
        };
        for (sequence, entry) in self.entries.range(..=upto) {
            self.waiting.entry(Arc::clone(&entry.key)).or_insert(*sequence);
        }
    }

    /// Forgets what is pending, because the operator says so: how many invalidations, and up to which sequence.
    pub(crate) fn discard(&mut self) -> (u64, u64) {
        let discarded = self.entries.len() as u64;
        let last_sequence = self.last_sequence;
        *self = Self {
            last_sequence,
            ..Self::default()
        };
        (last_sequence, discarded)
    }

    /// Whether the server may have an old value of `key`.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        let has = |key: &[u8]| self.waiting.contains_key(key) || self.replaying.contains(key);
        has(key) || has(EVERYTHING)
    }

    /// All that the server has must go.
    pub(crate) fn is_everything(&self) -> bool {
        self.waiting.contains_key(EVERYTHING) || self.replaying.contains(EVERYTHING)
    }

    pub(crate) fn is_clear(&self) -> bool {
        self.entries.is_empty()
    }

    /// Invalidations.
    pub(crate) fn depth(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// When the oldest invalidation was made.
    pub(crate) fn oldest_unix(&self) -> Option<u64> {
        self.entries.values().next().map(|entry| entry.since_unix)
    }

    /// The newest one's sequence, and when it was made.
    pub(crate) fn newest(&self) -> Option<(u64, u64)> {
        let (sequence, entry) = self.entries.last_key_value()?;
        Some((*sequence, entry.since_unix))
    }
}

#[cfg(test)]
mod tests {
    use super::{DeleteBacklog, EVERYTHING, ReplayBatch};

    const ROOM: u64 = 1 << 20;

    fn enqueue(pending: &mut DeleteBacklog, key: &str, batch: u64) -> (u64, bool) {
        let (batch, unwritten) = pending.enqueue(key.as_bytes(), 1, batch, ROOM);
        (batch, unwritten.is_some())
    }

    fn take(pending: &mut DeleteBacklog, count: usize) -> String {
        match pending.take(count) {
            ReplayBatch::Nothing => "-".to_owned(),
            ReplayBatch::Everything => "everything".to_owned(),
            ReplayBatch::Keys(keys) => keys
                .iter()
                .map(|key| String::from_utf8_lossy(key).into_owned())
                .collect::<Vec<_>>()
                .join(" "),
        }
    }

    #[test]
    fn a_key_missed_again_is_kept_by_the_batch_that_has_it() {
        let mut pending = DeleteBacklog::default();
        assert_eq!(enqueue(&mut pending, "a", 1), (1, true));
        assert_eq!(enqueue(&mut pending, "b", 2), (2, true));
        assert_eq!(enqueue(&mut pending, "a", 3), (1, false));
        assert_eq!(pending.depth(), 2);
        assert_eq!(take(&mut pending, 10), "a b");
    }

    #[test]
    fn a_write_missed_while_its_key_is_replayed_is_pending_anew() {
        let mut pending = DeleteBacklog::default();
        enqueue(&mut pending, "a", 1);
        assert_eq!(take(&mut pending, 1), "a");
        assert!(pending.has(b"a"), "until it has been replayed");
        assert_eq!(enqueue(&mut pending, "a", 2), (2, true));
        assert_eq!(pending.replayed(), (1, 1));
        assert!(!pending.is_clear() && pending.has(b"a"));
        assert_eq!(take(&mut pending, 10), "a");
        pending.replayed();
        assert!(pending.is_clear() && !pending.has(b"a"));
        assert_eq!(pending.bytes(), 0);
    }

    #[test]
    fn a_replay_that_failed_begins_again_with_the_oldest() {
        let mut pending = DeleteBacklog::default();
        for key in ["a", "b", "c"] {
            enqueue(&mut pending, key, 1);
        }
        assert_eq!(take(&mut pending, 2), "a b");
        pending.not_replayed();
        assert_eq!(enqueue(&mut pending, "a", 2), (1, false), "still pending once");
        assert_eq!(take(&mut pending, 10), "a b c");
    }

    #[test]
    fn what_could_not_be_written_is_written_when_it_is_missed_again() {
        let mut pending = DeleteBacklog::default();
        enqueue(&mut pending, "a", 1);
        pending.lost(1);
        assert_eq!(enqueue(&mut pending, "a", 5), (5, true));
        assert_eq!(enqueue(&mut pending, "a", 6), (5, false));
    }

    #[test]
    fn without_room_for_another_key_everything_has_to_go() {
        let mut pending = DeleteBacklog::default();
        enqueue(&mut pending, "a", 1);
        enqueue(&mut pending, "b", 1);
        assert_eq!(
            pending.enqueue(b"a", 1, 2, 64),
            (1, None),
            "a known one needs no room"
        );
        let (batch, unwritten) = pending.enqueue(b"c", 1, 3, 64);
        assert_eq!((batch, &*unwritten.expect("it is new").key), (3, EVERYTHING));
        assert!(pending.has(b"any") && pending.depth() == 1);
        assert_eq!(enqueue(&mut pending, "d", 4), (3, false), "that goes, too");
        assert_eq!(take(&mut pending, 1), "everything");
        assert_eq!(enqueue(&mut pending, "d", 5), (5, true));
        assert!(pending.has(b"any"));
        pending.replayed();
        assert!(pending.has(b"d") && !pending.has(b"any"));
    }

    #[test]
    fn after_damage_everything_goes_at_once_and_what_was_missed_meanwhile_later() {
        let mut pending = DeleteBacklog::default();
        pending.restore(vec![(4, 1, b"a".as_slice().into())], 9, true, 1);
        assert_eq!(take(&mut pending, 1), "everything");
        enqueue(&mut pending, "a", 1);
        assert_eq!(pending.replayed(), (10, 2));
        assert_eq!(take(&mut pending, 1), "a");
    }
}

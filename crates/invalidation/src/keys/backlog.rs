//! The pending deletes of one server, in the order of their sequence numbers. This module does no I/O.
//!
//! A repeated delete, or one that overtakes a newer write, costs a miss at worst. A key that is already
//! pending is therefore not added again. The exception is an entry that was *handed out* to the delete task
//! or announced to other routers: that delete may be older than the write that the server missed now. Entries
//! are completed oldest first. If there is no room for another key, a pending flush ([`EVERYTHING`]) replaces
//! all entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashMap;

/// The memory and disk space that an entry takes beside its key, roughly.
const ENTRY_BYTES: u64 = 64;

/// The empty key, which no item has. A pending delete of it means that the whole server must be flushed.
pub(crate) const EVERYTHING: &[u8] = b"";

#[derive(Debug)]
struct Entry {
    key: Arc<[u8]>,
    since_unix: u64,
    /// Whether the last attempt to save this pending delete to disk failed.
    is_unsaved: bool,
}

/// The pending delete, new or existing, that covers a write that the server missed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Added {
    pub sequence: u64,
    /// The key of the pending delete, if it still has to be saved to disk.
    pub to_save: Option<Arc<[u8]>>,
}

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    entries: BTreeMap<u64, Entry>,
    /// For each key, the sequence number of its newest pending delete.
    newest: AHashMap<Arc<[u8]>, u64>,
    handed_out: u64,
    settled: u64,
    last: u64,
    bytes: u64,
}

impl Backlog {
    /// Restores a pending delete from the state files. Call this for the oldest one first.
    pub(crate) fn restore(&mut self, sequence: u64, key: Arc<[u8]>, since_unix: u64) {
        if *key == *EVERYTHING {
            self.remove(u64::MAX);
        }
        self.continue_after(sequence);
        self.bytes += key.len() as u64 + ENTRY_BYTES;
        self.newest.insert(Arc::clone(&key), sequence);
        let is_unsaved = false;
        self.entries.insert(
            sequence,
            Entry {
                key,
                since_unix,
                is_unsaved,
            },
        );
    }

    /// Makes new pending deletes get sequence numbers above `sequence`.
    pub(crate) fn continue_after(&mut self, sequence: u64) {
        self.last = self.last.max(sequence);
    }

    /// Records that the server missed a write of `key`.
    pub(crate) fn add(&mut self, key: &[u8], now_unix: u64, room_bytes: u64) -> Added {
        let mut covering = [EVERYTHING, key]
            .into_iter()
            .filter_map(|key| self.newest.get(key).copied());
        if let Some(sequence) = covering.find(|sequence| *sequence > self.handed_out)
            && let Some(entry) = self.entries.get_mut(&sequence)
        {
            let to_save = std::mem::take(&mut entry.is_unsaved).then(|| Arc::clone(&entry.key));
            return Added { sequence, to_save };
        }
        let fits = key.len() as u64 + ENTRY_BYTES <= room_bytes;
        let key: Arc<[u8]> = if fits { key } else { EVERYTHING }.into();
        let sequence = self.last + 1;
        self.restore(sequence, Arc::clone(&key), now_unix);
        let to_save = Some(key);
        Added { sequence, to_save }
    }

    pub(crate) fn not_saved(&mut self, sequence: u64) {
        if let Some(entry) = self.entries.get_mut(&sequence) {
            entry.is_unsaved = true;
        }
    }

    /// The pending deletes, oldest first. Call [`Self::hand_out`] for those that are passed to the delete task
    /// or to other routers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Arc<[u8]>)> {
        self.entries
            .iter()
            .map(|(sequence, entry)| (*sequence, &entry.key))
    }

    pub(crate) fn hand_out(&mut self, upto: u64) {
        self.handed_out = self.handed_out.max(upto);
    }

    /// Removes the pending deletes up to a sequence number, and returns how many were removed.
    pub(crate) fn settle(&mut self, upto: u64) -> u64 {
        self.settled = self.settled.max(upto);
        self.remove(upto)
    }

    /// Whether a pending delete was applied. Being replaced by a pending flush ([`EVERYTHING`]) does not count
    /// as applied.
    pub(crate) fn is_settled(&self, sequence: u64) -> bool {
        sequence <= self.settled || self.is_empty()
    }

    fn remove(&mut self, upto: u64) -> u64 {
        let mut count = 0;
        while let Some(oldest) = self.entries.first_entry().filter(|oldest| *oldest.key() <= upto) {
            let (sequence, entry) = oldest.remove_entry();
            self.bytes -= entry.key.len() as u64 + ENTRY_BYTES;
            if self.newest.get(&entry.key) == Some(&sequence) {
                self.newest.remove(&entry.key);
            }
            count += 1;
        }
        if self.entries.is_empty() {
            self.newest.shrink_to_fit();
        }
        count
    }

    /// Whether the server may have an old value of `key`.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.newest.contains_key(key) || self.is_everything()
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.newest.contains_key(EVERYTHING)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sequence number of the oldest pending delete.
    pub(crate) fn first(&self) -> Option<u64> {
        self.entries.keys().next().copied()
    }

    /// The highest sequence number that was ever given to a pending delete of this server.
    pub(crate) const fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn oldest_unix(&self) -> Option<u64> {
        self.entries.values().next().map(|entry| entry.since_unix)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{Backlog, EVERYTHING};

    /// Adds a pending delete of `key`. Returns the sequence number that covers it, and whether it must be
    /// saved.
    pub(crate) fn add(backlog: &mut Backlog, key: &str) -> (u64, bool) {
        let added = backlog.add(key.as_bytes(), 1, u64::MAX);
        (added.sequence, added.to_save.is_some())
    }

    #[test]
    fn a_key_that_is_missed_again_is_pending_once() {
        let mut backlog = Backlog::default();
        let added = ["a", "b", "a"].map(|key| add(&mut backlog, key));
        assert_eq!(added, [(1, true), (2, true), (1, false)]);
    }

    #[test]
    fn a_write_that_is_missed_while_its_key_is_deleted_is_pending_anew() {
        let mut backlog = Backlog::default();
        add(&mut backlog, "a");
        backlog.hand_out(1);
        assert_eq!(
            [add(&mut backlog, "a"), add(&mut backlog, "a")],
            [(2, true), (2, false)]
        );
        assert_eq!(backlog.settle(1), 1);
        assert!(backlog.has(b"a"));
        backlog.settle(2);
        assert!(backlog.is_empty() && !backlog.has(b"a") && backlog.bytes() == 0);
    }

    #[test]
    fn an_entry_that_could_not_be_saved_is_saved_when_it_is_missed_again() {
        let mut backlog = Backlog::default();
        add(&mut backlog, "a");
        backlog.not_saved(1);
        assert_eq!(
            [add(&mut backlog, "a"), add(&mut backlog, "a")],
            [(1, true), (1, false)]
        );
    }

    #[test]
    fn without_room_for_another_key_everything_must_go() {
        let mut backlog = Backlog::default();
        add(&mut backlog, "a");
        assert_eq!(
            backlog.add(b"a", 1, 64).to_save,
            None,
            "a known key needs no room"
        );
        assert_eq!(backlog.add(b"c", 1, 64).to_save.as_deref(), Some(EVERYTHING));
        assert!(backlog.has(b"any") && backlog.len() == 1 && !backlog.is_settled(1));
        assert_eq!(add(&mut backlog, "d"), (2, false));
        backlog.hand_out(2);
        assert_eq!(add(&mut backlog, "d"), (3, true));
        backlog.settle(2);
        assert!(backlog.has(b"d") && !backlog.has(b"any"));
    }
}

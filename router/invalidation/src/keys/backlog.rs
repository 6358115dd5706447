//! The pending deletes of one server, in the order of their sequence numbers. This module does no I/O.
//!
//! A repeated delete, or one that overtakes a newer write, costs a miss at worst. A key that is already
//! pending is therefore not added again. The exception is an entry that was *handed out* to the delete task
//! or announced to other routers: that delete may be older than the write that the server missed now. Entries
//! are completed oldest first. If there is no room for another key, a pending flush ([`EVERYTHING`]) replaces
//! all entries.
//!
//! An entry becomes *void* if a write has replaced its item, or if a newer entry of its key stands for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ahash::RandomState;

use super::packed::Packed;

/// The memory that an entry takes beside its key, with its place in the index. On disk it takes less.
const ENTRY_BYTES: u64 = 64;

/// The most repeated keys whose older entries wait to become void. Further ones are deleted twice.
const REPEATED_MAX: usize = 4096;

/// The empty key, which no item has. A pending delete of it means that the whole server must be flushed.
pub(crate) const EVERYTHING: &[u8] = b"";

/// The pending delete, new or existing, that covers a write that the server missed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Added {
    pub sequence: u64,
    /// The key of the pending delete, if it still has to be saved to disk.
    pub to_save: Option<Arc<[u8]>>,
}

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    entries: Packed,
    /// For the hash of each key, the sequence number of its newest pending delete. Two keys with one hash cost a miss
    /// at worst. A hash table would stall all requests when it grows.
    newest: BTreeMap<u64, u64>,
    hasher: RandomState,
    /// The sequence numbers of entries whose key was already pending, each with that of the older entry.
    repeated: VecDeque<(u64, u64)>,
    /// The sequence number of the pending flush.
    flush: Option<u64>,
    handed_out: u64,
    settled: u64,
    last: u64,
    bytes: u64,
}

impl Backlog {
    /// Restores a pending delete from the state files. Call this for the oldest one first.
    pub(crate) fn restore(&mut self, sequence: u64, key: &[u8], since_unix: u64) {
        if key == EVERYTHING {
            (self.entries, self.newest, self.bytes) = Default::default();
            self.flush = Some(sequence);
        }
        self.continue_after(sequence);
        self.bytes += key.len() as u64 + ENTRY_BYTES;
        self.newest.insert(self.hasher.hash_one(key), sequence);
        self.entries.push(sequence, since_unix, key);
    }

    /// Makes new pending deletes get sequence numbers above `sequence`.
    pub(crate) fn continue_after(&mut self, sequence: u64) {
        self.last = self.last.max(sequence);
    }

    /// Records that the server missed a write of `key`.
    pub(crate) fn add(&mut self, key: &[u8], now_unix: u64, room_bytes: u64) -> Added {
        let newest = self.newest.get(&self.hasher.hash_one(key)).copied();
        let mut covering = [self.flush, newest].into_iter().flatten();
        if let Some(sequence) = covering.find(|sequence| *sequence > self.handed_out)
            && let Some((entry, pending)) = self.entries.find(sequence)
            && (pending == key || pending == EVERYTHING)
        {
            let to_save = std::mem::take(&mut entry.is_unsaved).then(|| pending.into());
            return Added { sequence, to_save };
        }
        let fits = key.len() as u64 + ENTRY_BYTES <= room_bytes;
        let key = if fits { key } else { EVERYTHING };
        let sequence = self.last + 1;
        self.restore(sequence, key, now_unix);
        let is_same = |older: &u64| {
            self.entries
                .find(*older)
                .is_some_and(|(_, pending)| pending == key)
        };
        if let Some(older) = newest.filter(is_same)
            && self.repeated.len() < REPEATED_MAX
        {
            self.repeated.push_back((sequence, older));
        }
        let to_save = Some(key.into());
        Added { sequence, to_save }
    }

    pub(crate) fn not_saved(&mut self, sequence: u64) {
        if let Some((entry, _)) = self.entries.find(sequence) {
            entry.is_unsaved = true;
        }
    }

    /// The pending deletes, oldest first. Call [`Self::hand_out`] for those that are passed to the delete task
    /// or to other routers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.entries.iter().map(|(entry, key)| (entry.sequence, key))
    }

    /// The pending deletes that the disk has refused, each with its sequence number and Unix time.
    pub(crate) fn unsaved(&self) -> impl Iterator<Item = (u64, u64, &[u8])> {
        let unsaved = self.entries.iter().filter(|(entry, _)| entry.is_unsaved);
        unsaved.map(|(entry, key)| (entry.sequence, entry.since_unix, key))
    }

    pub(crate) fn hand_out(&mut self, upto: u64) {
        self.handed_out = self.handed_out.max(upto);
    }

    /// Hands out the newest pending delete of `key` to a write that can [end](Self::end) it.
    pub(crate) fn hand_out_key(&mut self, key: &[u8]) -> Option<u64> {
        let sequence = *self.newest.get(&self.hasher.hash_one(key))?;
        self.entries
            .find(sequence)
            .filter(|(_, pending)| *pending == key && key != EVERYTHING)?;
        self.hand_out(sequence);
        Some(sequence)
    }

    /// Makes a pending delete void, unless its key has got a newer one. Returns whether it did.
    pub(crate) fn end(&mut self, sequence: u64) -> bool {
        let Some((entry, key)) = self.entries.find(sequence) else {
            return false;
        };
        let hash = self.hasher.hash_one(key);
        let is_newest = self.newest.get(&hash) == Some(&sequence);
        if is_newest {
            entry.is_void = true;
            self.newest.remove(&hash);
        }
        is_newest
    }

    pub(crate) fn has_repeated_keys(&self) -> bool {
        !self.repeated.is_empty()
    }

    /// Lets the entries up to `upto` stand for the older ones of their keys. The first entry stays, because its removal
    /// shows that some router reaches the server.
    pub(crate) fn merge_repeated_keys(&mut self, upto: u64) {
        while let Some((newer, older)) = self.repeated.pop_front_if(|(newer, _)| *newer <= upto) {
            let is_saved = self
                .entries
                .find(newer)
                .is_some_and(|(entry, _)| !entry.is_unsaved);
            let may_go = is_saved && self.first() != Some(older);
            if let Some((entry, _)) = self.entries.find(older)
                && may_go
            {
                entry.is_void = true;
            }
        }
    }

    /// Extends `upto` over the void entries that follow it.
    pub(crate) fn past_void(&self, upto: u64) -> u64 {
        let next = (upto < self.last).then(|| self.iter().find(|(sequence, _)| *sequence > upto));
        next.flatten().map_or(self.last, |(sequence, _)| sequence - 1)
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
        let before = self.len();
        self.flush.take_if(|flush| *flush <= upto);
        if upto >= self.last {
            (self.entries, self.newest, self.bytes) = Default::default();
        }
        while let Some((entry, key)) = self.entries.first().filter(|(entry, _)| entry.sequence <= upto) {
            self.bytes -= key.len() as u64 + ENTRY_BYTES;
            let hash = self.hasher.hash_one(key);
            if self.newest.get(&hash) == Some(&entry.sequence) {
                self.newest.remove(&hash);
            }
            self.entries.remove_first();
        }
        before - self.len()
    }

    /// Whether the server may have an old value of `key`.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.is_everything() || self.newest.contains_key(&self.hasher.hash_one(key))
    }

    pub(crate) const fn is_everything(&self) -> bool {
        self.flush.is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.first().is_none()
    }

    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sequence number of the oldest pending delete.
    pub(crate) fn first(&self) -> Option<u64> {
        self.entries.first().map(|(entry, _)| entry.sequence)
    }

    /// The highest sequence number that was ever given to a pending delete of this server.
    pub(crate) const fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn oldest_unix(&self) -> Option<u64> {
        self.entries.first().map(|(entry, _)| entry.since_unix)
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
    fn a_write_ends_only_the_pending_delete_that_is_older_than_it() {
        let mut backlog = Backlog::default();
        let _ = ["a", "b", "c"].map(|key| add(&mut backlog, key));
        let [a, b, c] = [b"a", b"b", b"c"].map(|key| backlog.hand_out_key(key).unwrap());
        add(&mut backlog, "c");
        assert!(backlog.end(b) && !backlog.end(c) && backlog.has(b"c") && !backlog.has(b"b"));
        assert_eq!(backlog.past_void(0), 0);
        assert!(backlog.end(a));
        assert_eq!(backlog.past_void(0), b);
        backlog.add(b"d", 1, 0);
        assert!(
            !backlog.end(4) && backlog.hand_out_key(b"c").is_none(),
            "a flush stays"
        );
    }

    #[test]
    fn a_key_that_is_missed_again_and_again_is_deleted_once() {
        let mut backlog = Backlog::default();
        for key in ["first", "a", "a", "first", "a"] {
            add(&mut backlog, key);
            backlog.hand_out(backlog.last());
        }
        let mut left = |upto| {
            backlog.merge_repeated_keys(upto);
            Vec::from_iter(backlog.iter().map(|(sequence, _)| sequence))
        };
        assert_eq!([left(4), left(5)], [vec![1, 3, 4, 5], vec![1, 4, 5]]);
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

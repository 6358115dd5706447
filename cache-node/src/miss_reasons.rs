//! Finds out why gets miss, from notes about a sample of the keys that were written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use miss_reason::{
    Cause, Cover, Evidence, Finding, Futile, KeyHash, Note, Reason, Sample, State, Tick, classify,
};
use parking_lot::RwLock;
use placement::selection::Selector;

use crate::counters::Counters;
use crate::store::Seconds;

/// How many deletes by prefix are remembered.
const PREFIXES_MAX: usize = 32;

/// The node's notes about its keys, and about the commands that removed many at once.
#[derive(Debug)]
pub(crate) struct MissReasons {
    pub(crate) sample: Sample,
    /// Turns the store's time into ticks.
    offset: u32,
    /// The tick after the last removal. The store counts whole seconds, and this orders writes within one.
    floor: AtomicU32,
    /// Items from before this tick are flushed.
    flushed: AtomicU32,
    /// The same for a `flush_all` with a delay, from that tick on.
    flush_due: AtomicU32,
    /// The keys of the last deletes by prefix, oldest first. Items from before the tick are removed.
    matched: RwLock<VecDeque<(Tick, Arc<Selector>)>>,
    deletes_by_prefix: AtomicU64,
    /// The hour in which the sample last had the chance to grow.
    grown_hour: AtomicU32,
    is_restored: bool,
}

/// The notes of a node that stops.
#[derive(Debug)]
pub(crate) struct Notes {
    /// The time on the clock of the notes.
    pub(crate) now: Tick,
    pub(crate) level: u32,
    pub(crate) keys: Vec<(KeyHash, Note)>,
}

impl MissReasons {
    pub(crate) fn new(now: Seconds) -> Self {
        Self {
            sample: Sample::default(),
            offset: Tick::START.0.wrapping_sub(now.0.wrapping_mul(Tick::PER_SECOND)),
            floor: AtomicU32::new(0),
            flushed: AtomicU32::new(0),
            flush_due: AtomicU32::new(0),
            matched: RwLock::default(),
            deletes_by_prefix: AtomicU64::new(0),
            grown_hour: AtomicU32::new(0),
            is_restored: false,
        }
    }

    /// Goes on with the notes of the node's last run, if there are any. They come with their age in seconds.
    pub(crate) fn with_notes(mut self, saved: Option<(Notes, u32)>) -> Self {
        let Some((notes, age_seconds)) = saved else {
            return self;
        };
        self.sample.shrink_to(notes.level);
        for (hash, note) in notes.keys {
            let note = note.shifted(notes.now.plus(age_seconds), Tick::START);
            self.sample.update(hash, note);
        }
        self.is_restored = true;
        self
    }

    /// Whether the sample also knows the keys from before the node's start.
    pub(crate) const fn is_restored(&self) -> bool {
        self.is_restored
    }

    /// The notes for the next run, which will not know of this run's flushes and deletes by prefix.
    pub(crate) fn notes(&self, now: Seconds) -> Notes {
        let now = self.tick(now);
        let level = self.sample.level();
        let flushes = [&self.flushed, &self.flush_due].map(|tick| Tick(tick.load(Relaxed)));
        let flushed = flushes.into_iter().filter(|at| *at <= now).max();
        let matched = self.matched.read().back().map(|(at, _)| *at);
        let keys = self.sample.changes(Tick(0), level, 0).map(|(_, hash, note)| {
            let came_later = |at: Option<Tick>| at.is_some_and(|at| note.at < at && note.has_item(at));
            let state = if came_later(flushed) {
                State::Deleted
            } else if came_later(matched) {
                // A hash does not show whether its key has the prefix.
                State::Unknown
            } else {
                note.state
            };
            (hash, Note { state, ..note })
        });
        let keys = keys.collect();
        Notes { now, level, keys }
    }

    #[inline(always)]
    fn second(&self, at: Seconds) -> Tick {
        Tick(at.0.wrapping_mul(Tick::PER_SECOND).wrapping_add(self.offset))
    }

    /// The time of a note that is made now.
    #[inline(always)]
    pub(crate) fn tick(&self, now: Seconds) -> Tick {
        self.second(now).max(Tick(self.floor.load(Relaxed)))
    }

    /// Notes that a key has an item now.
    #[inline(always)]
    pub(crate) fn stored(&self, key: &[u8], now: Seconds, expires: Option<Seconds>) {
        self.sample
            .write(KeyHash::of(key), self.note_of_item(now, expires));
    }

    #[inline(always)]
    fn note_of_item(&self, now: Seconds, expires: Option<Seconds>) -> Note {
        let expires = expires.map_or(Tick::NEVER, |at| {
            self.second(now).plus(at.0.saturating_sub(now.0))
        });
        let at = self.tick(now);
        let state = State::Stored { expires };
        Note { at, state }
    }

    /// Counts a get that was chosen at random. `held` returns the expiry of the key's item, if it has one.
    pub(crate) fn read(&self, key: &[u8], now: Seconds, held: impl FnOnce() -> Option<Option<Seconds>>) {
        let hash = KeyHash::of(key);
        self.sample.count_read(hash);
        let lacks_note = || match self.sample.read(hash) {
            Some(note) => note.state == State::Unknown,
            None => self.sample.cover(hash) != Cover::Outside,
        };
        // The second look keeps the note of a write that has come in between.
        if lacks_note()
            && let Some(expires) = held()
            && lacks_note()
        {
            self.sample.update(hash, self.note_of_item(now, expires));
        }
    }

    /// Notes a store that has had no effect, and has left its key without an item.
    #[cold]
    pub(crate) fn futile(&self, key: &[u8], now: Seconds, why: Futile) {
        let at = self.tick(now);
        let state = State::Futile(why);
        self.sample.write(KeyHash::of(key), Note { at, state });
    }

    /// Notes a delete. `had_item` is false if the key was missing already.
    pub(crate) fn deleted(&self, key: &[u8], now: Seconds, had_item: bool) {
        let hash = KeyHash::of(key);
        let at = self.tick(now);
        let state = State::Deleted;
        if had_item {
            self.sample.write(hash, Note { at, state });
        } else if self.sample.read(hash).is_some() {
            self.sample.delete(hash, at);
        }
    }

    /// Returns a tick after those of all writes so far.
    fn after_all_writes(&self, now: Seconds) -> Tick {
        let last_of_second = self.second(now).0.saturating_add(Tick::PER_SECOND - 1);
        let after = self.tick(now).0.saturating_add(1).min(last_of_second);
        self.floor.fetch_max(after, Relaxed);
        Tick(after)
    }

    /// Notes a `flush_all` that takes effect at `due`.
    pub(crate) fn flushed(&self, now: Seconds, due: Seconds) {
        let delayed = self.second(now).plus(due.0.saturating_sub(now.0));
        let earlier = self
            .flush_due
            .swap(if due > now { delayed.0 } else { 0 }, Relaxed);
        if due <= now {
            self.flushed.fetch_max(self.after_all_writes(now).0, Relaxed);
        } else if earlier <= self.tick(now).0 {
            self.flushed.fetch_max(earlier, Relaxed);
        }
    }

    /// Notes a delete by prefix.
    pub(crate) fn matched(&self, now: Seconds, keys: Arc<Selector>) {
        let mut matched = self.matched.write();
        if matched.len() == PREFIXES_MAX {
            matched.pop_front();
        }
        matched.push_back((self.after_all_writes(now), keys));
        self.deletes_by_prefix.fetch_add(1, Relaxed);
    }

    pub(crate) fn deletes_by_prefix(&self) -> u64 {
        self.deletes_by_prefix.load(Relaxed)
    }

    /// Lets the sample grow once in an hour.
    pub(crate) fn tidy(&self, now: Seconds) {
        let hour = now.0 / 3600;
        if self.grown_hour.swap(hour, Relaxed) != hour {
            self.sample.grow(self.tick(now));
        }
    }

    /// A flush or a delete by prefix that has removed the item which `key` had at `since`, with its time.
    fn removal(&self, key: &[u8], since: Tick, now: Tick) -> Option<(Tick, Finding)> {
        let flushes = [&self.flushed, &self.flush_due].map(|tick| Tick(tick.load(Relaxed)));
        if let Some(at) = flushes.into_iter().find(|at| since < *at && *at <= now) {
            return Some((at, Finding::Flushed));
        }
        if self.floor.load(Relaxed) <= since.0 {
            return None;
        }
        let matched = self.matched.read();
        let found = matched.iter().find(|(at, keys)| since < *at && keys.has(key));
        found.map(|(at, _)| (*at, Finding::Matched))
    }

    /// Whether a flush or a delete by prefix has removed the item which `key` had at `since`.
    pub(crate) fn was_removed(&self, key: &[u8], since: Seconds, now: Seconds) -> bool {
        self.removal(key, self.second(since), self.tick(now)).is_some()
    }

    /// Examines a miss, and counts what it finds in the worker's `counters`.
    #[inline(never)]
    pub(crate) fn missed(&self, key: &[u8], now: Seconds, counters: &Counters) {
        let hash = KeyHash::of(key);
        let keys = match self.sample.cover(hash) {
            Cover::Whole => 1,
            Cover::OneIn(keys) => keys,
            Cover::Outside => return,
        };
        let finding = self.find(key, hash, now);
        counters.findings[finding as usize].add(keys.into());
    }

    /// Examines the miss of a `gat`. The node does not count that as a miss of a get, but a router does and may ask.
    pub(crate) fn examine(&self, key: &[u8], now: Seconds) {
        self.find(key, KeyHash::of(key), now);
    }

    #[inline(always)]
    fn find(&self, key: &[u8], hash: KeyHash, now: Seconds) -> Finding {
        let now = self.tick(now);
        self.sample.missed(hash, |note| match note.state {
            State::Stored { .. } | State::Found => match self.removal(key, note.at, now) {
                Some((at, finding)) if note.has_item(at) => finding,
                _ if note.has_item(now) => Finding::Vanished,
                _ => Finding::Expired,
            },
            State::Deleted | State::DeletedUnseen => Finding::Deleted,
            State::Unknown => Finding::Unknown,
            State::Futile(why) => why.into(),
        })
    }
}

/// The reason that a node can give by itself. It knows of no restart and of no other server.
pub(crate) fn reason(finding: Finding, evicted_items: u64) -> Reason {
    use Finding::{Deleted, Expired, Flushed, Matched, Nothing, Vanished};
    let evidence = Evidence::NONE
        .with(
            Reason::Compulsory,
            finding == Nothing || finding.futile().is_some(),
        )
        .with(
            Reason::Invalidated,
            matches!(finding, Deleted | Flushed | Matched),
        )
        .with(Reason::Expired, finding == Expired)
        .with(Reason::Evicted, finding == Vanished && evicted_items > 0);
    classify(evidence)
}

/// What a finding says beyond its reason.
pub(crate) fn cause(finding: Finding, is_young: bool) -> Option<Cause> {
    let young = (finding == Finding::Nothing && is_young).then_some(Cause::YoungServer);
    finding.futile().map(Cause::Futile).or(young)
}

/// The reasons that a node can give.
pub(crate) const REASONS: [Reason; 5] = [
    Reason::Compulsory,
    Reason::Expired,
    Reason::Evicted,
    Reason::Invalidated,
    Reason::Unknown,
];

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use placement::selection::Selection;

    use super::{Counters, Finding, KeyHash, MissReasons, Reason, Seconds, reason};

    fn miss(node: &MissReasons, key: &[u8], now: u32) -> Finding {
        node.missed(key, Seconds(now), &Counters::default());
        node.sample.finding(KeyHash::of(key))
    }

    #[test]
    fn a_miss_is_explained_by_what_has_ended_its_item_first() {
        let node = MissReasons::new(Seconds(100));
        for (key, expires) in [
            ("short", Some(102)),
            ("long", Some(900)),
            ("gone", None),
            ("shop:1", None),
        ] {
            node.stored(key.as_bytes(), Seconds(100), expires.map(Seconds));
        }
        node.deleted(b"gone", Seconds(101), true);
        node.deleted(b"never", Seconds(101), false);
        assert_eq!(miss(&node, b"short", 101), Finding::Vanished);
        let shop = Selection::beginning_with(b"shop:").selector().unwrap();
        node.matched(Seconds(103), Arc::new(shop));
        assert_eq!(miss(&node, b"shop:1", 103), Finding::Matched);
        assert_eq!(miss(&node, b"long", 103), Finding::Vanished);
        node.flushed(Seconds(104), Seconds(104));
        let findings = ["short", "long", "gone", "never"].map(|key| miss(&node, key.as_bytes(), 950));
        let expected = [
            Finding::Expired,
            Finding::Flushed,
            Finding::Deleted,
            Finding::Nothing,
        ];
        assert_eq!(findings, expected);
    }

    #[test]
    fn a_flush_covers_only_the_items_from_before_it_also_within_a_second() {
        let node = MissReasons::new(Seconds(7));
        node.stored(b"before", Seconds(7), None);
        node.flushed(Seconds(7), Seconds(7));
        node.stored(b"after", Seconds(7), None);
        node.flushed(Seconds(7), Seconds(20));
        assert_eq!(miss(&node, b"before", 7), Finding::Flushed);
        assert_eq!(miss(&node, b"after", 19), Finding::Vanished);
        assert_eq!(miss(&node, b"after", 20), Finding::Flushed);
    }

    #[test]
    fn the_next_run_explains_misses_with_the_notes_of_this_one() {
        let node = MissReasons::new(Seconds(100));
        node.stored(b"flushed", Seconds(100), None);
        node.flushed(Seconds(101), Seconds(101));
        node.stored(b"short", Seconds(102), Some(Seconds(500)));
        node.stored(b"long", Seconds(102), Some(Seconds(900)));
        let next = MissReasons::new(Seconds(7)).with_notes(Some((node.notes(Seconds(400)), 200)));
        let findings = ["flushed", "short", "long", "new"].map(|key| miss(&next, key.as_bytes(), 8));
        let expected = [
            Finding::Deleted,
            Finding::Expired,
            Finding::Vanished,
            Finding::Nothing,
        ];
        assert_eq!(findings, expected);
    }

    #[test]
    fn an_eviction_needs_evidence() {
        let reasons = [0, 1].map(|evicted| reason(Finding::Vanished, evicted));
        assert_eq!(reasons, [Reason::Unknown, Reason::Evicted]);
    }
}

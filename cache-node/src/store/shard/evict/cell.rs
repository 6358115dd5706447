//! Drops, moves or evicts one cell of a log segment that is being emptied.

use eviction::{Candidate, Exit, Queue, Verdict, may_stay_unread};

use super::super::arena::Location;
use super::super::item::{self, Header, PackedExpiry, Record};
use super::super::{FoundItem, Shard, key_of};
use super::ReclaimReason;
use crate::store::api::Seconds;

impl Shard {
    /// Drops, moves or evicts one cell of a segment that is being emptied.
    pub(super) fn reclaim_cell(&mut self, pos: usize, hash: u64, aim: ReclaimReason, now: u32) {
        let loc = Location::at(pos);
        match Record::read(self.arena.tail(pos)) {
            Record::Gap { .. } => {}
            Record::Item(header) => self.reclaim_item(loc, header, hash, aim, now),
            Record::Piece(header) => self.reclaim_log_piece(pos, header, hash, now),
        }
    }

    fn reclaim_item(&mut self, loc: Location, header: Header, hash: u64, aim: ReclaimReason, now: u32) {
        let Some(near) = self.index.entry_of(&self.arena, hash, loc) else {
            debug_assert!(false, "a live cell is in the index");
            return;
        };
        let found = FoundItem::new(near, header);
        if self.drop_if_gone(&found, hash, now) {
            return;
        }
        let queue = self.queue_of(&found);
        // The cell of a large item follows its value, which has a place of its own in the queue.
        let verdict = if aim == ReclaimReason::Evict && !header.has(item::LARGE) {
            self.verdict(&found, queue, hash, self.log.next_seq)
        } else {
            Verdict::Keep {
                queue,
                reads: found.freq,
            }
        };
        if let Verdict::Keep { queue, reads } = verdict
            && self.relocate(&found, queue, Some(reads), None, now).is_some()
        {
            self.counters.moved += 1;
        } else if self.evict {
            self.evict_item(&found, hash, now);
        }
    }

    /// Removes an item if it is expired or flushed. Returns whether it was.
    #[inline]
    pub(super) fn drop_if_gone(&mut self, found: &FoundItem, hash: u64, now: u32) -> bool {
        let flushed = self.log.is_flushed(&self.arena, found.loc.pos());
        let is_gone = flushed || self.window.has_expired(found.header, now);
        if is_gone {
            self.count_gone(found, flushed);
            self.unlink(hash, found);
        }
        is_gone
    }

    /// Returns the queue of an item. That of a large item is the queue of its value.
    #[inline]
    pub(in crate::store::shard) fn queue_of(&self, found: &FoundItem) -> Queue {
        match self.large_value(found) {
            Some(handle) => self.large.row(handle.row).queue,
            None => self.log.place(&self.arena, found.loc.pos()).0,
        }
    }

    /// Asks the eviction policy whether to keep the oldest item of `queue`. `turn` differs each time that the
    /// item is the oldest.
    #[inline]
    pub(super) fn verdict(&self, found: &FoundItem, queue: Queue, hash: u64, turn: u64) -> Verdict {
        let bytes = self.size_of(found) as u64;
        let mixed = (hash ^ turn.wrapping_mul(0xD6E8_FEB8_6659_FD93)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.policy.verdict(Candidate {
            queue,
            reads: found.freq,
            bytes: (bytes, self.mean_item_bytes()),
            draw: (mixed >> 32) as u32,
        })
    }

    #[inline]
    fn mean_item_bytes(&self) -> u64 {
        self.counters.item_bytes / (self.index.items() as u64).max(1)
    }

    /// Whether an item has had a further turn because clients used it, and not just because it is small.
    fn was_in_use(&self, found: &FoundItem) -> bool {
        let was_fetched = found.header.has(item::FETCHED);
        match self.queue_of(found) {
            Queue::Main => {
                was_fetched || !may_stay_unread(self.size_of(found) as u64, self.mean_item_bytes())
            }
            Queue::Small => was_fetched && found.freq == 0,
        }
    }

    /// Evicts an item from memory, offering it to the flash tier first. Its key enters the eviction history.
    pub(in crate::store::shard) fn evict_item(&mut self, found: &FoundItem, hash: u64, now: u32) {
        if !self.keep_on_flash(found, now) {
            self.report_eviction(found, now);
        }
        let exit = Exit::of(self.queue_of(found), found.freq);
        let all_bytes = u64::from(self.arena.limit()) * self.arena.frame_bytes() as u64;
        self.policy.note_eviction(
            exit,
            self.size_of(found) as u64,
            (self.index.items() as u64, all_bytes),
        );
        self.unlink(hash, found);
        self.ghosts
            .remember(&mut self.arena, self.index.bucket_of(hash), hash, exit);
    }

    /// Counts an eviction and reports it to watchers.
    fn report_eviction(&mut self, found: &FoundItem, now: u32) {
        let header = found.header;
        if let Some(eviction_listener) = self
            .eviction_listener
            .as_deref()
            .filter(|eviction_listener| eviction_listener.wants_evictions())
        {
            eviction_listener.evicted(
                key_of(&self.arena, found.loc),
                &self.view(found, now),
                Seconds(now),
            );
        }
        self.counters.evicted += 1;
        self.counters.evicted_unfetched += u64::from(!header.has(item::FETCHED));
        self.counters.evicted_with_expiry += u64::from(header.expiry() != PackedExpiry::NEVER);
        let idle_seconds = now.saturating_sub(header.last_access(now));
        self.counters.last_evicted_idle_seconds = u64::from(idle_seconds);
        if self.was_in_use(found) {
            self.idle_times.note(idle_seconds, now);
        }
    }
}

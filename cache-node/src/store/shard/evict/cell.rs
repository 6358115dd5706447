//! Drops, moves or evicts one cell (a stored item, or a piece of a large value) of a log segment that is
//! being emptied.

use eviction::{Candidate, Exit, Queue, Verdict};

use super::super::arena::Location;
use super::super::index::Index;
use super::super::item::{self, Handle, Header, Record};
use super::super::ttl_class;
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
            Record::Piece(header) => self.reclaim_piece(loc, header, hash, aim, now),
        }
    }

    fn reclaim_item(&mut self, loc: Location, header: Header, hash: u64, aim: ReclaimReason, now: u32) {
        let Some(near) = self.index.entry_of(&self.arena, hash, loc) else {
            debug_assert!(false, "a live cell is in the index");
            return;
        };
        let found = FoundItem::new(near, header);
        let flushed = self.log.is_flushed(&self.arena, loc.pos());
        if flushed || header.expired(now) {
            self.count_gone(&found, flushed);
            self.unlink(hash, &found);
            return;
        }
        let queue = self.queue_of(&found);
        let verdict = if aim == ReclaimReason::Evict && !header.has(item::LARGE) {
            self.verdict(&found, queue, hash)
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

    /// Returns the queue of an item. A large item is in the main queue once its cell or its first piece is.
    fn queue_of(&self, found: &FoundItem) -> Queue {
        let queue_at = |loc: &Location| self.log.place(&self.arena, loc.pos()).0;
        let first = self
            .large_value(found)
            .and_then(|handle| self.large.row(handle.row).pieces.first());
        match first.map(queue_at) {
            Some(Queue::Main) => Queue::Main,
            Some(Queue::Small) | None => queue_at(&found.loc),
        }
    }

    /// Asks the eviction policy whether to keep an item. The item, or the first piece of its value, is the
    /// oldest entry of `queue`.
    fn verdict(&self, found: &FoundItem, queue: Queue, hash: u64) -> Verdict {
        let bytes = self.size_of(found) as u64;
        let mean = self.counters.item_bytes / (self.index.items() as u64).max(1);
        let turn = self.log.next_seq;
        let mixed = (hash ^ turn.wrapping_mul(0xD6E8_FEB8_6659_FD93)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.policy.verdict(Candidate {
            queue,
            reads: found.freq,
            bytes: (bytes, mean),
            draw: (mixed >> 32) as u32,
        })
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
        self.counters.evicted_with_expiry += u64::from(header.expires() != 0);
        self.counters.last_evicted_idle_seconds = u64::from(now.saturating_sub(header.last_access(now)));
    }

    /// Moves or evicts a piece of a large value according to its item. A piece without an item is being
    /// written or read, and is kept.
    ///
    /// The policy decides at the first piece. The other pieces and the item's cell follow it. The cell cannot
    /// decide, because it may lie in a segment of another TTL class that fills much more slowly.
    fn reclaim_piece(&mut self, loc: Location, header: Header, hash: u64, aim: ReclaimReason, now: u32) {
        let handle = Handle::read(self.arena.tail(loc.pos()), header);
        let owner = self.owner_of(handle.row, hash);
        let mut to = self.log.place(&self.arena, loc.pos()).0;
        if let Some(owner) = owner {
            let flushed = self.log.is_flushed(&self.arena, owner.loc.pos());
            if flushed || owner.header.expired(now) {
                self.count_gone(&owner, flushed);
                self.unlink(hash, &owner);
                return;
            }
            let queue = self.queue_of(&owner);
            if aim == ReclaimReason::Evict && handle.number == 0 && queue == to {
                let Verdict::Keep { queue, reads } = self.verdict(&owner, to, hash) else {
                    self.evict_item(&owner, hash, now);
                    return;
                };
                Index::set_freq(&mut self.arena, owner.slot, reads);
                to = queue;
            } else if aim == ReclaimReason::Evict {
                to = queue;
            }
        }
        let bytes = header.cell_bytes();
        let class = ttl_class::CLASSES - 1;
        let Some(pos) = self.log.append(&mut self.arena, to, class, 0, bytes) else {
            // There is no free memory to move this piece to, so evict its item if allowed. A value that is
            // being written or read stays, and its segment cannot be freed.
            if let Some(owner) = owner
                && self.evict
            {
                self.evict_item(&owner, hash, now);
            }
            return;
        };
        self.arena.copy(loc.pos(), pos, bytes);
        self.large.row_mut(handle.row).pieces[handle.number as usize] = Location::at(pos);
        self.log.kill(&mut self.arena, loc.pos(), header);
    }

    /// Returns the item that a large value belongs to, or `None` if the value is still being written or its
    /// item was removed.
    fn owner_of(&self, row: u32, hash: u64) -> Option<FoundItem> {
        let loc = self.large.row(row).head;
        if loc.is_none() {
            return None;
        }
        let near = self.index.entry_of(&self.arena, hash, loc)?;
        Some(FoundItem::new(near, Header::read(self.arena.tail(loc.pos()))))
    }
}

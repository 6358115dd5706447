//! Frees the memory of large values: evicts the oldest one, or empties a frame of the heap for small items.

use eviction::Verdict;

use super::super::index::Index;
use super::super::item::{Handle, Header};
use super::super::pieces::NewFrame;
use super::super::{FoundItem, Shard};

impl Shard {
    /// Evicts the oldest value of a queue, or gives it another turn. Returns whether it has left.
    pub(super) fn reclaim_value(&mut self, row: u32, now: u32) -> bool {
        let value = self.large.row(row);
        let hash = value.hash;
        let queue = value.queue;
        let turn = value.turn;
        let owner = self.owner_of(row).expect("a value in a queue has an item");
        if self.drop_if_gone(&owner, hash, now) {
            return true;
        }
        // Without a free frame, the write cannot wait for a value that was not read.
        if self.arena.available() > 0
            && let Verdict::Keep { queue, reads } = self.verdict(&owner, queue, hash, turn)
        {
            Index::set_freq(&mut self.arena, owner.slot, reads);
            self.large.take_out(row);
            self.large.line_up(row, queue, self.log.next_turn());
            return false;
        }
        self.evict_item(&owner, hash, now);
        true
    }

    /// Moves one piece out of the heap's frame that is to get free. Returns its length, or `None` if the other
    /// frames have no room for it.
    pub(super) fn vacate_piece(&mut self) -> Option<usize> {
        let pos = self.heap.next_to_leave(&self.arena)?;
        let moved = self.move_piece(self.row_at(pos), pos, NewFrame::Never);
        match moved {
            Some(_len) => self.counters.moved += 1,
            None => self.heap.keep_leaving_frame(&self.arena),
        }
        moved
    }

    /// Moves a piece from the log to the heap. If there is no room, its item is evicted. A value that is being
    /// read stays even then, and its segment cannot be freed.
    pub(super) fn reclaim_log_piece(&mut self, pos: usize, header: Header, hash: u64, now: u32) {
        let row = Handle::read(self.arena.tail(pos), header).row;
        let owner = self.owner_of(row);
        if !owner.is_some_and(|owner| self.drop_if_gone(&owner, hash, now))
            && self.move_piece(row, pos, NewFrame::IfNeeded).is_none()
            && let Some(owner) = owner.filter(|_owner| self.evict)
        {
            self.evict_item(&owner, hash, now);
        }
    }

    /// Returns the item that a large value belongs to, or `None` if the value is still being written or its
    /// item was removed.
    pub(super) fn owner_of(&self, row: u32) -> Option<FoundItem> {
        let value = self.large.row(row);
        let header = self.header_of_owner(row)?;
        let near = self.index.entry_of(&self.arena, value.hash, value.head)?;
        Some(FoundItem::new(near, header))
    }

    pub(super) fn header_of_owner(&self, row: u32) -> Option<Header> {
        let head = self.large.row(row).head;
        (!head.is_none()).then(|| Header::read(self.arena.tail(head.pos())))
    }
}

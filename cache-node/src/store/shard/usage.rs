//! What counts as a use of a key besides a read: an overwrite, and the use that a copy has had on its former server.

use eviction::{Queue, READS_MAX};

use super::index::Index;
use super::item;
use super::{FoundItem, Shard};
use crate::store::api::Lookup;

/// How many turns in the main queue an item has earned beyond its current one. `None` if it has not earned that queue.
///
/// An item that is about to enter the main queue has a whole turn ahead, unlike those that are there already.
pub(super) fn turns_left(queue: Queue, reads: u8) -> Option<u8> {
    match (queue, reads) {
        (Queue::Small, 0) => None,
        (Queue::Small, 1) => Some(0),
        (Queue::Small, _) => Some(1),
        (Queue::Main, reads) => Some(reads),
    }
}

impl Shard {
    /// Counts an overwrite as a use of the key, whose read count and queue pass on to the new item.
    ///
    /// Keys that are only written would take memory from those that are read, so they do not count. Nor does filling a
    /// placeholder: a replicated write counts once on each replica, when the old value goes, and a new key not at all.
    #[inline]
    pub(super) fn count_overwrite(&mut self, old: &FoundItem) {
        if self.was_read(old) && !self.is_placeholder(old) {
            Index::bump(&mut self.arena, old.slot, old.freq);
        }
    }

    /// Whether the key was read, also before its last overwrite. A key that returns soon after its eviction enters the main
    /// queue with a count of 1 without any read.
    #[inline]
    fn was_read(&self, found: &FoundItem) -> bool {
        found.header.has(item::FETCHED)
            || found.freq > 1
            || found.freq == 1 && self.queue_of(found) == Queue::Small
    }

    /// Whether an item only reserves its key: for a router, or for the client that has won an `mg` with `N`.
    #[inline]
    fn is_placeholder(&self, found: &FoundItem) -> bool {
        found.header.value_len() == 0 && {
            let item = self.view(found, 0);
            item.flags == protocol::CLAIM_FLAGS || item.win_sent && !item.stale
        }
    }

    /// Moves the key to the main queue with at least this many [`turns_left`], and backdates its last access.
    pub(in crate::store) fn take_over_use(
        &mut self,
        key: Lookup<'_>,
        turns: u8,
        idle_seconds: Option<u32>,
        now: u32,
    ) {
        let has_room = self.ensure_reserve(now);
        let Some(mut found) = self.find_alive(key, now, false) else {
            return;
        };
        found.header.set(item::FETCHED, true);
        if let Some(idle_seconds) = idle_seconds {
            found.header.touch(now.saturating_sub(idle_seconds));
        }
        found.header.write(self.arena.tail_mut(found.loc.pos()));
        let queue = self.queue_of(&found);
        let turns = turns
            .min(READS_MAX)
            .max(turns_left(queue, found.freq).unwrap_or(0));
        if queue == Queue::Main {
            Index::set_freq(&mut self.arena, found.slot, turns);
        } else if let Some(value) = self.large_value(&found) {
            Index::set_freq(&mut self.arena, found.slot, turns);
            self.large.take_out(value.row);
            self.large.line_up(value.row, Queue::Main, self.log.next_turn());
        } else if has_room
            && self
                .relocate(&found, Queue::Main, Some(turns), None, now)
                .is_some()
        {
            self.reclaim_for_write(now, found.header.cell_bytes());
        }
    }
}

//! Moves an item's cell to the end of a queue.

use eviction::Queue;

use super::super::arena::Location;
use super::super::index::Index;
use super::super::item::{self, Handle};
use super::super::ttl_class;
use super::super::{FoundItem, Shard};

impl Shard {
    /// Copies an item's cell to the end of a queue, optionally with a new read count `freq` and a new `cas`
    /// unique. Returns `None`, and changes nothing, if no frame is free.
    pub(in crate::store::shard) fn relocate(
        &mut self,
        found: &FoundItem,
        queue: Queue,
        freq: Option<u8>,
        cas: Option<u64>,
        now: u32,
    ) -> Option<Location> {
        let FoundItem {
            slot, loc, header, ..
        } = *found;
        let expires = self.window.expires(header);
        let class = ttl_class::class_of(expires, now);
        let bytes = header.cell_bytes();
        let old_cas = self.cas_of(found);
        // Moving an item changes the cas unique derived from its position. Store the old one explicitly if a
        // client has seen it, or if the new one would not be larger.
        let follows = || self.log.next_cas(&self.arena, queue, class, bytes) > old_cas;
        let add_cas = !header.has(item::CAS) && (cas.is_some() || header.has(item::OBSERVED) || !follows());
        let new_bytes = if add_cas {
            item::cell_bytes(
                header.key_len(),
                header.value_len(),
                header.has(item::FLAGS),
                true,
            )
        } else {
            bytes
        };
        let pos = self
            .log
            .append(&mut self.arena, queue, class, expires, new_bytes)?;
        let from = loc.pos();
        if add_cas {
            let cas_at = header.cas_at();
            self.arena.copy(from, pos, cas_at);
            self.arena
                .copy(from + cas_at, pos + cas_at + 8, header.value_len());
            self.arena
                .bytes_mut(pos + cas_at, 8)
                .copy_from_slice(&cas.unwrap_or(old_cas).to_le_bytes());
            let mut header = header;
            header.set(item::CAS, true);
            header.write(self.arena.tail_mut(pos));
        } else {
            self.arena.copy(from, pos, bytes);
        }
        let to = Location::at(pos);
        if header.has(item::LARGE) {
            let row = Handle::read(self.arena.tail(from), header).row;
            self.large.row_mut(row).head = to;
        }
        Index::set_loc(&mut self.arena, slot, to);
        if let Some(freq) = freq {
            Index::set_freq(&mut self.arena, slot, freq);
        }
        self.counters.item_bytes += (new_bytes - bytes) as u64;
        self.log.kill(&mut self.arena, from, header);
        Some(to)
    }
}

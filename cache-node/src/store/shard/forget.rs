//! Hides the items that a router has told the node to forget, until a pass over the store has removed them.
//!
//! An item has no exact time. So each order remembers the selected keys that were written after it, and all other
//! selected keys are old.

use std::sync::Arc;

use ahash::AHashSet;
use placement::selection::Selector;

use super::{Shard, key_of};
use crate::store::api::Lookup;

/// An order remembers one written key for this many items of the shard, but at least `WRITTEN_MIN`. Further new
/// values count as old.
const ITEMS_PER_WRITTEN: usize = 8;
const WRITTEN_MIN: usize = 1 << 14;

pub(super) struct Order {
    keys: Arc<Selector>,
    /// The hashes of the selected keys that were written after the order.
    written: AHashSet<u64>,
}

impl Shard {
    pub(in crate::store) fn begin_forgetting(&mut self, keys: Arc<Selector>) {
        self.stages.drop_where(|key| keys.has(key));
        let written = AHashSet::new();
        self.orders.push(Order { keys, written });
    }

    /// Ends the `count` oldest orders.
    pub(in crate::store) fn end_forgetting(&mut self, count: usize) {
        self.orders.drain(..count);
    }

    /// Whether an item with this key is older than an order that selects it.
    pub(super) fn is_forgotten(&self, key: &[u8]) -> bool {
        let is_old =
            |order: &Order| order.keys.has(key) && !order.written.contains(&self.hasher.hash_one(key));
        self.orders.iter().any(is_old)
    }

    /// Removes the key from memory and flash if it is forgotten. Returns whether it is.
    #[cold]
    #[inline(never)]
    pub(in crate::store) fn drop_if_forgotten(&mut self, key: Lookup<'_>) -> bool {
        if !self.is_forgotten(key.key) {
            return false;
        }
        if let Some(found) = self.find(key) {
            self.unlink(key.hash, &found);
        }
        self.forget_on_flash(key);
        true
    }

    /// Notes that the key gets a new value. Its old item must have been dropped.
    #[cold]
    #[inline(never)]
    pub(super) fn note_written(&mut self, key: Lookup<'_>) {
        let room = WRITTEN_MIN.max(self.index.items() / ITEMS_PER_WRITTEN);
        let used: usize = self.orders.iter().map(|order| order.written.len()).sum();
        if used < room {
            for order in self.orders.iter_mut().filter(|order| order.keys.has(key.key)) {
                order.written.insert(key.hash);
            }
        }
    }

    /// Removes the forgotten items of `buckets` buckets, starting at `from`. Returns how many, and the next position.
    pub(in crate::store) fn drop_forgotten(&mut self, from: usize, buckets: usize) -> (u64, Option<usize>) {
        let mut keys = Vec::new();
        let mut count = 0;
        let next = self.index.scan(&self.arena, from, buckets, |_slot, loc| {
            let key = key_of(&self.arena, loc);
            if self.is_forgotten(key) {
                keys.push(key.to_vec());
            }
        });
        for key in &keys {
            let key = Lookup {
                key,
                hash: self.hasher.hash_one(&key[..]),
            };
            if let Some(found) = self.find(key) {
                self.unlink(key.hash, &found);
                count += 1;
            }
            self.forget_on_flash(key);
        }
        (count, next)
    }
}

//! The store's part in forgetting a selection of keys.

use std::sync::Arc;

use placement::selection::Selector;

use super::{ScanCursor, Store, buckets_per_step};

impl Store {
    /// Makes all present items with these keys misses. Later writes are not affected.
    pub(crate) fn begin_forgetting(&self, keys: &Arc<Selector>) {
        for shard in &self.shards {
            shard.0.lock().begin_forgetting(Arc::clone(keys));
        }
    }

    /// Removes the forgotten items at `cursor` from memory. All orders together take `key_steps` for a key.
    /// Returns how many, and where to go on.
    pub(crate) fn drop_forgotten(&self, cursor: ScanCursor, key_steps: u64) -> (u64, Option<ScanCursor>) {
        let Some(shard) = self.shards.get(cursor.shard) else {
            return (0, None);
        };
        // Removing an item takes longer than looking at it.
        let buckets = buckets_per_step(key_steps).div_ceil(4);
        let (count, next) = shard.0.lock().drop_forgotten(cursor.position, buckets);
        (count, Some(cursor.at(next)))
    }

    /// Removes the item with this key if it is forgotten, also from flash. Returns whether it is.
    pub(crate) fn drop_if_forgotten(&self, key: &[u8]) -> bool {
        let key = self.lookup(key);
        self.shard(key.hash).lock().drop_if_forgotten(key)
    }

    /// Ends the `count` oldest orders. All their items must have been removed.
    pub(crate) fn end_forgetting(&self, count: usize) {
        for shard in &self.shards {
            shard.0.lock().end_forgetting(count);
        }
    }
}

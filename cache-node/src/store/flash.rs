//! The store's interface to the flash tier: finds items on flash and restores them into memory.

use std::sync::Arc;
use std::time::Duration;

use flash::{Flash, Place, Record};

use super::api::{Change, Lookup, Read, Seconds};
use super::shard::Tier;
use super::{ScanCursor, Store};
use crate::clock::Stopwatch;

impl Store {
    /// Attaches a flash tier, to which evicted items are written from now on.
    pub(crate) fn use_flash(&mut self, flash: &Arc<Flash>) {
        let tier = Tier {
            flash: Arc::clone(flash),
            epoch: self.epoch,
        };
        for shard in &mut self.shards {
            shard.0.get_mut().set_tier(tier.clone());
        }
        self.tier = Some(tier);
    }

    /// The item's location on flash, if it is not in memory.
    pub(crate) fn place_on_flash(&self, key: Lookup<'_>, now: Seconds) -> Option<Place> {
        self.tier.as_ref()?;
        self.shard(key.hash).lock().place_on_flash(key, now.0)
    }

    /// The item's location on flash, for a key that is known not to be in memory.
    pub(crate) fn find_on_flash(&self, key: &[u8]) -> Option<Place> {
        self.tier.as_ref()?.flash.find(key)
    }

    /// Takes an item that was read from flash back into memory, unless the key has changed meanwhile.
    pub(crate) fn restore(&self, key: Lookup<'_>, place: Place, record: &Record, now: Seconds) {
        let Some(tier) = &self.tier else { return };
        let mut item = tier.item(record, now);
        // If memory is full, the restore fails and the item stays on flash only.
        let _restored = self.update(key, now, Read::Peek, record.value(), |seen| {
            let is_current = seen.is_none() && tier.flash.find(key.key) == Some(place);
            let change = match item.take() {
                _changed if !is_current => Change::Keep,
                Some(item) => Change::Restore(item),
                None => Change::Delete,
            };
            (change, ())
        });
    }

    /// Whether a delayed flush is pending.
    pub(crate) fn awaits_flush(&self) -> bool {
        self.shards.iter().any(|shard| shard.0.lock().awaits_flush())
    }

    /// Copies all items in memory to flash, as fast as the drive accepts them. Returns `false` if that takes
    /// longer than about `patience`.
    pub(crate) fn write_to_flash(&self, now: Seconds, patience: Duration) -> bool {
        let watch = Stopwatch::start();
        let Some(tier) = &self.tier else { return true };
        let mut next = Some(ScanCursor::default());
        while let Some(cursor) = next {
            if tier
                .flash
                .is_still_behind(patience.saturating_sub(watch.elapsed()))
            {
                return false;
            }
            next = self.scan(cursor, now, &mut |key, item| {
                tier.write(key, &item);
            });
        }
        true
    }

    /// Evicts all items from memory to flash. Only for tests.
    #[cfg(test)]
    pub(crate) fn spill(&self, now: Seconds) {
        for shard in &self.shards {
            shard.0.lock().spill(now.0);
        }
    }
}

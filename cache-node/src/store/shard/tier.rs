//! Writes evicted items to the flash tier. This runs under the shard lock, so an item in both memory and
//! flash is always identical.

use std::sync::Arc;

use flash::{Attributes, Flash, Place, Record};
use protocol::UnixSeconds;

use super::{FoundItem, Item, Shard, Staged, key_of};
use crate::store::api::{Lookup, NewItem, Seconds, StoreError};

/// The bits in which the flash tier stores an item's fetched, stale and win flags.
const FETCHED: u8 = 1;
const STALE: u8 = 2;
const WIN_SENT: u8 = 4;

/// Whether an item on flash was read while it was in memory.
pub(crate) fn was_read(attributes: &Attributes) -> bool {
    attributes.marks & FETCHED != 0
}

/// The flash tier, and the Unix time at which the store's clock started. Items on flash use Unix time, because
/// they outlive the store.
#[derive(Clone)]
pub(in crate::store) struct Tier {
    pub(in crate::store) flash: Arc<Flash>,
    pub(in crate::store) epoch: UnixSeconds,
}

impl Tier {
    /// Writes an item that is being evicted, if the admission policy accepts it. Returns `false` if the item
    /// is lost.
    fn keep(&self, key: &[u8], item: &Item<'_>) -> bool {
        // Hash the cas unique to get a pseudo-random number.
        let draw = item.cas().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        if eviction::is_worth_flash(item.fetched, self.flash.is_full(), draw) {
            self.write(key, item)
        } else {
            self.flash.find(key).is_some()
        }
    }

    /// Writes an item to flash, unless flash already has its current version. Returns `false` if the write
    /// buffer is full or the drive has failed.
    pub(in crate::store) fn write(&self, key: &[u8], item: &Item<'_>) -> bool {
        if self.flash.find(key).is_some() {
            return true;
        }
        let attributes = Attributes {
            flags: item.flags,
            expires: item.expires.map_or(0, |at| self.unix(at)),
            accessed: self.unix(item.last_access),
            cas: item.cas(),
            marks: [
                (item.fetched, FETCHED),
                (item.stale, STALE),
                (item.win_sent, WIN_SENT),
            ]
            .iter()
            .filter(|(is_set, _mark)| *is_set)
            .fold(0, |marks, (_is_set, mark)| marks | mark),
        };
        let value = item.value;
        self.flash
            .store(key, &attributes, value.len(), |put| value.for_each_chunk(put))
    }

    fn unix(&self, at: Seconds) -> u32 {
        u32::try_from(self.epoch.0 + u64::from(at.0)).unwrap_or(u32::MAX)
    }

    /// Converts a flash record into an item for the store. Returns `None` if it has expired.
    pub(in crate::store) fn item<'r>(&self, record: &'r Record, now: Seconds) -> Option<NewItem<'r>> {
        let Attributes {
            flags,
            expires,
            cas,
            marks,
            ..
        } = record.attributes();
        let expires = match expires {
            0 => None,
            at => {
                let at = u64::from(at).saturating_sub(self.epoch.0);
                let at = Seconds(u32::try_from(at).unwrap_or(u32::MAX));
                Some(at).filter(|at| *at > now).map(Some)?
            }
        };
        Some(NewItem {
            flags,
            expires,
            cas: Some(cas),
            stale: marks & STALE != 0,
            win_sent: marks & WIN_SENT != 0,
            fetched: marks & FETCHED != 0,
            ..NewItem::new(record.value())
        })
    }
}

impl Shard {
    pub(in crate::store) fn set_tier(&mut self, tier: Tier) {
        self.tier = Some(tier);
    }

    /// Offers an item to the flash tier before it is evicted from memory. Returns whether the item is then on
    /// flash.
    pub(super) fn keep_on_flash(&self, found: &FoundItem, now: u32) -> bool {
        self.tier.as_ref().is_some_and(|tier| {
            let key = key_of(&self.arena, found.loc);
            tier.keep(key, &self.view(found, now))
        })
    }

    /// Copies an item from flash back into memory, without counting it as a newly stored item.
    pub(super) fn restore(
        &mut self,
        key: Lookup<'_>,
        item: &NewItem<'_>,
        staged: Option<Staged<'_>>,
        now: u32,
    ) -> Result<u64, StoreError> {
        let cas = self.put(key, None, item, staged, false, now)?;
        self.counters.items_stored -= 1;
        Ok(cas)
    }

    /// Invalidates the flash copy of a key that changed in memory.
    #[inline(always)]
    pub(super) fn forget_on_flash(&self, key: Lookup<'_>) {
        if let Some(tier) = &self.tier {
            tier.flash.remove(key.key);
        }
    }

    /// The item's location on flash, if it is not in memory.
    pub(in crate::store) fn place_on_flash(&mut self, key: Lookup<'_>, now: u32) -> Option<Place> {
        if self.find_alive(key, now, false).is_some() {
            return None;
        }
        self.tier.as_ref()?.flash.find(key.key)
    }

    /// Evicts all of the shard's items to flash. Only for tests.
    #[cfg(test)]
    pub(in crate::store) fn spill(&mut self, now: u32) {
        let mut keys = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            next = self.scan(from, 64, now, &mut |key, _item| keys.push(key.to_vec()));
        }
        for key in keys {
            let hash = self.hasher.hash_one(&key[..]);
            if let Some(found) = self.find(Lookup { key: &key, hash }) {
                self.evict_item(&found, hash, now);
            }
        }
    }
}

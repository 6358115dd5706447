//! Writes evicted items to the flash tier. This runs under the shard lock, so an item in both memory and
//! flash is always identical.

use std::sync::Arc;

use eviction::Queue;
use flash::{Attributes, Record, Whereabouts};
use protocol::UnixSeconds;

use super::arena::Location;
use super::item::{self, Header};
use super::{Drafted, FoundItem, Item, ItemValue, Shard, Source, Value, key_of};
use crate::drives::Drives;
use crate::store::api::{Lookup, NewItem, Seconds, StoreError};

/// The bits in which the flash tier stores an item's fetched, stale and win flags.
const FETCHED: u8 = 1;
const STALE: u8 = 2;
const WIN_SENT: u8 = 4;

/// Whether an item on flash was read while it was in memory.
pub(crate) fn was_read(attributes: &Attributes) -> bool {
    attributes.marks & FETCHED != 0
}

/// The flash tier, and the time on flash at which store time is zero. Flash has a clock of its own, because its
/// items outlive the store. That is Unix time until the wall clock is corrected.
#[derive(Clone)]
pub(in crate::store) struct Tier {
    pub(in crate::store) drives: Arc<Drives>,
    pub(in crate::store) epoch: UnixSeconds,
}

impl Tier {
    /// Writes an item that is being evicted, if the admission policy accepts it. Returns `false` if the item
    /// is lost.
    fn keep(&self, key: &[u8], item: &Item<'_>) -> bool {
        let drive = self.drives.of(key);
        if drive.note(key, Whereabouts::FlashOnly).is_some() {
            return true;
        }
        // Hash the cas unique to get a pseudo-random number.
        let draw = item.cas().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        eviction::is_worth_flash(item.turns_left().is_some(), drive.is_full(), draw) && self.write(key, item)
    }

    /// Writes an item to flash. Returns `false` if the write buffer is full or the drive has failed.
    pub(in crate::store) fn write(&self, key: &[u8], item: &Item<'_>) -> bool {
        let attributes = Attributes {
            flags: item.flags,
            expires: item.expires.map_or(0, |at| self.time(at)),
            accessed: self.time(item.last_access),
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
        self.drives
            .of(key)
            .store(key, &attributes, value.len(), |put| value.for_each_chunk(put))
    }

    pub(in crate::store) fn time(&self, at: Seconds) -> u32 {
        u32::try_from(self.epoch.0 + u64::from(at.0)).unwrap_or(u32::MAX)
    }

    pub(in crate::store) fn seconds(&self, at: u32) -> Seconds {
        Seconds(u32::try_from(u64::from(at).saturating_sub(self.epoch.0)).unwrap_or(u32::MAX))
    }

    /// Returns a read-only item view of a flash record, or `None` if the record has expired.
    pub(in crate::store) fn view<'r>(&self, record: &'r Record, now: Seconds) -> Option<Item<'r>> {
        let NewItem {
            flags,
            expires,
            stale,
            win_sent,
            fetched,
            ..
        } = self.item(record, now)?;
        let Attributes { cas, accessed, .. } = record.attributes();
        let value = record.value();
        let size_bytes = item::cell_bytes(record.key().len(), value.len(), flags != 0, true);
        Some(Item {
            flags,
            value: Value(ItemValue::Whole(value)),
            expires,
            fetched,
            stale,
            win_sent,
            last_access: self.seconds(accessed).min(now),
            source: Source::Detached {
                cas,
                size_bytes: u32::try_from(size_bytes).unwrap_or(u32::MAX),
                reads: 0,
                queue: Queue::Small,
            },
        })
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
            at => Some(Some(self.seconds(at)).filter(|at| *at > now)?),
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
    pub(super) fn keep_on_flash(&mut self, found: &FoundItem, now: u32) -> bool {
        let Some(tier) = &self.tier else { return false };
        let is_kept = tier.keep(key_of(&self.arena, found.loc), &self.view(found, now));
        // Treat the item's cas unique as sent to a client, because a later read from flash may send it
        // without involving the shard.
        self.log.note_cas_sent(self.cas_of(found));
        is_kept
    }

    /// Copies an item from flash back into memory, without counting it as a newly stored item.
    pub(super) fn restore(
        &mut self,
        key: Lookup<'_>,
        item: &NewItem<'_>,
        drafted: Option<Drafted<'_>>,
        now: u32,
    ) -> Result<u64, StoreError> {
        let note = |shard: &Self, whereabouts| {
            if let Some(tier) = &shard.tier {
                tier.drives.of(key.key).note(key.key, whereabouts);
            }
        };
        // Mark the flash record as also in memory before storing the item, because storing may evict it again
        // at once.
        note(self, Whereabouts::MemoryToo);
        self.log.note_cas_sent(item.cas.unwrap_or(0));
        let cas = self.put(key, None, item, drafted, false, now);
        let cas = cas.inspect_err(|_error| note(self, Whereabouts::FlashOnly))?;
        self.counters.items_stored -= item.values();
        Ok(cas)
    }

    pub(super) fn is_on_flash(&self, key: Lookup<'_>) -> bool {
        let tier = self.tier.as_ref();
        tier.is_some_and(|tier| tier.drives.of(key.key).find(key.key).is_some())
    }

    /// Invalidates the flash copy of a key that changed in memory.
    #[inline(always)]
    pub(super) fn forget_on_flash(&self, key: Lookup<'_>) {
        if let Some(tier) = &self.tier {
            tier.drives.of(key.key).remove(key.key);
        }
    }

    /// Removes the flash copy of an item that has expired in memory. Only restored items have one, and they have
    /// an explicit cas unique.
    pub(super) fn forget_copy(&self, loc: Location, header: Header) {
        if let Some(tier) = self.tier.as_ref().filter(|_tier| header.has(item::CAS)) {
            let key = key_of(&self.arena, loc);
            tier.drives.of(key).remove(key);
        }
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

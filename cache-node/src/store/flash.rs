//! The store's interface to the flash tier: finds items on flash, restores them into memory, and saves all at a stop.

use std::sync::Arc;
use std::time::Duration;

use flash::{Place, Record, Whereabouts};
use protocol::UnixSeconds;

use super::api::{Change, Lookup, Read, Seconds};
use super::shard::{Item, LOCKED_COPY_BYTES_MAX, Tier, Worth};
use super::{ScanCursor, Store};
use crate::clock::Stopwatch;
use crate::drives::Drives;

/// A long value on flash is copied back into memory on only one read in this many. Most long values are not
/// read again soon, and each evicts many other items.
const LONG_VALUE_READS: u32 = 4;

/// What an orderly stop has copied from memory to flash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Copied {
    pub(crate) items: u64,
    /// Whether the time limit for copying items to flash ran out.
    pub(crate) is_late: bool,
}

impl Store {
    /// Attaches a flash tier, to which evicted items are written from now on. `ahead` is how many seconds the
    /// times on flash are ahead of the node's clock.
    pub(crate) fn use_flash(&mut self, drives: &Arc<Drives>, ahead: i64) {
        let tier = Tier {
            drives: Arc::clone(drives),
            epoch: UnixSeconds(self.epoch.0.saturating_add_signed(ahead)),
        };
        for shard in &mut self.shards {
            shard.0.get_mut().set_tier(tier.clone());
        }
        self.tier = Some(tier);
    }

    /// Converts store time to the time on flash.
    pub(crate) fn flash_time(&self, at: Seconds) -> u32 {
        self.tier.as_ref().map_or(0, |tier| tier.time(at))
    }

    /// Converts a time on flash to store time.
    pub(crate) fn of_flash_time(&self, at: u32) -> Seconds {
        self.tier.as_ref().map_or(Seconds(0), |tier| tier.seconds(at))
    }

    /// Looks up a key like [`get`](Self::get). If the item is only on flash, returns its location there and
    /// hands `visit` back uncalled.
    pub(crate) fn get_or_find<R, V: FnOnce(Option<Item<'_>>) -> R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        visit: V,
    ) -> Result<R, (Place, V)> {
        let lock = self.shard(key.hash);
        let mut shard = lock.lock();
        if let Some(placeholder) = shard.shown_stage(key, now.0) {
            return Ok(visit(Some(placeholder)));
        }
        let Some(found) = shard.find_alive(key, now.0, true) else {
            let place = self.find_on_flash(key.key);
            drop(shard);
            return match place {
                Some(place) => Err((place, visit)),
                None => Ok(visit(None)),
            };
        };
        shard.note(&found, now.0, read);
        if shard.is_long(&found).is_some() {
            return Ok(Self::get_long(lock, shard, &found, now, visit));
        }
        Ok(visit(Some(shard.view(&found, now.0))))
    }

    /// The item's location on flash. The caller holds the lock of the key's shard, and has not found it in memory.
    pub(crate) fn find_on_flash(&self, key: &[u8]) -> Option<Place> {
        self.tier.as_ref()?.drives.of(key).find(key)
    }

    /// The item in a record that was read from flash, unless it has expired.
    pub(crate) fn view_of<'r>(&self, record: &'r Record, now: Seconds) -> Option<Item<'r>> {
        self.tier.as_ref()?.view(record, now)
    }

    /// Handles a read that was answered from this flash record. In most cases it copies the item back into
    /// memory.
    pub(crate) fn note_read(&self, key: Lookup<'_>, place: Place, record: &Record, now: Seconds, read: Read) {
        let is_access = matches!(read, Read::Plain | Read::WithCas);
        let is_short = record.value().len() <= LOCKED_COPY_BYTES_MAX;
        let has_expired = self.view_of(record, now).is_none();
        if has_expired || (is_access && (is_short || rand::random_ratio(1, LONG_VALUE_READS))) {
            self.restore(key, place, record, now, read);
        }
    }

    /// Takes an item that was read from flash back into memory, unless the key has changed meanwhile.
    pub(crate) fn restore(&self, key: Lookup<'_>, place: Place, record: &Record, now: Seconds, read: Read) {
        let Some(tier) = &self.tier else { return };
        let mut item = tier.item(record, now);
        let incoming = item.as_mut().map_or(&[][..], |item| {
            item.fetched |= matches!(read, Read::Plain | Read::WithCas);
            record.value()
        });
        // If memory is full, the restore fails and the item stays on flash only.
        let _restored = self.update(key, now, Read::Peek, incoming, |seen| {
            let is_current = seen.is_none() && self.find_on_flash(key.key) == Some(place);
            let change = match item {
                _changed if !is_current => Change::Keep,
                Some(item) => {
                    tier.drives.note_return(record);
                    Change::Restore(item)
                }
                None => Change::Delete,
            };
            (change, ())
        });
    }

    /// Tells the flash tier which of its items are also in memory. A flash index of format 1
    /// lacks this information.
    pub(crate) fn note_copies(&self, now: Seconds) {
        let Some(tier) = &self.tier else { return };
        let mut next = Some(ScanCursor::default());
        while let Some(cursor) = next {
            next = self.scan(cursor, now, &mut |key, _item| {
                tier.drives.of(key).note(key, Whereabouts::MemoryToo);
            });
        }
    }

    /// The time of the delayed flush that is still pending at `now`.
    pub(crate) fn pending_flush(&self, now: Seconds) -> Option<Seconds> {
        let pending = self
            .shards
            .iter()
            .filter_map(|shard| shard.0.lock().pending_flush(now.0));
        pending.min().map(Seconds)
    }

    /// A cas unique that no item of this store has exceeded, apart from those that clients chose.
    pub(crate) fn cas_max(&self) -> u64 {
        self.shards
            .iter()
            .map(|shard| shard.0.lock().cas_max())
            .max()
            .unwrap_or(0)
    }

    /// Makes all later cas uniques larger than `cas`.
    pub(crate) fn continue_after_cas(&self, cas: u64) {
        self.shards
            .iter()
            .for_each(|shard| shard.0.lock().continue_after_cas(cas));
    }

    /// Copies the items in memory to flash at shutdown, the most often read first. The store must no longer
    /// be in use.
    ///
    /// Copying ends after `timeout`, or when more items would overwrite the first ones.
    pub(crate) fn write_to_flash(&self, now: Seconds, timeout: Duration) -> Copied {
        let watch = Stopwatch::start();
        let mut copied = Copied::default();
        let Some(tier) = &self.tier else { return copied };
        let flash = tier.drives.figures();
        let memory = self.counters();
        let mean_bytes = memory.item_bytes / memory.items.max(1) + RECORD_BYTES;
        let needed_bytes = memory.items.saturating_sub(flash.copies) * mean_bytes;
        // If these writes will overwrite the oldest flash records, write often-read items again even if they
        // are on flash already. Their old records could be among those overwritten.
        let renews = needed_bytes > 0 && flash.used_bytes + needed_bytes + SPARE_BYTES > flash.size_bytes;
        let mut room_bytes = (flash.size_bytes - flash.size_bytes / 16).saturating_sub(SPARE_BYTES);
        for worth in [Worth::High, Worth::Some, Worth::Unknown] {
            let mut next = Some(ScanCursor::default());
            while let Some(cursor) = next.filter(|_cursor| !copied.is_late) {
                next = self.scan(cursor, now, &mut |key, item| {
                    if item.worth() != worth || copied.is_late {
                        return;
                    }
                    let drive = tier.drives.of(key);
                    let bytes = (key.len() + item.value.len()) as u64 + RECORD_BYTES;
                    if !(renews && worth == Worth::High) && drive.find(key).is_some() {
                        copied.items += 1;
                    } else if bytes <= room_bytes {
                        copied.is_late = drive.is_still_behind(timeout.saturating_sub(watch.elapsed()));
                        if !copied.is_late && tier.write(key, &item) {
                            room_bytes -= bytes;
                            copied.items += 1;
                        }
                    }
                });
                copied.is_late |= watch.elapsed() >= timeout;
            }
        }
        copied
    }

    /// Evicts all items from memory to flash. Only for tests.
    #[cfg(test)]
    pub(crate) fn spill(&self, now: Seconds) {
        for shard in &self.shards {
            shard.0.lock().spill(now.0);
        }
    }
}

/// The overhead of a flash record beyond its key and value: 44 bytes of header and checksum, plus the mean
/// padding.
const RECORD_BYTES: u64 = 44 + 32;
/// Flash space set aside for segments that are only partly filled.
const SPARE_BYTES: u64 = 3 << 20;

//! Which segment of the log lies in which slot of the file, and how much of it is still alive.
//!
//! A record belongs to the segment in which it begins. It may spill into later segments, which it then keeps alive.

use std::collections::VecDeque;

use crate::place::{POSITION_BITS, Place, UNIT_BYTES};

/// The size of a flash segment, the unit in which the log is written to the drive.
pub(crate) const SEGMENT_BYTES: usize = 1 << 20;
/// The size of a flash segment in 64-byte log units.
pub(crate) const SEGMENT_UNITS: u64 = (SEGMENT_BYTES / UNIT_BYTES) as u64;
/// The expiry of a record that never expires.
pub(crate) const NEVER: u32 = u32::MAX;
/// A flash segment is dropped once the log has grown by this many times the file's size since it was written.
const AGE_MAX_DRIVES: u64 = 8;
/// The maximum age of a segment, counted in later segments. It keeps the shortened log positions in the index
/// unambiguous.
const AGE_MAX: u64 = (3 << (POSITION_BITS - 2)) / SEGMENT_UNITS;
const NO_SLOT: u32 = u32::MAX;

/// A slot of the flash file, which holds one segment of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Slot {
    /// The segment's number, or 0 if the slot is free.
    pub(crate) number: u64,
    /// The time when all records that touch the segment have expired. `half_expiry` is the time when half of
    /// its bytes have.
    pub(crate) last_expiry: u32,
    pub(crate) half_expiry: u32,
    /// The sorted offsets in this segment of the records whose items the cache also holds in RAM.
    pub(crate) replicas: Vec<u16>,
    items: u32,
    live_units: u64,
    /// The live record that begins in an earlier segment and extends into this one, if any.
    spill: Option<Place>,
}

impl Slot {
    pub(crate) fn new(number: u64, last_expiry: u32, half_expiry: u32, replicas: Vec<u16>) -> Self {
        Self {
            number,
            last_expiry,
            half_expiry,
            replicas,
            ..Self::default()
        }
    }

    /// The size of the live records that must be rewritten before this segment can be freed, in log units.
    fn cost_units(&self) -> u64 {
        self.live_units + self.spill.map_or(0, |place| place.units)
    }
}

/// Totals over all segments.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) items: u64,
    pub(crate) live_units: u64,
    pub(crate) replicas: u64,
    /// The number of live items that were evicted from flash to make room.
    pub(crate) dropped: u64,
    /// The number of segments evicted with live items. `reclaimed` counts those freed without losing an item.
    pub(crate) evicted: u64,
    pub(crate) reclaimed: u64,
}

/// Tracks which log segment each slot of the flash file holds, and which slots are free.
#[derive(Debug)]
pub(crate) struct Segments {
    slots: Vec<Slot>,
    free: VecDeque<u32>,
    /// The file slot of each segment, starting with segment number `first`. The last segment is being filled.
    by_number: VecDeque<u32>,
    first: u64,
    /// The slot at which [`Self::inspect`] continues its search for dead segments.
    inspected: usize,
    pub(crate) totals: Totals,
}

fn offset_of(place: Place) -> u16 {
    u16::try_from(place.position % SEGMENT_UNITS).unwrap_or(0)
}

/// The numbers of the segments after its first one into which a record may extend.
fn spilled(place: Place) -> std::ops::RangeInclusive<u64> {
    place.position / SEGMENT_UNITS + 1..=(place.position + place.units - 1) / SEGMENT_UNITS
}

impl Segments {
    /// Creates the table of file slots, in which the next segment gets the number `next`. A slot whose
    /// segment number is out of range counts as free.
    pub(crate) fn new(mut slots: Vec<Slot>, next: u64) -> Self {
        let numbers = next.saturating_sub(AGE_MAX).max(1)..next;
        let used = slots
            .iter()
            .map(|slot| slot.number)
            .filter(|number| numbers.contains(number));
        let first = used.min().unwrap_or(next);
        let mut by_number: VecDeque<u32> = (first..next).map(|_number| NO_SLOT).collect();
        let mut free = VecDeque::new();
        let mut totals = Totals::default();
        for (at, slot) in (0..).zip(&mut slots) {
            if numbers.contains(&slot.number) {
                by_number[usize::try_from(slot.number - first).unwrap_or(0)] = at;
                totals.replicas += slot.replicas.len() as u64;
            } else {
                *slot = Slot::default();
                free.push_back(at);
            }
        }
        Self {
            slots,
            free,
            by_number,
            first,
            inspected: 0,
            totals,
        }
    }

    pub(crate) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    pub(crate) fn free_slots(&self) -> usize {
        self.free.len()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let tables =
            size_of_val(&self.slots[..]) + (self.by_number.len() + self.free.len()) * size_of::<u32>();
        tables as u64 + self.totals.replicas * size_of::<u16>() as u64
    }

    /// The number of the oldest segment.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// The number of the segment that is being filled.
    pub(crate) fn newest(&self) -> u64 {
        self.first + self.by_number.len() as u64 - 1
    }

    pub(crate) fn slot_of(&self, number: u64) -> Option<usize> {
        let slot = *self
            .by_number
            .get(usize::try_from(number.checked_sub(self.first)?).ok()?)?;
        (slot != NO_SLOT).then_some(slot as usize)
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut Slot> {
        self.slot_of(number).map(|slot| &mut self.slots[slot])
    }

    /// Starts the next segment in a free slot, or else in that of the oldest segment.
    pub(crate) fn open_next(&mut self) {
        let age_max = (self.slots.len() as u64 * AGE_MAX_DRIVES).min(AGE_MAX);
        while self.free.is_empty() || self.by_number.len() as u64 >= age_max {
            self.evict(self.first);
        }
        let number = self.first + self.by_number.len() as u64;
        if let Some(slot) = self.free.pop_front() {
            self.slots[slot as usize] = Slot::new(number, 0, NEVER, Vec::new());
            self.by_number.push_back(slot);
        }
    }

    /// Frees a flash segment and evicts the live items in it.
    pub(crate) fn evict(&mut self, number: u64) {
        if let Some(items) = self.get_mut(number).map(|slot| slot.items) {
            self.totals.dropped += u64::from(items);
            self.totals.evicted += 1;
            self.release(number);
        }
    }

    /// Frees a segment whose records are not needed any more.
    pub(crate) fn reclaim(&mut self, number: u64) {
        self.totals.reclaimed += u64::from(self.slot_of(number).is_some());
        self.release(number);
    }

    fn release(&mut self, number: u64) {
        let Some(at) = self.slot_of(number) else { return };
        self.forget_records(number);
        self.slots[at] = Slot::default();
        self.free.extend(u32::try_from(at));
        self.by_number[usize::try_from(number - self.first).unwrap_or(0)] = NO_SLOT;
        while self.by_number.front() == Some(&NO_SLOT) {
            self.by_number.pop_front();
            self.first += 1;
        }
    }

    /// Removes the records that begin in this segment from the counts of live items and bytes.
    pub(crate) fn forget_records(&mut self, number: u64) {
        let Some(at) = self.slot_of(number) else { return };
        let slot = &mut self.slots[at];
        self.totals.items -= u64::from(std::mem::take(&mut slot.items));
        self.totals.live_units -= std::mem::take(&mut slot.live_units);
        self.totals.replicas -= std::mem::take(&mut slot.replicas).len() as u64;
        let spill = self.get_mut(number + 1).and_then(|next| next.spill);
        if let Some(place) = spill.filter(|place| place.position / SEGMENT_UNITS == number) {
            self.end_spill(place);
        }
    }

    fn end_spill(&mut self, place: Place) {
        for number in spilled(place) {
            if let Some(slot) = self.get_mut(number) {
                slot.spill.take_if(|spill| *spill == place);
            }
        }
    }

    /// Counts a record as live in its segment, after it was added to the index.
    pub(crate) fn add(&mut self, place: Place) {
        let Some(slot) = self.get_mut(place.position / SEGMENT_UNITS) else {
            return;
        };
        slot.items += 1;
        slot.live_units += place.units;
        self.totals.items += 1;
        self.totals.live_units += place.units;
        // Lengths are rounded up, so several records may seem to extend into a later segment. Only the last
        // of them really can, so keep that one.
        for number in spilled(place) {
            if let Some(slot) = self.get_mut(number)
                && slot.spill.is_none_or(|other| other.position < place.position)
            {
                slot.spill = Some(place);
            }
        }
    }

    /// Stops counting a record as live, after it was removed from the index. Returns whether its item was
    /// marked as also being in RAM.
    pub(crate) fn remove(&mut self, place: Place) -> bool {
        let was_copied = self.mark(place, Whereabouts::FlashOnly);
        let slot = self.get_mut(place.position / SEGMENT_UNITS);
        let Some(slot) = slot.filter(|slot| slot.items > 0) else {
            return false;
        };
        let units = place.units.min(slot.live_units);
        slot.items -= 1;
        slot.live_units -= units;
        self.totals.items -= 1;
        self.totals.live_units -= units;
        self.end_spill(place);
        was_copied
    }

    /// Records whether the cache also holds this flash item in RAM. Returns whether that changed.
    pub(crate) fn mark(&mut self, place: Place, whereabouts: Whereabouts) -> bool {
        let Some(slot) = self.get_mut(place.position / SEGMENT_UNITS) else {
            return false;
        };
        match (slot.replicas.binary_search(&offset_of(place)), whereabouts) {
            (Err(at), Whereabouts::MemoryToo) => {
                slot.replicas.insert(at, offset_of(place));
                self.totals.replicas += 1;
            }
            (Ok(at), Whereabouts::FlashOnly) => {
                slot.replicas.remove(at);
                self.totals.replicas -= 1;
            }
            _unchanged => return false,
        }
        true
    }

    pub(crate) fn unmark_all(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.replicas = Vec::new());
        self.totals.replicas = 0;
    }

    /// Scans the next `count` slots for dead space, skipping segments numbered `before` or higher.
    ///
    /// Frees the segments that have no live record at `now`. Returns those that are at least half dead, the
    /// emptiest last.
    pub(crate) fn inspect(&mut self, count: usize, before: u64, now: u32) -> Vec<u64> {
        let mut sparse = Vec::new();
        for _slot in 0..count.min(self.slots.len()) {
            self.inspected = (self.inspected + 1) % self.slots.len();
            let slot = &self.slots[self.inspected];
            let number = slot.number;
            let cost = slot.cost_units();
            if number == 0 || number >= before {
                continue;
            }
            if cost == 0 || slot.last_expiry <= now {
                self.reclaim(number);
            } else if cost <= SEGMENT_UNITS / 2 || (slot.half_expiry <= now && cost < 2 * SEGMENT_UNITS) {
                sparse.push((cost, number));
            }
        }
        sparse.sort_unstable();
        sparse.into_iter().rev().map(|(_cost, number)| number).collect()
    }

    /// The log position from which to scan for this segment's records. It lies in an earlier segment if a
    /// live record extends from there into this one.
    pub(crate) fn first_position(&self, number: u64) -> Option<u64> {
        let spill = self.slots[self.slot_of(number)?].spill;
        Some(spill.map_or(number * SEGMENT_UNITS, |place| place.position))
    }
}

/// Whether an item on flash also has a copy in RAM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whereabouts {
    /// The item is only on flash.
    FlashOnly,
    /// The item is on flash and also in the cache's RAM.
    MemoryToo,
}

//! The flash index, which maps a key hash to the location of its record. An entry takes 8 bytes: a 22-bit tag
//! from the hash, and the location.
//!
//! Entries are kept in many small sorted tables, which grow by an eighth at a time. Two keys with the same
//! table and tag share one entry: the later key wins, and the earlier one becomes a miss. With 512 items per
//! table this affects one item in 8,000. A collision never returns a wrong value, because records hold the
//! whole key.

use crate::place::{PLACE_BITS, Place};

const TAG_BITS: u32 = u64::BITS - PLACE_BITS;
const PLACE_MASK: u64 = (1 << PLACE_BITS) - 1;

/// The flash index has one table for every this many bytes of flash.
const TABLE_SHARE_BYTES: u64 = 512 << 10;

/// Returns the number of index tables per part for a flash file of `size_bytes`.
pub(crate) fn tables_for(size_bytes: u64, parts: usize) -> usize {
    let tables = size_bytes.div_ceil(TABLE_SHARE_BYTES).div_ceil(parts as u64);
    usize::try_from(tables).unwrap_or(usize::MAX).max(1)
}

/// The previous location of an entry that was replaced or removed.
pub(crate) type Removed = Option<Place>;

/// One independently locked part of the flash index.
#[derive(Debug)]
pub(crate) struct Part {
    tables: Vec<Vec<u64>>,
    /// Bytes allocated for index entries, including spare capacity.
    entry_bytes: usize,
    /// The next index table to sweep for entries of overwritten records, and how far the log had advanced when
    /// this sweep began.
    sweep: usize,
    sweep_began: u64,
}

impl Part {
    pub(crate) fn new(tables: usize) -> Self {
        Self {
            tables: vec![Vec::new(); tables],
            entry_bytes: 0,
            sweep: 0,
            sweep_began: 0,
        }
    }

    /// Returns the bytes of memory that this part of the index uses.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.entry_bytes + self.tables.len() * size_of::<Vec<u64>>()
    }

    fn table_of(&self, hash: u64) -> usize {
        // Select the table with the hash's middle bits, because the high bits select the part and the low
        // bits form the tag.
        let middle = u64::from(u32::try_from(hash >> 24 & u64::from(u32::MAX)).unwrap_or(0));
        usize::try_from((middle * self.tables.len() as u64) >> 32).unwrap_or(0)
    }

    fn tag_of(hash: u64) -> u64 {
        hash & ((1 << TAG_BITS) - 1)
    }

    /// Binary-searches a table for a tag. Returns the entry's index, or the index at which to insert it.
    fn search(table: &[u64], tag: u64) -> Result<usize, usize> {
        let at = table.partition_point(|entry| entry >> PLACE_BITS < tag);
        match table.get(at) {
            Some(entry) if entry >> PLACE_BITS == tag => Ok(at),
            _other => Err(at),
        }
    }

    /// The location indexed for this hash. The caller checks that it is still readable.
    pub(crate) fn find(&self, hash: u64, tail: u64) -> Option<Place> {
        let table = &self.tables[self.table_of(hash)];
        let at = Self::search(table, Self::tag_of(hash)).ok()?;
        Some(Place::unpack(table[at] & PLACE_MASK, tail))
    }

    /// Sets the location for a hash and returns the previous one.
    pub(crate) fn insert(
        &mut self,
        hash: u64,
        place: Place,
        tail: u64,
        is_live: impl Fn(Place) -> bool,
    ) -> Removed {
        let table = self.table_of(hash);
        let tag = Self::tag_of(hash);
        let entry = tag << PLACE_BITS | place.pack();
        match Self::search(&self.tables[table], tag) {
            Ok(at) => {
                let before = std::mem::replace(&mut self.tables[table][at], entry);
                Some(Place::unpack(before & PLACE_MASK, tail))
            }
            Err(mut at) => {
                if self.tables[table].len() == self.tables[table].capacity() {
                    self.drop_old(table, tail, is_live);
                    let table = &mut self.tables[table];
                    if table.len() == table.capacity() {
                        let more = (table.len() / 8).max(4);
                        table.reserve_exact(more);
                        self.entry_bytes += more * size_of::<u64>();
                    }
                    at = table.partition_point(|entry| entry >> PLACE_BITS < tag);
                }
                self.tables[table].insert(at, entry);
                None
            }
        }
    }

    /// Removes the index entry for this hash, and returns the location that it had.
    pub(crate) fn remove(&mut self, hash: u64, tail: u64) -> Removed {
        let table = self.table_of(hash);
        let table = &mut self.tables[table];
        let at = Self::search(table, Self::tag_of(hash)).ok()?;
        Some(Place::unpack(table.remove(at) & PLACE_MASK, tail))
    }

    /// Sweeps a few tables for entries of overwritten records. Every table is swept four times per wrap of a
    /// log of `size` units. `passed` is the log's total progress in units.
    pub(crate) fn sweep(&mut self, tail: u64, is_live: impl Fn(Place) -> bool, passed: u64, size: u64) {
        let written = u128::from(passed.saturating_sub(self.sweep_began));
        let due = written * 4 * self.tables.len() as u128 / u128::from(size.max(1));
        let due = usize::try_from(due).unwrap_or(usize::MAX).min(self.tables.len());
        while self.sweep < due {
            self.drop_old(self.sweep, tail, &is_live);
            self.sweep += 1;
        }
        if self.sweep == self.tables.len() {
            self.sweep = 0;
            self.sweep_began = passed;
        }
    }

    /// Removes the entries of overwritten records from one table, and shrinks the table if it has much spare
    /// capacity.
    fn drop_old(&mut self, table: usize, tail: u64, is_live: impl Fn(Place) -> bool) {
        let table = &mut self.tables[table];
        table.retain(|entry| is_live(Place::unpack(entry & PLACE_MASK, tail)));
        let before = table.capacity();
        if table.len() + table.len() / 4 + 8 < before {
            table.shrink_to(table.len() + table.len() / 8);
            self.entry_bytes -= (before - table.capacity()) * size_of::<u64>();
        }
    }

    /// Removes the entries of overwritten records, and returns all tables for saving.
    pub(crate) fn tables(
        &mut self,
        tail: u64,
        is_live: impl Fn(Place) -> bool,
    ) -> impl Iterator<Item = &[u64]> {
        for table in 0..self.tables.len() {
            self.drop_old(table, tail, &is_live);
        }
        self.tables.iter().map(Vec::as_slice)
    }

    /// Iterates over the flash locations of all records in this part of the index.
    pub(crate) fn places(&self, tail: u64) -> impl Iterator<Item = Place> {
        let entries = self.tables.iter().flatten();
        entries.map(move |entry| Place::unpack(entry & PLACE_MASK, tail))
    }

    /// Restores one table from saved entries.
    pub(crate) fn fill(&mut self, table: usize, entries: Vec<u64>) {
        self.entry_bytes += entries.capacity() * size_of::<u64>();
        self.tables[table] = entries;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn before(head: u64) -> impl Fn(Place) -> bool {
        move |place| place.position < head
    }

    #[test]
    fn the_index_agrees_with_a_map_while_the_log_goes_round() {
        let mut rng = SmallRng::seed_from_u64(7);
        let mut part = Part::new(16);
        let mut known: HashMap<u64, u64> = HashMap::new();
        let size = 40_000;
        let mut head = 1;
        for _step in 0..200_000 {
            let tail = head.max(size) - size;
            // Use few keys, so that their tags do not collide.
            let hash = u64::from(rng.random_range(0..3_000_u32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            if rng.random_ratio(3, 4) {
                let place = Place {
                    position: head,
                    units: 3,
                };
                head += 3;
                part.insert(hash, place, tail, before(head));
                part.sweep(tail, before(head), head, size);
                known.insert(hash, place.position);
            } else {
                part.remove(hash, tail);
                known.remove(&hash);
            }
            let tail = head.max(size) - size;
            let found = part.find(hash, tail).map(|place| place.position);
            assert_eq!(
                found.filter(|at| *at < head),
                known.get(&hash).copied().filter(|at| *at >= tail)
            );
        }
        let live = known.values().filter(|at| **at >= head - size).count();
        let entries: usize = part.tables(head - size, before(head)).map(<[u64]>::len).sum();
        assert_eq!(entries, live);
    }

    #[test]
    fn an_item_takes_less_than_twelve_bytes() {
        let size = 1 << 20;
        let item = 16;
        let mut part = Part::new(tables_for(size * 64, 1));
        let mut rng = SmallRng::seed_from_u64(1);
        let mut head = 1;
        for _item in 0..4 * size / item {
            let tail = head.max(size) - size;
            let place = Place {
                position: head,
                units: item,
            };
            head += item;
            part.insert(rng.random(), place, tail, before(head));
            part.sweep(tail, before(head), head, size);
        }
        let live = size / item;
        let each = part.memory_bytes() as u64 / live;
        assert!(each < 12, "{each} bytes per item");
    }
}

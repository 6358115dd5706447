//! The layout of an index bucket: one cache line with ten slots. This module only reads and writes those
//! bytes.
//!
//! ```text
//!  0..40  ten item locations, u32 (0: the slot is empty)
//! 40..60  ten tags, u16: 14 bits of the key hash, and the item's read count in 2 bits
//! 60..64  the number of the next overflow bucket, u32 (0: none)
//! ```

use super::arena::{LINE_BYTES, Location};

pub(super) const SLOTS: usize = 10;
/// The value at which an item's read count saturates.
pub(super) const FREQ_MAX: u8 = eviction::READS_MAX;

const TAGS: usize = SLOTS * 4;
const NEXT: usize = TAGS + SLOTS * 2;
const TAG_BITS: u32 = 14;
const TAG_MASK: u16 = (1 << TAG_BITS) - 1;
/// A word with the value 1 in each 16-bit lane. Multiplying a tag by it copies the tag into all lanes.
const LANES: u64 = 0x0001_0001_0001_0001;

pub(super) type Line = [u8; LINE_BYTES];

/// Returns the index tag of a key hash: its top 14 bits, which select neither the shard nor the bucket.
#[inline]
pub(super) fn tag(hash: u64) -> u16 {
    (hash >> (64 - TAG_BITS)) as u16
}

#[inline]
fn word<const N: usize>(line: &Line, at: usize) -> [u8; N] {
    *line[at..].first_chunk().expect("offsets lie within the line")
}

/// Returns the bucket's slots whose tag matches, comparing all ten at once. The result may include empty
/// slots, so check their locations.
#[inline]
pub(super) fn matches(line: &Line, tag: u16) -> Matches {
    let wanted = u64::from(tag) * LANES;
    let keep = u64::from(TAG_MASK) * LANES;
    let top = (1 << TAG_BITS) * LANES;
    // The subtraction keeps a lane's top bit only if the lane is zero, that is, if the tag matches.
    let equal = |word: u64| (top - ((word ^ wanted) & keep)) & top;
    let first = equal(u64::from_le_bytes(word(line, TAGS)));
    let second = equal(u64::from_le_bytes(word(line, TAGS + 8)));
    let third = equal(u64::from(u32::from_le_bytes(word(line, TAGS + 16)))) & 0xffff_ffff;
    Matches(first >> TAG_BITS | second >> (TAG_BITS - 1) | third >> (TAG_BITS - 2))
}

/// An iterator over the matching slots of a bucket. A slot is represented by bit
/// `16 * (slot % 4) + slot / 4`.
pub(super) struct Matches(u64);

impl Iterator for Matches {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        if self.0 == 0 {
            return None;
        }
        let bit = self.0.trailing_zeros() as usize;
        self.0 &= self.0 - 1;
        Some((bit & 15) * 4 + (bit >> 4))
    }
}

#[inline]
pub(super) fn loc(line: &Line, slot: usize) -> Location {
    Location(u32::from_le_bytes(word(line, slot * 4)))
}

#[inline]
pub(super) fn set_loc(line: &mut Line, slot: usize, loc: Location) {
    line[slot * 4..slot * 4 + 4].copy_from_slice(&loc.0.to_le_bytes());
}

#[inline]
fn meta(line: &Line, slot: usize) -> u16 {
    u16::from_le_bytes(word(line, TAGS + slot * 2))
}

#[inline]
fn set_meta(line: &mut Line, slot: usize, meta: u16) {
    line[TAGS + slot * 2..TAGS + slot * 2 + 2].copy_from_slice(&meta.to_le_bytes());
}

/// Returns the recent read count of the item in a slot, which saturates at [`FREQ_MAX`].
#[inline]
pub(super) fn freq(line: &Line, slot: usize) -> u8 {
    (meta(line, slot) >> TAG_BITS) as u8
}

#[inline]
pub(super) fn set_freq(line: &mut Line, slot: usize, freq: u8) {
    let kept = meta(line, slot) & TAG_MASK;
    set_meta(line, slot, kept | u16::from(freq.min(FREQ_MAX)) << TAG_BITS);
}

#[inline]
pub(super) fn next(line: &Line) -> u32 {
    u32::from_le_bytes(word(line, NEXT))
}

#[inline]
pub(super) fn set_next(line: &mut Line, next: u32) {
    line[NEXT..].copy_from_slice(&next.to_le_bytes());
}

/// The contents of one occupied index slot: an item's location, tag and read count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) loc: Location,
    meta: u16,
}

impl Entry {
    pub(super) fn new(hash: u64, loc: Location, freq: u8) -> Self {
        Self {
            loc,
            meta: tag(hash) | u16::from(freq.min(FREQ_MAX)) << TAG_BITS,
        }
    }
}

pub(super) fn entry(line: &Line, slot: usize) -> Entry {
    Entry {
        loc: loc(line, slot),
        meta: meta(line, slot),
    }
}

pub(super) fn set_entry(line: &mut Line, slot: usize, entry: Entry) {
    set_loc(line, slot, entry.loc);
    set_meta(line, slot, entry.meta);
}

pub(super) fn clear(line: &mut Line, slot: usize) {
    set_entry(
        line,
        slot,
        Entry {
            loc: Location::NONE,
            meta: 0,
        },
    );
}

pub(super) fn empty_slot(line: &Line) -> Option<usize> {
    (0..SLOTS).find(|&slot| loc(line, slot).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_slots_with_the_tag_match_whatever_their_freq() {
        let tags: [u16; SLOTS] = [0, 1, 0x3fff, 7, 7, 0x2000, 1, 0x1fff, 0x3fff, 7];
        let mut line = [0; LINE_BYTES];
        for ((slot, &tag), loc) in tags.iter().enumerate().zip(1..) {
            let hash = u64::from(tag) << (64 - TAG_BITS);
            let freq = [0, 3, 1, 2][slot % 4];
            set_entry(&mut line, slot, Entry::new(hash, Location(loc), freq));
        }
        set_next(&mut line, u32::MAX);
        for wanted in [0, 1, 7, 0x1fff, 0x2000, 0x3ffe, 0x3fff] {
            let mut found: Vec<usize> = matches(&line, wanted).collect();
            found.sort_unstable();
            let expected: Vec<usize> = (0..SLOTS).filter(|&slot| tags[slot] == wanted).collect();
            assert_eq!(found, expected, "tag {wanted:#x}");
        }
    }

    #[test]
    fn freq_and_location_leave_each_other_and_the_tag_alone() {
        let mut line = [0; LINE_BYTES];
        let hash = 0xabcd_ef01_2345_6789;
        set_entry(&mut line, 9, Entry::new(hash, Location(77), 0));
        set_freq(&mut line, 9, 2);
        set_loc(&mut line, 9, Location(78));
        set_next(&mut line, 5);
        assert_eq!((freq(&line, 9), loc(&line, 9), next(&line)), (2, Location(78), 5));
        assert_eq!(matches(&line, tag(hash)).collect::<Vec<_>>(), [9]);
        clear(&mut line, 9);
        assert_eq!(empty_slot(&line), Some(0));
        assert!(loc(&line, 9).is_none());
    }
}

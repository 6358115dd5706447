//! The eviction history ("ghosts"): fingerprints of recently evicted keys, eight per index bucket, replaced
//! oldest first. They tell the eviction policy which of its decisions have cost hits.

use eviction::{Exit, GHOST_AGES, Ghost};

use super::arena::Arena;

/// Bytes of eviction history per index bucket.
///
/// Each 16-bit entry holds an evicted key's fingerprint, the queue that it left (`Exit`), and a bit that is
/// set once a read has missed the key.
const GHOST_BYTES: usize = GHOST_AGES as usize * size_of::<u16>();
const FINGERPRINT_BITS: u32 = 13;
const FINGERPRINT_MASK: u16 = (1 << FINGERPRINT_BITS) - 1;
/// Decodes the two bits of an eviction history entry that say where the item was evicted. Only memory saved
/// by earlier releases has the fourth value.
const EXITS: [Exit; 4] = [Exit::Unread, Exit::ReadOnce, Exit::Main, Exit::Unread];
const COUNTED: u128 = 1 << 15;

/// A shard's eviction history: one set of key fingerprints per primary index bucket, stored in arena frames.
pub(super) struct Ghosts {
    pub(super) pages: Vec<u32>,
    /// The base 2 logarithm of the number of buckets per page.
    page_shift: u32,
}

/// The fingerprint of a key, from hash bits that select neither bucket nor tag. Zero marks an empty
/// slot.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "16 bits are wanted")]
fn fingerprint(hash: u64) -> u16 {
    ((hash >> 34) as u16 & FINGERPRINT_MASK).max(1)
}

impl Ghosts {
    pub(super) fn new(arena: &Arena) -> Self {
        Self {
            pages: Vec::new(),
            page_shift: (arena.frame_bytes() / GHOST_BYTES).trailing_zeros(),
        }
    }

    pub(super) fn frames(&self) -> usize {
        self.pages.len()
    }

    /// Ensures that the eviction history has memory for this index bucket. Returns `false` if no frame is free.
    pub(super) fn reach(&mut self, arena: &mut Arena, bucket: usize) -> bool {
        if bucket >> self.page_shift == self.pages.len() {
            match arena.take() {
                Some(page) => self.pages.push(page),
                None => return false,
            }
        }
        true
    }

    /// Whether the eviction history has enough pages for this number of index buckets.
    pub(super) fn reaches(&self, buckets: usize) -> bool {
        buckets.div_ceil(1 << self.page_shift) <= self.pages.len()
    }

    /// Frees the eviction history pages that an index of `buckets` buckets does not need.
    pub(super) fn shrink_to(&mut self, arena: &mut Arena, buckets: usize) {
        let needed = buckets.div_ceil(1 << self.page_shift);
        while self.pages.len() > needed {
            if let Some(page) = self.pages.pop() {
                arena.give_back(page);
            }
        }
    }

    #[inline]
    fn pos(&self, arena: &Arena, bucket: usize) -> usize {
        arena.start_of(self.pages[bucket >> self.page_shift])
            + (bucket & ((1 << self.page_shift) - 1)) * GHOST_BYTES
    }

    #[inline]
    fn read(&self, arena: &Arena, bucket: usize) -> u128 {
        let bytes = arena.tail(self.pos(arena, bucket));
        u128::from_le_bytes(*bytes.first_chunk().expect("ghosts lie within their frame"))
    }

    #[inline]
    fn write(&self, arena: &mut Arena, bucket: usize, ghosts: u128) {
        let at = self.pos(arena, bucket);
        arena
            .bytes_mut(at, GHOST_BYTES)
            .copy_from_slice(&ghosts.to_le_bytes());
    }

    pub(super) fn clear(&self, arena: &mut Arena, bucket: usize) {
        self.write(arena, bucket, 0);
    }

    /// When an index bucket splits, copies its whole eviction history to the new bucket. A key fingerprint does
    /// not show which of the two it belongs to.
    pub(super) fn split(&self, arena: &mut Arena, old: usize, new: usize) {
        let ghosts = self.read(arena, old);
        self.write(arena, new, ghosts);
    }

    /// Adds an evicted key's fingerprint to the eviction history, replacing the bucket's oldest one.
    #[inline]
    pub(super) fn remember(&self, arena: &mut Arena, bucket: usize, hash: u64, exit: Exit) {
        let lane = (exit as u128) << FINGERPRINT_BITS | u128::from(fingerprint(hash));
        self.write(arena, bucket, self.read(arena, bucket) << 16 | lane);
    }

    /// Looks up a missed key in the eviction history, and marks its entry as counted. Returns the entry only
    /// for the first miss after the eviction.
    #[inline]
    pub(super) fn count(&self, arena: &mut Arena, bucket: usize, hash: u64) -> Option<Ghost> {
        let ghost = self.find(arena, bucket, hash)?;
        let ghosts = self.read(arena, bucket);
        let counted = COUNTED << (ghost.age * 16);
        self.write(arena, bucket, ghosts | counted);
        (ghosts & counted == 0).then_some(ghost)
    }

    /// Returns the eviction history entry with this key's fingerprint. If there is one, the key was probably
    /// evicted recently.
    #[inline]
    pub(super) fn find(&self, arena: &Arena, bucket: usize, hash: u64) -> Option<Ghost> {
        let ghosts = self.read(arena, bucket);
        let age = Self::lane(ghosts, hash)?;
        let exit = EXITS[(ghosts >> (age * 16 + FINGERPRINT_BITS) & 3) as usize];
        Some(Ghost { exit, age })
    }

    /// Looks up a key in the eviction history like [`Self::find`], and removes its entry.
    #[inline]
    pub(super) fn take(&self, arena: &mut Arena, bucket: usize, hash: u64) -> Option<Ghost> {
        let ghost = self.find(arena, bucket, hash)?;
        self.write(
            arena,
            bucket,
            self.read(arena, bucket) & !(0xffff << (ghost.age * 16)),
        );
        Some(ghost)
    }

    /// Returns which of a bucket's eight eviction history slots holds the fingerprint of this key hash, if any.
    #[inline]
    fn lane(ghosts: u128, hash: u64) -> Option<u32> {
        const LOW: u128 = 0x0001_0001_0001_0001_0001_0001_0001_0001;
        const TOP: u128 = LOW << 15;
        let differ = (ghosts & (u128::from(FINGERPRINT_MASK) * LOW)) ^ (u128::from(fingerprint(hash)) * LOW);
        // One subtraction tests all eight slots for zero. Its borrow can cause false matches only above a
        // true match, so the lowest match is exact.
        let equal = differ.wrapping_sub(LOW) & !differ & TOP;
        (equal != 0).then(|| equal.trailing_zeros() / 16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eight_youngest_ghosts_are_known_until_forgotten() {
        let mut arena = Arena::new(4096, 4096, 4, None);
        let mut ghosts = Ghosts::new(&arena);
        assert!(ghosts.reach(&mut arena, 0));
        ghosts.clear(&mut arena, 0);
        let hashes: Vec<u64> = (1..=9).map(|n| n << 34).collect();
        for &hash in &hashes {
            ghosts.remember(&mut arena, 0, hash, Exit::ReadOnce);
        }
        assert!(
            ghosts.find(&arena, 0, hashes[0]).is_none(),
            "the ninth pushed the first out"
        );
        assert!(
            hashes[1..]
                .iter()
                .all(|&hash| ghosts.find(&arena, 0, hash).is_some())
        );
        let exits = [8, 8, 1].map(|at| ghosts.count(&mut arena, 0, hashes[at]));
        let ghost = |age| {
            Some(Ghost {
                exit: Exit::ReadOnce,
                age,
            })
        };
        assert_eq!(exits, [ghost(0), None, ghost(7)]);
        assert!(ghosts.take(&mut arena, 0, hashes[5]).is_some());
        assert!(ghosts.find(&arena, 0, hashes[5]).is_none());
        assert!(ghosts.find(&arena, 0, hashes[6]).is_some(), "others stay");
    }

    #[test]
    fn both_halves_of_a_split_bucket_know_its_ghosts() {
        let mut arena = Arena::new(4096, 4096, 4, None);
        let mut ghosts = Ghosts::new(&arena);
        assert!(ghosts.reach(&mut arena, 0));
        ghosts.clear(&mut arena, 0);
        ghosts.remember(&mut arena, 0, 42 << 34, Exit::Main);
        assert!(ghosts.reach(&mut arena, 1));
        ghosts.split(&mut arena, 0, 1);
        assert!(ghosts.find(&arena, 0, 42 << 34).is_some() && ghosts.find(&arena, 1, 42 << 34).is_some());
    }
}

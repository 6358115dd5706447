//! The hash index, from key hash to cell location. It uses linear hashing over buckets of one cache line,
//! stored in arena frames. It grows and shrinks one bucket at a time, so it never pauses and needs no sizing.
//! Callers compare the keys.

use super::arena::{Arena, LINE_BYTES, Location};
use super::bucket::{self, Entry, Line, SLOTS};
use super::ghost::Ghosts;

/// The average number of items per bucket at which the index grows by one bucket. A higher value saves
/// memory, and a lower one needs fewer overflow buckets.
const LOAD: usize = 8;
/// The average number of items per bucket below which the index shrinks by one bucket.
const LOAD_MIN: usize = 6;

/// The position of an index slot. Valid until the next insertion, removal or merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    line: usize,
    slot: usize,
}

/// An index entry whose hash tag matches the key being looked up. It is valid only until the next insertion,
/// removal or merge in the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) struct IndexHit {
    pub(super) slot: Slot,
    pub(super) loc: Location,
    /// The item's recent read count, which the eviction policy uses.
    pub(super) freq: u8,
}

pub(super) struct Index {
    /// Frames that hold the primary buckets, in order.
    pub(super) pages: Vec<u32>,
    /// Frames that hold the overflow buckets.
    pub(super) overflow_pages: Vec<u32>,
    /// The number of overflow buckets ever allocated. They are numbered from one.
    pub(super) overflow_made: u32,
    /// The head of the linked list of freed overflow buckets, or 0 if it is empty.
    pub(super) overflow_free: u32,
    /// The number of primary buckets in the index.
    pub(super) buckets: usize,
    /// The hash mask for selecting a bucket: `buckets` rounded up to a power of two, minus one.
    mask: usize,
    /// The base 2 logarithm of the number of buckets per page.
    page_shift: u32,
    pub(super) items: usize,
    /// Temporary storage for the entries of bucket chains that are being split or merged.
    scratch: Vec<Entry>,
    moved: Vec<Entry>,
}

impl Index {
    /// Creates an index with one bucket. The arena must have two free frames: one for the index and one for
    /// the eviction history.
    pub(super) fn new(arena: &mut Arena, ghosts: &mut Ghosts) -> Self {
        let page = arena.take().expect("a new arena has frames");
        let index = Self::of_pages(arena, vec![page], Vec::new());
        assert!(ghosts.reach(arena, 0), "a new arena has frames");
        ghosts.clear(arena, 0);
        *arena.line_mut(index.primary(arena, 0)) = [0; LINE_BYTES];
        index
    }

    /// Creates an index on already allocated pages, with its bucket count set to one.
    pub(super) fn of_pages(arena: &Arena, pages: Vec<u32>, overflow_pages: Vec<u32>) -> Self {
        Self {
            pages,
            overflow_pages,
            overflow_made: 0,
            overflow_free: 0,
            buckets: 1,
            mask: 0,
            page_shift: (arena.frame_bytes() / LINE_BYTES).trailing_zeros(),
            items: 0,
            scratch: Vec::new(),
            moved: Vec::new(),
        }
    }

    /// Sets the number of primary buckets. Their pages must already be allocated.
    pub(super) fn set_buckets(&mut self, buckets: usize) {
        self.buckets = buckets;
        self.mask = buckets.next_power_of_two() - 1;
    }

    /// Whether the index has exactly the pages that its buckets need. This validates a restored index.
    pub(super) fn is_within_its_pages(&self) -> bool {
        let pages_for = |buckets: usize| buckets.div_ceil(1 << self.page_shift);
        self.buckets > 0
            && pages_for(self.buckets) == self.pages.len()
            && pages_for(self.overflow_made as usize) == self.overflow_pages.len()
            && self.overflow_free <= self.overflow_made
    }

    pub(super) fn items(&self) -> usize {
        self.items
    }

    /// Returns the number of frames that the primary and overflow buckets occupy.
    pub(super) fn frames(&self) -> usize {
        self.pages.len() + self.overflow_pages.len()
    }

    /// Returns the number of the primary bucket for a key hash.
    #[inline]
    pub(super) fn bucket_of(&self, hash: u64) -> usize {
        #[expect(clippy::cast_possible_truncation, reason = "only the low bits are kept")]
        let bucket = hash as usize & self.mask;
        if bucket < self.buckets {
            bucket
        } else {
            bucket & (self.mask >> 1)
        }
    }

    #[inline]
    fn pos_in(pages: &[u32], page_shift: u32, bucket: usize, arena: &Arena) -> usize {
        let page = pages[bucket >> page_shift];
        arena.start_of(page) + (bucket & ((1 << page_shift) - 1)) * LINE_BYTES
    }

    #[inline]
    fn primary(&self, arena: &Arena, bucket: usize) -> usize {
        Self::pos_in(&self.pages, self.page_shift, bucket, arena)
    }

    #[inline]
    fn overflow(&self, arena: &Arena, number: u32) -> usize {
        Self::pos_in(&self.overflow_pages, self.page_shift, number as usize - 1, arena)
    }

    /// Returns the arena position of the primary bucket for `hash`, where a lookup starts.
    #[inline]
    pub(super) fn first_line(&self, arena: &Arena, hash: u64) -> usize {
        self.primary(arena, self.bucket_of(hash))
    }

    /// Returns the first entry in the bucket at position `at` whose tag matches `hash`. It does not compare
    /// keys or follow overflow buckets.
    #[inline(always)]
    pub(super) fn first_match(arena: &Arena, at: usize, hash: u64) -> Option<IndexHit> {
        let line = arena.line(at);
        let slot = bucket::matches(line, bucket::tag(hash)).next()?;
        let loc = bucket::loc(line, slot);
        (!loc.is_none()).then(|| IndexHit {
            slot: Slot { line: at, slot },
            loc,
            freq: bucket::freq(line, slot),
        })
    }

    /// Searches the bucket chain at `first_line` for the first entry whose tag matches `hash` and whose
    /// location `is_it` accepts.
    #[inline(always)]
    pub(super) fn find_from<T>(
        &self,
        arena: &Arena,
        first_line: usize,
        hash: u64,
        mut is_it: impl FnMut(Location) -> Option<T>,
    ) -> Option<(IndexHit, T)> {
        let tag = bucket::tag(hash);
        let mut at = first_line;
        loop {
            let line = arena.line(at);
            for slot in bucket::matches(line, tag) {
                let loc = bucket::loc(line, slot);
                if !loc.is_none()
                    && let Some(found) = is_it(loc)
                {
                    let near = IndexHit {
                        slot: Slot { line: at, slot },
                        loc,
                        freq: bucket::freq(line, slot),
                    };
                    return Some((near, found));
                }
            }
            match bucket::next(line) {
                0 => return None,
                next => at = self.overflow(arena, next),
            }
        }
    }

    /// Finds the index entry that points to the item at `loc`, whose key has this hash.
    #[inline]
    pub(super) fn entry_of(&self, arena: &Arena, hash: u64, loc: Location) -> Option<IndexHit> {
        let line = self.first_line(arena, hash);
        self.find_from(arena, line, hash, |candidate| (candidate == loc).then_some(()))
            .map(|(near, ())| near)
    }

    #[inline(always)]
    pub(super) fn freq(arena: &Arena, slot: Slot) -> u8 {
        bucket::freq(arena.line(slot.line), slot.slot)
    }

    #[inline(always)]
    pub(super) fn set_freq(arena: &mut Arena, slot: Slot, freq: u8) {
        bucket::set_freq(arena.line_mut(slot.line), slot.slot, freq);
    }

    /// Increments the read count `freq`. A saturated count is not written, so a hot item's cache line stays
    /// clean.
    #[inline(always)]
    pub(super) fn bump(arena: &mut Arena, slot: Slot, freq: u8) {
        if freq < bucket::FREQ_MAX {
            Self::set_freq(arena, slot, freq + 1);
        }
    }

    #[inline]
    pub(super) fn set_loc(arena: &mut Arena, slot: Slot, loc: Location) {
        bucket::set_loc(arena.line_mut(slot.line), slot.slot, loc);
    }

    /// Adds an index entry for a key that is not in the index yet. Returns `false` if this needs a new frame
    /// and none is free.
    pub(super) fn insert(&mut self, arena: &mut Arena, hash: u64, loc: Location, freq: u8) -> bool {
        let mut at = self.first_line(arena, hash);
        let entry = Entry::new(hash, loc, freq);
        loop {
            let line = arena.line_mut(at);
            if let Some(slot) = bucket::empty_slot(line) {
                bucket::set_entry(line, slot, entry);
                self.items += 1;
                return true;
            }
            match bucket::next(line) {
                0 => break,
                next => at = self.overflow(arena, next),
            }
        }
        let Some(number) = self.take_overflow(arena) else {
            return false;
        };
        bucket::set_next(arena.line_mut(at), number);
        let at = self.overflow(arena, number);
        bucket::set_entry(arena.line_mut(at), 0, entry);
        self.items += 1;
        true
    }

    /// Removes an entry that was stored under `hash`. The hole is filled from the chain's last bucket, so
    /// that the chain stays compact.
    pub(super) fn remove(&mut self, arena: &mut Arena, hash: u64, hole: Slot) {
        self.items -= 1;
        bucket::clear(arena.line_mut(hole.line), hole.slot);
        let mut at = self.first_line(arena, hash);
        let mut before = None;
        loop {
            match bucket::next(arena.line(at)) {
                0 => break,
                next => {
                    before = Some((at, next));
                    at = self.overflow(arena, next);
                }
            }
        }
        let Some((before, last)) = before else { return };
        let line = *arena.line(at);
        let mut left = (0..SLOTS).filter(|&slot| !bucket::loc(&line, slot).is_none());
        if hole.line != at
            && let Some(slot) = left.next()
        {
            bucket::clear(arena.line_mut(at), slot);
            bucket::set_entry(arena.line_mut(hole.line), hole.slot, bucket::entry(&line, slot));
        }
        if left.next().is_none() {
            bucket::set_next(arena.line_mut(before), 0);
            self.release_overflow(arena, last);
        }
    }

    /// Grows the index by splitting one bucket, if the load is too high and memory is available. `hash_of`
    /// recomputes an item's key hash, because a slot stores only part of it.
    pub(super) fn grow(
        &mut self,
        arena: &mut Arena,
        ghosts: &mut Ghosts,
        hash_of: impl Fn(&Arena, Location) -> u64,
    ) {
        if self.items < self.buckets * LOAD {
            return;
        }
        let new = self.buckets;
        if new >> self.page_shift == self.pages.len() {
            // Leave one frame free for the item that is being written.
            if arena.available() < 2 {
                return;
            }
            let Some(page) = arena.take() else { return };
            self.pages.push(page);
        }
        if !ghosts.reach(arena, new) {
            return;
        }
        self.set_buckets(new + 1);
        *arena.line_mut(self.primary(arena, new)) = [0; LINE_BYTES];
        let old = new & (self.mask >> 1);
        ghosts.split(arena, old, new);
        self.collect_chain(arena, old);
        let mut entries = std::mem::take(&mut self.scratch);
        let mut moved = std::mem::take(&mut self.moved);
        entries.retain(|entry| {
            let stays = self.bucket_of(hash_of(arena, entry.loc)) == old;
            if !stays {
                moved.push(*entry);
            }
            stays
        });
        self.write_chain(arena, old, &entries);
        self.write_chain(arena, new, &moved);
        entries.clear();
        moved.clear();
        self.scratch = entries;
        self.moved = moved;
    }

    /// Shrinks the index by merging its last bucket into another, if the load is too low. Returns whether it
    /// did.
    pub(super) fn shrink(&mut self, arena: &mut Arena, ghosts: &mut Ghosts) -> bool {
        if self.buckets <= 1 << self.page_shift || self.items >= self.buckets * LOAD_MIN {
            return false;
        }
        // Merging two chains removes a primary bucket, so the result may need one more overflow bucket. Make
        // sure that one is available.
        let Some(spare) = self.take_overflow(arena) else {
            return false;
        };
        self.release_overflow(arena, spare);
        let last = self.buckets - 1;
        let into = last & (self.mask >> 1);
        self.collect_chain(arena, into);
        self.collect_chain(arena, last);
        let mut entries = std::mem::take(&mut self.scratch);
        self.set_buckets(last);
        self.write_chain(arena, into, &entries);
        entries.clear();
        self.scratch = entries;
        if last & ((1 << self.page_shift) - 1) == 0
            && let Some(page) = self.pages.pop()
        {
            arena.give_back(page);
        }
        ghosts.shrink_to(arena, last);
        true
    }

    /// Calls `visit` for the entries of `buckets` buckets. A scan begins with `from` 0, and goes on with the position
    /// that is returned.
    ///
    /// A position is a key hash with its bits reversed. In that order each bucket is one range, and a split or a merge
    /// moves no entry. So a scan misses none, however the index changes between its steps.
    pub(super) fn scan(
        &self,
        arena: &Arena,
        mut from: usize,
        buckets: usize,
        mut visit: impl FnMut(Slot, Location),
    ) -> Option<usize> {
        let unsplit = self.mask >> 1;
        for _ in 0..buckets {
            let bucket = self.bucket_of(from.reverse_bits() as u64);
            self.for_each_in(arena, bucket, &mut visit);
            let is_split = (bucket | (self.mask ^ unsplit)) < self.buckets;
            let known_bits = if is_split { self.mask } else { unsplit };
            from = (from | !known_bits.reverse_bits()).checked_add(1)?;
        }
        Some(from)
    }

    /// Calls `visit` for every entry in one primary bucket and its overflow buckets.
    fn for_each_in(&self, arena: &Arena, bucket: usize, mut visit: impl FnMut(Slot, Location)) {
        let mut at = self.primary(arena, bucket);
        loop {
            let line = arena.line(at);
            for slot in 0..SLOTS {
                let loc = bucket::loc(line, slot);
                if !loc.is_none() {
                    visit(Slot { line: at, slot }, loc);
                }
            }
            match bucket::next(line) {
                0 => return,
                next => at = self.overflow(arena, next),
            }
        }
    }

    /// Moves all entries of a bucket chain to the scratch list, and frees the chain's overflow buckets.
    fn collect_chain(&mut self, arena: &mut Arena, bucket: usize) {
        let mut at = self.primary(arena, bucket);
        let mut overflow = 0;
        loop {
            let line: Line = *arena.line(at);
            self.scratch.extend(
                (0..SLOTS)
                    .map(|slot| bucket::entry(&line, slot))
                    .filter(|entry| !entry.loc.is_none()),
            );
            if overflow != 0 {
                self.release_overflow(arena, overflow);
            }
            overflow = bucket::next(&line);
            if overflow == 0 {
                return;
            }
            at = self.overflow(arena, overflow);
        }
    }

    /// Rewrites a bucket chain with these entries, reusing the overflow buckets that
    /// [`collect_chain`](Self::collect_chain) freed. They always suffice: a split needs no more than the
    /// original chain, and a merge reserves a spare one.
    fn write_chain(&mut self, arena: &mut Arena, bucket: usize, entries: &[Entry]) {
        let mut at = self.primary(arena, bucket);
        let mut chunks = entries.chunks(SLOTS).peekable();
        loop {
            let mut line = [0; LINE_BYTES];
            for (slot, entry) in chunks.next().unwrap_or_default().iter().enumerate() {
                bucket::set_entry(&mut line, slot, *entry);
            }
            if chunks.peek().is_none() {
                *arena.line_mut(at) = line;
                return;
            }
            let number = self
                .take_overflow(arena)
                .expect("a rewritten chain finds as many overflow buckets as it needs");
            bucket::set_next(&mut line, number);
            *arena.line_mut(at) = line;
            at = self.overflow(arena, number);
        }
    }

    fn take_overflow(&mut self, arena: &mut Arena) -> Option<u32> {
        let number = match self.overflow_free {
            0 => {
                if self.overflow_made as usize >> self.page_shift == self.overflow_pages.len() {
                    self.overflow_pages.push(arena.take()?);
                }
                self.overflow_made += 1;
                self.overflow_made
            }
            free => {
                self.overflow_free = bucket::next(arena.line(self.overflow(arena, free)));
                free
            }
        };
        *arena.line_mut(self.overflow(arena, number)) = [0; LINE_BYTES];
        Some(number)
    }

    fn release_overflow(&mut self, arena: &mut Arena, number: u32) {
        let at = self.overflow(arena, number);
        bucket::set_next(arena.line_mut(at), self.overflow_free);
        self.overflow_free = number;
    }
}

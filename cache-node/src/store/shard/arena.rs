//! The memory of one shard: extents mapped from the system and divided into equal frames. A frame is a
//! log segment, an index page or a part of the heap of large values, so one limit bounds all. The memory is anonymous or backed by a file, with
//! the same positions in both cases.

use std::io;
use std::ops::Range;

use arrayvec::ArrayVec;
use mapped::{MappedFile, Region};
use prefetch_index::prefetch_index;

use crate::store::api::Shortage;

/// The size and alignment of a CPU cache line.
pub(super) const LINE_BYTES: usize = 64;

/// The address of a stored record (cell): its offset in the shard's memory in units of four bytes, plus one.
/// Zero means none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Location(pub(super) u32);

impl Location {
    pub(super) const NONE: Self = Self(0);

    #[inline]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the geometry keeps positions below 16 GiB"
    )]
    pub(super) fn at(pos: usize) -> Self {
        Self((pos >> 2) as u32 + 1)
    }

    #[inline]
    pub(super) fn pos(self) -> usize {
        (self.0 as usize).wrapping_sub(1) << 2
    }

    #[inline]
    pub(super) fn is_none(self) -> bool {
        self.0 == 0
    }
}

/// A shard's memory, divided into numbered frames of equal size. A byte position is the frame number times
/// the frame size, plus an offset.
pub(super) struct Arena {
    pub(super) extents: Vec<Region>,
    /// The backing file, if the memory must outlive the process.
    file: Option<MappedFile>,
    frame_shift: u32,
    extent_shift: u32,
    /// The bit mask that gives a byte position's offset within its extent, a block of memory that was mapped at
    /// once.
    extent_mask: usize,
    /// Freed frames. They are reused before new frames, which are not resident yet.
    pub(super) free: Vec<u32>,
    /// How many frames at the start of `free` were returned to the system, because the limit was lowered.
    released: usize,
    /// The number of frames ever allocated. Higher frame numbers have never been used.
    pub(super) made: u32,
    /// The maximum number of frames in use at a time.
    limit: u32,
    ceiling: Option<Ceiling>,
}

/// Bounds the limit from the moment at which the system refuses a frame, until it grants one again. Writes meanwhile
/// evict, instead of failing one by one.
#[derive(Debug, Clone, Copy)]
struct Ceiling {
    frames: u32,
    cause: Shortage,
    /// The second of the last retry, in store time.
    retried_at: Option<u32>,
}

impl Arena {
    /// Creates an arena without any memory yet. The frame and extent sizes are powers of two, and an extent
    /// is at least one frame.
    pub(super) fn new(
        frame_bytes: usize,
        extent_bytes: usize,
        limit_frames: u32,
        file: Option<MappedFile>,
    ) -> Self {
        Self {
            extents: Vec::new(),
            file,
            frame_shift: frame_bytes.trailing_zeros(),
            extent_shift: extent_bytes.trailing_zeros(),
            extent_mask: extent_bytes - 1,
            free: Vec::new(),
            released: 0,
            made: 0,
            limit: limit_frames,
            ceiling: None,
        }
    }

    #[inline]
    pub(super) fn frame_bytes(&self) -> usize {
        1 << self.frame_shift
    }

    /// Returns how many more frames can be allocated within the limit.
    #[inline]
    pub(super) fn available(&self) -> u32 {
        self.limit.saturating_sub(self.in_use())
    }

    #[inline]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the free list holds frame numbers, which are u32"
    )]
    pub(super) fn in_use(&self) -> u32 {
        self.made - self.free.len() as u32
    }

    pub(super) fn limit(&self) -> u32 {
        self.limit
    }

    pub(super) fn set_limit(&mut self, frames: u32) {
        self.limit = self.ceiling.map_or(frames, |ceiling| frames.min(ceiling.frames));
    }

    /// Why the arena cannot have `frames` frames, if the system has refused them.
    pub(super) fn shortage_below(&self, frames: u32) -> Option<Shortage> {
        let ceiling = self.ceiling.filter(|ceiling| ceiling.frames < frames)?;
        Some(ceiling.cause)
    }

    /// Asks for the refused frame again, at most once a second. If the system grants it, the limit can be raised.
    pub(super) fn retry(&mut self, now: u32) {
        let Some(ceiling) = &mut self.ceiling else { return };
        if ceiling.retried_at.replace(now) == Some(now) {
            return;
        }
        let granted = match self.free[..self.released].last() {
            Some(&frame) => self.reserve(frame),
            None => self.back_next(),
        };
        if granted.is_ok() {
            self.ceiling = None;
        }
    }

    /// Lowers the limit to the frames in use, because the system has refused another.
    #[cold]
    fn stop_growing(&mut self, error: &io::Error) {
        self.limit = self.in_use();
        self.ceiling = Some(Ceiling {
            frames: self.limit,
            cause: match self.is_mapped() && error.kind() != io::ErrorKind::OutOfMemory {
                true => Shortage::NoSpace,
                false => Shortage::NoMemory,
            },
            retried_at: None,
        });
    }

    /// Returns up to `frames` free frames to the system, while more are resident than the limit allows. Returns
    /// whether there are more to return.
    pub(super) fn release(&mut self, frames: usize) -> bool {
        for _frame in 0..frames {
            let is_over = self.made as usize - self.released > self.limit as usize;
            let Some(frame) = self.free.get(self.released).filter(|_frame| is_over) else {
                return false;
            };
            let (extent, offset) = self.split(self.start_of(*frame));
            let len = self.frame_bytes();
            // Locked memory (`-k`) stays with the process.
            let _stays = self.extents[extent].release(offset..offset + len);
            self.released += 1;
        }
        true
    }

    /// Allocates a frame, without clearing it.
    pub(super) fn take(&mut self) -> Option<u32> {
        if self.in_use() >= self.limit {
            return None;
        }
        if let Some(&frame) = self.free.last() {
            if self.released == self.free.len() {
                if let Err(error) = self.reserve(frame) {
                    self.stop_growing(&error);
                    return None;
                }
                self.released -= 1;
            }
            return self.free.pop();
        }
        if let Err(error) = self.back_next() {
            self.stop_growing(&error);
            return None;
        }
        let frame = self.made;
        self.made += 1;
        Some(frame)
    }

    /// Provides backing memory for the next new frame, mapping another extent if needed.
    fn back_next(&mut self) -> io::Result<()> {
        if self.made == 0
            && let Some(file) = &self.file
            && file.reserve(0, 1 << self.frame_shift).is_err()
        {
            // The file has no space for even one frame. Fall back to anonymous memory.
            self.file = None;
        }
        let start = self.start_of(self.made);
        if start >> self.extent_shift == self.extents.len() {
            let extent = self.new_extent()?;
            self.extents.push(extent);
        }
        self.reserve(self.made)
    }

    /// Allocates file space for a frame, because the file may be sparse.
    pub(super) fn reserve(&self, frame: u32) -> io::Result<()> {
        match &self.file {
            Some(file) => file.reserve(self.start_of(frame) as u64, 1 << self.frame_shift),
            None => Ok(()),
        }
    }

    /// Maps the next extent, a block of memory that holds one or more frames.
    pub(super) fn new_extent(&mut self) -> io::Result<Region> {
        let len_bytes = 1 << self.extent_shift;
        match &mut self.file {
            Some(file) => file.map_next(len_bytes),
            None => Region::anonymous(len_bytes),
        }
    }

    /// Whether the arena's memory is mapped from a file.
    pub(super) fn is_mapped(&self) -> bool {
        self.file.is_some()
    }

    /// Takes the backing file. Call this after all extents are unmapped.
    pub(super) fn take_file(&mut self) -> Option<MappedFile> {
        self.file.take()
    }

    pub(super) fn extent_bytes(&self) -> usize {
        1 << self.extent_shift
    }

    pub(super) fn give_back(&mut self, frame: u32) {
        debug_assert!(frame < self.made && !self.free.contains(&frame));
        self.free.push(frame);
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "there are fewer than 2^32 frames")]
    pub(super) fn frame_of(&self, pos: usize) -> u32 {
        (pos >> self.frame_shift) as u32
    }

    #[inline]
    pub(super) fn start_of(&self, frame: u32) -> usize {
        (frame as usize) << self.frame_shift
    }

    #[inline]
    fn split(&self, pos: usize) -> (usize, usize) {
        (pos >> self.extent_shift, pos & self.extent_mask)
    }

    /// Returns the arena's bytes from `pos` to the end of the extent that contains it.
    #[inline]
    pub(super) fn tail(&self, pos: usize) -> &[u8] {
        let (extent, offset) = self.split(pos);
        let extent = &self.extents[extent];
        &extent[offset..]
    }

    /// Prefetches `lines` cache lines from `pos` on. They may be out of bounds.
    #[inline(always)]
    pub(super) fn fetch_ahead(&self, pos: usize, lines: usize) {
        let (extent, offset) = self.split(pos);
        if let Some(extent) = self.extents.get(extent) {
            for line in 0..lines {
                prefetch_index::<u8>(&extent[..], offset + line * LINE_BYTES);
            }
        }
    }

    /// The mutable bytes from `pos` to the end of its extent.
    #[inline]
    pub(super) fn tail_mut(&mut self, pos: usize) -> &mut [u8] {
        let (extent, offset) = self.split(pos);
        let extent = &mut self.extents[extent];
        &mut extent[offset..]
    }

    #[inline]
    pub(super) fn bytes_mut(&mut self, pos: usize, len: usize) -> &mut [u8] {
        &mut self.tail_mut(pos)[..len]
    }

    /// The bytes of several ranges, in the same order. They must not overlap, and each must lie within a frame.
    pub(super) fn disjoint_mut<const N: usize>(
        &mut self,
        ranges: &ArrayVec<Range<usize>, N>,
    ) -> ArrayVec<&mut [u8], N> {
        let mut by_pos: ArrayVec<_, N> = ranges.iter().zip(0..).collect();
        by_pos.sort_unstable_by_key(|(range, _number)| range.start);
        let mut parts: ArrayVec<&mut [u8], N> = ranges.iter().map(|_range| Default::default()).collect();
        let mut extents = self.extents.iter_mut().enumerate();
        // What is left of an extent after the last range, and its position.
        let mut rest: &mut [u8] = &mut [];
        let mut pos = 0;
        for (range, number) in by_pos {
            if range.start >= pos + rest.len() {
                let wanted = range.start >> self.extent_shift;
                let (_wanted, extent) = extents
                    .find(|(number, _extent)| *number == wanted)
                    .expect("the extent exists");
                rest = extent;
                pos = wanted << self.extent_shift;
            }
            (parts[number], rest) = rest[range.start - pos..].split_at_mut(range.len());
            pos = range.end;
        }
        parts
    }

    /// Returns the 64-byte cache line that starts at `pos`.
    #[inline]
    pub(super) fn line(&self, pos: usize) -> &[u8; LINE_BYTES] {
        self.tail(pos)
            .first_chunk()
            .expect("a line lies within its frame")
    }

    #[inline]
    pub(super) fn line_mut(&mut self, pos: usize) -> &mut [u8; LINE_BYTES] {
        self.tail_mut(pos)
            .first_chunk_mut()
            .expect("a line lies within its frame")
    }

    /// Copies `len` bytes from one arena position to another. The ranges must not overlap.
    pub(super) fn copy(&mut self, from: usize, to: usize, len: usize) {
        let (from_extent, from) = self.split(from);
        let (to_extent, to) = self.split(to);
        if from_extent == to_extent {
            let extent = &mut self.extents[from_extent];
            extent.copy_within(from..from + len, to);
        } else {
            let [source, target] = self
                .extents
                .get_disjoint_mut([from_extent, to_extent])
                .expect("both extents exist");
            target[to..to + len].copy_from_slice(&source[from..from + len]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_bounded_reused_and_aligned() {
        let mut arena = Arena::new(4096, 8192, 3, None);
        let frames: Vec<u32> = std::iter::from_fn(|| arena.take()).collect();
        assert_eq!(frames, [0, 1, 2]);
        assert_eq!(arena.available(), 0);
        for frame in frames {
            let start = arena.start_of(frame);
            assert_eq!(
                arena.line(start).as_ptr().align_offset(LINE_BYTES),
                0,
                "frame {frame}"
            );
            assert_eq!(arena.frame_of(start + 4095), frame);
        }
        arena.give_back(1);
        assert_eq!(arena.take(), Some(1));
    }

    #[test]
    fn bytes_are_copied_within_and_between_extents() {
        let mut arena = Arena::new(4096, 8192, 3, None);
        while arena.take().is_some() {}
        arena.bytes_mut(100, 3).copy_from_slice(b"abc");
        arena.copy(100, 4096, 3);
        arena.copy(100, 8192, 3);
        assert_eq!(
            (&arena.tail(4096)[..3], &arena.tail(8192)[..3]),
            (&b"abc"[..], &b"abc"[..])
        );
    }

    #[test]
    fn memory_in_a_file_is_there_for_every_frame_taken_and_a_full_device_is_a_lower_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("frames");
        let file = std::fs::File::create_new(&path).unwrap();
        let mut arena = Arena::new(4096, 8192, 3, Some(MappedFile::new(file).unwrap()));
        while let Some(frame) = arena.take() {
            let start = arena.start_of(frame);
            arena.bytes_mut(start, 4096).fill(1);
        }
        let blocks = std::os::unix::fs::MetadataExt::blocks(&std::fs::metadata(&path).unwrap());
        assert!(blocks * 512 >= 3 * 4096, "{blocks} blocks");

        // Put the next frame beyond the maximum file size, so that the allocation fails as it would on a full
        // device.
        arena.made = u32::MAX - 1;
        arena.set_limit(u32::MAX);
        arena.frame_shift = 31;
        arena.extent_shift = 62;
        assert_eq!(arena.take(), None);
        arena.set_limit(u32::MAX);
        assert_eq!(arena.limit(), u32::MAX - 1, "writes do not ask again");
    }

    #[test]
    fn a_refused_frame_is_asked_for_once_a_second_until_it_is_granted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("frames");
        let writable = MappedFile::new(std::fs::File::create_new(&path).unwrap()).unwrap();
        // A file that is open only for reading refuses space, as a full device does.
        let other = directory.path().join("full");
        std::fs::write(&other, "").unwrap();
        let mut spare = Some(MappedFile::new(std::fs::File::open(&other).unwrap()).unwrap());
        let mut arena = Arena::new(4096, 16384, 4, Some(writable));
        for (now, was_released) in [(10, false), (20, true)] {
            if was_released {
                (1..4).for_each(|frame| arena.give_back(frame));
                arena.set_limit(1);
                arena.release(4);
                arena.set_limit(4);
            } else {
                assert_eq!(arena.take(), Some(0));
            }
            std::mem::swap(&mut arena.file, &mut spare);
            assert_eq!(arena.take(), None);
            arena.retry(now);
            std::mem::swap(&mut arena.file, &mut spare);
            arena.retry(now);
            arena.set_limit(4);
            assert_eq!(
                (arena.limit(), arena.shortage_below(4)),
                (1, Some(Shortage::NoSpace))
            );
            assert_eq!(arena.shortage_below(1), None, "a lower limit lacks nothing");

            arena.retry(now + 1);
            arena.set_limit(4);
            assert_eq!(arena.shortage_below(4), None);
            assert_eq!(std::iter::from_fn(|| arena.take()).count(), 3);
        }
    }

    #[test]
    fn a_location_names_its_position_and_never_zero() {
        for pos in [0, 4, 4096, (15 << 30) + 8] {
            assert_eq!(Location::at(pos).pos(), pos);
            assert!(!Location::at(pos).is_none());
        }
    }
}

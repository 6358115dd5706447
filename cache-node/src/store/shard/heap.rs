//! The frames that hold the pieces of large values, and the holes between those pieces.
//!
//! A value can be split anywhere, so new values fill the holes of removed ones, and nothing is moved for them.
//! Neighbouring holes merge. A frame that is one hole returns to the arena.

use std::collections::{BTreeMap, BTreeSet};

use arrayvec::ArrayVec;

use super::arena::Arena;

/// Pieces and holes begin and end at multiples of this.
pub(super) const UNIT_BYTES: usize = 32;
/// A smaller hole only takes the last piece of a value. Otherwise pieces would get ever shorter.
const USABLE_BYTES_MIN: usize = 4 << 10;
/// A smaller hole only waits to merge with a neighbour. Few values end with so short a piece.
const FILLED_BYTES_MIN: usize = 256;
/// The memory of one hole in the two trees, whose nodes are about two thirds full.
const HOLE_TABLE_BYTES: usize = 32;

/// A range of bytes within one frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) pos: usize,
    pub(super) bytes: usize,
}

impl Span {
    fn of_units(start: u32, len: u32) -> Self {
        Self {
            pos: start as usize * UNIT_BYTES,
            bytes: len as usize * UNIT_BYTES,
        }
    }

    pub(super) fn end(self) -> usize {
        self.pos + self.bytes
    }

    fn usable_bytes(self) -> usize {
        if self.bytes < USABLE_BYTES_MIN {
            0
        } else {
            self.bytes
        }
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX)
}

/// The free space in the frames of large values.
#[derive(Default)]
pub(super) struct Heap {
    /// The length of each hole by its start, in units.
    by_start: BTreeMap<u32, u32>,
    /// Length and start of the holes that may be filled: all but the tiny ones and those of `leaving`.
    by_len: BTreeSet<(u32, u32)>,
    usable_bytes: usize,
    pub(super) frames: u32,
    /// The frame whose pieces are being moved out, so that small items can have it.
    leaving: Option<u32>,
}

impl Heap {
    /// The bytes in holes that can take any part of a value.
    pub(super) fn usable_bytes(&self) -> usize {
        self.usable_bytes
    }

    /// The memory that the list of holes needs outside the frames.
    pub(super) fn table_bytes(&self) -> usize {
        self.by_start.len() * HOLE_TABLE_BYTES
    }

    /// All holes, in the order of their positions.
    pub(super) fn holes(&self) -> impl ExactSizeIterator<Item = Span> {
        self.by_start
            .iter()
            .map(|(&start, &len)| Span::of_units(start, len))
    }

    /// Takes `bytes` from the smallest hole that has them.
    pub(super) fn take_whole(&mut self, arena: &Arena, bytes: usize) -> Option<Span> {
        self.largest().filter(|hole| hole.bytes >= bytes)?;
        let &(len, start) = self.by_len.range((units(bytes), 0)..).next()?;
        let hole = Span::of_units(start, len);
        self.remove(hole);
        Some(self.split(arena, hole, bytes))
    }

    /// Takes the largest hole, if it is usable.
    pub(super) fn take_largest(&mut self) -> Option<Span> {
        let hole = self.largest().filter(|hole| hole.usable_bytes() > 0)?;
        self.remove(hole);
        Some(hole)
    }

    /// Takes up to `bytes` from a new frame.
    pub(super) fn take_frame(&mut self, arena: &mut Arena, bytes: usize) -> Option<Span> {
        let frame = arena.take()?;
        self.frames += 1;
        let hole = Span {
            pos: arena.start_of(frame),
            bytes: arena.frame_bytes(),
        };
        Some(self.split(arena, hole, bytes.min(hole.bytes)))
    }

    /// Returns the first `bytes` of a span that is not in the lists, and lists the rest as a hole.
    fn split(&mut self, arena: &Arena, span: Span, bytes: usize) -> Span {
        debug_assert!(bytes.is_multiple_of(UNIT_BYTES));
        if span.bytes > bytes {
            let rest = Span {
                pos: span.pos + bytes,
                bytes: span.bytes - bytes,
            };
            self.insert(arena, rest);
        }
        Span { bytes, ..span }
    }

    /// Turns a piece into a hole.
    pub(super) fn free(&mut self, arena: &mut Arena, piece: Span) {
        let mut hole = piece;
        let frame = arena.frame_of(piece.pos);
        // One search finds both neighbours.
        let nearby = self.by_start.range(..=units(piece.end())).rev().take(2);
        let nearby: ArrayVec<Span, 2> = nearby.map(|(&start, &len)| Span::of_units(start, len)).collect();
        for other in nearby {
            if (other.end() == piece.pos || other.pos == piece.end()) && arena.frame_of(other.pos) == frame {
                self.remove(other);
                hole.pos = hole.pos.min(other.pos);
                hole.bytes += other.bytes;
            }
        }
        if hole.bytes < arena.frame_bytes() {
            return self.insert(arena, hole);
        }
        self.leaving.take_if(|leaving| *leaving == frame);
        self.frames -= 1;
        arena.give_back(frame);
    }

    /// Returns the position of the next piece to move, so that a frame gets free. That is the frame with the
    /// largest hole. No new piece enters it until it is free, or until [`Self::keep_leaving_frame`].
    pub(super) fn next_to_leave(&mut self, arena: &Arena) -> Option<usize> {
        let frame = match self.leaving {
            Some(frame) => frame,
            None => {
                let frame = arena.frame_of(self.largest()?.pos);
                self.set_leaving(arena, frame, Some(frame));
                frame
            }
        };
        let start = arena.start_of(frame);
        Some(self.hole_at(start).map_or(start, Span::end))
    }

    pub(super) fn has_leaving_frame(&self) -> bool {
        self.leaving.is_some()
    }

    /// Opens the frame that was being emptied for new pieces again.
    pub(super) fn keep_leaving_frame(&mut self, arena: &Arena) {
        if let Some(frame) = self.leaving {
            self.set_leaving(arena, frame, None);
        }
    }

    fn set_leaving(&mut self, arena: &Arena, frame: u32, leaving: Option<u32>) {
        self.leaving = leaving;
        let holes = self
            .by_start
            .range(units(arena.start_of(frame))..units(arena.start_of(frame + 1)));
        let holes: Vec<Span> = holes.map(|(&start, &len)| Span::of_units(start, len)).collect();
        for hole in holes {
            self.remove(hole);
            self.insert(arena, hole);
        }
    }

    fn largest(&self) -> Option<Span> {
        self.by_len.last().map(|&(len, start)| Span::of_units(start, len))
    }

    fn hole_at(&self, pos: usize) -> Option<Span> {
        let start = units(pos);
        self.by_start.get(&start).map(|&len| Span::of_units(start, len))
    }

    /// Lists a hole that touches no other hole of its frame.
    pub(super) fn insert(&mut self, arena: &Arena, hole: Span) {
        let start = units(hole.pos);
        let len = units(hole.bytes);
        self.by_start.insert(start, len);
        if hole.bytes >= FILLED_BYTES_MIN && self.leaving != Some(arena.frame_of(hole.pos)) {
            self.by_len.insert((len, start));
            self.usable_bytes += hole.usable_bytes();
        }
    }

    fn remove(&mut self, hole: Span) {
        let start = units(hole.pos);
        let len = units(hole.bytes);
        self.by_start.remove(&start);
        if hole.bytes >= FILLED_BYTES_MIN && self.by_len.remove(&(len, start)) {
            self.usable_bytes -= hole.usable_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: usize = 16 << 10;
    const QUARTER: usize = FRAME / 4;

    /// Two frames, each with four pieces.
    fn full() -> (Heap, Arena, Vec<Span>) {
        let mut heap = Heap::default();
        let mut arena = Arena::new(FRAME, 2 * FRAME, 2, None);
        let pieces = std::iter::from_fn(|| {
            heap.take_whole(&arena, QUARTER)
                .or_else(|| heap.take_frame(&mut arena, QUARTER))
        });
        let pieces = pieces.collect();
        (heap, arena, pieces)
    }

    #[test]
    fn holes_merge_within_a_frame_and_an_empty_frame_returns_to_the_arena() {
        let (mut heap, mut arena, pieces) = full();
        for number in [1, 3, 4, 2] {
            heap.free(&mut arena, pieces[number]);
        }
        let holes = heap
            .holes()
            .map(|hole| (hole.pos / QUARTER, hole.bytes / QUARTER));
        assert!(holes.eq([(1, 3), (4, 1)]));
        heap.free(&mut arena, pieces[0]);
        assert_eq!(
            (heap.frames, arena.available(), heap.usable_bytes()),
            (1, 1, QUARTER)
        );
    }

    #[test]
    fn a_piece_takes_the_smallest_hole_that_fits_and_a_sliver_takes_only_a_whole_piece() {
        let (mut heap, mut arena, pieces) = full();
        for number in [0, 1, 5] {
            heap.free(&mut arena, pieces[number]);
        }
        assert_eq!(heap.take_whole(&arena, QUARTER - 512).unwrap().pos, pieces[5].pos);
        assert_eq!(heap.take_whole(&arena, FRAME), None);
        assert_eq!(heap.take_largest().unwrap().bytes, 2 * QUARTER);
        assert_eq!((heap.take_largest(), heap.usable_bytes()), (None, 0));
        assert!(heap.take_whole(&arena, 512).is_some());
    }

    #[test]
    fn a_leaving_frame_takes_no_new_pieces() {
        let (mut heap, mut arena, pieces) = full();
        for number in [0, 1, 5] {
            heap.free(&mut arena, pieces[number]);
        }
        assert_eq!(heap.next_to_leave(&arena), Some(pieces[2].pos));
        heap.free(&mut arena, pieces[2]);
        assert_eq!(heap.next_to_leave(&arena), Some(pieces[3].pos));
        assert_eq!(heap.usable_bytes(), QUARTER);
        heap.keep_leaving_frame(&arena);
        assert_eq!(heap.usable_bytes(), FRAME);
    }
}

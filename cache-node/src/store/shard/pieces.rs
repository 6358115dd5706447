//! Allocates, reads, moves and frees the pieces of large values.
//!
//! ```text
//! row      u32  the value's row in the table of large values
//! data     the next bytes of the value
//! padding  up to a unit of the heap
//! ```
//!
//! Memory that was saved in format 3 has pieces as cells in the log instead (`item.rs`). They move to the heap when
//! their segment is emptied.

use std::ops::Range;

use arrayvec::ArrayVec;

use super::Shard;
use super::arena::Location;
use super::heap::{Span, UNIT_BYTES};
use super::item::{self, HANDLE_BYTES, HEADER_BYTES, Header};
use super::loans::LARGE_WRITES_WAIT_EIGHTHS;
use crate::store::api::StoreError;

/// The size of the longest piece. It limits how much is moved at once.
const PIECE_BYTES_MAX: usize = 128 << 10;
/// The most pieces that are filled in one step.
pub(in crate::store) const PARTS_MAX: usize = 32;
/// The bytes before the data of a piece: in the heap, and in the log.
const FRONT_BYTES: usize = size_of::<u32>();
const LOG_FRONT_BYTES: usize = HEADER_BYTES + HANDLE_BYTES;

/// One piece of a large value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Piece {
    pub(super) at: Location,
    /// The offset in the value at which the piece ends.
    pub(super) end: u32,
}

impl Piece {
    fn new(pos: usize, end: usize) -> Self {
        Self {
            at: Location::at(pos),
            end: u32::try_from(end).expect("a value is below 4 GiB"),
        }
    }
}

/// The size of a piece with `len` bytes of data.
fn piece_bytes(len: usize) -> usize {
    (FRONT_BYTES + len).next_multiple_of(UNIT_BYTES)
}

/// Whether a piece may take a new frame although a hole could take a part of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewFrame {
    /// Only if there is no usable hole.
    IfNeeded,
    /// Also while free frames are plenty and holes are few. That keeps pieces long.
    IfSpare,
    Never,
}

impl Shard {
    /// The offset up to which the value in `row` has pieces.
    fn allocated_len(&self, row: u32) -> usize {
        let last = self.large.row(row).pieces.last();
        last.map_or(0, |piece| piece.end as usize)
    }

    /// Adds pieces to the value in `row` until it has room for its first `len` bytes.
    ///
    /// # Errors
    /// If no memory is free, even after eviction.
    pub(in crate::store) fn allocate(&mut self, row: u32, len: usize, now: u32) -> Result<(), StoreError> {
        while let start = self.allocated_len(row)
            && start < len
        {
            let wanted = piece_bytes(self.large.row(row).len() - start).min(PIECE_BYTES_MAX);
            if self.has_orphans_above(LARGE_WRITES_WAIT_EIGHTHS) {
                self.free_returned_orphans();
            }
            if self.has_orphans_above(LARGE_WRITES_WAIT_EIGHTHS) {
                return Err(self.refuse_write(now));
            }
            self.reclaim_for_piece(now, wanted);
            let span = self.take_span(row, wanted, NewFrame::IfSpare).or_else(|| {
                self.ensure_reserve(now);
                self.take_span(row, wanted, NewFrame::IfNeeded)
            });
            let span = span.ok_or_else(|| self.refuse_write(now))?;
            let end = (start + span.bytes - FRONT_BYTES).min(self.large.row(row).len());
            self.large.push_piece(row, Piece::new(span.pos, end));
        }
        Ok(())
    }

    /// Takes up to `wanted` bytes from the heap for a piece of the value in `row`.
    fn take_span(&mut self, row: u32, wanted: usize, new_frame: NewFrame) -> Option<Span> {
        let prefers_frame = new_frame == NewFrame::IfSpare
            && self.spare_frames() > 0
            && self.heap.usable_bytes() < self.pool_bytes();
        let Self { heap, arena, .. } = self;
        let span = heap
            .take_whole(arena, wanted)
            .or_else(|| prefers_frame.then(|| heap.take_frame(arena, wanted))?)
            .or_else(|| heap.take_largest())
            .or_else(|| (new_frame != NewFrame::Never).then(|| heap.take_frame(arena, wanted))?)?;
        arena
            .bytes_mut(span.pos, FRONT_BYTES)
            .copy_from_slice(&row.to_le_bytes());
        self.counters.item_bytes += span.bytes as u64;
        Some(span)
    }

    /// The positions in the arena of the value's bytes from `offset` on, piece by piece.
    fn ranges(&self, row: u32, offset: usize) -> impl Iterator<Item = Range<usize>> {
        let pieces = &self.large.row(row).pieces;
        let first = pieces.partition_point(|piece| piece.end as usize <= offset);
        let mut start = first.checked_sub(1).map_or(0, |last| pieces[last].end as usize);
        pieces[first..].iter().map(move |piece| {
            let data = self.data_pos(*piece);
            let end = piece.end as usize;
            let range = data + offset.saturating_sub(start)..data + end - start;
            start = end;
            range
        })
    }

    fn data_pos(&self, piece: Piece) -> usize {
        let pos = piece.at.pos();
        pos + if self.log.has(&self.arena, pos) {
            LOG_FRONT_BYTES
        } else {
            FRONT_BYTES
        }
    }

    /// The bytes of the value in `row` from `offset` on, piece by piece.
    pub(in crate::store) fn chunks(&self, row: u32, offset: usize) -> impl Iterator<Item = &[u8]> {
        self.ranges(row, offset)
            .map(|range| &self.arena.tail(range.start)[..range.len()])
    }

    /// The memory of a `part` of the value in `row`, piece by piece. It ends early after [`PARTS_MAX`] pieces.
    pub(in crate::store) fn parts_mut(
        &mut self,
        row: u32,
        part: Range<usize>,
    ) -> impl Iterator<Item = &mut [u8]> {
        let mut left = part.len();
        let ranges = self.ranges(row, part.start).take(PARTS_MAX).map_while(|range| {
            let len = range.len().min(left);
            left -= len;
            (len > 0).then_some(range.start..range.start + len)
        });
        let ranges: ArrayVec<_, PARTS_MAX> = ranges.collect();
        self.arena.disjoint_mut(&ranges).into_iter()
    }

    /// Writes the first of `bytes` into the value in `row` at `offset`, and returns how many.
    ///
    /// # Errors
    /// As for [`Self::allocate`].
    pub(in crate::store) fn write_some(
        &mut self,
        row: u32,
        offset: usize,
        bytes: &[u8],
        now: u32,
    ) -> Result<usize, StoreError> {
        self.allocate(row, offset + 1, now)?;
        let room = self.ranges(row, offset).next().ok_or(StoreError::TooLarge)?;
        let len = room.len().min(bytes.len());
        self.arena
            .bytes_mut(room.start, len)
            .copy_from_slice(&bytes[..len]);
        Ok(len)
    }

    /// The row of the value that has the piece at `pos` of the heap.
    pub(super) fn row_at(&self, pos: usize) -> u32 {
        item::read_u32(self.arena.tail(pos), 0)
    }

    /// Moves the piece at `pos` of the value in `row` into other holes. Returns its length, or `None` if the holes
    /// are too few. Nothing has changed then.
    pub(super) fn move_piece(&mut self, row: u32, pos: usize, new_frame: NewFrame) -> Option<usize> {
        let pieces = &self.large.row(row).pieces;
        let number = pieces.iter().position(|piece| piece.at.pos() == pos)?;
        let start = number.checked_sub(1).map_or(0, |last| pieces[last].end as usize);
        let old = pieces[number];
        let end = pieces[number].end as usize;
        let from = self.data_pos(old);
        let mut offset = start;
        let mut parts = Vec::new();
        while offset < end {
            let Some(span) = self.take_span(row, piece_bytes(end - offset), new_frame) else {
                self.free_pieces(&parts, start);
                return None;
            };
            let len = (span.bytes - FRONT_BYTES).min(end - offset);
            self.arena
                .copy(from + offset - start, span.pos + FRONT_BYTES, len);
            offset += len;
            parts.push(Piece::new(span.pos, offset));
        }
        self.await_senders(row);
        self.large.replace_piece(row, number, parts);
        self.free_pieces(&[old], start);
        Some(end - start)
    }

    /// Frees consecutive pieces of a value. The first begins at the offset `start`.
    pub(super) fn free_pieces(&mut self, pieces: &[Piece], mut start: usize) {
        for piece in pieces {
            let pos = piece.at.pos();
            let end = piece.end as usize;
            let bytes = if self.log.has(&self.arena, pos) {
                let header = Header::read(self.arena.tail(pos));
                self.log.kill(&mut self.arena, pos, header);
                header.cell_bytes()
            } else {
                let bytes = piece_bytes(end - start);
                self.heap.free(&mut self.arena, Span { pos, bytes });
                bytes
            };
            self.counters.item_bytes -= bytes as u64;
            start = end;
        }
    }
}

//! Large values are stored as pieces in the log. They therefore need no separate allocation, cannot fragment
//! memory, and are written, moved and freed piece by piece. A table row lists a value's pieces, and the
//! item's cell refers to that row.

use super::Shard;
use super::arena::Location;
use super::item::{DEAD, HANDLE_BYTES, HEADER_BYTES, Handle, Header, LARGE, RecordPrefix, WORD_BYTES};
use super::ttl_class::CLASSES;
use crate::store::api::{Lookup, StoreError};

/// Maximum size of one record in a segment: an item with its value, or one piece of a large value. It limits
/// how much is copied at once.
pub(in crate::store) const CELL_BYTES_MAX: usize = 16 << 10;
/// A cell takes at most a sixteenth of a frame, because that much can stay unused at the frame's end. Cells up
/// to `CELL_BYTES_MIN` are always allowed, because pieces cost memory and time too.
const CELLS_PER_FRAME: usize = 16;
const CELL_BYTES_MIN: usize = 4 << 10;
/// The memory of a large value outside the frames: its row, and the smallest allocation for its list of pieces.
const ROW_BYTES: usize = size_of::<LargeValue>() + 32;
/// If a segment has fewer free bytes than this, the next piece of a large value goes into a new segment.
const PIECE_BYTES_MIN: usize = 1 << 10;
/// The maximum length of a large value. Lengths must fit in 32 bits, and `-I` allows only 1 GiB anyway.
const LARGE_BYTES_MAX: usize = 2 << 30;
/// Maximum size of one value, in eighths of a shard's memory, excluding piece headers. It exceeds four because
/// `-I` may be half of `-m`, in which case there is only one shard.
const VALUE_EIGHTHS: usize = 5;
/// Limit on the memory of large values that cannot be evicted, in eighths of a shard. These are values being
/// written, or deleted but still being read.
const PINNED_EIGHTHS: usize = 6;
/// The bytes of header and handle that precede the data in each piece of a large value.
const PIECE_FRONT_BYTES: usize = HEADER_BYTES + HANDLE_BYTES;
/// The TTL class of the segments that hold pieces of large values. It is the longest, because a piece is
/// written before its item's TTL is known.
const PIECE_CLASS: usize = CLASSES - 1;

/// The table of a shard's large values, which are stored in pieces.
pub(super) struct LargeTable {
    pub(super) rows: Vec<LargeValue>,
    pub(super) unused: Vec<u32>,
    /// Total bytes of large values that cannot be evicted: those still being written, and deleted ones still
    /// being read.
    pub(super) pinned_bytes: usize,
    /// Total bytes of all large values in the shard.
    pub(super) bytes: usize,
}

/// The entry of one large value in the shard's table of large values: its pieces, owning item and readers.
#[derive(Debug)]
pub(super) struct LargeValue {
    /// The locations of the value's pieces, in order.
    pub(super) pieces: Vec<Location>,
    /// The total length of the value in bytes.
    pub(super) len: usize,
    /// The key hash of the item that the value belongs to.
    pub(super) hash: u64,
    /// The location of the owning item's cell. It is unset while the value is being written and after the
    /// item is removed.
    pub(super) head: Location,
    /// Whether the value is still being written and belongs to no item yet.
    pub(super) staged: bool,
    /// The number of readers that are copying the value outside the shard lock.
    pub(super) readers: u32,
}

impl LargeValue {
    /// An unused entry in the table of large values.
    pub(super) const UNUSED: Self = Self {
        pieces: Vec::new(),
        len: 0,
        hash: 0,
        head: Location::NONE,
        staged: false,
        readers: 0,
    };

    #[expect(
        clippy::cast_possible_truncation,
        reason = "a value is below 4 GiB, a piece above 1 KiB"
    )]
    fn next_number(&self) -> u32 {
        self.pieces.len() as u32
    }
}

impl LargeTable {
    pub(super) fn new() -> Self {
        Self {
            rows: Vec::new(),
            unused: Vec::new(),
            pinned_bytes: 0,
            bytes: 0,
        }
    }

    pub(super) fn row(&self, row: u32) -> &LargeValue {
        &self.rows[row as usize]
    }

    pub(super) fn row_mut(&mut self, row: u32) -> &mut LargeValue {
        &mut self.rows[row as usize]
    }

    /// The memory that the rows in use need outside the frames.
    pub(super) fn table_bytes(&self) -> usize {
        self.rows.len().saturating_sub(self.unused.len()) * ROW_BYTES
    }

    /// Adds a table row for a large value that is about to be written, and returns its number.
    fn add(&mut self, hash: u64, len: usize) -> Option<u32> {
        let value = LargeValue {
            hash,
            len,
            staged: true,
            ..LargeValue::UNUSED
        };
        self.pinned_bytes += len;
        self.bytes += len;
        if let Some(row) = self.unused.pop() {
            self.rows[row as usize] = value;
            return Some(row);
        }
        let row = u32::try_from(self.rows.len()).ok()?;
        self.rows.push(value);
        Some(row)
    }
}

impl Shard {
    /// Returns the maximum cell size. The value of a larger item is stored in pieces.
    pub(super) fn cell_bytes_max(&self) -> usize {
        let frame = self.arena.frame_bytes();
        (frame / CELLS_PER_FRAME)
            .clamp(CELL_BYTES_MIN, CELL_BYTES_MAX)
            .min(frame / 2)
    }

    /// The size of `count` eighths of the shard, in bytes.
    pub(super) fn eighths(&self, count: usize) -> usize {
        self.arena.limit() as usize * self.arena.frame_bytes() / 8 * count
    }

    /// Whether a large value of `len` bytes exceeds the item size limit or the shard's capacity.
    pub(in crate::store) fn is_too_large(&self, key: Lookup<'_>, len: usize) -> bool {
        len > self.eighths(VALUE_EIGHTHS).min(LARGE_BYTES_MAX) || key.key.len() + len > self.item_bytes_max
    }

    /// Starts a large value, which is invisible until it is attached to an item.
    ///
    /// # Errors
    /// If the value is too large for an item or for the shard, or too much memory is pinned.
    pub(in crate::store) fn begin_large(&mut self, key: Lookup<'_>, len: usize) -> Result<u32, StoreError> {
        if self.is_too_large(key, len) {
            self.counters.too_large += 1;
            return Err(StoreError::TooLarge);
        }
        // Orphans leave when the pieces need their memory.
        if self.large.pinned_bytes - self.orphan_bytes() + len > self.eighths(PINNED_EIGHTHS) {
            self.counters.out_of_memory += 1;
            return Err(StoreError::OutOfMemory);
        }
        self.approach_limit();
        self.large.add(key.hash, len).ok_or(StoreError::OutOfMemory)
    }

    /// Writes the next piece of a large value that has no item yet. Returns how many bytes of `rest` were
    /// written.
    ///
    /// # Errors
    /// If no memory is free, even after eviction.
    pub(in crate::store) fn write_piece(
        &mut self,
        row: u32,
        rest: &[u8],
        now: u32,
    ) -> Result<usize, StoreError> {
        if !self.ensure_reserve(now) {
            return Err(StoreError::OutOfMemory);
        }
        let hash = self.large.row(row).hash;
        let queue = self.queue_for(hash);
        let room = self.log.room(&self.arena, queue, PIECE_CLASS) / WORD_BYTES * WORD_BYTES;
        let most = if room >= PIECE_BYTES_MIN {
            room.min(self.cell_bytes_max())
        } else {
            self.cell_bytes_max()
        };
        let part = &rest[..rest.len().min(most - PIECE_FRONT_BYTES)];
        let mut header = Header::new(0, HANDLE_BYTES + part.len(), 0, now);
        header.set(LARGE, true);
        let front = RecordPrefix {
            header,
            key: b"",
            flags: 0,
            cas: None,
        };
        let bytes = front.cell_bytes();
        let pos = self
            .log
            .append(&mut self.arena, queue, PIECE_CLASS, 0, bytes)
            .ok_or(StoreError::OutOfMemory)?;
        let number = self.large.row(row).next_number();
        let value = front.write(self.arena.tail_mut(pos));
        value[..HANDLE_BYTES].copy_from_slice(&Handle { row, number }.to_bytes());
        value[HANDLE_BYTES..].copy_from_slice(part);
        self.large.row_mut(row).pieces.push(Location::at(pos));
        self.counters.item_bytes += bytes as u64;
        self.reclaim_for_write(now, bytes);
        Ok(part.len())
    }

    /// Writes a whole large value at once.
    ///
    /// # Errors
    /// If starting the value or writing a piece fails. The partial value is then freed.
    pub(super) fn write_large(&mut self, key: Lookup<'_>, value: &[u8], now: u32) -> Result<u32, StoreError> {
        let row = self.begin_large(key, value.len())?;
        let mut written = 0;
        while written < value.len() {
            match self.write_piece(row, &value[written..], now) {
                Ok(bytes) => written += bytes,
                Err(error) => {
                    self.abandon_if_staged(row);
                    return Err(error);
                }
            }
        }
        Ok(row)
    }

    /// Attaches a completely written large value to the item whose cell is at `head`.
    pub(super) fn adopt_large(&mut self, row: u32, head: Location) {
        let value = self.large.row_mut(row);
        value.head = head;
        value.staged = false;
        let len = value.len;
        self.large.pinned_bytes -= len;
    }

    /// Frees a large value that was written in advance but never attached to an item.
    pub(in crate::store) fn abandon_if_staged(&mut self, row: u32) {
        if self.large.row(row).staged {
            self.free_pieces(row);
        }
    }

    /// Frees the value of a removed item, once its last reader has finished.
    pub(super) fn disown_large(&mut self, row: u32) {
        let value = self.large.row_mut(row);
        value.head = Location::NONE;
        self.large.pinned_bytes += value.len;
        self.pin(row);
        self.keep_if_lent(row);
        self.unpin(row);
    }

    /// Frees a large value that belongs to no item, even if it is still marked as being written or read.
    pub(super) fn free_if_ownerless(&mut self, row: u32) {
        let value = self.large.row(row);
        if value.head.is_none() && (value.staged || !value.pieces.is_empty()) {
            self.free_pieces(row);
        }
    }

    fn free_pieces(&mut self, row: u32) {
        let value = std::mem::replace(self.large.row_mut(row), LargeValue::UNUSED);
        for loc in &value.pieces {
            let header = Header::read(self.arena.tail(loc.pos()));
            debug_assert!(header.has(LARGE) && !header.has(DEAD));
            self.counters.item_bytes -= header.cell_bytes() as u64;
            self.log.kill(&mut self.arena, loc.pos(), header);
        }
        self.large.pinned_bytes -= value.len;
        self.large.bytes -= value.len;
        self.large.unused.push(row);
    }

    /// Keeps the value's pieces alive for a reader, even if the item is removed.
    pub(in crate::store) fn pin(&mut self, row: u32) {
        self.large.row_mut(row).readers += 1;
    }

    pub(in crate::store) fn unpin(&mut self, row: u32) {
        let value = self.large.row_mut(row);
        value.readers -= 1;
        if value.readers == 0 && value.head.is_none() {
            self.free_pieces(row);
        }
    }

    /// Returns the bytes of piece `number` of a large value, or `None` after the last piece.
    pub(in crate::store) fn piece(&self, row: u32, number: usize) -> Option<&[u8]> {
        let loc = *self.large.row(row).pieces.get(number)?;
        let cell = self.arena.tail(loc.pos());
        let header = Header::read(cell);
        let value_at = header.value_at();
        Some(&cell[value_at + HANDLE_BYTES..value_at + header.value_len()])
    }
}

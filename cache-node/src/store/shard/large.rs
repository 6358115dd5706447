//! The table of large values. A row lists a value's pieces, and the item's cell in the log refers to that row.
//!
//! The rows form eviction queues of their own, beside those of the segments. So a large value that stays for another
//! turn is not copied.

use eviction::Queue;

use super::Shard;
use super::arena::Location;
use super::pieces::Piece;
use super::queue::{Fifo, Linked, Links};
use crate::store::api::{Lookup, StoreError};

/// The size of the largest cell, an item with its value. Cells are copied when their segment is emptied, which
/// costs larger ones more time than a row and pieces do.
const CELL_BYTES_MAX: usize = 8 << 10;
/// A cell takes at most a sixteenth of a frame, because that much can stay unused at the frame's end. Cells up
/// to `CELL_BYTES_MIN` are always allowed, because a row costs memory too.
const CELLS_PER_FRAME: usize = 16;
const CELL_BYTES_MIN: usize = 4 << 10;
/// The memory of a large value outside the frames, apart from its pieces: its row, and the overhead of an allocation.
const ROW_BYTES: usize = size_of::<LargeValue>() + 24;
/// The maximum length of a large value. Lengths must fit in 32 bits, and `-I` allows only 1 GiB anyway.
const LARGE_BYTES_MAX: usize = 2 << 30;
/// Maximum size of one value, in eighths of a shard's memory, excluding piece headers. It exceeds four because
/// `-I` may be half of `-m`, in which case there is only one shard.
const VALUE_EIGHTHS: usize = 5;
/// Limit on the memory of large values that cannot be evicted, in eighths of a shard. These are values being
/// written. Orphans have limits of their own (`loans.rs`).
const PINNED_EIGHTHS: usize = 6;
/// Uploads begin only while these values take less, because a slow client can make one last long.
const UPLOAD_EIGHTHS: usize = 2;

/// The rows that share one entry of [`LargeTable::first_expiries`].
pub(super) const BLOCK_ROWS: usize = 16;

/// The table of a shard's large values, which are stored in pieces.
pub(super) struct LargeTable {
    pub(super) rows: Vec<LargeValue>,
    pub(super) unused: Vec<u32>,
    /// For each block of rows, a time before which none of its values expires.
    pub(super) first_expiries: Vec<u32>,
    /// The values that have an item, in each eviction queue.
    fifos: [Fifo; 2],
    queued_bytes: [usize; 2],
    /// Total bytes of large values that cannot be evicted: those still being written, and deleted ones still
    /// being read.
    pub(super) pinned_bytes: usize,
    /// Total bytes of all large values in the shard.
    pub(super) bytes: usize,
    /// The number of their pieces.
    pub(super) pieces: usize,
}

/// The entry of one large value in the shard's table of large values: its pieces, owning item and readers.
#[derive(Debug)]
pub(super) struct LargeValue {
    /// The value's pieces, in order.
    pub(super) pieces: Vec<Piece>,
    /// The total length of the value in bytes.
    pub(super) len: u32,
    /// The key hash of the item that the value belongs to.
    pub(super) hash: u64,
    /// The location of the owning item's cell. It is unset while the value is being written and after the
    /// item is removed. Only while it is set, the value is in `queue`.
    pub(super) head: Location,
    pub(super) queue: Queue,
    /// When the value entered its queue: see [`Log::next_turn`](super::segment::Log::next_turn).
    pub(super) turn: u64,
    pub(super) links: Links,
    /// Whether the value is still being written and belongs to no item yet.
    pub(super) drafted: bool,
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
        queue: Queue::Small,
        turn: 0,
        links: Links::ALONE,
        drafted: false,
        readers: 0,
    };

    pub(super) fn len(&self) -> usize {
        self.len as usize
    }
}

impl Linked for LargeValue {
    fn links(&mut self) -> &mut Links {
        &mut self.links
    }

    fn next(&self) -> u32 {
        self.links.next
    }
}

impl LargeTable {
    pub(super) fn new() -> Self {
        Self {
            rows: Vec::new(),
            unused: Vec::new(),
            first_expiries: Vec::new(),
            fifos: [Fifo::EMPTY; 2],
            queued_bytes: [0; 2],
            pinned_bytes: 0,
            bytes: 0,
            pieces: 0,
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
        self.rows.len().saturating_sub(self.unused.len()) * ROW_BYTES + self.pieces * size_of::<Piece>()
    }

    /// Adds a table row for a large value that is about to be written, and returns its number.
    fn add(&mut self, hash: u64, len: usize) -> Option<u32> {
        let value = LargeValue {
            hash,
            len: u32::try_from(len).ok()?,
            // The smallest allocation has room for three.
            pieces: Vec::with_capacity(3),
            drafted: true,
            ..LargeValue::UNUSED
        };
        self.pinned_bytes += len;
        self.bytes += len;
        if let Some(row) = self.unused.pop() {
            self.rows[row as usize] = value;
            return Some(row);
        }
        let row = u32::try_from(self.rows.len()).ok()?;
        self.push_row(value);
        Some(row)
    }

    /// Appends a row. The next scan reads the expiries of a new block.
    pub(super) fn push_row(&mut self, value: LargeValue) {
        self.rows.push(value);
        self.first_expiries
            .resize(self.rows.len().div_ceil(BLOCK_ROWS), 0);
    }

    /// Notes when the value in `row` expires. Zero means never.
    pub(super) fn note_expiry(&mut self, row: u32, expires: u32) {
        if expires != 0 {
            let first = &mut self.first_expiries[row as usize / BLOCK_ROWS];
            *first = expires.min(*first);
        }
    }

    pub(super) fn push_piece(&mut self, row: u32, piece: Piece) {
        self.pieces += 1;
        self.row_mut(row).pieces.push(piece);
    }

    pub(super) fn replace_piece(&mut self, row: u32, number: usize, parts: Vec<Piece>) {
        self.pieces += parts.len() - 1;
        self.row_mut(row).pieces.splice(number..=number, parts);
    }

    /// The row of the oldest value of an eviction queue.
    pub(super) fn oldest(&self, queue: Queue) -> Option<u32> {
        self.fifos[queue as usize].oldest()
    }

    /// The bytes of the values in an eviction queue.
    pub(super) fn bytes_in(&self, queue: Queue) -> usize {
        self.queued_bytes[queue as usize]
    }

    /// Appends a value to the end of an eviction queue.
    pub(super) fn line_up(&mut self, row: u32, queue: Queue, turn: u64) {
        let value = self.row_mut(row);
        value.queue = queue;
        value.turn = turn;
        self.queued_bytes[queue as usize] += value.len();
        self.fifos[queue as usize].push(&mut self.rows, row);
    }

    /// Builds the eviction queues from the `queue` and `turn` of restored values.
    pub(super) fn line_up_by_turn(&mut self) {
        let rows = (0..)
            .zip(&self.rows)
            .filter(|(_row, value)| !value.pieces.is_empty());
        let mut rows: Vec<_> = rows.map(|(row, value)| (value.turn, row, value.queue)).collect();
        rows.sort_unstable_by_key(|&(turn, row, _queue)| (turn, row));
        for (turn, row, queue) in rows {
            self.line_up(row, queue, turn);
        }
    }

    /// Removes a value from its eviction queue.
    pub(super) fn take_out(&mut self, row: u32) {
        let queue = self.row(row).queue;
        let len = self.row(row).len();
        self.queued_bytes[queue as usize] -= len;
        self.fifos[queue as usize].remove(&mut self.rows, row);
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
    pub(in crate::store) fn begin_large(
        &mut self,
        key: Lookup<'_>,
        len: usize,
        now: u32,
    ) -> Result<u32, StoreError> {
        if self.is_too_large(key, len) {
            self.counters.too_large += 1;
            return Err(StoreError::TooLarge);
        }
        if self.large.pinned_bytes - self.orphan_bytes() + len > self.eighths(PINNED_EIGHTHS) {
            return Err(self.refuse_write(now));
        }
        self.approach_limit();
        self.large.add(key.hash, len).ok_or(StoreError::OutOfMemory)
    }

    /// Starts a large value that is still to arrive, unless it is too large or uploads have taken their share.
    pub(in crate::store) fn begin_upload(&mut self, key: Lookup<'_>, len: usize, now: u32) -> Option<u32> {
        if self.is_too_large(key, len) || len > self.eighths(UPLOAD_EIGHTHS) {
            return None;
        }
        if self.large.pinned_bytes - self.orphan_bytes() + len > self.eighths(UPLOAD_EIGHTHS) {
            self.loans.waits.for_uploads.note(now);
            return None;
        }
        self.begin_large(key, len, now).ok()
    }

    /// Writes a whole large value at once.
    ///
    /// # Errors
    /// If starting the value or writing a piece fails. The partial value is then freed.
    pub(super) fn write_large(&mut self, key: Lookup<'_>, value: &[u8], now: u32) -> Result<u32, StoreError> {
        let row = self.begin_large(key, value.len(), now)?;
        let mut written = 0;
        while written < value.len() {
            match self.write_some(row, written, &value[written..], now) {
                Ok(bytes) => written += bytes,
                Err(error) => {
                    self.abandon_if_drafted(row);
                    return Err(error);
                }
            }
        }
        Ok(row)
    }

    /// Attaches a completely written large value to the item whose cell is at `head`. It enters the queue of
    /// that cell.
    pub(super) fn adopt_large(&mut self, row: u32, head: Location) {
        let value = self.large.row_mut(row);
        value.head = head;
        value.drafted = false;
        if value.pieces.len() > 3 {
            value.pieces.shrink_to_fit();
        }
        self.large.pinned_bytes -= value.len();
        let queue = self.log.place(&self.arena, head.pos()).0;
        self.large.line_up(row, queue, self.log.next_turn());
    }

    /// Whether the value in `row` was written in advance, and is not attached to an item.
    pub(in crate::store) fn is_drafted(&self, row: u32) -> bool {
        self.large.row(row).drafted
    }

    /// Frees a large value that was written in advance but never attached to an item.
    pub(in crate::store) fn abandon_if_drafted(&mut self, row: u32) {
        if self.is_drafted(row) {
            self.free_value(row);
        }
    }

    /// Frees the value of a removed item, once its last reader has finished.
    pub(super) fn disown_large(&mut self, row: u32) {
        self.large.take_out(row);
        let value = self.large.row_mut(row);
        value.head = Location::NONE;
        self.large.pinned_bytes += value.len();
        self.pin(row);
        self.keep_if_lent(row);
        self.unpin(row);
    }

    /// Frees a large value that belongs to no item, even if it is still marked as being written or read.
    pub(super) fn free_if_ownerless(&mut self, row: u32) {
        let value = self.large.row(row);
        if value.head.is_none() && (value.drafted || !value.pieces.is_empty()) {
            self.free_value(row);
        }
    }

    fn free_value(&mut self, row: u32) {
        let value = std::mem::replace(self.large.row_mut(row), LargeValue::UNUSED);
        self.free_pieces(&value.pieces, 0);
        self.large.pinned_bytes -= value.len();
        self.large.bytes -= value.len();
        self.large.pieces -= value.pieces.len();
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
            self.free_value(row);
        }
    }
}

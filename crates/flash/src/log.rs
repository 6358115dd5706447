//! The flash log: an endless sequence of segments, of which the drive holds the newest. Records are buffered
//! in memory, and each segment is written in one operation.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use crate::device::Device;
use crate::place::{Place, UNIT_BYTES};
use crate::record::{self, Attributes, CHECKSUM_BYTES};

/// The size of a flash segment, the unit in which the log is written to the drive.
pub(crate) const SEGMENT_BYTES: usize = 1 << 20;
/// The size of a flash segment in 64-byte log units.
pub(crate) const SEGMENT_UNITS: u64 = (SEGMENT_BYTES / UNIT_BYTES) as u64;

/// A full segment that is not on the drive yet.
#[derive(Debug, Clone)]
pub(crate) struct Sealed {
    pub(crate) number: u64,
    pub(crate) bytes: Arc<Vec<u8>>,
}

/// The log's in-memory segments and its bookkeeping.
#[derive(Debug)]
pub(crate) struct Log {
    /// A random id that distinguishes this log's records from those of an earlier log in the same file.
    pub(crate) id: u32,
    /// The number of segments that fit in the flash file.
    slots: u64,
    /// The sequence number of the segment being filled. Numbering starts at 1, so that no log position is 0.
    number: u64,
    open: Vec<u8>,
    sealed: VecDeque<Sealed>,
    /// Maximum number of full segments that may wait in memory to be written.
    sealed_max: usize,
    /// Buffers of written segments, kept for reuse.
    spare: Vec<Vec<u8>>,
    /// Records before this log position are invalid, even if the drive still holds them.
    forgotten: u64,
    /// Total units dropped early to keep the index within its limit.
    given_up: u64,
    /// The number of indexed items per segment slot of the file. An item counts for the slot in which its
    /// record begins.
    items: Vec<u32>,
    items_total: u64,
    /// Items that were overwritten or dropped early.
    dropped: u64,
}

/// A partly read record: the bytes that were still in the write buffer, and the ranges that must be read from
/// the drive.
#[derive(Debug)]
pub(crate) struct Excerpt {
    /// A buffer for the whole record, with the in-memory part already filled in.
    pub(crate) bytes: Vec<u8>,
    /// The ranges of `bytes` to read from the drive, each with its file offset.
    pub(crate) missing: Vec<(Range<usize>, u64)>,
}

impl Excerpt {
    /// Frees the buffer until the read starts, if all of it comes from the drive. Many reads of large records
    /// may be queued.
    pub(crate) fn free_until_read(&mut self) {
        if matches!(&self.missing[..], [(range, _offset)] if range.len() == self.bytes.len()) {
            self.bytes = Vec::new();
        }
    }

    /// Reads the record's missing byte ranges from the drive.
    pub(crate) fn fill(&mut self, device: &dyn Device) -> io::Result<()> {
        for (range, offset) in self.missing.drain(..) {
            if self.bytes.len() < range.end {
                self.bytes.resize(range.end, 0);
            }
            device.read(&mut self.bytes[range], offset)?;
        }
        Ok(())
    }
}

impl Log {
    /// Creates an empty log for a flash file that holds `slots` segments.
    pub(crate) fn new(id: u32, slots: u64, sealed_max: usize) -> Self {
        Self {
            id,
            slots,
            number: 1,
            open: Vec::with_capacity(SEGMENT_BYTES),
            sealed: VecDeque::new(),
            sealed_max,
            spare: Vec::new(),
            forgotten: 0,
            given_up: 0,
            items: vec![0; usize::try_from(slots).unwrap_or(usize::MAX)],
            items_total: 0,
            dropped: 0,
        }
    }

    /// Restores the log position and item counts that a previous process saved.
    pub(crate) fn continue_at(&mut self, number: u64, forgotten: u64, items: Vec<u32>) {
        (self.number, self.forgotten) = (number, forgotten);
        self.items_total = items.iter().copied().map(u64::from).sum();
        self.items = items;
    }

    /// Returns the log position at which the next record will be written.
    pub(crate) fn head(&self) -> u64 {
        self.number * SEGMENT_UNITS + (self.open.len() / UNIT_BYTES) as u64
    }

    /// Returns the oldest log position that can still be read.
    pub(crate) fn tail(&self) -> u64 {
        let oldest = (self.number + 1).saturating_sub(self.slots).max(1);
        (oldest * SEGMENT_UNITS).max(self.forgotten)
    }

    /// Returns the sequence number of the segment being filled.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the bytes of memory used by the log's segment buffers and item counts.
    pub(crate) fn memory_bytes(&self) -> usize {
        (1 + self.sealed.len() + self.spare.len()) * SEGMENT_BYTES + self.items.len() * size_of::<u32>()
    }

    /// Returns the number of readable items in the log.
    pub(crate) fn items(&self) -> u64 {
        self.items_total
    }

    /// Returns the number of full segments that wait to be written to the drive.
    pub(crate) fn waiting(&self) -> usize {
        self.sealed.len()
    }

    /// Updates the item counts when the index gains (`is_new`) or loses an entry.
    pub(crate) fn count(&mut self, place: Place, is_new: bool) {
        if place.position < self.tail() || place.position >= self.head() {
            return;
        }
        let slot = self.slot(place.position / SEGMENT_UNITS);
        if is_new {
            self.items[slot] += 1;
            self.items_total += 1;
        } else if self.items[slot] > 0 {
            self.items[slot] -= 1;
            self.items_total -= 1;
        }
    }

    /// Returns the item count of each segment slot in the file, for saving with the index.
    pub(crate) fn items_by_slot(&self) -> &[u32] {
        &self.items
    }

    fn slot(&self, number: u64) -> usize {
        usize::try_from(number % self.slots).unwrap_or(0)
    }

    /// Returns the byte offset in the flash file of the segment with this sequence number.
    pub(crate) fn offset(&self, number: u64) -> u64 {
        number % self.slots * SEGMENT_BYTES as u64
    }

    /// Invalidates all records that are in the log now.
    pub(crate) fn forget_all(&mut self) {
        self.forgotten = self.head();
        self.items.fill(0);
        self.items_total = 0;
    }

    /// Drops the oldest `units` of the log.
    pub(crate) fn give_up(&mut self, units: u64) {
        let before = self.tail();
        self.forgotten = (before + units).min(self.head());
        self.given_up += self.forgotten - before;
        for number in before / SEGMENT_UNITS..self.forgotten / SEGMENT_UNITS {
            self.drop_slot(number);
        }
    }

    /// Counts all items in this segment's slot as dropped, and resets the slot's item count.
    fn drop_slot(&mut self, number: u64) {
        let slot = self.slot(number);
        let items = u64::from(std::mem::take(&mut self.items[slot]));
        self.items_total -= items;
        self.dropped += items;
    }

    /// Returns the number of items dropped to free space for newer ones.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Total units written or dropped early, which measures how far the log has advanced.
    pub(crate) fn passed(&self) -> u64 {
        self.head() + self.given_up
    }

    /// Returns the log position before which all records have been invalidated.
    pub(crate) fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Appends a record to the log. The callback `write` supplies the value in pieces. Returns `None` if the
    /// write buffer is full or the record is too large.
    pub(crate) fn append(
        &mut self,
        key: &[u8],
        attributes: &Attributes,
        value_len: usize,
        write: impl FnOnce(&mut dyn FnMut(&[u8])),
    ) -> Option<Place> {
        let units = record::units_for(key.len(), value_len);
        let bytes = usize::try_from(units).ok()? * UNIT_BYTES;
        let seals = (self.open.len() + bytes) / SEGMENT_BYTES;
        // Refuse the record if it would overflow the write buffer or fill the whole drive.
        if self.sealed.len() + seals > self.sealed_max || seals as u64 + 1 >= self.slots {
            return None;
        }
        let place = Place {
            position: self.head(),
            units,
        };
        let header = record::header(
            self.id,
            place.position,
            u16::try_from(key.len()).ok()?,
            u32::try_from(value_len).ok()?,
            attributes,
        );
        let mut checksum = crc32fast::Hasher::new();
        let mut room = header.len() + key.len() + value_len;
        let mut put = |log: &mut Self, piece: &[u8]| {
            let piece = &piece[..piece.len().min(room)];
            room -= piece.len();
            checksum.update(piece);
            log.extend(piece);
        };
        put(self, &header);
        put(self, key);
        write(&mut |piece| put(self, piece));
        let checksum = checksum.finalize().to_le_bytes();
        self.extend(&checksum);
        // If `write` supplied too few bytes, the checksum fails and the record is a miss.
        let padding = bytes - (header.len() + key.len() + value_len - room + CHECKSUM_BYTES);
        self.extend_zeros(padding);
        Some(place)
    }

    fn extend_zeros(&mut self, mut len: usize) {
        const ZEROS: [u8; UNIT_BYTES] = [0; UNIT_BYTES];
        while len > 0 {
            let piece = len.min(UNIT_BYTES);
            self.extend(&ZEROS[..piece]);
            len -= piece;
        }
    }

    fn extend(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(SEGMENT_BYTES - self.open.len()));
            self.open.extend_from_slice(now);
            bytes = later;
            if self.open.len() == SEGMENT_BYTES {
                self.seal();
            }
        }
    }

    /// Queues the current segment for writing and starts the next one, which takes over the oldest segment's
    /// slot in the file.
    fn seal(&mut self) {
        let next = self
            .spare
            .pop()
            .unwrap_or_else(|| Vec::with_capacity(SEGMENT_BYTES));
        let full = std::mem::replace(&mut self.open, next);
        self.sealed.push_back(Sealed {
            number: self.number,
            bytes: Arc::new(full),
        });
        self.number += 1;
        self.drop_slot(self.number);
    }

    /// Pads a partly filled segment with zeros, so that it is queued for writing.
    pub(crate) fn seal_rest(&mut self) {
        if !self.open.is_empty() {
            self.extend_zeros(SEGMENT_BYTES - self.open.len());
        }
    }

    /// Returns the oldest full segment that has not been written to the drive yet.
    pub(crate) fn next_sealed(&self) -> Option<Sealed> {
        self.sealed.front().cloned()
    }

    /// Removes the oldest sealed segment after it was written or discarded.
    pub(crate) fn written(&mut self, segment: Sealed) {
        self.sealed.pop_front();
        if self.spare.is_empty()
            && let Ok(mut buffer) = Arc::try_unwrap(segment.bytes)
        {
            buffer.clear();
            self.spare.push(buffer);
        }
    }

    /// Copies the in-memory part of a record and lists the file ranges of the rest.
    pub(crate) fn excerpt(&self, place: Place) -> Excerpt {
        let end = (place.position + place.units).min(self.head());
        let len = usize::try_from(end.saturating_sub(place.position)).unwrap_or(0) * UNIT_BYTES;
        let mut excerpt = Excerpt {
            bytes: vec![0; len],
            missing: Vec::new(),
        };
        let mut done = 0;
        while done < len {
            let position = place.position + (done / UNIT_BYTES) as u64;
            let number = position / SEGMENT_UNITS;
            let from = usize::try_from(position % SEGMENT_UNITS).unwrap_or(0) * UNIT_BYTES;
            let piece = (SEGMENT_BYTES - from).min(len - done);
            if let Some(memory) = self.in_memory(number) {
                excerpt.bytes[done..done + piece].copy_from_slice(&memory[from..from + piece]);
            } else {
                let offset = self.offset(number) + from as u64;
                match excerpt.missing.last_mut() {
                    Some((range, start)) if *start + range.len() as u64 == offset => range.end += piece,
                    _other => excerpt.missing.push((done..done + piece, offset)),
                }
            }
            done += piece;
        }
        excerpt
    }

    fn in_memory(&self, number: u64) -> Option<&[u8]> {
        if number == self.number {
            return Some(&self.open);
        }
        let first = self.sealed.front()?.number;
        let sealed = self
            .sealed
            .get(usize::try_from(number.checked_sub(first)?).ok()?)?;
        Some(&sealed.bytes)
    }
}

//! The flash log: an endless sequence of segments, of which the drive holds some. Records are buffered in memory,
//! and each segment is written in one operation.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use tracing::info;

use crate::clock;
use crate::device::Device;
use crate::index::Part;
use crate::place::{Place, UNIT_BYTES, units_max};
use crate::record::{self, Attributes, CHECKSUM_BYTES};
use crate::segments::{NEVER, SEGMENT_BYTES, SEGMENT_UNITS, Segments, Slot};

/// The log samples the record's expiry once per this many bytes of a segment. The samples show when half of
/// the segment has expired.
const SAMPLE_BYTES: usize = 16 << 10;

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
    pub(crate) segments: Segments,
    /// The segment being filled. Numbering starts at 1, so that no log position is 0.
    open: Vec<u8>,
    /// The expiry of the record being appended. `expiries` has samples of the expiries in the open segment.
    expiry: u32,
    expiries: Vec<u32>,
    sealed: VecDeque<Sealed>,
    /// No record is taken while this many full segments wait in memory to be written.
    sealed_max: usize,
    /// Buffers of written segments, kept for reuse.
    spare: Vec<Vec<u8>>,
    /// Records before this log position are invalid, even if the drive still holds them.
    forgotten: u64,
    /// Total 64-byte log units that were dropped early, by a flush or to keep the index within its limit.
    given_up: u64,
    /// The segments before this one have left the page cache.
    pub(crate) settled: u64,
    /// After a write error, no record is taken until this time.
    pub(crate) paused_until: Option<Instant>,
    /// Whether the cleaner's last pass found flash segments that are at least half dead and can be compacted.
    pub(crate) has_dead_space: bool,
}

/// A partly read record: the bytes that were still in the write buffer, and the ranges that must be read from
/// the drive.
#[derive(Debug)]
pub(crate) struct Excerpt {
    pub(crate) place: Place,
    pub(crate) len: usize,
    /// The part that was in memory, at its offset. Empty if there is none, because many reads may be queued.
    pub(crate) bytes: Vec<u8>,
    /// The ranges of `bytes` to read from the drive, each with its file offset.
    pub(crate) missing: Vec<(Range<usize>, u64)>,
}

impl Excerpt {
    /// Reads the record's missing byte ranges from the drive.
    pub(crate) fn fill(&mut self, device: &dyn Device) -> io::Result<()> {
        self.bytes.resize(self.len, 0);
        let mut missing = self.missing.drain(..);
        missing.try_for_each(|(range, offset)| device.read(&mut self.bytes[range], offset))
    }

    /// Reads those missing byte ranges of the record that are in the page cache.
    pub(crate) fn fill_from_cache(&mut self, device: &dyn Device) {
        self.bytes.resize(self.len, 0);
        self.missing
            .retain(|(range, offset)| !device.read_cached(&mut self.bytes[range.clone()], *offset));
    }
}

impl Log {
    /// Continues a log at segment `number`. `forgotten` is the position before which its records are invalid.
    pub(crate) fn new(id: u32, slots: Vec<Slot>, (number, forgotten): (u64, u64), sealed_max: usize) -> Self {
        let mut segments = Segments::new(slots, number);
        segments.open_next();
        Self {
            id,
            segments,
            open: Vec::with_capacity(SEGMENT_BYTES),
            expiry: 0,
            expiries: Vec::new(),
            sealed: VecDeque::new(),
            sealed_max,
            spare: Vec::new(),
            forgotten,
            given_up: 0,
            settled: number,
            paused_until: None,
            has_dead_space: false,
        }
    }

    /// Returns the log position at which the next record will be written.
    pub(crate) fn head(&self) -> u64 {
        self.segments.newest() * SEGMENT_UNITS + (self.open.len() / UNIT_BYTES) as u64
    }

    /// Returns the oldest log position that can still be read.
    pub(crate) fn tail(&self) -> u64 {
        (self.segments.first() * SEGMENT_UNITS).max(self.forgotten)
    }

    /// Whether the record that begins at this place is still in the log.
    pub(crate) fn holds(&self, place: Place) -> bool {
        (self.tail()..self.head()).contains(&place.position)
            && self.segments.slot_of(place.position / SEGMENT_UNITS).is_some()
    }

    /// Looks up a key's hash in one part of the index. Returns the record's location if it is still in the
    /// log.
    pub(crate) fn find(&self, part: &Part, hash: u64) -> Option<Place> {
        part.find(hash, self.tail()).filter(|place| self.holds(*place))
    }

    /// Returns the bytes of memory used by the log's segment buffers and tables.
    pub(crate) fn memory_bytes(&self) -> u64 {
        ((1 + self.sealed.len() + self.spare.len()) * SEGMENT_BYTES) as u64 + self.segments.memory_bytes()
    }

    /// Returns the number of full segments that wait to be written to the drive.
    pub(crate) fn waiting(&self) -> usize {
        self.sealed.len()
    }

    /// Whether the pause after a write error still lasts.
    pub(crate) fn is_paused(&mut self) -> bool {
        if self
            .paused_until
            .take_if(|until| clock::now() >= *until)
            .is_some()
        {
            info!("the flash tier is used again");
        }
        self.paused_until.is_some()
    }

    /// Whether the write buffer is full.
    pub(crate) fn is_behind(&self) -> bool {
        self.sealed.len() >= self.sealed_max
    }

    /// The oldest segment that is still in memory.
    pub(crate) fn first_unwritten(&self) -> u64 {
        self.segments.newest() - self.sealed.len() as u64
    }

    /// Returns the byte offset in the flash file of a segment, if it is still in the log.
    pub(crate) fn offset(&self, number: u64) -> Option<u64> {
        Some(self.segments.slot_of(number)? as u64 * SEGMENT_BYTES as u64)
    }

    /// Invalidates all records that are in the log now.
    pub(crate) fn forget_all(&mut self) {
        self.given_up += self.head() - self.tail();
        self.forgotten = self.head();
        let newest = self.segments.newest();
        (self.segments.first()..newest).for_each(|number| self.segments.reclaim(number));
        self.segments.forget_records(newest);
    }

    /// Drops the oldest `units` of the log.
    pub(crate) fn give_up(&mut self, units: u64) {
        let before = self.tail();
        self.forgotten = (before + units).min(self.head());
        self.given_up += self.forgotten - before;
        (self.segments.first()..self.forgotten / SEGMENT_UNITS)
            .for_each(|number| self.segments.evict(number));
    }

    /// Total log units written or freed early, which measures how many index entries may have become useless.
    pub(crate) fn passed(&self) -> u64 {
        self.head() + self.given_up + self.segments.totals.reclaimed * SEGMENT_UNITS
    }

    /// Appends a record to the log and counts it as live. The callback `write` supplies the value in pieces.
    /// Returns `None` if the write buffer is full or the record is too large.
    pub(crate) fn append(
        &mut self,
        key: &[u8],
        attributes: &Attributes,
        value_len: usize,
        write: impl FnOnce(&mut dyn FnMut(&[u8])),
    ) -> Option<Place> {
        let units = record::units_for(key.len(), value_len);
        let bytes = usize::try_from(units).ok()? * UNIT_BYTES;
        // The last record may overfill the buffer, so that the largest one fits a buffer of any size.
        if self.is_behind() || units > units_max() {
            return None;
        }
        let place = Place::new(self.head(), units);
        self.expiry = if attributes.expires == 0 {
            NEVER
        } else {
            attributes.expires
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
        self.segments.add(place);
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
            self.expiries
                .resize(self.open.len().div_ceil(SAMPLE_BYTES), self.expiry);
            if let Some(slot) = self.segments.get_mut(self.segments.newest()) {
                slot.last_expiry = slot.last_expiry.max(self.expiry);
            }
            if self.open.len() == SEGMENT_BYTES {
                self.seal();
            }
        }
    }

    /// Queues the current segment for writing and starts the next one.
    fn seal(&mut self) {
        let next = self
            .spare
            .pop()
            .unwrap_or_else(|| Vec::with_capacity(SEGMENT_BYTES));
        let full = std::mem::replace(&mut self.open, next);
        let number = self.segments.newest();
        self.sealed.push_back(Sealed {
            number,
            bytes: Arc::new(full),
        });
        self.expiries.sort_unstable();
        if let Some(slot) = self.segments.get_mut(number) {
            slot.half_expiry = self.expiries[self.expiries.len() / 2];
        }
        self.expiries.clear();
        self.segments.open_next();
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

    /// Copies the in-memory part of a record and lists the file ranges of the rest. The excerpt ends early at a
    /// segment that has left the log.
    pub(crate) fn excerpt(&self, place: Place) -> Excerpt {
        let end = (place.position + place.units).min(self.head());
        let len = usize::try_from(end.saturating_sub(place.position)).unwrap_or(0) * UNIT_BYTES;
        let mut bytes = Vec::new();
        let mut missing = Vec::<(Range<usize>, u64)>::new();
        let mut done = 0;
        while done < len {
            let position = place.position + (done / UNIT_BYTES) as u64;
            let number = position / SEGMENT_UNITS;
            let from = usize::try_from(position % SEGMENT_UNITS).unwrap_or(0) * UNIT_BYTES;
            let piece = (SEGMENT_BYTES - from).min(len - done);
            let Some(offset) = self.offset(number) else { break };
            let offset = offset + from as u64;
            if let Some(memory) = self.in_memory(number) {
                bytes.reserve_exact(len - bytes.len());
                bytes.resize(done, 0);
                bytes.extend_from_slice(&memory[from..from + piece]);
            } else {
                match missing.last_mut() {
                    Some((range, start)) if *start + range.len() as u64 == offset => range.end += piece,
                    _other => missing.push((done..done + piece, offset)),
                }
            }
            done += piece;
        }
        Excerpt {
            place,
            len: done,
            bytes,
            missing,
        }
    }

    fn in_memory(&self, number: u64) -> Option<&[u8]> {
        let behind = usize::try_from(number.checked_sub(self.first_unwritten())?).ok()?;
        Some(self.sealed.get(behind).map_or(&self.open, |sealed| &sealed.bytes))
    }
}

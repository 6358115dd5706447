//! A second tier for a cache: items that no longer fit into memory, on a drive.
//!
//! ```text
//! store() ─▶ open segment ─▶ full segments ─▶ writer thread ─▶ file (a slot for each segment)
//!              └── index: hash ─▶ place ──┐
//! find() ─▶ place ─▶ read() ─▶ memory, the system's cache, or a reader thread ─▶ verified record
//! ```
//!
//! The caller holds a lock of its own for a key while it calls `store`, `find` or `remove` for it. Then these rules hold:
//! - After `remove(key)`, no earlier value of the key is found again.
//! - A record is only returned if it is whole, was written at its position in this log, and has the whole key.
//! - A process that was killed leaves nothing: the index is only written by [`Flash::close`], and removed when it is read.

mod clock;
mod device;
mod place;

mod index;
mod record;
mod segments;

mod log;

mod cleaner;
mod readers;
mod saved;
mod writer;

mod open;

#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use device::Device;
use index::Part;
use log::Log;
pub use open::{Locked, OpenError, SIZES_BYTES, index_path, saved_mark};
pub use place::Place;
use place::UNIT_BYTES;
pub use readers::Pending;
use readers::{Job, Readers};
use record::Charge;
pub use record::{Attributes, Record};
use segments::SEGMENT_UNITS;
pub use segments::Whereabouts;

/// The flash tier counts as full when its file has at most this many free segment slots, and no dead space to
/// reclaim.
const FREE_SLOTS_FULL: usize = 2;
/// The longest flash record that the calling thread reads from the page cache itself. Longer ones always go
/// to the reader threads.
const INLINE_READ_BYTES_MAX: usize = 128 << 10;
/// The number of independently locked parts of the flash index.
const PARTS: usize = 64;

/// Configuration of a flash tier: its file, size and buffer limits.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The path of the flash file that holds the items. Its index is saved next to it, with the suffix
    /// `.index`.
    pub file: PathBuf,
    /// The size of the flash file in bytes.
    pub size_bytes: u64,
    /// The number of threads that read from the drive.
    pub readers: usize,
    /// Maximum number of reads queued for the reader threads. Further reads are treated as misses.
    pub reads_waiting_max: usize,
    /// Size of the write buffer, in bytes. Items that do not fit are dropped. The memory for records read
    /// from flash has a separate limit of the same size.
    pub write_buffer_bytes: usize,
    /// Memory limit of the flash index in bytes. At this limit, the oldest items are dropped.
    pub index_bytes_max: u64,
    /// How long the flash tier refuses new items after a write error.
    pub pause_after_error: Duration,
}

/// Statistics of the flash tier. Its counters start at zero when the process starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    /// Number of readable items in the flash tier.
    pub items: u64,
    /// The size of the flash file in bytes.
    pub size_bytes: u64,
    /// Bytes of the file in segments that still have a live record.
    pub used_bytes: u64,
    /// Bytes of memory used by the flash index and the buffers for writes and reads.
    pub memory_bytes: u64,
    /// Number of items written to the flash tier.
    pub stored: u64,
    /// Number of items that the flash tier refused, for example because the write buffer was full or a write
    /// had failed.
    pub refused: u64,
    /// Number of items dropped from flash to free space for newer ones.
    pub dropped: u64,
    /// Total bytes written to the flash file.
    pub written_bytes: u64,
    /// Record reads requested.
    pub reads: u64,
    /// Reads served from the page cache or the write buffer.
    pub reads_cached: u64,
    /// Reads refused because the queue was full.
    pub reads_refused: u64,
    /// Number of reads currently queued for the reader threads.
    pub reads_waiting: u64,
    /// Total bytes of all requested reads.
    pub read_bytes: u64,
    /// Number of writes to the drive that failed.
    pub write_errors: u64,
    /// Number of reads from the drive that failed.
    pub read_errors: u64,
    /// Number of records that the drive returned with wrong bytes.
    pub damaged: u64,
    /// Number of reads that missed their deadline.
    pub reads_late: u64,
    /// Number of items on flash that the cache also holds in memory.
    pub copies: u64,
    /// Total bytes of the live records on flash. It sums the rounded lengths in the index, so it may be up to
    /// 25 % too high.
    pub live_bytes: u64,
    /// The part of `memory_bytes` that the index uses.
    pub index_bytes: u64,
    /// Number of live records that were written again to free the dead space around them.
    pub rescued: u64,
    /// Number of flash segments that were freed while they still held live items, which were lost.
    pub segments_evicted: u64,
    /// Number of flash segments that were freed without losing a live item.
    pub segments_reclaimed: u64,
    /// How many of the `refused` items exceeded the limit of [`Flash::allow_writes`].
    pub over_budget: u64,
}

#[derive(Debug, Default)]
struct Counters {
    stored: AtomicU64,
    refused: AtomicU64,
    written_bytes: AtomicU64,
    reads: AtomicU64,
    reads_cached: AtomicU64,
    reads_refused: AtomicU64,
    read_bytes: AtomicU64,
    write_errors: AtomicU64,
    read_errors: AtomicU64,
    damaged: AtomicU64,
    reads_late: AtomicU64,
    rescued: AtomicU64,
    over_budget: AtomicU64,
}

fn add(counter: &AtomicU64, more: u64) {
    counter.fetch_add(more, Ordering::Relaxed);
}

/// A flash tier. It can be shared between threads.
pub struct Flash {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The number that the previous process passed to `close` and saved with the flash index. It identifies
    /// that shutdown.
    mark: Option<u64>,
}

struct Shared {
    parts: Vec<Mutex<Part>>,
    log: Mutex<Log>,
    readers: Readers,
    settings: Settings,
    /// The id of this flash log. A record is valid only if it was written with this id.
    id: u32,
    /// The current time in seconds as last passed to `Flash::tick`. Records expire by this clock.
    now: AtomicU32,
    /// The remaining write budget: how many more bytes may be written to flash.
    allowed_bytes: AtomicU64,
    /// Bytes of memory that the flash index uses.
    index_bytes: AtomicU64,
    /// The present limit of `index_bytes`.
    index_bytes_max: AtomicU64,
    /// Wakes the writer thread when a segment is full or the log is closed.
    sealed: Condvar,
    /// Notified when the writer thread has written a segment to the drive.
    written: Condvar,
    /// Whether the writer thread should end once everything is written.
    is_closing: AtomicBool,
    /// Wakes the cleaner thread, which frees dead space in the flash file.
    dirty: Condvar,
    /// The seed for hashing keys into the flash index.
    seed: u64,
    device: Arc<dyn Device>,
    counters: Counters,
}

/// The result of [`Flash::read`]: completed, queued or refused.
#[derive(Debug)]
pub enum Read {
    /// The read is complete. `None` if the record was overwritten or is unreadable.
    Done(Option<Record>),
    /// A reader thread will read the record. Dropping this cancels the read.
    Waiting(Pending),
    /// The read queue is full, or the drive has stalled.
    Refused,
}

impl Flash {
    /// Appends an item and replaces the key's index entry. `write` supplies the value in pieces. Returns
    /// `false` if the item was not stored, in which case the key's old entry is removed.
    pub fn store(
        &self,
        key: &[u8],
        attributes: &Attributes,
        value_len: usize,
        write: impl FnOnce(&mut dyn FnMut(&[u8])),
    ) -> bool {
        let shared = &*self.shared;
        let hash = shared.hash(key);
        let mut part = shared.part(hash);
        let mut log = shared.log.lock();
        if shared.index_bytes.load(Ordering::Relaxed) > shared.index_bytes_max.load(Ordering::Relaxed) {
            // The index is over its memory limit. Drop about two of the oldest records for each new one, so
            // that it shrinks.
            let mean = (log.head() - log.tail()) / log.segments.totals.items.max(1);
            log.give_up(2 * mean.max(1));
        }
        let appended = shared.append(&mut log, key, attributes, value_len, write);
        let tail = log.tail();
        let memory = part.memory_bytes();
        let before = match appended {
            Some(place) => part.insert(hash, place, tail, |place| log.holds(place)),
            None => part.remove(hash, tail),
        };
        if let Some(before) = before.filter(|before| log.holds(*before)) {
            log.segments.remove(before);
        }
        let span = (log.head() - tail).clamp(SEGMENT_UNITS, shared.settings.size_bytes / UNIT_BYTES as u64);
        part.sweep(tail, |place| log.holds(place), log.passed(), span);
        shared.note_memory(memory, part.memory_bytes());
        let Counters { stored, refused, .. } = &shared.counters;
        add(if appended.is_some() { stored } else { refused }, 1);
        appended.is_some()
    }

    /// Looks up a key's location. A hash collision may return another key's record, which the read detects.
    #[must_use]
    pub fn find(&self, key: &[u8]) -> Option<Place> {
        self.shared.with_entry(key, |_part, _log, place| place)
    }

    /// Looks up a key's flash location like [`find`](Self::find), and records whether the cache also holds
    /// the item in memory.
    pub fn note(&self, key: &[u8], whereabouts: Whereabouts) -> Option<Place> {
        self.shared.with_entry(key, |_part, log, place| {
            log.segments.mark(place, whereabouts);
            place
        })
    }

    /// Marks every item as being only on flash, for when the cache in memory is empty.
    pub fn note_empty_memory(&self) {
        self.shared.log.lock().segments.unmark_all();
    }

    /// Removes a key. Returns `true` if the index had a live entry for it.
    pub fn remove(&self, key: &[u8]) -> bool {
        let removed = self.shared.with_entry(key, |part, log, place| {
            part.remove(self.shared.hash(key), log.tail());
            log.segments.remove(place);
        });
        removed.is_some()
    }

    /// Invalidates all stored items.
    pub fn remove_all(&self) {
        self.shared.log.lock().forget_all();
    }

    /// Starts reading the record at `place`. The record is returned only if it has this key.
    #[must_use]
    pub fn read(&self, key: &[u8], place: Place) -> Read {
        let shared = &*self.shared;
        add(&shared.counters.reads, 1);
        add(&shared.counters.read_bytes, place.len_bytes() as u64);
        let (mut excerpt, settled) = {
            let log = shared.log.lock();
            (log.excerpt(place), log.settled)
        };
        if place.position / SEGMENT_UNITS >= settled && excerpt.len <= INLINE_READ_BYTES_MAX {
            excerpt.fill_from_cache(&*shared.device);
        }
        let job = Job {
            excerpt,
            key: key.into(),
        };
        if job.excerpt.missing.is_empty() {
            add(&shared.counters.reads_cached, 1);
            let charge = shared.readers.charge(job.excerpt.len);
            return Read::Done(shared.read(job, charge));
        }
        shared.readers.enqueue(job).map_or_else(
            || {
                add(&shared.counters.reads_refused, 1);
                Read::Refused
            },
            Read::Waiting,
        )
    }

    /// Ends overdue reads, and frees the space of items that have expired at `now`. Call it ten times a second.
    pub fn tick(&self, now: u32) {
        let shared = &*self.shared;
        add(&shared.counters.reads_late, shared.readers.tick() as u64);
        if shared.now.swap(now, Ordering::Relaxed) != now {
            let _log = shared.log.lock();
            shared.dirty.notify_one();
        }
    }

    /// Adds `more_bytes` to the flash tier's write budget, and caps the budget at `saved_bytes_max`. Writes
    /// are unlimited until the first call.
    pub fn allow_writes(&self, more_bytes: u64, saved_bytes_max: u64) {
        let _log = self.shared.log.lock();
        let allowed = &self.shared.allowed_bytes;
        let bytes = allowed.load(Ordering::Relaxed).saturating_add(more_bytes);
        allowed.store(bytes.min(saved_bytes_max), Ordering::Relaxed);
    }

    /// Changes the memory limit of the index. An index above the limit shrinks as further items are stored.
    pub fn limit_index(&self, bytes: u64) {
        self.shared.index_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Whether the tier is full, so that new items displace live ones.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let log = self.shared.log.lock();
        let index = self.shared.index_bytes.load(Ordering::Relaxed);
        (log.segments.free_slots() <= FREE_SLOTS_FULL && !log.has_dead_space)
            || index > self.shared.index_bytes_max.load(Ordering::Relaxed) / 8 * 7
    }

    /// Blocks for up to `timeout` while the write buffer is full. Returns `true` if it still is.
    #[must_use]
    pub fn is_still_behind(&self, timeout: Duration) -> bool {
        let mut log = self.shared.log.lock();
        self.shared
            .written
            .wait_while_for(&mut log, |log| log.is_behind(), timeout);
        log.is_behind()
    }

    /// Calls `visit` with the live items of one segment. Start with `from` = 0 and pass the returned position
    /// until it is `None`. Blocks while it reads the 1 MiB segment.
    ///
    /// # Errors
    /// If the drive cannot be read.
    pub fn scan(&self, from: u64, mut visit: impl FnMut(&Record)) -> io::Result<Option<u64>> {
        let ends = {
            let log = self.shared.log.lock();
            log.tail()..log.head()
        };
        let from = from.max(ends.start);
        if from >= ends.end {
            return Ok(None);
        }
        let scanned = self.shared.scan_segment(from, |record, _place| visit(record));
        scanned
            .inspect_err(|cause| self.shared.note_read_error(cause))
            .map(Some)
    }

    /// Returns the flash tier's current statistics.
    #[must_use]
    pub fn figures(&self) -> Figures {
        let Shared {
            counters, readers, ..
        } = &*self.shared;
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let log = self.shared.log.lock();
        let totals = log.segments.totals;
        let index_bytes = of(&self.shared.index_bytes);
        let full_segments = (log.segments.slots().len() - log.segments.free_slots() - 1) as u64;
        Figures {
            items: totals.items,
            size_bytes: self.shared.settings.size_bytes,
            used_bytes: (full_segments * SEGMENT_UNITS + log.head() % SEGMENT_UNITS) * UNIT_BYTES as u64,
            memory_bytes: log.memory_bytes() + index_bytes + readers.held_bytes() as u64,
            stored: of(&counters.stored),
            refused: of(&counters.refused),
            dropped: totals.dropped,
            written_bytes: of(&counters.written_bytes),
            reads: of(&counters.reads),
            reads_cached: of(&counters.reads_cached),
            reads_refused: of(&counters.reads_refused),
            reads_waiting: readers.waiting() as u64,
            read_bytes: of(&counters.read_bytes),
            write_errors: of(&counters.write_errors),
            read_errors: of(&counters.read_errors),
            damaged: of(&counters.damaged),
            reads_late: of(&counters.reads_late),
            copies: totals.replicas,
            live_bytes: totals.live_units * UNIT_BYTES as u64,
            index_bytes: index_bytes + log.segments.memory_bytes(),
            rescued: of(&counters.rescued),
            segments_evicted: totals.evicted,
            segments_reclaimed: totals.reclaimed,
            over_budget: of(&counters.over_budget),
        }
    }
}

impl Shared {
    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }

    /// Locks a part of the index. A thread that needs the log too locks the part first.
    fn part(&self, hash: u64) -> MutexGuard<'_, Part> {
        let part = usize::try_from(hash >> 58).unwrap_or(0);
        self.parts[part].lock()
    }

    /// Calls `with` if the key has a live entry. Most keys have none, and do not wait for the log.
    fn with_entry<R>(&self, key: &[u8], with: impl FnOnce(&mut Part, &mut Log, Place) -> R) -> Option<R> {
        let hash = self.hash(key);
        let mut part = self.part(hash);
        part.find(hash, 0)?;
        let mut log = self.log.lock();
        let place = log.find(&part, hash)?;
        Some(with(&mut part, &mut log, place))
    }

    /// Whether the log would take a record now.
    fn takes_more(&self, log: &mut Log) -> bool {
        !log.is_paused() && !log.is_behind() && self.allowed_bytes.load(Ordering::Relaxed) > 0
    }

    /// Appends a record to the flash log, unless writes are paused or over budget. If that fills a segment,
    /// wakes the background threads.
    fn append(
        &self,
        log: &mut Log,
        key: &[u8],
        attributes: &Attributes,
        value_len: usize,
        write: impl FnOnce(&mut dyn FnMut(&[u8])),
    ) -> Option<Place> {
        let bytes = record::units_for(key.len(), value_len) * UNIT_BYTES as u64;
        let Some(left) = self.allowed_bytes.load(Ordering::Relaxed).checked_sub(bytes) else {
            add(&self.counters.over_budget, 1);
            return None;
        };
        if log.is_paused() {
            return None;
        }
        let waiting = log.waiting();
        let place = log.append(key, attributes, value_len, write)?;
        self.allowed_bytes.store(left, Ordering::Relaxed);
        if log.waiting() > waiting {
            self.sealed.notify_one();
            self.dirty.notify_one();
        }
        Some(place)
    }

    /// Finishes reading a record from the drive and verifies it. A damaged record is counted and removed from
    /// the index.
    fn read(&self, job: Job, charge: Charge) -> Option<Record> {
        let Job { mut excerpt, key } = job;
        let place = excerpt.place;
        excerpt
            .fill(&*self.device)
            .inspect_err(|cause| self.note_read_error(cause))
            .ok()?;
        let needed = record::units_at(&excerpt.bytes, self.id, place.position).unwrap_or(1);
        if let Some(record) = Record::verify(excerpt.bytes, self.id, place.position, Some(charge)) {
            return Some(record).filter(|record| record.key() == &*key);
        }
        self.with_entry(&key, |part, log, current| {
            if current != place {
                return;
            }
            // Do not count the record as damaged if one of its segments was freed meanwhile, because other
            // data may have overwritten it.
            let last = (place.position + needed.min(place.units) - 1) / SEGMENT_UNITS;
            let is_whole = (place.position / SEGMENT_UNITS..=last).all(|number| log.offset(number).is_some());
            if is_whole && self.counters.damaged.fetch_add(1, Ordering::Relaxed) == 0 {
                warn!(file = %self.settings.file.display(), "the drive returned a damaged record; such items are misses");
            }
            part.remove(self.hash(&key), log.tail());
            log.segments.remove(place);
        });
        None
    }

    fn note_read_error(&self, cause: &io::Error) {
        if self.counters.read_errors.fetch_add(1, Ordering::Relaxed) == 0 {
            warn!(file = %self.settings.file.display(), %cause, "the flash tier cannot be read; such items are misses");
        }
    }

    /// Visits the live records that begin between `start` and the end of its segment. Returns the position after them.
    fn scan_segment(&self, start: u64, mut visit: impl FnMut(&Record, Place)) -> io::Result<u64> {
        let read = |position, units| {
            let mut excerpt = self.log.lock().excerpt(Place { position, units });
            excerpt.fill(&*self.device).map(|()| excerpt.bytes)
        };
        let end = ((start / SEGMENT_UNITS + 1) * SEGMENT_UNITS).min(self.log.lock().head());
        let bytes = read(start, end - start)?;
        let mut at = start;
        while let Some(rest) = bytes
            .get(usize::try_from(at - start).unwrap_or(0) * UNIT_BYTES..)
            .filter(|rest| !rest.is_empty())
        {
            let units = record::units_at(rest, self.id, at).filter(|units| *units <= place::units_max());
            let record = match units.map(|units| (units, usize::try_from(units).unwrap_or(0) * UNIT_BYTES)) {
                Some((_units, len)) if len <= rest.len() => {
                    Record::verify(rest[..len].to_vec(), self.id, at, None)
                }
                // The last record continues in the next segment.
                Some((units, _len)) => Record::verify(read(at, units)?, self.id, at, None),
                None => None,
            };
            let (Some(record), Some(units)) = (record, units) else {
                at += 1;
                continue;
            };
            let place = self.with_entry(record.key(), |_part, _log, place| place);
            if let Some(place) = place.filter(|place| place.position == at) {
                visit(&record, place);
            }
            at += units;
        }
        Ok(at.max(end))
    }

    fn note_memory(&self, before: usize, after: usize) {
        let change = (after as u64).wrapping_sub(before as u64);
        self.index_bytes.fetch_add(change, Ordering::Relaxed);
    }
}

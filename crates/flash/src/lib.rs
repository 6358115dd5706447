//! A second tier for a cache: items that no longer fit into memory, on a drive.
//!
//! ```text
//! store() ─▶ open segment ─▶ full segments ─▶ writer thread ─▶ file (a ring of segments)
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

mod log;

mod readers;
mod saved;
mod writer;

mod open;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use device::Device;
use index::Part;
use log::{Log, SEGMENT_BYTES, SEGMENT_UNITS};
pub use open::{OpenError, SIZES_BYTES, saved_mark};
pub use place::Place;
use place::{UNIT_BYTES, units_max};
use readers::{Job, Readers};
pub use record::{Attributes, Record};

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
    /// Size of the write buffer, in bytes. Items that do not fit are dropped.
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
    /// Bytes of the file in use, including records that were replaced or removed.
    pub used_bytes: u64,
    /// Bytes of memory used by the flash index and the write buffers.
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
}

fn add(counter: &AtomicU64, more: u64) {
    counter.fetch_add(more, Ordering::Relaxed);
}

/// A flash tier. It can be shared between threads.
pub struct Flash {
    shared: Arc<Shared>,
    readers: Arc<Readers>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    settings: Settings,
    /// The number that the previous process passed to `close`, which was saved with the flash index.
    mark: Option<u64>,
}

struct Shared {
    parts: Vec<Mutex<Part>>,
    log: Mutex<Log>,
    /// Lock-free copies of the log's tail and head. Positions between them are readable.
    tail: AtomicU64,
    head: AtomicU64,
    /// Bytes of memory that the flash index uses.
    index_bytes: AtomicU64,
    /// Wakes the writer thread when a segment is full or the log is closed.
    sealed: Condvar,
    /// Notified when the writer thread has written a segment to the drive.
    written: Condvar,
    /// Whether the writer thread should end once everything is written.
    is_closing: AtomicBool,
    /// Whether writes are paused after a write error. New items are refused until the pause ends.
    is_refusing: AtomicBool,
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
    /// The read queue is full.
    Refused,
}

/// A future for a record that a reader thread is reading from the drive.
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<Option<Record>>);

impl Future for Pending {
    type Output = Option<Record>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(task)
            .map(|answer| answer.ok().flatten())
    }
}

impl Pending {
    /// Blocks this thread until the flash read completes, and returns the record.
    #[must_use]
    pub fn wait(self) -> Option<Record> {
        self.0.blocking_recv().ok().flatten()
    }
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
        let Shared { counters, .. } = &*self.shared;
        let hash = self.shared.hash(key);
        let mut part = self.shared.part(hash);
        let mut log = self.shared.log.lock();
        if self.shared.index_bytes.load(Ordering::Relaxed) > self.settings.index_bytes_max {
            // The index is at its memory limit. Drop old records of twice the new record's size, so that the
            // index shrinks.
            log.give_up(2 * record::units_for(key.len(), value_len));
        }
        let appended = if self.shared.is_refusing.load(Ordering::Relaxed)
            || record::units_for(key.len(), value_len) > units_max()
        {
            None
        } else {
            let waiting = log.waiting();
            let appended = log.append(key, attributes, value_len, write);
            if log.waiting() > waiting {
                self.shared.sealed.notify_one();
            }
            appended
        };
        let (tail, head) = self.shared.publish(&log);
        let memory = part.memory_bytes();
        let before = match appended {
            Some(place) => {
                log.count(place, true);
                part.insert(hash, place, tail, head)
            }
            None => part.remove(hash, tail),
        };
        if let Some(before) = before {
            log.count(before, false);
        }
        let passed = log.passed();
        drop(log);
        part.sweep(tail, head, passed, self.settings.size_bytes / UNIT_BYTES as u64);
        self.shared.note_memory(memory, part.memory_bytes());
        add(
            if appended.is_some() {
                &counters.stored
            } else {
                &counters.refused
            },
            1,
        );
        appended.is_some()
    }

    /// Looks up a key's location. A hash collision may return another key's record, which the read detects.
    #[must_use]
    pub fn find(&self, key: &[u8]) -> Option<Place> {
        let hash = self.shared.hash(key);
        let (tail, head) = self.shared.ends();
        let place = self.shared.part(hash).find(hash, tail)?;
        (place.position < head).then_some(place)
    }

    /// Removes a key. Returns `true` if the index had a live entry for it.
    pub fn remove(&self, key: &[u8]) -> bool {
        let hash = self.shared.hash(key);
        let mut part = self.shared.part(hash);
        let (tail, head) = self.shared.ends();
        let Some(place) = part.remove(hash, tail) else {
            return false;
        };
        self.shared.log.lock().count(place, false);
        place.position < head
    }

    /// Invalidates all stored items.
    pub fn remove_all(&self) {
        let mut log = self.shared.log.lock();
        log.forget_all();
        self.shared.publish(&log);
    }

    /// Starts reading the record at `place`. The record is returned only if it has this key.
    #[must_use]
    pub fn read(&self, key: &[u8], place: Place) -> Read {
        let Shared {
            counters,
            device,
            log,
            ..
        } = &*self.shared;
        add(&counters.reads, 1);
        add(&counters.read_bytes, place.units * UNIT_BYTES as u64);
        let (mut excerpt, id) = {
            let log = log.lock();
            (log.excerpt(place), log.id)
        };
        excerpt
            .missing
            .retain(|(range, offset)| !device.read_cached(&mut excerpt.bytes[range.clone()], *offset));
        if excerpt.missing.is_empty() {
            add(&counters.reads_cached, 1);
            let record = Record::verify(excerpt.bytes, id, place.position);
            return Read::Done(record.filter(|record| record.key() == key));
        }
        excerpt.free_until_read();
        let (answer, pending) = oneshot::channel();
        let is_queued = self.readers.enqueue(Job {
            excerpt,
            log: id,
            position: place.position,
            key: key.into(),
            answer,
        });
        if is_queued {
            Read::Waiting(Pending(pending))
        } else {
            add(&counters.reads_refused, 1);
            Read::Refused
        }
    }

    /// Whether the tier is full, so that new items displace old ones.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let (tail, head) = self.shared.ends();
        let size = self.settings.size_bytes / UNIT_BYTES as u64;
        let index = self.shared.index_bytes.load(Ordering::Relaxed);
        // Count the tier as full three segments early, because the log is then about to overwrite its oldest
        // items.
        head - tail + 3 * SEGMENT_UNITS > size || index > self.settings.index_bytes_max / 8 * 7
    }

    /// Blocks for up to `patience` while the write buffer is nearly full. Returns `true` if it still is.
    #[must_use]
    pub fn is_still_behind(&self, patience: Duration) -> bool {
        let mut log = self.shared.log.lock();
        let is_behind = |log: &mut Log| self.has_much_to_write(log);
        let waited = self.shared.written.wait_while_for(&mut log, is_behind, patience);
        waited.timed_out()
    }

    fn has_much_to_write(&self, log: &Log) -> bool {
        log.waiting() * SEGMENT_BYTES * 4 > self.settings.write_buffer_bytes * 3
    }

    /// Calls `visit` with the live items of one segment. Start with `from` = 0 and pass the returned position
    /// until it is `None`. Blocks while it reads the 1 MiB segment.
    ///
    /// # Errors
    /// If the drive cannot be read.
    pub fn scan(&self, from: u64, mut visit: impl FnMut(&Record)) -> std::io::Result<Option<u64>> {
        let (tail, head) = self.shared.ends();
        let start = from.max(tail);
        if start >= head {
            return Ok(None);
        }
        let end = (start / SEGMENT_UNITS + 1) * SEGMENT_UNITS;
        let mut at = start;
        // Read up to the end of this segment. Its last record may continue in the next segment, and is then
        // read separately.
        let (mut bytes, id) = self.read_units(start, end.min(head) - start)?;
        while at < end.min(head) {
            let from = usize::try_from(at - start).unwrap_or(0) * UNIT_BYTES;
            let units = record::units_at(&bytes[from..], id, at);
            let Some(units) = units.filter(|units| *units <= units_max()) else {
                at += 1;
                continue;
            };
            if at + units > end.min(head) {
                (bytes, _) = self.read_units(at, units)?;
                if let Some(record) = Record::verify(bytes, id, at) {
                    self.visit_current(&record, at, &mut visit);
                }
                return Ok(Some(at + units));
            }
            let to = from + usize::try_from(units).unwrap_or(0) * UNIT_BYTES;
            match Record::verify(bytes[from..to].to_vec(), id, at) {
                Some(record) => {
                    self.visit_current(&record, at, &mut visit);
                    at += units;
                }
                None => at += 1,
            }
        }
        Ok(Some(at))
    }

    fn visit_current(&self, record: &Record, position: u64, visit: &mut impl FnMut(&Record)) {
        if self
            .find(record.key())
            .is_some_and(|place| place.position == position)
        {
            visit(record);
        }
    }

    fn read_units(&self, position: u64, units: u64) -> std::io::Result<(Vec<u8>, u32)> {
        let (mut excerpt, id) = {
            let log = self.shared.log.lock();
            (log.excerpt(Place { position, units }), log.id)
        };
        excerpt.fill(&*self.shared.device)?;
        Ok((excerpt.bytes, id))
    }

    /// Returns the flash tier's current statistics.
    #[must_use]
    pub fn figures(&self) -> Figures {
        let Shared { counters, .. } = &*self.shared;
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let log = self.shared.log.lock();
        Figures {
            items: log.items(),
            size_bytes: self.settings.size_bytes,
            used_bytes: (log.head() - log.tail()) * UNIT_BYTES as u64,
            memory_bytes: log.memory_bytes() as u64 + of(&self.shared.index_bytes),
            stored: of(&counters.stored),
            refused: of(&counters.refused),
            dropped: log.dropped(),
            written_bytes: of(&counters.written_bytes),
            reads: of(&counters.reads),
            reads_cached: of(&counters.reads_cached),
            reads_refused: of(&counters.reads_refused),
            reads_waiting: self.readers.waiting() as u64,
            read_bytes: of(&counters.read_bytes),
            write_errors: of(&counters.write_errors),
            read_errors: of(&counters.read_errors),
        }
    }
}

impl Shared {
    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }

    fn part(&self, hash: u64) -> MutexGuard<'_, Part> {
        let part = usize::try_from(hash >> 58).unwrap_or(0);
        self.parts[part].lock()
    }

    /// Returns the log's tail and head: the oldest readable position, and the position of the next record.
    fn ends(&self) -> (u64, u64) {
        (
            self.tail.load(Ordering::Acquire),
            self.head.load(Ordering::Acquire),
        )
    }

    /// Copies the log's tail and head into atomics, so that they can be read without the log's lock.
    fn publish(&self, log: &Log) -> (u64, u64) {
        let ends = (log.tail(), log.head());
        self.head.store(ends.1, Ordering::Release);
        self.tail.store(ends.0, Ordering::Release);
        ends
    }

    fn note_memory(&self, before: usize, after: usize) {
        let change = (after as u64).wrapping_sub(before as u64);
        self.index_bytes.fetch_add(change, Ordering::Relaxed);
    }
}

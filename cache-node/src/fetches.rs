//! The flash reads of one connection. A request that meets an item on flash notes it here and stops. When the
//! record has been read, the request is executed again and finds it here.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use flash::{Pending, Place, Read, Record};

use crate::drives::Drives;
use crate::store::Lookup;

/// Size limit of one batch of flash reads for a connection.
///
/// The replies to this many bytes are sent in one write, so a client that does not read its replies keeps no
/// flash records in memory.
const ROUND_BYTES: usize = 256 << 10;

/// A flash record longer than this is the last in its batch of reads. It is copied into the reply while no
/// shard is locked, and the replies are then sent.
pub(crate) const LONG_RECORD_BYTES: usize = 128 << 10;

/// The records that a connection has read from flash, and those that its requests need next.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    wanted: RefCell<Round>,
    /// The batch of flash reads that is in progress, or that finished last.
    read: Vec<Fetch>,
}

#[derive(Debug, Default)]
struct Round {
    fetches: Vec<Fetch>,
    bytes: usize,
}

#[derive(Debug)]
struct Fetch {
    key: Box<[u8]>,
    hash: u64,
    place: Place,
    pending: Option<Pending>,
    record: Option<Record>,
}

impl Fetch {
    fn is_of(&self, key: Lookup<'_>, place: Place) -> bool {
        self.hash == key.hash && self.place == place && *self.key == *key.key
    }
}

/// What is known about a record on flash.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fetched<'f> {
    Record(&'f Record),
    /// The read failed, was refused or was late, or the record has another key.
    Unreadable,
    /// The record has not been read yet, so the request must wait for the next batch of flash reads.
    NotYet,
}

impl Fetches {
    /// Returns the key's flash record at `place` if it has been read. Otherwise adds it to the next batch of
    /// reads, unless that batch is full.
    pub(crate) fn get(&self, key: Lookup<'_>, place: Place) -> Fetched<'_> {
        if let Some(fetch) = self.read.iter().find(|fetch| fetch.is_of(key, place)) {
            return fetch.record.as_ref().map_or(Fetched::Unreadable, Fetched::Record);
        }
        self.want(key, place);
        Fetched::NotYet
    }

    /// Adds the record to the next batch of reads, unless that batch is full.
    pub(crate) fn want(&self, key: Lookup<'_>, place: Place) {
        let mut wanted = self.wanted.borrow_mut();
        if wanted.bytes < ROUND_BYTES && !wanted.fetches.iter().any(|fetch| fetch.is_of(key, place)) {
            let len = place.len_bytes();
            wanted.bytes += if len > LONG_RECORD_BYTES { ROUND_BYTES } else { len };
            wanted.fetches.push(Fetch {
                key: key.key.into(),
                hash: key.hash,
                place,
                pending: None,
                record: None,
            });
        }
    }

    /// Whether the connection's current request must wait for items to be read from flash.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wanted.borrow().bytes > 0
    }

    /// The size of the records that the connection's requests need next.
    pub(crate) fn wanted_bytes(&self) -> usize {
        let wanted = self.wanted.borrow();
        wanted.fetches.iter().map(|fetch| fetch.place.len_bytes()).sum()
    }

    /// Starts the flash reads that the connection's requests need. Returns `Ready` when all have finished.
    pub(crate) fn poll(&mut self, drives: &Drives, task: &mut Context<'_>) -> Poll<()> {
        if self.is_waiting() {
            self.read = self.wanted.take().fetches;
            for fetch in &mut self.read {
                match drives.of(&fetch.key).read(&fetch.key, fetch.place) {
                    Read::Done(record) => fetch.record = record,
                    Read::Waiting(pending) => fetch.pending = Some(pending),
                    Read::Refused => {}
                }
            }
        }
        // The last read tends to end last. Waiting for it first saves a wake-up for each of the others.
        for fetch in self.read.iter_mut().rev() {
            if let Some(pending) = &mut fetch.pending {
                fetch.record = ready!(Pin::new(pending).poll(task));
                fetch.pending = None;
            }
        }
        Poll::Ready(())
    }

    /// Frees the records, once the requests that waited for them have been executed.
    #[inline]
    pub(crate) fn forget(&mut self) {
        if !self.read.is_empty() {
            self.read = Vec::new();
        }
    }
}

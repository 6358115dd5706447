//! Reads requested items from flash. Executing a request records which items are on flash. They are read back
//! into memory while the client waits, and then the request is executed again.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll};

use flash::{Flash, Pending, Place, Read};

use crate::store::{Lookup, Seconds, Store};

/// The flash reads that one connection is waiting for.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    wanted: RefCell<Vec<Wanted>>,
    /// Key hashes of the last round of flash reads. If such a key is still not in memory, it is a miss.
    tried: Vec<u64>,
}

#[derive(Debug)]
struct Wanted {
    key: Box<[u8]>,
    hash: u64,
    place: Place,
    pending: Option<Pending>,
}

impl Fetches {
    /// Queues a flash read for an item. Returns `false` if the read was already tried.
    pub(crate) fn want(&self, key: Lookup<'_>, place: Place) -> bool {
        if self.tried.contains(&key.hash) {
            return false;
        }
        self.wanted.borrow_mut().push(Wanted {
            key: key.key.into(),
            hash: key.hash,
            place,
            pending: None,
        });
        true
    }

    /// Whether the connection's current request must wait for items to be read from flash.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.wanted.borrow().is_empty()
    }

    /// Starts the queued reads. Data that is already in memory is restored immediately.
    pub(crate) fn begin(&mut self, store: &Store, at: Seconds, flash: &Flash) {
        self.tried.clear();
        self.wanted.get_mut().retain_mut(|wanted| {
            self.tried.push(wanted.hash);
            match flash.read(&wanted.key, wanted.place) {
                Read::Done(record) => {
                    wanted.take_in(store, at, record.as_ref());
                    false
                }
                Read::Waiting(pending) => {
                    wanted.pending = Some(pending);
                    true
                }
                // The read queue is full. Prefer a miss to a long wait.
                Read::Refused => false,
            }
        });
    }

    /// Ready when all reads have completed.
    pub(crate) fn poll(&mut self, store: &Store, at: Seconds, task: &mut Context<'_>) -> Poll<()> {
        let wanted = self.wanted.get_mut();
        wanted.retain_mut(|wanted| {
            let Some(pending) = &mut wanted.pending else {
                return false;
            };
            let Poll::Ready(record) = Pin::new(pending).poll(task) else {
                return true;
            };
            wanted.take_in(store, at, record.as_ref());
            false
        });
        if wanted.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Forgets which keys were already read from flash, once the waiting requests have been served.
    pub(crate) fn forget(&mut self) {
        self.tried.clear();
    }
}

impl Wanted {
    fn take_in(&self, store: &Store, at: Seconds, record: Option<&flash::Record>) {
        if let Some(record) = record {
            store.restore(store.lookup(&self.key), self.place, record, at);
        }
    }
}

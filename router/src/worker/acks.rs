//! Tells a worker when another thread has saved the pending deletes that its requests wait for.

use std::sync::Arc;
use std::task::Waker;

use invalidation::{Ack, AckOutcome};
use parking_lot::Mutex;

use crate::wire::ids::{ClientId, ReplyTo, TaskId};
use crate::wire::request::{Op, ReplyFormat};

/// The request that waits for a pending delete to be saved.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Waiter {
    /// A routing task waits. It gets the result of saving the pending delete in place of a server's reply.
    Task { id: TaskId, place: u32 },
    /// A client waits whose write did not reach its server, and that gets no error for it.
    Client {
        to: ReplyTo,
        op: Op,
        expect: ReplyFormat,
        quiet: bool,
    },
    /// A client whose replies are held back until the pending delete for its failed write is saved.
    Withheld(ClientId),
    /// A client whose next request waits until an old value of its key is deleted.
    Clearing(ClientId),
}

/// The results of saving pending deletes that a worker has not processed yet.
#[derive(Debug)]
pub(crate) struct AckQueue {
    outcome: Mutex<Vec<(Waiter, AckOutcome)>>,
    waker: Waker,
}

impl AckQueue {
    pub(crate) fn new(waker: Waker) -> Arc<Self> {
        Arc::new(Self {
            outcome: Mutex::default(),
            waker,
        })
    }

    /// Creates the callback for a saved pending delete. It queues the result for the request `waiter` and
    /// wakes the worker.
    pub(crate) fn ack_for(self: &Arc<Self>, waiter: Waiter) -> Ack {
        let queue = Arc::clone(self);
        Ack::new(move |outcome| {
            queue.outcome.lock().push((waiter, outcome));
            queue.waker.wake_by_ref();
        })
    }

    /// Removes and returns the queued results of saving pending deletes, each with the request that waits for
    /// it.
    pub(crate) fn take(&self) -> Vec<(Waiter, AckOutcome)> {
        std::mem::take(&mut self.outcome.lock())
    }
}

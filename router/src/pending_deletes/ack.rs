//! Who waits until an invalidation is kept: the way back from other threads into a worker.

use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

use crate::wire::ids::{ReplyTo, TaskId};
use crate::wire::request::ReplyFormat;

/// What became of an invalidation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AckOutcome {
    /// It survives this process, and no router that could know reads the replica.
    Durable,
    /// It will be replayed if this process lives.
    InMemory,
    /// It is not pending: no room, or it could not be written.
    Refused,
}

/// Whom it is told.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Waiter {
    /// A task, in the place of a reply.
    Task { id: TaskId, place: u32 },
    /// A client whose delete missed a server.
    Client { to: ReplyTo, quiet: bool },
    /// A client whose set missed a server of a pool with `set_errors: not-stored`.
    Set { to: ReplyTo, expect: ReplyFormat },
}

/// Somebody who waits for an invalidation to be kept.
#[derive(Debug, Clone)]
pub(crate) struct Ack {
    pub ack_queue: Arc<AckQueue>,
    pub waiter: Waiter,
}

impl Ack {
    /// Tells the worker.
    pub(crate) fn finish(self, outcome: AckOutcome) {
        self.ack_queue.put(self.waiter, outcome);
    }
}

/// Where a worker finds what became of its acks.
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

    fn put(&self, waiter: Waiter, outcome: AckOutcome) {
        self.outcome.lock().push((waiter, outcome));
        self.waker.wake_by_ref();
    }

    /// All that has been settled since the last time.
    pub(crate) fn take(&self) -> Vec<(Waiter, AckOutcome)> {
        std::mem::take(&mut self.outcome.lock())
    }
}

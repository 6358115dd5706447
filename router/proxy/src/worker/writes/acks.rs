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
    Unsaved(ClientId),
    /// A client whose next request waits until a stale value of its key is deleted.
    Clearing(ClientId),
}

/// The results of saving pending deletes that a worker has not processed yet.
#[derive(Debug)]
pub(crate) struct AckQueue {
    outcome: Mutex<Vec<(Waiter, AckOutcome)>>,
    waker: Waker,
    /// The waiters of the acks that still exist.
    #[cfg(any(test, feature = "simulation"))]
    given: Mutex<Vec<std::sync::Weak<Waiter>>>,
}

impl AckQueue {
    pub(crate) fn new(waker: Waker) -> Arc<Self> {
        Arc::new(Self {
            outcome: Mutex::default(),
            waker,
            #[cfg(any(test, feature = "simulation"))]
            given: Mutex::default(),
        })
    }

    /// Creates the callback for a saved pending delete. It queues the result for the request `waiter` and
    /// wakes the worker.
    pub(crate) fn ack_for(self: &Arc<Self>, waiter: Waiter) -> Ack {
        let queue = Arc::clone(self);
        #[cfg(any(test, feature = "simulation"))]
        let witness = is_audited().then(|| self.witness(waiter));
        Ack::new(move |outcome| {
            #[cfg(any(test, feature = "simulation"))]
            let _lives_as_long_as_the_ack = &witness;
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

/// Whether workers audit themselves. The programs of `cargo test` have the feature too, and must not be slowed down.
#[cfg(any(test, feature = "simulation"))]
pub(crate) fn is_audited() -> bool {
    cfg!(test) || host::simulation::is_running()
}

#[cfg(any(test, feature = "simulation"))]
impl AckQueue {
    fn witness(&self, waiter: Waiter) -> Arc<Waiter> {
        let witness = Arc::new(waiter);
        let mut given = self.given.lock();
        given.retain(|witness| witness.strong_count() > 0);
        given.push(Arc::downgrade(&witness));
        witness
    }

    /// Whether such a waiter has an outcome that is not taken yet, or an ack that can still bring one.
    pub(crate) fn awaits(&self, is_meant: impl Fn(Waiter) -> bool) -> bool {
        self.outcome.lock().iter().any(|(waiter, _)| is_meant(*waiter))
            || (self.given.lock().iter())
                .any(|witness| witness.upgrade().is_some_and(|waiter| is_meant(*waiter)))
    }
}

//! The wakers of simulated processes and tasks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};

/// The state that wakers share with the scheduler. It is separate because wakers run while the simulation's
/// main state is borrowed.
#[derive(Default)]
pub(super) struct Wakeups {
    /// Whether the scheduler is awake. It then looks for work before it sleeps, and needs no wake-up.
    pub(super) is_awake: AtomicBool,
    state: Mutex<Woken>,
}

#[derive(Default)]
pub(super) struct Woken {
    pub(super) scheduler: Option<Waker>,
    pub(super) deferred: Vec<Arc<Deferred>>,
}

impl Wakeups {
    pub(super) fn lock(&self) -> MutexGuard<'_, Woken> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_scheduler(&self) {
        if !self.is_awake.swap(true, Ordering::Relaxed)
            && let Some(scheduler) = &self.lock().scheduler
        {
            scheduler.wake_by_ref();
        }
    }
}

/// The waker of a process.
pub(super) struct Signal {
    pub(super) is_set: AtomicBool,
    pub(super) wakeups: Arc<Wakeups>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::Relaxed);
        self.wakeups.wake_scheduler();
    }
}

/// A waker that delays its wake-up until the running process yields. Such tasks are then woken in the order in
/// which they were created.
pub(super) struct Deferred {
    pub(super) serial: u64,
    pub(super) waker: Waker,
    pub(super) wakeups: std::sync::Weak<Wakeups>,
}

impl Wake for Deferred {
    fn wake(self: Arc<Self>) {
        if let Some(wakeups) = self.wakeups.upgrade() {
            wakeups.lock().deferred.push(self);
            wakeups.wake_scheduler();
        }
    }
}

//! Records that clients hold memory of the store which others need, and wakes the writers that wait for it.
//!
//! The store has no clock and knows no connections. It notes when it was last short, and `clients/memory.rs` closes
//! the clients that have stalled.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Waker;

// A real mutex, because no other lock is taken under it.
use parking_lot::Mutex;

use super::api::Seconds;

/// How many writers try again when an old value has been sent. The others follow at the next tick.
const WOKEN_PER_VALUE: usize = 4;

/// The shortages of a store that only clients can end.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// A write got no memory, because readers still need values that were removed.
    pub(crate) for_readers: Shortage,
    /// Such values take much of a full shard.
    pub(crate) many_orphans: Shortage,
    /// An upload was refused, because others have taken the share of uploads.
    pub(crate) for_uploads: Shortage,
    writers: Mutex<VecDeque<Waker>>,
}

/// The store time at which something was last short, or zero.
#[derive(Debug, Default)]
pub(crate) struct Shortage(AtomicU32);

impl Shortage {
    pub(super) fn note(&self, now: u32) {
        self.0.fetch_max(now, Ordering::Relaxed);
    }

    /// Whether it was noted in this second or the one before.
    pub(crate) fn lasts(&self, now: Seconds) -> bool {
        let at = self.0.load(Ordering::Relaxed);
        at > 0 && now.0.saturating_sub(at) <= 1
    }
}

impl Waits {
    /// Wakes a writer when it should try again.
    pub(crate) fn add_writer(&self, waker: &Waker) {
        self.writers.lock().push_back(waker.clone());
    }

    /// Wakes all writers. Call it ten times a second.
    pub(crate) fn tick(&self) {
        self.wake(usize::MAX);
    }

    pub(super) fn note_orphan_sent(&self) {
        self.wake(WOKEN_PER_VALUE);
    }

    fn wake(&self, most: usize) {
        let mut writers = self.writers.lock();
        let count = most.min(writers.len());
        let woken: Vec<Waker> = writers.drain(..count).collect();
        drop(writers);
        woken.into_iter().for_each(Waker::wake);
    }
}

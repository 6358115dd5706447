//! How far the copy from one server has come.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use servers::clock;
use tokio::time::sleep;

use super::on_demand::Verdict;

/// How often a copy that waits checks whether it was stopped.
const STOP_TICK: Duration = Duration::from_millis(100);

/// The progress of one attempt to copy a server's items to other servers.
#[derive(Debug, Default)]
pub(crate) struct Copying {
    is_stopped: AtomicBool,
    pub(super) is_complete: AtomicBool,
    pub(super) is_listed: AtomicBool,
    /// The items on the server, how many of them were examined, and how many of these are still to be copied.
    pub(super) items: AtomicU64,
    pub(super) examined: AtomicU64,
    pub(super) missed: AtomicU64,
    /// Set if the server refuses its key list, so that only the reads of clients move its items.
    pub(super) on_demand: parking_lot::Mutex<Option<Verdict>>,
    /// When a batch was last copied, or was found to need no copy.
    advanced: parking_lot::Mutex<Option<Instant>>,
}

impl Copying {
    /// Asks the background copy of items to stop after its current batch.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.load(Relaxed)
    }

    pub(crate) fn on_demand(&self) -> Option<Verdict> {
        *self.on_demand.lock()
    }

    pub(crate) fn advanced(&self) -> Option<Instant> {
        *self.advanced.lock()
    }

    pub(super) async fn stopped(&self) {
        while !self.is_stopped() {
            sleep(STOP_TICK).await;
        }
    }

    pub(super) fn advance(&self) {
        *self.advanced.lock() = Some(clock::now());
    }

    /// The number of items on the server.
    pub(crate) fn items(&self) -> u64 {
        self.items.load(Relaxed)
    }

    /// The fraction of the server's items that were examined, or of the hits that no longer need the server.
    pub(crate) fn done(&self) -> f64 {
        if let Some(verdict) = self.on_demand() {
            return verdict.done;
        }
        #[expect(clippy::cast_precision_loss, reason = "a share to be shown")]
        let share = self.examined.load(Relaxed) as f64 / self.items.load(Relaxed).max(1) as f64;
        if self.is_complete() { 1.0 } else { share.min(1.0) }
    }

    /// An upper bound on the number of items that are not copied yet. `None` if the server has not reported its
    /// items.
    pub(crate) fn left(&self) -> Option<u64> {
        let unexamined = self
            .items
            .load(Relaxed)
            .saturating_sub(self.examined.load(Relaxed));
        (unexamined > 0 || self.is_listed.load(Relaxed)).then(|| unexamined + self.missed.load(Relaxed))
    }
}

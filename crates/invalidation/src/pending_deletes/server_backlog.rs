//! What requests and replayers know of a server that may have missed deletes, without a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use servers::clock;
use servers::server::Address;
use tokio::sync::Notify;

/// A server that may miss something: known by its address, whatever it is called and in however many pools.
#[derive(Debug)]
pub struct ServerBacklog {
    pub address: Address,
    pub(super) number: usize,
    /// Something is pending for it, here or at another router. Shared with its connections: all that a request looks at while
    /// that is not so.
    pub is_behind: Arc<AtomicBool>,
    pub(super) is_held: AtomicBool,
    pub(super) has_pending: AtomicBool,
    /// Another router has marked it.
    pub(super) is_closed: AtomicBool,
    /// Other routers say by [`stale_flags`](super::stale_flags) whether it may be read.
    pub(super) asks_others: AtomicBool,
    /// In microseconds of [`clock::micros`]; `u64::MAX` where nobody else has a say.
    pub(super) readable_until: AtomicU64,
    /// Another router has flagged it stale.
    pub flagged_stale: AtomicBool,
    /// Times it was readable though most of the pool's servers could not be asked for stale flags.
    pub without_quorum: AtomicU64,
    /// Times an operator has discarded what was pending for it, by any router.
    pub discarded: AtomicU64,
    /// Wakes its replayer.
    pub wake: Notify,
    /// Held by who replays.
    pub(super) replaying: tokio::sync::Mutex<()>,
}

impl ServerBacklog {
    /// `is_closed` if another router has marked it, or may have.
    pub(super) fn new(address: Address, number: usize, is_closed: bool) -> Self {
        Self {
            address,
            number,
            is_behind: Arc::new(AtomicBool::new(is_closed)),
            is_held: AtomicBool::new(false),
            has_pending: AtomicBool::new(false),
            is_closed: AtomicBool::new(is_closed),
            asks_others: AtomicBool::new(false),
            readable_until: AtomicU64::new(u64::MAX),
            flagged_stale: AtomicBool::new(false),
            without_quorum: AtomicU64::new(0),
            discarded: AtomicU64::new(0),
            wake: Notify::new(),
            replaying: tokio::sync::Mutex::default(),
        }
    }

    /// G2: whether it may be read now.
    pub fn is_readable(&self) -> bool {
        if self.is_behind.load(Ordering::Acquire) {
            return false;
        }
        let until = self.readable_until.load(Ordering::Acquire);
        until == u64::MAX || clock::micros() < until
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.has_pending.load(Ordering::Acquire)
    }

    pub(super) fn set(&self, flag: &AtomicBool, to: bool) {
        flag.store(to, Ordering::Release);
        self.is_behind.store(
            self.has_pending() || self.is_stale() || self.is_held.load(Ordering::Acquire),
            Ordering::Release,
        );
    }

    /// Whether another router has something pending for it, as far as this one knows.
    pub fn is_stale(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// From now on it is read only while other routers have nothing against it.
    pub(super) fn ask_others(&self) {
        if !self.asks_others.swap(true, Ordering::AcqRel) {
            self.read_until(0);
        }
    }

    pub fn read_until(&self, micros: u64) {
        self.readable_until.store(micros, Ordering::Release);
    }
}

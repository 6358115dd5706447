//! What requests and tasks know of one server without taking the ledger's lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use servers::clock;
use servers::server::Address;
use tokio::sync::Notify;

/// A server in the ledger. It is known by its address, whatever its names and pools are.
#[derive(Debug)]
pub struct ServerBacklog {
    pub address: Address,
    /// The index of its account.
    pub(crate) number: usize,
    /// Some key may not be read there. While this is false, a request looks at nothing else.
    pub is_behind: Arc<AtomicBool>,
    /// New connections to it get a greeting.
    pub(crate) is_greeted: AtomicBool,
    /// The end of its read lease in [`clock::micros`]. `u64::MAX` unless it is a replica that routers without a
    /// coordinator share.
    pub(crate) readable_until: AtomicU64,
    /// Wakes its deleter.
    pub(crate) work: Notify,
    /// Wakes those who wait for a change of its account.
    pub(crate) changed: Notify,
    /// Held during a sweep.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

impl ServerBacklog {
    pub(crate) fn new(address: Address, number: usize) -> Self {
        Self {
            address,
            number,
            is_behind: Arc::default(),
            is_greeted: AtomicBool::new(false),
            readable_until: AtomicU64::new(u64::MAX),
            work: Notify::new(),
            changed: Notify::new(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Whether no router without a coordinator has flagged this replica as stale.
    #[inline]
    pub(crate) fn has_read_lease(&self) -> bool {
        let until = self.readable_until.load(Ordering::Acquire);
        until == u64::MAX || clock::micros() < until
    }

    /// Whether every key may be read there.
    #[inline]
    pub fn is_readable(&self) -> bool {
        !self.is_behind.load(Ordering::Acquire) && self.has_read_lease()
    }
}

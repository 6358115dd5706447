//! The state that the workers share with each other, and that no other thread reads.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use tokio::runtime::Handle;

use super::writes::Tables;
use crate::net::timer::TimerThread;
use crate::route::engine::reloads::Reloads;

/// What all workers of a router have in common.
pub struct Common {
    /// The number of client connections of all workers.
    pub(super) clients: AtomicUsize,
    /// The memory that these clients hold.
    pub(super) client_bytes: Arc<AtomicU64>,
    /// The timer thread, which wakes workers at their deadlines.
    pub(super) timer: TimerThread,
    pub(super) reloads: Arc<Reloads>,
    pub(super) writes: Arc<Tables>,
    /// When the last pause ended that a worker has noticed, in the microseconds of the process.
    pub(super) resumed_at_us: AtomicU64,
    /// Whether a client has ever deleted a key that it had just added.
    pub(super) has_seen_lock: AtomicBool,
    /// The background thread's runtime, once it runs. It provides timers, which the workers lack.
    pub background: OnceLock<Handle>,
}

impl Common {
    /// Starts the timer thread.
    pub fn start() -> io::Result<Self> {
        Ok(Self {
            clients: AtomicUsize::new(0),
            client_bytes: Arc::default(),
            timer: TimerThread::start()?,
            reloads: Arc::default(),
            writes: Arc::default(),
            resumed_at_us: AtomicU64::new(0),
            has_seen_lock: AtomicBool::new(false),
            background: OnceLock::new(),
        })
    }
}

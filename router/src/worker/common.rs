//! The state that the workers share with each other, and that no other thread reads.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use tokio::runtime::Handle;

use crate::net::timer::TimerThread;
use crate::route::engine::gutter_writes::GutterWrites;
use crate::route::engine::reloads::Reloads;

/// What all workers of a router have in common.
pub(crate) struct Common {
    /// The number of client connections of all workers.
    pub(super) clients: AtomicUsize,
    /// The timer thread, which wakes workers at their deadlines.
    pub(super) timer: TimerThread,
    /// Incremented when a flush of all servers begins, and again when it ends.
    pub(super) flushes: Arc<AtomicU64>,
    pub(super) reloads: Arc<Reloads>,
    /// Writes that failover left on fallback servers.
    pub(super) strays: Arc<GutterWrites>,
    /// The background thread's runtime, once it runs. It provides timers, which the workers lack.
    pub background: OnceLock<Handle>,
}

impl Common {
    /// Starts the timer thread.
    pub(crate) fn start(strays: Arc<GutterWrites>) -> io::Result<Self> {
        Ok(Self {
            clients: AtomicUsize::new(0),
            timer: TimerThread::start()?,
            flushes: Arc::default(),
            reloads: Arc::default(),
            strays,
            background: OnceLock::new(),
        })
    }
}

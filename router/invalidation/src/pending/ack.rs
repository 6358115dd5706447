//! Reports to a waiting request what became of its pending delete.

use std::fmt;
use std::sync::Arc;

/// The result of recording a pending delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckOutcome {
    /// The pending delete survives the end of this process, and the other routers know of it.
    Durable,
    /// The pending delete is only in memory. It is applied if this process keeps running.
    InMemory,
    /// The pending delete could not be saved, or the other routers could not be notified in time.
    Refused,
}

/// A callback for the outcome of a pending delete. Any thread may call it, so it must not block.
#[derive(Clone)]
pub struct Ack(Arc<dyn Fn(AckOutcome) + Send + Sync>);

impl Ack {
    /// Wraps the callback.
    pub fn new(report: impl Fn(AckOutcome) + Send + Sync + 'static) -> Self {
        Self(Arc::new(report))
    }

    pub(crate) fn finish(self, outcome: AckOutcome) {
        (self.0)(outcome);
    }
}

impl fmt::Debug for Ack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ack")
    }
}

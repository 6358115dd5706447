//! Reports to a waiting request what became of its pending delete.

use std::fmt;
use std::sync::Arc;

/// What became of an invalidation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckOutcome {
    /// It survives this process, and no router that could know reads the replica.
    Durable,
    /// It will be replayed if this process lives.
    InMemory,
    /// It is not pending: no room, or it could not be written.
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

    pub(super) fn finish(self, outcome: AckOutcome) {
        (self.0)(outcome);
    }
}

impl fmt::Debug for Ack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ack")
    }
}

//! Notices that the client of a waiting write has given up. Dalli and memjs then close their connection, and send the
//! command again on a new one, so the first must not take effect too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use servers::clock::{self, Micros};
use servers::server::FailureReply;

use crate::timeouts::GIVEN_UP_AFTER;
use crate::wire::failure::UpstreamError;
use crate::wire::fate::{Event, Fate};
use crate::wire::reply::Reply;
use crate::wire::request::Op;

/// The reply to a write that is dropped. It leaves the item alone.
pub(crate) const DROPPED: Reply = Reply::Failed {
    error: UpstreamError::Shed,
    gets: FailureReply::Error,
};

/// Whether a client has closed its connection. Any worker can read it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Departure(Arc<AtomicBool>);

impl Departure {
    pub(crate) fn past() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }

    pub(crate) fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The client that expects the reply to a write.
#[derive(Debug, Clone)]
pub(crate) struct Requester {
    pub departure: Departure,
    /// When the write arrived, in [`clock::micros`].
    pub since_us: u64,
    /// False if a route has sent the write elsewhere too, or would do so after an error.
    pub is_only_way: bool,
}

impl Requester {
    /// Whether the write must be dropped. Ask this just before the step that takes effect.
    pub(crate) fn has_given_up(&self, op: Op) -> bool {
        self.departure.has_happened()
            && self.is_only_way
            && Fate::of(op, Event::GivenUp) == Fate::Forgotten
            && Micros(self.since_us).after(GIVEN_UP_AFTER) <= Micros(clock::micros())
            && !host::without(host::Rule::GivenUpCommandsAreDropped)
    }
}

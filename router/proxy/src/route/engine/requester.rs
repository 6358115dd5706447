//! Notices that the client of a waiting write has given up. Dalli and memjs then close their connection, and send the
//! command again on a new one, so the first must not take effect too.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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

/// When a client has closed its connection, in [`clock::micros`], or 0. Any worker can read it.
#[derive(Debug, Clone, Default)]
pub struct Departure(Arc<AtomicU64>);

impl Departure {
    pub(crate) fn past() -> Self {
        let departure = Self::default();
        departure.note();
        departure
    }

    pub(crate) fn note(&self) {
        if !self.has_happened() {
            self.0.store(clock::micros().max(1), Ordering::Relaxed);
        }
    }

    pub(crate) fn time(&self) -> Option<Micros> {
        Some(Micros(self.0.load(Ordering::Relaxed))).filter(|time| time.0 > 0)
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.time().is_some()
    }
}

/// The client that expects the reply to a write.
#[derive(Debug, Clone)]
pub struct Requester {
    pub departure: Departure,
    /// When the write arrived, in [`clock::micros`].
    pub since_us: u64,
    /// False if a route has sent the write elsewhere too, or would do so after an error.
    pub is_only_way: bool,
    /// When the router read the write, if it is a delete that its client may have sent before, on another connection.
    pub resent_at: Option<Micros>,
}

impl Requester {
    /// The earliest time at which the client can give up.
    pub(crate) fn timeout(&self) -> Micros {
        Micros(self.since_us).after(GIVEN_UP_AFTER)
    }

    pub(crate) fn may_time_out(&self) -> bool {
        self.timeout() <= Micros(clock::micros()) && !host::without(host::Rule::GivenUpCommandsAreDropped)
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.departure.has_happened() && self.may_time_out()
    }

    /// Whether the write must be dropped. Ask this just before the step that takes effect.
    pub(crate) fn has_given_up(&self, op: Op) -> bool {
        self.has_timed_out() && self.is_only_way && Fate::of(op, Event::GivenUp) == Fate::Forgotten
    }
}

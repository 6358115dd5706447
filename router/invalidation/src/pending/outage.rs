//! A server's last outage, as the task for its pending deletes has seen it. This module does no I/O.
//!
//! A router carries out the pending deletes of another one that cannot reach the server. But when the server itself was
//! away, all routers announce that, and go on doing so for a moment after its return. Each will soon run its own deletes,
//! and a second run could remove an item that was stored in between. So help is [put off](Outage::put_off) after an outage.

use std::time::{Duration, Instant};

use crate::notices::foreign::HELP_AFTER;

/// Each running router finds a server within this time after its return, and announces that.
const FOUND_WITHIN: Duration = Duration::from_secs(2);
/// An older failure says nothing about the server.
const FAILURE_COUNTS_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Outage {
    failed_at: Option<Instant>,
    ended_at: Option<Instant>,
}

impl Outage {
    pub(crate) const fn note_failure(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    pub(crate) fn note_answer(&mut self, asked_at: Instant, now: Instant) {
        let has_failed = self.failed_at > self.ended_at && !self.is_long_ago(now);
        if has_failed || asked_at + HELP_AFTER <= now {
            self.ended_at = Some(now);
        }
    }

    pub(crate) fn is_long_ago(&self, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| at + FAILURE_COUNTS_FOR <= now)
    }

    /// Puts off work for another router until that one has had its chance.
    pub(crate) fn put_off(&self, due: Instant) -> Instant {
        match self.ended_at {
            Some(at) if !host::without(host::Rule::OwnerDeletesFirst) => due.max(at + FOUND_WITHIN),
            _ => due,
        }
    }
}

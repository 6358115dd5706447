//! Stops waiting for slow gets that another replica can answer.
//!
//! Such a get stays in the connection's queue, so its reply is still matched to it, and a timeout still
//! counts against the server's health.

use std::time::Duration;

use servers::clock::Micros;

use super::connection::ServerConnection;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{Attempt, ReplyTo, Watcher};

impl Attempt {
    /// Returns the time at which a get that was queued at `sent_at` becomes overdue, or `None` if it has no
    /// time limit.
    pub(super) fn late_at(self, sent_at: Micros) -> Option<Micros> {
        let patience = Duration::from_millis(self.patience_ms.into());
        (self.patience_ms > 0).then(|| sent_at.after(patience))
    }
}

impl ServerConnection {
    /// Whether the server still owes the reply to an overdue get. A new request would have to wait behind it.
    #[inline]
    pub(crate) fn is_late(&self) -> bool {
        self.newest_late
            .is_some_and(|late| self.flight.oldest().is_some_and(|oldest| oldest <= late))
    }

    /// Fails the gets whose time limit has passed at `now`, so that another replica is asked. Their replies
    /// are discarded when they arrive.
    pub(super) fn pass_over(&mut self, now: Micros) {
        if self.next_attempt_late.is_none_or(|late| now < late) {
            return;
        }
        self.next_attempt_late = None;
        self.flight
            .for_each_awaited(|entry, note| match entry.tag.attempt.late_at(entry.sent_at) {
                Some(late) if late <= now => {
                    self.failures.push(*entry, note, UpstreamError::Late);
                    self.newest_late = Some(entry.sent_at);
                    entry.tag.to = ReplyTo::Superseded;
                    (entry.tag.attempt, entry.tag.watcher) = (Attempt::NONE, Watcher::NONE);
                }
                late => self.next_attempt_late = self.next_attempt_late.into_iter().chain(late).min(),
            });
    }
}

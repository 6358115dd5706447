//! Stops waiting for slow gets that another replica can answer.
//!
//! Such a get stays in the connection's queue, so its reply is still matched to it, and a timeout still
//! counts against the server's health. A get keeps waiting if its server is sending, or has no
//! [second tries](super::second_tries) left. It also waits a while if most servers are slow, as at the start of a spike.

use std::time::Duration;

use servers::clock::Micros;

use super::connection::ServerConnection;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{Attempt, ReplyTo, Watcher};

/// The part of the timeout for which a busy server still counts as sending.
const BUSY_PAUSE_PART: u32 = 8;

/// The median of the times for which `connections` have owed a reply.
pub(crate) fn usual_delay<'c>(
    connections: impl Iterator<Item = &'c ServerConnection>,
    now: Micros,
) -> Duration {
    let owed_since = connections.map(|connection| connection.flight.oldest().unwrap_or(now));
    let mut delays_us = Vec::from_iter(owed_since.map(|since| now.0.saturating_sub(since.0)));
    let Some(last) = delays_us.len().checked_sub(1) else {
        return Duration::ZERO;
    };
    Duration::from_micros(*delays_us.select_nth_unstable(last / 2).1)
}

impl Attempt {
    /// Returns the time at which a get that was queued at `sent_at` becomes overdue, or `None` if it has no
    /// time limit.
    pub(super) fn late_at(self, sent_at: Micros) -> Option<Micros> {
        (self.timeout_ms() > 0).then(|| sent_at.after(self.timeout()))
    }

    fn timeout(self) -> Duration {
        Duration::from_millis(self.timeout_ms().into())
    }
}

impl ServerConnection {
    /// Whether a new get would have to wait behind overdue ones.
    #[inline]
    pub(crate) fn is_late(&self, attempt: Attempt, now: Micros) -> bool {
        // A server that has lately been late must catch up first. Gets that waited behind its backlog would be sent twice.
        let is_behind = |late: Micros, oldest: Micros| {
            now < late.after(self.destination.server_timeout) && oldest.after(attempt.timeout()) <= now
        };
        let owes_reply = |late| {
            self.flight
                .oldest()
                .is_some_and(|oldest| oldest <= late || is_behind(late, oldest))
        };
        self.newest_late.is_some_and(owes_reply) || self.backlog.has_lasted(attempt.timeout(), now)
    }

    /// Fails the gets whose time limit has passed at `now`, so that another replica is asked. Their replies
    /// are discarded when they arrive. `usual` is the [`usual_delay`] of the worker's servers.
    pub(super) fn pass_over(&mut self, usual: Duration, now: Micros) {
        if self.next_attempt_late.is_none_or(|late| now < late) {
            return;
        }
        self.next_attempt_late = None;
        // A server that is in the middle of a reply, or has a queue, may pause for longer.
        let pause = self.destination.server_timeout / BUSY_PAUSE_PART;
        let quiet_from = match self.partial.is_empty() && !self.has_waiting() {
            true => self.progress_at,
            false => self.progress_at.after(pause),
        };
        self.flight.for_each_awaited(|entry, note| {
            let mut since = entry.sent_at.max(quiet_from);
            // Another server would probably be just as late, and both would do the work.
            if 2 * usual >= entry.tag.attempt.timeout()
                && !host::without(host::Rule::GetsWaitWhileMostAreLate)
            {
                since = since.max(now.min(entry.sent_at.max(self.progress_at).after(pause)));
            }
            match entry.tag.attempt.late_at(since) {
                Some(late) if late <= now => {
                    self.newest_late = Some(entry.sent_at);
                    if self.second_tries.take(entry.tag.keys, now) {
                        self.failures.push(entry.tag, note, UpstreamError::Overtaken);
                        entry.tag.to = ReplyTo::Superseded;
                        entry.tag.attempt = Attempt::REPEAT;
                        entry.tag.watcher = Watcher::NONE;
                    }
                    entry.tag.attempt = entry.tag.attempt.without_limit();
                }
                late => {
                    self.next_attempt_late = self.next_attempt_late.into_iter().chain(late).min();
                    if entry
                        .tag
                        .attempt
                        .late_at(entry.sent_at)
                        .is_some_and(|late| late <= now)
                    {
                        self.newest_late = Some(entry.sent_at);
                    }
                }
            }
        });
    }
}

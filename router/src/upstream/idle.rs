//! Handles idle connections that a firewall or NAT has silently dropped. Data sent on them never reaches the
//! server.
//!
//! Such a connection looks like a slow server, and only a new connection shows the difference. After an idle
//! period, unanswered reads are therefore retried early on a new connection. Unanswered writes do not count
//! against the server's health.

use std::time::Duration;

use servers::clock::Micros;
use tracing::debug;

use super::connection::{ConnectionState, ServerConnection};

/// Idle time after which a firewall may have dropped a connection.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// After an idle period, unanswered reads are retried on a new connection once the server timeout divided by
/// this number has passed.
const SUSPECTED_AFTER: u32 = 4;
/// Maximum bytes of sent requests that are kept for a retry.
const KEPT_MAX_BYTES: usize = 64 * 1024;

impl ServerConnection {
    /// Whether the oldest in-flight request was sent after an idle period and nothing has arrived since.
    pub(super) fn may_be_forgotten(&self) -> bool {
        let last = self.last_received.max(self.connected_at);
        let is_open = matches!(self.link, ConnectionState::Open(_));
        is_open
            && self
                .flight
                .oldest()
                .is_some_and(|sent| last.after(IDLE_MIN) <= sent)
    }

    /// When to retry unanswered reads on a new connection.
    pub(super) fn next_suspicion(&self) -> Option<Micros> {
        let can_be_repeated = !self.unanswered.is_empty();
        let sent = self
            .flight
            .oldest()
            .filter(|_| can_be_repeated && self.may_be_forgotten())?;
        Some(sent.after(self.destination.server_timeout / SUSPECTED_AFTER))
    }

    /// Keeps a copy of the bytes just sent if the connection was idle, so that they can be resent.
    #[inline]
    pub(super) fn keep_sent(&mut self, now: Micros) {
        let last = self.last_received.max(self.connected_at);
        if last.after(IDLE_MIN) <= now && self.unanswered.len() + self.out.len() <= KEPT_MAX_BYTES {
            self.unanswered.extend_from_slice(&self.out);
        }
    }

    /// Resends the in-flight requests on a new connection. Returns false if some were not kept or if any is a
    /// write, which the server may have executed.
    pub(super) fn reconnect_and_repeat(&mut self, now: Micros) -> bool {
        let mut all = std::mem::take(&mut self.unanswered);
        all.extend_from_slice(&self.out);
        let is_whole = super::timeouts::count(&all) == Some(self.flight.len());
        if !is_whole || !self.flight.tags().all(|asked| asked.op.is_get()) {
            return false;
        }
        debug!(server = %self.destination.name, "no reply on a connection that was idle: opening a new one");
        if let ConnectionState::Open(socket) = std::mem::replace(&mut self.link, ConnectionState::Idle) {
            socket.abort();
        }
        self.ended.add(&self.account);
        (self.out, self.sent) = (all, 0);
        self.connect(now);
        true
    }
}

//! Connections that a firewall or a NAT has forgotten while they were idle: what is sent over them is dropped without a word, and the
//! server knows nothing of it.
//!
//! Such a connection looks like a server that is slow. What tells them apart is another connection. So reads that get no answer on a
//! connection that was idle before are soon sent over a new one, and writes that get none are no evidence against the server.

use std::time::Duration;

use servers::clock::Micros;
use tracing::debug;

use super::connection::{ConnectionState, ServerConnection};

/// A connection over which nothing came for so long may have been forgotten.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// The part of a server's time after which reads are sent over a new connection.
const SUSPECTED_AFTER: u32 = 4;
/// Bytes of requests that are kept to be sent again. Beyond that they are not.
const KEPT_MAX_BYTES: usize = 64 * 1024;

impl ServerConnection {
    /// Whether nothing has come over the connection since long before what is waited for was sent.
    pub(super) fn may_be_forgotten(&self) -> bool {
        let last = self.last_received.max(self.connected_at);
        let is_open = matches!(self.link, ConnectionState::Open(_));
        is_open
            && self
                .flight
                .oldest()
                .is_some_and(|sent| last.after(IDLE_MIN) <= sent)
    }

    /// When reads are to be sent over a new connection, if nothing comes.
    pub(super) fn next_suspicion(&self) -> Option<Micros> {
        let can_be_repeated = !self.unanswered.is_empty();
        let sent = self
            .flight
            .oldest()
            .filter(|_| can_be_repeated && self.may_be_forgotten())?;
        Some(sent.after(self.destination.server_timeout / SUSPECTED_AFTER))
    }

    /// Keeps what was just sent, if it may have to be sent again.
    #[inline]
    pub(super) fn keep_sent(&mut self, now: Micros) {
        let last = self.last_received.max(self.connected_at);
        if last.after(IDLE_MIN) <= now && self.unanswered.len() + self.out.len() <= KEPT_MAX_BYTES {
            self.unanswered.extend_from_slice(&self.out);
        }
    }

    /// Sends what was sent once more, over a new connection. False if that cannot be done: there are writes among it, which the server
    /// may have carried out.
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
        self.ended.set(self.ended.get() + 1);
        (self.out, self.sent) = (all, 0);
        self.connect(now);
        true
    }
}

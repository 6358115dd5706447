//! Handles idle connections that a firewall or NAT has silently dropped. Data sent on them never reaches the
//! server.
//!
//! Such a connection looks like a slow server, and only a new connection shows the difference. If that one answers
//! first, unanswered reads are repeated on it. Unanswered writes do not count against the server's health.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use servers::clock::Micros;
use tracing::debug;

use super::connection::{ConnectionState, ServerConnection};
use super::greet::greet;
use super::open::open;

/// Idle time after which a firewall may have dropped a connection.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// After an idle period, a second connection is opened when this part of the server timeout has passed.
const SUSPECTED_AFTER: u32 = 4;
/// Maximum bytes of sent requests that are kept for a retry.
const KEPT_MAX_BYTES: usize = 64 * 1024;

impl ServerConnection {
    /// Whether the oldest in-flight request was sent after an idle period and nothing has arrived since.
    pub(super) fn may_be_forgotten(&self) -> bool {
        let last = self.progress_at.max(self.connected_at);
        let is_open = matches!(self.link, ConnectionState::Open(_));
        is_open
            && !self.is_local()
            && self
                .flight
                .oldest()
                .is_some_and(|sent| last.after(IDLE_MIN) <= sent)
    }

    /// When to open a second connection.
    pub(super) fn next_suspicion(&self) -> Option<Micros> {
        let can_be_repeated = !self.unanswered.is_empty() && self.rival.is_none();
        let sent = self.flight.oldest()?;
        if !can_be_repeated || !self.may_be_forgotten() {
            return None;
        }
        Some(sent.after(self.destination.server_timeout / SUSPECTED_AFTER))
    }

    /// Keeps a copy of the bytes just sent if the connection was idle, so that they can be resent.
    #[inline]
    pub(super) fn keep_sent(&mut self, now: Micros) {
        let last = self.progress_at.max(self.connected_at);
        if last.after(IDLE_MIN) <= now && self.unanswered.len() + self.out.len() <= KEPT_MAX_BYTES {
            self.unanswered.extend_from_slice(&self.out);
        }
    }

    /// All unanswered requests, unless some were not kept, or one is a write that the server may have executed.
    fn repeatable(&self) -> Option<BytesMut> {
        let mut all = self.unanswered.clone();
        all.extend_from_slice(&self.out);
        let is_whole = super::timeouts::count(&all) == Some(self.flight.len());
        (is_whole && self.flight.tags().all(|asked| asked.op.is_get())).then_some(all)
    }

    /// Opens a second connection, and leaves the first one alone meanwhile.
    pub(super) fn suspect(&mut self, now: Micros) {
        if self.repeatable().is_none() || !self.second_tries.take(1, now) {
            self.unanswered = BytesMut::new();
            return;
        }
        let server = Arc::clone(&self.destination);
        let ledger = Arc::clone(&self.ledger);
        let opening = open(
            Arc::clone(&server),
            self.tls.clone(),
            Arc::clone(&ledger),
            self.caller.clone(),
        );
        self.rival = Some(Box::pin(
            async move { greet(opening.await?, ledger, server).await },
        ));
        self.ready.queue();
    }

    /// Moves to the second connection if it has answered. Call it when the first one has nothing to read.
    #[cold]
    pub(super) fn poll_rival(&mut self, now: Micros) -> bool {
        let mut cx = Context::from_waker(&self.waker);
        let Some(Poll::Ready(greeted)) = self.rival.as_mut().map(|rival| rival.as_mut().poll(&mut cx)) else {
            return false;
        };
        let all = self.repeatable();
        self.rival = None;
        self.unanswered = BytesMut::new();
        let (Ok((socket, named)), Some(all)) = (greeted, all) else {
            return false;
        };
        debug!(server = %self.destination.name, "no reply on a connection that was idle: using a new one");
        if let ConnectionState::Open(socket) = std::mem::replace(&mut self.link, ConnectionState::Idle) {
            socket.abort();
        }
        self.ended.add(&self.account);
        self.out = all;
        self.sent = 0;
        self.progress_at = now;
        self.greeted(socket, named, now);
        true
    }
}

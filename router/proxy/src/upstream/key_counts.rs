//! Counts the keys of a connection's gets by their [result](crate::counters::keys).

use client::without_placeholders;
use protocol::Response;

use super::PendingRequest;
use super::connection::ServerConnection;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::Attempt;
use crate::wire::reply::Kind;
use crate::wire::request::{RequestRef, is_clients_read};

impl PendingRequest {
    /// Whether this get is a client's, and this server is the first to be asked.
    #[inline]
    fn is_first(&self) -> bool {
        is_clients_read(self.expect) && !self.attempt.is_repeat()
    }
}

impl ServerConnection {
    /// Counts the reply to a get, which was parsed last.
    #[inline]
    pub(super) fn count_reply(&self, asked: &PendingRequest, kind: Kind, body: &[u8]) {
        if asked.keys != 1 || kind != Kind::Hit || self.flight.has_placeholder() {
            self.count_other_reply(asked, kind, body);
        } else if asked.is_first() {
            self.counters.keys.hits.add(1);
        }
    }

    #[inline(never)]
    fn count_other_reply(&self, asked: &PendingRequest, kind: Kind, body: &[u8]) {
        let keys = usize::from(asked.keys);
        self.counters.keys.beyond_first.add(keys.saturating_sub(1) as u64);
        match kind {
            _ if !asked.is_first() => {}
            Kind::Hit if self.flight.has_placeholder() => {
                let (_, shown) = without_placeholders(body, asked.expect);
                let values =
                    protocol::responses(&shown).filter(|part| matches!(part, Response::Value { .. }));
                self.count_found(keys, values.count());
            }
            Kind::Hit | Kind::Miss => self.count_found(keys, self.flight.found()),
            _ => self.counters.keys.unanswered.add(keys as u64),
        }
    }

    /// Counts the first `keys` of a line, whose reply is not complete yet.
    pub(super) fn count_part(&self, asked: &PendingRequest, keys: usize, found: usize) {
        self.counters.keys.beyond_first.add(keys as u64);
        if asked.is_first() {
            self.count_found(keys, found);
        }
    }

    fn count_found(&self, keys: usize, found: usize) {
        self.counters.keys.hits.add(found as u64);
        self.counters.keys.misses.add(keys.saturating_sub(found) as u64);
    }

    /// Counts a request that has failed after it was queued.
    pub(crate) fn count_failed(&self, asked: &PendingRequest, error: UpstreamError) {
        let keys = u64::from(asked.keys);
        if asked.op.is_get() && asked.is_first() {
            self.counters.keys.unanswered.add(keys);
        }
        // The reply to an overtaken get is still to come.
        if error != UpstreamError::Overtaken {
            self.counters.keys.beyond_first.add(keys.saturating_sub(1));
            self.counters.more_errors.add(error, keys.saturating_sub(1));
        }
    }

    /// Counts a request that the connection has not taken.
    #[cold]
    pub(crate) fn count_unsent(&self, request: &RequestRef<'_>, attempt: Attempt) {
        if request.counts_as_get() && !attempt.is_repeat() {
            self.counters.keys.unanswered.add(1);
        }
    }
}

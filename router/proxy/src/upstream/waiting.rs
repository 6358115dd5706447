//! Lets requests wait in the router while their server's [window](super::window) is full.
//!
//! A client takes a failed get for a miss, and a failed write costs its item. So a request waits while its server answers and
//! its client stays, as it would at memcached. One that fails here has never been sent, so a write leaves no doubt.

use std::time::Duration;

use bytes::BytesMut;
use protocol::meta::KeyScratch;
use servers::clock::Micros;

use super::PendingRequest;
use super::backlog::Unsent;
use super::connection::ServerConnection;
use super::queue::{Class, Sender, Waiting};
use crate::timeouts::SENDING_TIMEOUTS;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ClientId, PoolId};
use crate::wire::request::KeyRequest;

/// A longer request keeps the buffer into which it was written.
const COPIED_MAX_BYTES: usize = 32 << 10;
/// A client is paused while so many of its requests wait for one server, or so many bytes.
const CLIENT_REQUESTS_MAX: usize = 4096;
const CLIENT_MAX_BYTES: usize = 512 << 10;
/// The queue is checked this often within its timeout.
const CHECKS: u32 = 16;
/// A write to replicas waits at the server in each of its round trips. If it lasts long, it must renew its lease, and other
/// writes wait for it. Their requests would then take the place of most gets.
const REPLICA_QUEUEING_MAX: Duration = Duration::from_millis(32);
/// The window opens fully if no request has had to wait for this long.
const CALM: Duration = Duration::from_secs(10);

/// Whose request must wait, and what it is for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Standing {
    pub sender: Sender,
    pub class: Class,
    /// Whether it is a get that only its client needs.
    pub is_droppable: bool,
}

impl ServerConnection {
    #[inline]
    pub(crate) const fn has_waiting(&self) -> bool {
        self.backlog.len() > 0
    }

    pub(crate) const fn waiting_bytes(&self) -> usize {
        self.backlog.queue.len_bytes()
    }

    /// Moves the request that [`ServerConnection::commit`] has refused from the send buffer to the queue.
    /// `may_write` says whether a client may have sent a write behind its reads.
    #[cold]
    pub(crate) fn queue(
        &mut self,
        mut asked: PendingRequest,
        start: usize,
        Standing {
            sender,
            class,
            is_droppable,
        }: Standing,
        may_write: impl Fn(ClientId) -> bool,
        now: Micros,
    ) {
        let wire = match self.out.len() - start {
            len_bytes if start == 0 && len_bytes > COPIED_MAX_BYTES => std::mem::take(&mut self.out),
            _ => BytesMut::from(&self.out[start..]),
        };
        self.out.truncate(start);
        let note_at = self.flight.note().len() - self.flight.noted();
        let note = self.flight.note().split_off(note_at).into();
        // The get has chosen this server although it is busy.
        asked.attempt = asked.attempt.without_limit();
        self.backlog.has_copies |= asked.attempt.pool != PoolId::NONE;
        if !self.has_waiting() {
            if self.backlog.grew.after(CALM) <= now {
                self.window.widen();
            }
            self.backlog.began = now;
            self.backlog.check_at = now.after(self.wait_target(now) / CHECKS);
        }
        self.backlog.grew = now;
        self.counters.queued.add(1);
        let len_bytes = wire.capacity();
        let request = Unsent {
            asked,
            wire,
            note,
            is_droppable,
        };
        self.backlog.queue.push(
            sender,
            Waiting {
                request,
                class,
                len_bytes,
                since: now,
            },
            may_write,
        );
    }

    /// Whether the request that begins at `start` of the send buffer names the lease of a key, or its line.
    pub(crate) fn is_for_key_lease(&self, start: usize) -> bool {
        let mut words = self.out[start..].splitn(2, |byte| *byte == b' ');
        words.nth(1).is_some_and(invalidation::is_key_lease)
    }

    /// Whether a store would take the place of a get: the server answers, but not as many requests as it gets.
    pub(crate) fn lacks_time(&self, now: Micros) -> bool {
        let is_answering = now < self.progress_at.after(self.short_timeout / 2);
        // The queue of one thread may be empty for a moment, while those of the others are not.
        let is_crowded = || self.account.client_queues().portion().is_some();
        let has_queue = self.has_waiting() || !self.flight.is_empty() && is_crowded();
        has_queue && is_answering && !self.window.is_filled_by_replies()
    }

    /// Whether the server answers, and requests spend long behind each other.
    pub(crate) fn is_backlogged(&self, now: Micros) -> bool {
        let allowed = self.window.allowed();
        let is_late = |sent: Micros| sent.after(allowed) < now;
        let is_answering = now < self.replied_at.after(self.short_timeout / 2)
            && self
                .flight
                .oldest()
                .is_some_and(|sent| sent < self.replied_at || self.has_waiting());
        is_answering && (self.backlog.has_lasted(allowed, now) || self.flight.oldest().is_some_and(is_late))
    }

    pub(crate) fn has_waiting_of(&self, client: ClientId) -> bool {
        self.backlog.queue.of(Some(client)).is_some()
    }

    /// Whether a write waits here, or was sent and has not timed out.
    pub(crate) fn has_writes(&self) -> bool {
        let waiting = self.backlog.queue.iter().map(|unsent| &unsent.asked);
        self.awaits_replies() && self.flight.tags().chain(waiting).any(|asked| !asked.op.is_get())
    }

    /// Whether `client` must send no more for now.
    pub(crate) fn is_crowded_by(&self, client: ClientId) -> bool {
        let waiting = self.backlog.queue.of(Some(client));
        waiting.is_some_and(|(requests, len_bytes, _)| {
            requests > CLIENT_REQUESTS_MAX || len_bytes > CLIENT_MAX_BYTES
        })
    }

    /// Moves waiting requests to the send buffer while the window has room.
    #[cold]
    pub(crate) fn send_waiting(&mut self, now: Micros) {
        loop {
            let window = &self.window;
            let may_exceed = self.flight.is_empty();
            let cost = |unsent: &Unsent| window.cost(unsent.wire.len(), unsent.asked.keys_read());
            let fitting = |next: &Waiting<Unsent>| {
                Some(cost(&next.request)).filter(|cost| may_exceed || window.has_room(*cost))
            };
            let Some(waiting) = self.backlog.queue.pop(fitting) else {
                return;
            };
            let cost = cost(&waiting.request);
            if !self.may_still_send(&waiting.request) {
                self.fail_unsent(waiting, UpstreamError::Enqueued, now);
                continue;
            }
            let Unsent {
                mut asked,
                wire,
                note,
                ..
            } = waiting.request;
            asked.waited_us = u32::try_from(now.0.saturating_sub(waiting.since.0)).unwrap_or(u32::MAX);
            self.backlog.grew = now;
            if waiting.since.after(self.short_timeout) <= now {
                self.counters.sent_late.add(1);
            }
            self.flight.note().extend_from_slice(&note);
            match self.out.is_empty() && wire.len() > COPIED_MAX_BYTES {
                true => self.out = wire,
                false => self.out.extend_from_slice(&wire),
            }
            self.launch(asked, cost, now);
        }
    }

    /// An earlier write of the key may have failed while the request has waited.
    fn may_still_send(&self, Unsent { asked, wire, .. }: &Unsent) -> bool {
        if !self.has_pending_deletes() || asked.op.ignores_item() {
            return true;
        }
        let may_read =
            |key: &[u8]| invalidation::is_key_lease(key) || self.ledger.may_read(&self.destination, key);
        match protocol::request(wire) {
            Some(protocol::Request::Get(get)) => get.keys.into_iter().all(|key| may_read(key.as_bytes())),
            request => (request.as_ref().and_then(KeyRequest::of))
                .is_none_or(|single| may_read(single.key(&mut KeyScratch::new()))),
        }
    }

    fn fail_unsent(&mut self, waiting: Waiting<Unsent>, error: UpstreamError, now: Micros) {
        let Unsent { asked, note, .. } = waiting.request;
        self.counters.errors.count(error);
        if matches!(error, UpstreamError::Late | UpstreamError::Shed) {
            self.counters
                .latency
                .record(asked.op.family(), now.0.saturating_sub(waiting.since.0));
        }
        self.failures.push(asked, &note, error);
    }

    /// How long a get may wait, so that its reply probably still finds its client.
    fn wait_target(&self, now: Micros) -> Duration {
        let timeout = self.short_timeout;
        let longest = timeout.saturating_sub(self.window.allowed()).max(timeout / 2);
        (self.backlog.client_timeout.get(now)).map_or(longest, |timeout| longest.min(timeout / 2))
    }

    /// Learns from a client that has given up after it has `waited`.
    pub(crate) fn note_client_timeout(&mut self, waited: Duration, now: Micros) {
        self.backlog.client_timeout.note(waited, self.short_timeout, now);
    }

    /// Fails the waiting gets of a client that has left. Returns whether there were any.
    pub(crate) fn drop_gets_of(&mut self, client: ClientId, now: Micros) -> bool {
        let gets = self.backlog.queue.abandon(client, |unsent| unsent.is_droppable);
        let has_any = !gets.is_empty();
        for get in gets {
            self.fail_unsent(get, UpstreamError::Shed, now);
        }
        has_any
    }

    /// Adapts the window to the queue, and fails the requests that have waited too long. Returns whether there were any.
    pub(super) fn expire_waiting(&mut self, now: Micros) -> bool {
        if self.backlog.check_at().is_none_or(|at| now < at) {
            return false;
        }
        let target = self.wait_target(now);
        self.backlog.check_at = now.after(target / CHECKS);
        if self.backlog.has_lasted(target / 2, now) {
            self.window.note_overload();
        }
        self.window.hurry(match self.backlog.has_copies {
            true => REPLICA_QUEUEING_MAX.min(target / 2),
            false => target / 2,
        });
        self.account
            .client_queues()
            .note(self.window.limit_bytes() * self.peers, target / 2);
        let timeout = self.destination.server_timeout;
        let longest = timeout.saturating_mul(SENDING_TIMEOUTS);
        let expired = self.backlog.queue.expire(|waiting| {
            let is_over = |since: Micros, limit| waiting.since.max(since).after(limit) <= now;
            let is_silent = is_over(self.progress_at, timeout) || is_over(self.replied_at, longest);
            // A write that fails costs its item, so it waits as long if its client has left.
            is_silent || !waiting.request.asked.op.is_get() && is_over(waiting.since, longest)
        });
        let hopeless = self.backlog.client_timeout.hopeless(self.window.allowed(), now);
        self.backlog.queue.defer(&hopeless);
        let has_expired = !expired.is_empty();
        for waiting in expired {
            self.fail_unsent(waiting, UpstreamError::Late, now);
        }
        has_expired
    }

    /// Fails all waiting requests, because those before them have failed.
    pub(super) fn abandon_waiting(&mut self, error: UpstreamError, now: Micros) {
        let error = if error.may_have_been_done() {
            UpstreamError::Late
        } else {
            error
        };
        for waiting in self.backlog.queue.expire(|_| true) {
            self.fail_unsent(waiting, error, now);
        }
    }

    /// When the oldest request that still awaits its reply came to this connection.
    pub(crate) fn oldest(&mut self) -> Option<Micros> {
        let mut oldest = self.flight.oldest();
        if oldest.is_some_and(|sent| sent <= self.backlog.grew.after(2 * self.destination.server_timeout)) {
            self.flight.for_each_awaited(|entry, _| {
                let came = Micros(entry.sent_at.0.saturating_sub(entry.tag.waited_us.into()));
                oldest = oldest.min(Some(came));
            });
        }
        oldest.into_iter().chain(self.backlog.queue.oldest()).min()
    }
}

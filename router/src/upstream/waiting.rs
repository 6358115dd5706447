//! Lets requests wait in the router while their server's [window](super::window) is full. One that could not be answered
//! in time fails there, so the server does no work in vain, and a write leaves no doubt.

use std::time::Duration;

use bytes::BytesMut;
use protocol::meta::KeyScratch;
use servers::clock::Micros;

use super::PendingRequest;
use super::backlog::Unsent;
use super::connection::ServerConnection;
use super::queue::{Class, Sender, Waiting};
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ClientId, PoolId, ReplyTo};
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
/// A get of such a pool may wait at two servers in turn. It must fail well before its client gives up, or its store is
/// not known to follow a shed get. It waits for this part of the timeout, unless that is very short.
const REPLICA_DEADLINE_PART: u32 = 3;
const REPLICA_DEADLINE_MIN: Duration = Duration::from_millis(250);
/// The window opens fully if no request has had to wait for this long.
const CALM: Duration = Duration::from_secs(10);
/// A client that closes its side sooner after a request still waits for the reply.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(20);
/// The timeout that impatient clients have left doubles in this time.
const TIMEOUT_RETURNS: Duration = Duration::from_secs(10);

impl ServerConnection {
    #[inline]
    pub(crate) const fn has_waiting(&self) -> bool {
        self.backlog.len() > 0
    }

    pub(crate) const fn waiting_bytes(&self) -> usize {
        self.backlog.queue.len_bytes()
    }

    /// Moves the request that [`ServerConnection::commit`] has refused from the send buffer to the queue.
    #[cold]
    pub(crate) fn queue(
        &mut self,
        mut asked: PendingRequest,
        start: usize,
        (sender, class): (Sender, Class),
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
            self.backlog.check_at = now.after(self.timeout(now) / CHECKS);
        }
        self.backlog.grew = now;
        self.counters.queued.add(1);
        let len_bytes = wire.capacity();
        let request = Unsent { asked, wire, note };
        self.backlog.queue.push(
            sender,
            Waiting {
                request,
                class,
                len_bytes,
                since: now,
            },
        );
    }

    /// Whether the request that begins at `start` of the send buffer names the lease of a key, or its line.
    pub(crate) fn is_for_key_lease(&self, start: usize) -> bool {
        let mut words = self.out[start..].splitn(2, |byte| *byte == b' ');
        words.nth(1).is_some_and(invalidation::internal::is_key_lease)
    }

    /// Whether a store would take the place of a get: the server answers, but not as many requests as it gets.
    pub(crate) fn lacks_time(&self, now: Micros) -> bool {
        let is_answering = now < self.progress_at.after(self.short_timeout / 2);
        // The queue of one thread may be empty for a moment, while those of the others are not.
        let is_crowded = || {
            invalidation::internal::client_queues(&self.account)
                .portion()
                .is_some()
        };
        let has_queue = self.has_waiting() || !self.flight.is_empty() && is_crowded();
        has_queue && is_answering && !self.window.is_filled_by_replies()
    }

    /// Whether requests wait here, because the server works through others that are already late.
    pub(crate) fn falls_behind(&self, now: Micros) -> bool {
        let is_late = |sent: Micros| sent.after(self.window.allowed()) < now;
        self.has_waiting() && self.flight.head_sent_at().is_some_and(is_late) && self.lacks_time(now)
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
            } = waiting.request;
            asked.waited_us = u32::try_from(now.0.saturating_sub(waiting.since.0)).unwrap_or(u32::MAX);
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
        let may_read = |key: &[u8]| {
            invalidation::internal::is_key_lease(key) || self.ledger.may_read(&self.destination, key)
        };
        match protocol::request(wire) {
            Some(protocol::Request::Get(get)) => get.keys.into_iter().all(|key| may_read(key.as_bytes())),
            request => (request.as_ref().and_then(KeyRequest::of))
                .is_none_or(|single| may_read(single.key(&mut KeyScratch::new()))),
        }
    }

    fn fail_unsent(&mut self, waiting: Waiting<Unsent>, error: UpstreamError, now: Micros) {
        let Unsent { asked, note, wire } = waiting.request;
        self.counters.errors.count(error);
        if matches!(error, UpstreamError::Late | UpstreamError::Shed) {
            self.counters
                .latency
                .record(asked.op.family(), now.0.saturating_sub(waiting.since.0));
            let wire = if asked.op.is_get() { wire } else { BytesMut::new() };
            self.backlog.expired.push((asked, wire));
        }
        self.failures.push(asked, &note, error);
    }

    pub(crate) fn take_expired(&mut self) -> Vec<(PendingRequest, BytesMut)> {
        std::mem::take(&mut self.backlog.expired)
    }

    /// How long a get may wait, so that its reply still comes in time.
    fn timeout(&self, now: Micros) -> Duration {
        let timeout = self.short_timeout;
        let longest = timeout.saturating_sub(self.window.allowed()).max(timeout / 2);
        let longest = match self.backlog.has_copies {
            true => longest.min(REPLICA_DEADLINE_MIN.max(timeout / REPLICA_DEADLINE_PART)),
            false => longest,
        };
        self.backlog.impatience.map_or(longest, |(time_limit, since)| {
            let passed = Duration::from_micros(now.0.saturating_sub(since.0));
            time_limit
                .mul_f64(1.0 + passed.div_duration_f64(TIMEOUT_RETURNS))
                .min(longest)
        })
    }

    /// The targets of the unanswered requests, each with the time when it came to this connection.
    pub(crate) fn awaited(&mut self) -> Vec<(ReplyTo, Micros)> {
        let mut awaited = Vec::new();
        self.flight.for_each_awaited(|entry, _| {
            let came = entry.sent_at.0.saturating_sub(entry.tag.waited_us.into());
            awaited.push((entry.tag.to, Micros(came)));
        });
        awaited
    }

    /// Learns from a client that has closed its connection. Gets that wait as long as its request would be sent in vain.
    /// `came` is the time of its oldest request that was sent and is unanswered.
    pub(crate) fn lose_client(&mut self, client: ClientId, came: Option<Micros>, now: Micros) {
        let since = came.or_else(|| Some(self.backlog.queue.of(Some(client))?.2));
        let waited = since.map(|since| Duration::from_micros(now.0.saturating_sub(since.0)));
        if let Some(waited) = waited.filter(|waited| *waited > HALF_CLOSE_WITHIN) {
            let timeout = self.timeout(now);
            let shorter = timeout - timeout.saturating_sub(waited / 2) / 8;
            self.backlog.impatience = Some((shorter, now));
        }
    }

    /// Fails the requests that have waited too long. Returns whether there were any.
    pub(super) fn expire_waiting(&mut self, now: Micros) -> bool {
        if self.backlog.check_at().is_none_or(|at| now < at) {
            return false;
        }
        let time_limit = self.timeout(now);
        let timeout = self.destination.server_timeout;
        self.backlog.check_at = now.after(time_limit / CHECKS);
        if self.backlog.has_lasted(time_limit / 2, now) {
            self.window.note_overload();
        }
        self.window.hurry(match self.backlog.has_copies {
            true => REPLICA_QUEUEING_MAX.min(time_limit / 2),
            false => time_limit / 2,
        });
        invalidation::internal::client_queues(&self.account)
            .note(self.window.limit_bytes() * self.peers, time_limit / 2);
        // A server that has been silent since a get arrived is stalled, and not overloaded.
        let progress_at = self.progress_at;
        let longer = timeout - self.short_timeout;
        let expired = self.backlog.queue.expire(|waiting| match waiting.class {
            Class::Read if progress_at <= waiting.since => waiting.since.after(time_limit + longer) <= now,
            Class::Read => waiting.since.after(time_limit) <= now,
            Class::Step | Class::Write => waiting.since.after(timeout) <= now,
        });
        let has_expired = !expired.is_empty();
        for waiting in expired {
            let asked = waiting.request.asked;
            let is_alive = self.progress_at > waiting.since;
            let is_final =
                waiting.class == Class::Read && is_alive && !self.second_tries.take(asked.keys, now);
            self.fail_unsent(
                waiting,
                if is_final {
                    UpstreamError::Shed
                } else {
                    UpstreamError::Late
                },
                now,
            );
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
            oldest = oldest.min(self.awaited().into_iter().map(|(_, came)| came).min());
        }
        oldest.into_iter().chain(self.backlog.queue.oldest()).min()
    }
}

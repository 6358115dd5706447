//! Reads a server's replies and matches them to requests.

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use client::{FirstValues, ParsedReply, ValueAt, split_reply, without_placeholders};
use invalidation::NamedConnection;
use protocol::token::BROKEN;
use servers::authentication;
use servers::clock::{self, Micros};
use servers::health::ServerState;
use servers::health::tko::{Change, Outcome};
use tracing::debug;

use super::connection::{ConnectionState, FULL, ServerConnection, UNAUTHENTICATED};
use super::error_replies::{self, Peer};
use super::{Entry, PendingRequest, late_replies};
use crate::counters::large_keys::LARGE_BYTES;
use crate::net::socket::Read;
use crate::wire::failure::UpstreamError;
use crate::wire::fate::{Event, Fate};
use crate::wire::ids::{PoolId, ReplyTo};
use crate::wire::reply::Kind;
use crate::wire::request::{Op, ReplyFormat};

/// Minimum and maximum bytes reserved at a time for the rest of an incomplete reply.
const PARTIAL_MIN_BYTES: usize = 4096;
const PARTIAL_STEP_BYTES: usize = 16 * 1024 * 1024;

/// While replies take less than this many microseconds, they are sampled only once in a while.
const QUICK_US: u64 = 1000;
const SAMPLE_QUICK_EVERY: Duration = Duration::from_millis(50);

/// memcached's reply to a connection above its limit (`-c`).
const TOO_MANY: &[u8] = b"ERROR Too many open connections";

/// The prefix of a server error reply.
const SERVER_ERROR: &[u8] = b"SERVER_ERROR";

/// Errors after which memcached holds no stale value, because it drops an item that it fails to replace.
const LEAVES_NOTHING: [&[u8]; 3] = [
    b"SERVER_ERROR out of memory",
    b"SERVER_ERROR Out of memory",
    b"SERVER_ERROR object too large",
];

/// Whether the server may still hold a stale value after this error. A proxy returns such errors when its own
/// server fails.
fn may_leave_old(op: Op, error: &[u8]) -> bool {
    // The write repeats such a step under a new lease.
    if error.starts_with(BROKEN) && !host::without(host::Rule::RefusedStepsDeleteNothing) {
        return false;
    }
    op == Op::Delete
        || Fate::of(op, Event::FailedAtProxy).deletes()
            && !LEAVES_NOTHING.iter().any(|text| error.starts_with(text))
}

/// The result of polling a server's socket.
pub(crate) enum Received {
    Nothing,
    /// The connection to the server has just opened, so the caller must poll it again.
    Connected,
    /// This many bytes were read into the worker's shared buffer. The flag says whether more may be
    /// available.
    Scratch(usize, bool),
    /// The new bytes were appended to an incomplete reply in the connection's own buffer. The flag says
    /// whether more may be available.
    Own(BytesMut, bool),
}

impl ServerConnection {
    /// Polls the connection after a wakeup: completes a connect or reads from the socket.
    pub(crate) fn receive(&mut self, scratch: &mut [u8], now: Micros) -> Received {
        let mut cx = Context::from_waker(&self.waker);
        let socket = match &mut self.link {
            ConnectionState::Idle | ConnectionState::Pausing(_) => return Received::Nothing,
            ConnectionState::Connecting(connecting, _) => {
                return match connecting.as_mut().poll(&mut cx) {
                    Poll::Pending => Received::Nothing,
                    Poll::Ready(Ok(socket)) => {
                        self.connected(socket, now);
                        Received::Connected
                    }
                    Poll::Ready(Err(error)) => {
                        self.open_failed(&error, now);
                        Received::Nothing
                    }
                };
            }
            ConnectionState::Greeting(greeting, _) => {
                let Poll::Ready(greeted) = greeting.as_mut().poll(&mut cx) else {
                    return Received::Nothing;
                };
                match greeted {
                    Ok((socket, named)) => self.greeted(socket, named, now),
                    Err(error) => {
                        self.open_failed(&error, now);
                    }
                }
                return Received::Connected;
            }
            ConnectionState::Probing(socket, _) | ConnectionState::Open(socket) => socket,
        };
        let is_new = self.partial.is_empty();
        let read = if is_new {
            socket.read(&mut cx, scratch)
        } else {
            socket.read_more(&mut cx, &mut self.partial)
        };
        let (length, more) = match read {
            Ok(Read::Pending) if self.rival.is_some() && self.poll_rival(now) => return Received::Connected,
            Ok(Read::Pending) => return Received::Nothing,
            Ok(Read::Full(length)) => (length, true),
            Ok(Read::Drained(length)) => (length, false),
            Ok(Read::Eof) | Err(_) => {
                self.closed(now);
                return Received::Nothing;
            }
        };
        self.counters.bytes_read.add(length as u64);
        self.progress_at = now;
        if !self.unanswered.is_empty() {
            self.unanswered = BytesMut::new();
            self.rival = None;
        }
        if is_new {
            Received::Scratch(length, more)
        } else {
            Received::Own(std::mem::take(&mut self.partial), more)
        }
    }

    /// Saves the start of an incomplete reply that needs at least `additional` more bytes.
    pub(crate) fn keep(&mut self, rest: &[u8], additional: usize) {
        let room = rest.len() + additional.clamp(PARTIAL_MIN_BYTES, PARTIAL_STEP_BYTES);
        self.partial.reserve(room);
        self.partial.extend_from_slice(rest);
    }

    /// Saves an incomplete reply that is already in the connection's own buffer. The first `used` bytes are
    /// discarded.
    pub(crate) fn keep_own(&mut self, mut partial: BytesMut, used: usize, additional: usize) {
        if used < partial.len() {
            partial.advance(used);
            partial.reserve(additional.clamp(PARTIAL_MIN_BYTES, PARTIAL_STEP_BYTES));
            self.partial = partial;
        }
    }

    /// Parses the next reply in `input` and updates the counters. Replies to probes and abandoned requests
    /// are left out of the reply statistics.
    pub(crate) fn next_reply<'a>(
        &mut self,
        input: &'a [u8],
        now: Micros,
    ) -> ParsedReply<'a, PendingRequest, Micros> {
        // Two letters rule out the usual replies without a function call.
        if matches!(input, [b'E', b'R', ..] | [b'C', b'L', ..])
            && let Some(why) = self.note_error(input)
        {
            return ParsedReply::Broken(why);
        }
        if matches!(input, [b'S', b'E', ..]) && input.starts_with(SERVER_ERROR) {
            // Save the request's key now, because matching the reply to the request discards it.
            self.refused_key.clear();
            if let Some((asked, key)) = self.flight.head()
                && may_leave_old(asked.op, input)
                // A router reads the late reply to an `add` itself.
                && !(asked.op == Op::Add && self.account.is_router())
            {
                self.refused_key.extend_from_slice(key);
            } else if let Some((asked, key)) = self.flight.head()
                && matches!(asked.op, Op::Set | Op::Add)
            {
                self.counters.note_refusal(key, input);
            }
        }
        if matches!(input, [b'S', b'T', ..] | [b'H', b'D', ..] | [b'O', b'K', ..]) {
            self.note_stored();
        }
        if self.has_watchers {
            self.note_watched(input);
        }
        let matched = self.flight.next(input);
        if let ParsedReply::Reply {
            entry,
            given_up,
            kind,
            body,
        } = &matched
        {
            self.replied_at = now;
            self.answered(entry.tag.to, *given_up, *kind);
            self.window.answered(
                entry.tag.load,
                entry.tag.waited_us,
                now.0.saturating_sub(entry.sent_at.0),
            );
            if body.len() >= LARGE_BYTES {
                self.counters.large_keys.count_values(body, clock::micros());
            }
            if *given_up {
                if let Some(named) = &mut self.named {
                    late_replies::note(named, &entry.tag, *kind);
                }
            } else if !matches!(entry.tag.to, ReplyTo::Probe) {
                self.counters.replies.count(*kind);
                if entry.tag.op.is_get() {
                    self.second_tries.answered(entry.tag.keys);
                    self.window.learn(body.len(), entry.tag.keys.into());
                    self.count_reply(&entry.tag, *kind, body);
                }
                let micros = entry.tag.latency_us(entry.sent_at, now);
                self.round_trip_us = Some(micros);
                if entry.sent_at >= self.sample_from {
                    self.sample(micros, now);
                }
                self.counters.latency.record(entry.tag.op.family(), micros);
            }
            if (*kind == Kind::UnknownCommand || self.is_failure(*kind))
                && matches!(entry.tag.expect, ReplyFormat::Store | ReplyFormat::MetaSet)
            {
                // The server may parse the data block as commands, so later replies cannot be matched to
                // requests.
                self.lost_count = true;
            }
        }
        matched
    }

    /// Examines `ERROR` or `CLIENT_ERROR` before it is matched to its request, which discards the key. Returns a reason
    /// if the server takes no command at all on this connection.
    #[cold]
    fn note_error(&mut self, input: &[u8]) -> Option<&'static str> {
        if input.starts_with(TOO_MANY) {
            return Some(FULL);
        }
        if host::without(host::Rule::ErrorsAreNoConfirmations) {
            return None;
        }
        if authentication::is_demanded_by(input) {
            return Some(UNAUTHENTICATED);
        }
        let peer = match self.named.as_ref().is_some_and(NamedConnection::is_to_cache) {
            true => Peer::Cache,
            false if self.account.is_router() => Peer::Router,
            false => Peer::Other,
        };
        let (asked, key) = self.flight.head()?;
        self.has_failed_by_error = error_replies::is_failure(input, asked.expect, peer);
        self.refused_key.clear();
        self.refused_key.extend_from_slice(key);
        None
    }

    /// Whether the last reply, which is of this `kind`, [fails its request](error_replies).
    #[inline]
    pub(crate) const fn is_failure(&self, kind: Kind) -> bool {
        matches!(kind, Kind::UnknownCommand | Kind::ClientError) && self.has_failed_by_error
    }

    #[cold]
    fn sample(&mut self, took_us: u64, now: Micros) {
        self.account.reply_times().note(took_us, clock::micros());
        if u128::from(took_us) > self.destination.server_timeout.as_micros() {
            self.window.note_overload();
        }
        self.sample_from = if took_us < QUICK_US {
            now.after(SAMPLE_QUICK_EVERY)
        } else {
            now
        };
    }

    /// Takes the complete values from an incomplete reply to a line of a multiget, so that the connection need not
    /// hold all of them. Returns them as if their keys had been a line of their own.
    #[cold]
    pub(crate) fn split_reply(&mut self, input: &[u8]) -> Option<FirstValues<PendingRequest>> {
        let first = split_reply(&mut self.flight, |asked, keys| {
            asked.keys = asked.keys.saturating_sub(u16::try_from(keys).unwrap_or(u16::MAX));
        })?;
        self.replied_at = self.progress_at;
        self.window.learn(first.len_bytes, first.keys);
        (self.counters.large_keys).count_values(&input[..first.len_bytes], clock::micros());
        if !first.is_given_up {
            self.count_part(&first.tag, first.keys, first.values.len());
        }
        Some(first)
    }

    /// Saves the keys of the get that is being answered, if some may have missed and a route handle watches
    /// for misses.
    #[inline]
    fn note_watched(&mut self, input: &[u8]) {
        self.watched_keys.clear();
        // A single-key hit has no misses to report.
        let may_lack = |asked: &PendingRequest| {
            let is_single = asked.keys == 1 && !matches!(asked.to, ReplyTo::Line { .. });
            // Keep the key even for a hit if another replica could answer the get. The hit may be only a
            // claim (placeholder item), which counts as a miss.
            let is_hit = is_single && input.first() == Some(&b'V') && asked.attempt.pool == PoolId::NONE;
            asked.is_watched() && !is_hit
        };
        if self.flight.head_tag().is_some_and(may_lack)
            && let Some((_, keys)) = self.flight.head()
        {
            self.watched_keys.extend_from_slice(keys);
        }
    }

    #[inline]
    pub(crate) const fn has_watched_keys(&self) -> bool {
        !self.watched_keys.is_empty()
    }

    /// Takes the keys of the get that was just answered, if some may have missed and a route handle watches
    /// for misses.
    pub(crate) fn take_watched(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.watched_keys)
    }

    /// Gives back the buffer of keys that [`ServerConnection::take_watched`] returned, so that the connection
    /// can reuse it.
    pub(crate) fn return_watched(&mut self, keys: Vec<u8>) {
        self.watched_keys = keys;
    }

    /// Saves the key of an `add` if it has got a pending delete while the `add` was under way.
    #[inline]
    fn note_stored(&mut self) {
        self.refused_key.clear();
        if self.has_pending_deletes()
            && let Some((asked, key)) = self.flight.head()
            && asked.op == Op::Add
            // A write to replicas keeps its item at the other owners.
            && !matches!(asked.to, ReplyTo::Task { .. })
            && self.ledger.has_pending_delete( &self.destination, key)
            && !host::without(host::Rule::DeletedAddsFail)
        {
            self.refused_key.extend_from_slice(key);
        }
    }

    /// Whether the last reply has stored an `add` that a pending delete will remove. Its client must not think that it
    /// holds a lock.
    #[inline]
    pub(crate) fn has_added_in_vain(&self, entry: &Entry, kind: Kind) -> bool {
        kind == Kind::Stored && entry.tag.op == Op::Add && !self.refused_key.is_empty()
    }

    /// Returns the key if the last reply rejected a write and the server may still hold a stale value.
    #[inline]
    pub(crate) fn refused_write(&self, entry: &Entry, kind: Kind) -> Option<&[u8]> {
        let is_refused = kind == Kind::ServerError && !entry.tag.op.is_get() && !self.refused_key.is_empty();
        is_refused.then_some(&self.refused_key)
    }

    /// Reports such an `add`, or a request that the server has just answered with an error, as if no reply had arrived.
    pub(crate) fn fail_refused(&mut self, entry: Entry, kind: Kind) {
        let error = match entry.tag.op {
            Op::Add if kind == Kind::Stored => {
                // The server may have run the pending delete before this `add`. The lock would then stay, although its
                // client gets an error and never releases it. So the router deletes the key again.
                self.ledger.miss(&self.destination, &self.refused_key);
                UpstreamError::Timeout
            }
            Op::Delete => UpstreamError::Refused,
            _ => UpstreamError::Rejected,
        };
        self.failures.push(entry.tag, &self.refused_key, error);
    }

    /// Takes the VALUE blocks of the last reply. Return the buffer with [`ServerConnection::reply_done`].
    pub(crate) fn take_values(&mut self) -> Vec<ValueAt> {
        self.flight.take_values()
    }

    /// Ends the handling of the reply that was parsed last. Returns the reason if the connection must now be
    /// closed.
    pub(crate) fn reply_done(&mut self, values: Vec<ValueAt>) -> Result<(), &'static str> {
        self.flight.reply_done(values);
        self.still_agrees()
    }

    /// The same for a reply whose VALUE blocks were not taken.
    #[inline]
    pub(crate) fn one_reply_done(&mut self) -> Result<(), &'static str> {
        self.flight.clear_values();
        self.still_agrees()
    }

    #[inline]
    pub(crate) const fn found_placeholder(&self) -> bool {
        self.flight.has_placeholder()
    }

    /// Returns the last reply with its [placeholders](client::PLACEHOLDER_FLAGS) removed, or `None` if it has
    /// none.
    #[inline]
    pub(crate) fn shown(&self, expect: ReplyFormat, body: &[u8]) -> Option<(Kind, BytesMut)> {
        self.flight
            .has_placeholder()
            .then(|| without_placeholders(body, expect))
    }

    #[inline]
    fn still_agrees(&mut self) -> Result<(), &'static str> {
        self.has_failed_by_error = false;
        if std::mem::take(&mut self.lost_count) {
            return Err("an error in reply to a storage command");
        }
        Ok(())
    }

    fn answered(&mut self, to: ReplyTo, given_up: bool, kind: Kind) {
        if !matches!(to, ReplyTo::Probe) {
            if !given_up {
                self.health.on(Outcome::Answered);
            }
            return;
        }
        if kind == Kind::ServerError || self.is_failure(kind) {
            // The server is alive but cannot serve requests, so the probe fails.
            self.lost_count = true;
            return;
        }
        if self.health.on(Outcome::ProbeAnswered) == Change::Up {
            debug!(server = %self.destination.name, address = %self.destination.address, "a connection has marked its server up");
        }
        if let ConnectionState::Probing(..) = &self.link
            && let ConnectionState::Probing(socket, _) =
                std::mem::replace(&mut self.link, ConnectionState::Idle)
        {
            self.link = ConnectionState::Open(socket);
            self.counters.refuses_credentials.set(0);
            self.counters.state.set(ServerState::Up as u64);
        }
    }
}

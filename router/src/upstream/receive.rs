//! What a server sends: read, and matched with what was asked.

use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use client::{ParsedReply, ValueAt, without_placeholders};
use servers::clock::Micros;
use servers::health::ServerState;
use servers::health::tko::{Change, Outcome};
use tracing::{debug, info};

use super::connection::{ConnectionState, FULL, ServerConnection};
use super::{Entry, PendingRequest};
use crate::net::socket::Read;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ReplyTo, Watcher};
use crate::wire::reply::Kind;
use crate::wire::request::{Op, ReplyFormat};

/// Room made for the rest of a reply: at least, and at most at a time.
const PARTIAL_MIN_BYTES: usize = 4096;
const PARTIAL_STEP_BYTES: usize = 16 * 1024 * 1024;

/// What memcached says to a connection that is one too many (`-c`).
const TOO_MANY: &[u8] = b"ERROR Too many open connections";

/// How a server begins the reply to what it cannot do now.
const SERVER_ERROR: &[u8] = b"SERVER_ERROR";

/// Errors of memcached after which it has no old value: it drops the item that it cannot replace.
const LEAVES_NOTHING: [&[u8]; 3] = [
    b"SERVER_ERROR out of memory",
    b"SERVER_ERROR Out of memory",
    b"SERVER_ERROR object too large",
];

/// Whether a server that answers a request with this error may have an old value. A proxy answers so when its server fails.
fn may_leave_old(op: Op, error: &[u8]) -> bool {
    op == Op::Delete || op.leaves_old(true) && !LEAVES_NOTHING.iter().any(|text| error.starts_with(text))
}

/// What came of looking at a socket.
pub(crate) enum Received {
    Nothing,
    /// It is connected: there may be more.
    Connected,
    /// So many bytes in the room given for them; and whether there may be more.
    Scratch(usize, bool),
    /// The same with room of their own, behind the beginning of a reply.
    Own(BytesMut, bool),
}

impl ServerConnection {
    /// The socket, the connecting or the list of things to do has something for us.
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
                        debug!(server = %self.destination.name, %error, "connect failed");
                        self.connect_failed(now);
                        Received::Nothing
                    }
                };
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
            Ok(Read::Pending) => return Received::Nothing,
            Ok(Read::Full(length)) => (length, true),
            Ok(Read::Drained(length)) => (length, false),
            Ok(Read::Eof) | Err(_) => {
                self.closed(now);
                return Received::Nothing;
            }
        };
        self.counters.bytes_read.add(length as u64);
        self.last_received = now;
        if !self.unanswered.is_empty() {
            self.unanswered = BytesMut::new();
        }
        if is_new {
            Received::Scratch(length, more)
        } else {
            Received::Own(std::mem::take(&mut self.partial), more)
        }
    }

    /// Keeps the beginning of a reply that lacks `additional` bytes at least.
    pub(crate) fn keep(&mut self, rest: &[u8], additional: usize) {
        let room = rest.len() + additional.clamp(PARTIAL_MIN_BYTES, PARTIAL_STEP_BYTES);
        self.partial.reserve(room);
        self.partial.extend_from_slice(rest);
    }

    /// The same where it has room of its own already, behind `used` bytes that are done with.
    pub(crate) fn keep_own(&mut self, mut partial: BytesMut, used: usize, additional: usize) {
        if used < partial.len() {
            partial.advance(used);
            partial.reserve(additional.clamp(PARTIAL_MIN_BYTES, PARTIAL_STEP_BYTES));
            self.partial = partial;
        }
    }

    /// The next reply in `input`, counted. An entry that was given up, and a probe, are nobody's business.
    pub(crate) fn next_reply<'a>(
        &mut self,
        input: &'a [u8],
        now: Micros,
    ) -> ParsedReply<'a, PendingRequest, Micros> {
        if input.starts_with(b"ERROR T") && input.starts_with(TOO_MANY) {
            // Said before it has read anything, and then it closes.
            return ParsedReply::Broken(FULL);
        }
        if input.starts_with(SERVER_ERROR) {
            // The note is gone once the reply has been matched.
            self.refused_key.clear();
            if let Some((asked, key)) = self.flight.head()
                && may_leave_old(asked.op, input)
            {
                self.refused_key.extend_from_slice(key);
            }
        }
        if self.has_watchers {
            self.note_watched(input);
        }
        let matched = self.flight.next(input);
        if let ParsedReply::Reply {
            entry,
            given_up,
            kind,
            ..
        } = &matched
        {
            self.answered(entry.tag.to, *given_up, *kind);
            if *given_up {
                self.counters.given_up.sub(u64::from(!entry.tag.op.is_get()));
            } else if !matches!(entry.tag.to, ReplyTo::Probe) {
                self.counters.replies.count(*kind);
                if entry.tag.keys > 1 && matches!(kind, Kind::Hit | Kind::Miss) {
                    self.counters
                        .count_keys(usize::from(entry.tag.keys), self.flight.found());
                }
                let micros = now.0.saturating_sub(entry.sent_at.0);
                self.round_trip_us = Some(micros);
                self.counters.latency.record(entry.tag.op.family(), micros);
            }
            if *kind == Kind::UnknownCommand
                && matches!(entry.tag.expect, ReplyFormat::Store | ReplyFormat::MetaSet)
            {
                // The server reads the data block as commands: whose its next replies are nobody knows.
                self.lost_count = true;
            }
        }
        matched
    }

    /// Notes the keys of the reply at hand, if somebody watches them and some may be missing.
    #[inline]
    fn note_watched(&mut self, input: &[u8]) {
        self.watched_keys.clear();
        // A hit of a single key needs no second look.
        let may_lack = |asked: &PendingRequest| {
            let is_single = asked.keys == 1 && !matches!(asked.to, ReplyTo::Line { .. });
            asked.watcher != Watcher::NOBODY && !(is_single && input.first() == Some(&b'V'))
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

    /// The keys that the reply just returned was asked for, if somebody watches them and some may be missing.
    pub(crate) fn take_watched(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.watched_keys)
    }

    /// Gives back the room that [`ServerConnection::take_watched`] took.
    pub(crate) fn return_watched(&mut self, keys: Vec<u8>) {
        self.watched_keys = keys;
    }

    /// The key of the write that the reply just returned refuses, if the server may still have an old value.
    #[inline]
    pub(crate) fn refused_write(&self, entry: &Entry, kind: Kind) -> Option<&[u8]> {
        let is_refused = kind == Kind::ServerError && !entry.tag.op.is_get() && !self.refused_key.is_empty();
        is_refused.then_some(&self.refused_key)
    }

    /// Takes the delete that the reply just returned refuses for one that got no reply.
    pub(crate) fn fail_refused(&mut self, entry: Entry) {
        self.failures
            .push(entry, &self.refused_key, UpstreamError::Refused);
    }

    /// The VALUE blocks of the reply just returned, to be given back by [`ServerConnection::reply_done`].
    pub(crate) fn take_values(&mut self) -> Vec<ValueAt> {
        self.flight.take_values()
    }

    /// The reply just returned has been dealt with. Why the connection is of no more use, if that is so.
    pub(crate) fn reply_done(&mut self, values: Vec<ValueAt>) -> Result<(), &'static str> {
        self.flight.reply_done(values);
        self.still_agrees()
    }

    /// The same where nobody asks which blocks there were: how many.
    #[inline]
    pub(crate) fn one_reply_done(&mut self) -> (usize, Result<(), &'static str>) {
        let hits = self.flight.clear_values();
        (hits, self.still_agrees())
    }

    /// The reply just returned as it may be shown, if that is not how it came: without [placeholders](client::PLACEHOLDER_FLAGS).
    #[inline]
    pub(crate) fn shown(&self, expect: ReplyFormat, body: &[u8]) -> Option<(Kind, BytesMut)> {
        self.flight
            .has_placeholder()
            .then(|| without_placeholders(body, expect))
    }

    #[inline]
    fn still_agrees(&mut self) -> Result<(), &'static str> {
        if std::mem::take(&mut self.lost_count) {
            return Err("a storage command that the server does not support");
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
        if kind == Kind::ServerError {
            // It lives, and cannot serve.
            self.lost_count = true;
            return;
        }
        if self.health.on(Outcome::ProbeAnswered) == Change::Up {
            info!(server = %self.destination.name, address = %self.destination.address, "server answers again");
        }
        if let ConnectionState::Probing(..) = &self.link
            && let ConnectionState::Probing(socket, _) =
                std::mem::replace(&mut self.link, ConnectionState::Idle)
        {
            self.link = ConnectionState::Open(socket);
            self.counters.state.set(ServerState::Up as u64);
        }
    }
}

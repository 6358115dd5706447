//! One worker's connection to one server. It does the I/O for [`Pipeline`] and [`Health`].
//!
//! ```text
//!   Idle ──request──▶ Connecting ──▶ Open ──closed while idle──▶ Idle
//!                        │ ▲          │
//!                  failed│ │pause over│TKO
//!                        ▼ │          ▼
//!                       Pausing ◀── Probing (version sent, nothing else)
//! ```
//! A new connection begins with a handshake that the ledger of pending deletes defines. Requests are queued
//! while connecting, and rejected while the server is TKO. There are no callbacks: the worker pulls the
//! replies and the `Failures`.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::BytesMut;
use client::Pipeline;
use invalidation::{Ending, FIRST_CONTACT_MAX, Ledger, NamedConnection, ServerBacklog};
use servers::authentication;
use servers::clock::{self, Micros};
use servers::health::ServerState;
use servers::health::tko::{self, Change, Health, Outcome};
use servers::server::Server;
use servers::tls::Tls;
use tracing::{debug, warn};

use super::backlog::Backlog;
use super::greet::greet;
use super::late_adds::LateAdds;
use super::late_replies::LateReplies;
use super::open::{Caller, open, unacknowledged_max};
use super::second_tries::SecondTries;
use super::window::Window;
use super::{PendingRequest, closing};
use crate::counters::ServerCounters;
use crate::counters::closed::ClosedConnections;
use crate::net::ready::SocketWaker;
use crate::net::socket::Socket;
use crate::timeouts::SHORT_DEFAULT;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{Attempt, MultigetId, ReplyTo, Watcher};
use crate::wire::request::{Op, ReplyFormat};

/// The error text for a connection that the server rejected at its connection limit.
pub(super) const FULL: &str = "the server is at its limit of connections";
/// The same for a connection on which the server demands credentials.
pub(super) const UNAUTHENTICATED: &str = "the server demands credentials";

/// Requests with `noreply` may take up one part in this many of `--max-inflight`.
const SILENT_PART: usize = 4;
/// The capacity that an empty send buffer may keep.
const UNSENT_KEPT_BYTES: usize = 256 * 1024;
/// Maximum connect timeout for a probe.
const PROBE_CONNECT_MAX: Duration = Duration::from_millis(400);
/// A younger connection is not opened again without a request, so that a server which closes each one causes no loop.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);
/// The largest value accepted from a server, which is memcached's maximum `-I`.
pub(super) const REPLY_LEN_BYTES: usize = 1024 * 1024 * 1024;

/// Reports the keys of writes that may still reach the server.
pub(super) fn note_timed_out(named: &mut NamedConnection, keys: Vec<Arc<[u8]>>, route_deletes: bool) {
    if route_deletes {
        named.step_timed_out(keys);
    } else {
        named.timed_out(keys);
    }
}

/// Failed requests that the worker has yet to report to their senders.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    entries: Vec<(PendingRequest, UpstreamError, usize)>,
    notes: Vec<u8>,
}

impl Failures {
    pub(super) fn push(&mut self, asked: PendingRequest, note: &[u8], error: UpstreamError) {
        self.notes.extend_from_slice(note);
        self.entries.push((asked, error, self.notes.len()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Yields each failed request with its error and the bytes that were saved to handle its reply.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PendingRequest, UpstreamError, &[u8])> {
        let mut start = 0;
        self.entries.iter().map(move |(asked, error, end)| {
            let note = &self.notes[start..*end];
            start = *end;
            (asked, *error, note)
        })
    }
}

pub(super) type Opening<T> = Pin<Box<dyn Future<Output = io::Result<T>>>>;

pub(super) enum ConnectionState {
    Idle,
    Connecting(Opening<Socket>, Micros),
    Greeting(Opening<(Socket, NamedConnection)>, Micros),
    /// The server is marked down, and a health probe was sent on this socket. The time is the deadline for
    /// its reply.
    Probing(Socket, Micros),
    Open(Socket),
    /// The connection is closed, and the next attempt to connect waits until this time.
    Pausing(Micros),
}

/// One worker's connection to a server, with its queues and health state.
pub(crate) struct ServerConnection {
    pub destination: Arc<Server>,
    /// Index of this connection among the worker's connections to the server.
    pub lane: usize,
    pub counters: Arc<ServerCounters>,
    pub(super) link: ConnectionState,
    pub(super) flight: Pipeline<PendingRequest, Micros>,
    pub window: Window,
    pub(super) backlog: Backlog,
    pub(super) second_tries: SecondTries,
    pub(super) late_adds: LateAdds,
    /// The send buffer, of which the first `sent` bytes are already written. It always starts at a request
    /// boundary.
    pub(super) out: BytesMut,
    pub(super) sent: usize,
    /// The start of an incomplete reply.
    pub(super) partial: BytesMut,
    pub failures: Failures,
    /// The key of the write that the server has just answered with an error, if the server may still hold its
    /// stale value.
    pub(super) refused_key: Vec<u8>,
    /// Whether the last `ERROR` or `CLIENT_ERROR` [fails its request](super::error_replies).
    pub(super) has_failed_by_error: bool,
    /// The keys of the get that was just answered, if some may have missed and a route handle watches for
    /// misses.
    pub(super) watched_keys: Vec<u8>,
    /// Whether a route handle has ever watched for the misses of a request on this connection. If not,
    /// replies are not checked for misses.
    pub(super) has_watchers: bool,
    /// When the next get with a time limit becomes overdue, and when the newest overdue get was queued. See
    /// [`super::late`].
    pub(super) next_attempt_late: Option<Micros>,
    pub(super) newest_late: Option<Micros>,
    /// Whether the connection is out of step, so that its replies can no longer be matched to requests.
    pub(super) lost_count: bool,
    /// The socket that the router has just given up on. It is kept until the router has checked which
    /// requests were in flight on it, together with the start of its next reply.
    pub(super) parting: Option<(Socket, BytesMut)>,
    pub(super) health: Health,
    /// The timeout from which the limits of queues and stalls derive. The long default timeout does not lengthen it.
    pub(super) short_timeout: Duration,
    pub(super) has_default_tko: bool,
    /// When the server last sent data, or took more of a long request. Such a server is not late.
    pub(super) progress_at: Micros,
    /// When the server last completed a reply, or some values of a long one.
    pub(super) replied_at: Micros,
    /// Nothing times out before this time, because the router itself was paused.
    pub(super) excused_until: Micros,
    pub(super) connected_at: Micros,
    /// When the silence began that has last counted as a timeout.
    pub(super) counted_silence: Option<Micros>,
    /// The start of the last silence in which a timeout has not counted.
    pub(super) excused_silence: Option<Micros>,
    /// A copy of the unanswered requests that were sent after an idle period, for a retry: see
    /// [`super::idle`].
    pub(super) unanswered: BytesMut,
    /// A second connection, which shows whether the first one was dropped.
    pub(super) rival: Option<Opening<(Socket, NamedConnection)>>,
    reconnects: bool,
    max_inflight: usize,
    waiting_max_bytes: usize,
    /// How many connections all workers have to the server.
    pub(super) peers: usize,
    pub(super) tls: Tls,
    /// Set if the router has a server in its process, which may be this one.
    pub caller: Option<Caller>,
    pub ready: Arc<SocketWaker>,
    pub(super) waker: Waker,
    /// Set when the server is found unresponsive, until the worker has notified its other connections to that
    /// server.
    pub(super) found_dead: bool,
    /// Whether this connection is in the worker's list of connections to flush.
    pub dirty: bool,
    /// The server was removed from the configuration. The connection is dropped after its last reply.
    pub retired: bool,
    /// The latency of the newest reply, until the worker takes it.
    pub round_trip_us: Option<u64>,
    /// The next request that is sent from this time on is a sample for the server's shared reply times.
    pub(super) sample_from: Micros,
    /// An operator has drained the server. In-flight requests complete, but no new ones are sent.
    drained: bool,
    pub(super) ledger: Arc<Ledger>,
    /// The state of this server's pending deletes, shared by all workers.
    pub account: Arc<ServerBacklog>,
    /// The registration of the latest socket with the pending-delete ledger, which tracks timed-out writes that
    /// may still be executed.
    pub(super) named: Option<NamedConnection>,
    /// Whether some keys may not be read on this server because of pending deletes. It is also true while the
    /// server is drained or removed, so the fast path needs only one check.
    is_special: Arc<AtomicBool>,
    /// The number of the worker's server connections that have closed so far.
    pub ended: Rc<ClosedConnections>,
    pub open_line: Option<OpenLine>,
    /// Whether a failed write of a key leaves no pending delete by itself, because its route decides that.
    pub route_deletes: bool,
}

/// An unfinished retrieval line at the end of the send buffer, to which more keys can be added.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenLine {
    pub of: MultigetId,
    /// The index of this `get` line among the lines that the multiget sends to its servers.
    pub part: u32,
    /// The offsets in the send buffer at which the line and its keys begin.
    pub start: usize,
    pub keys_at: usize,
    pub attempt: Attempt,
}

impl ServerConnection {
    pub(crate) fn new(
        destination: Arc<Server>,
        lane: usize,
        counters: Arc<ServerCounters>,
        ledger: &Arc<Ledger>,
        ready: Arc<SocketWaker>,
        limits: &UpstreamConfig,
    ) -> Self {
        // The configured limits apply to a whole server, so divide them among the worker's connections to it.
        let lanes = destination.connections.max(1);
        let account = ledger.replica(&destination);
        Self {
            late_adds: LateAdds::default(),
            window: Window::new(limits.window_max_bytes / lanes, destination.server_timeout),
            backlog: Backlog::default(),
            second_tries: SecondTries::default(),
            short_timeout: destination.server_timeout,
            has_default_tko: limits.has_default_tko,
            destination,
            lane,
            counters,
            link: ConnectionState::Idle,
            flight: Pipeline::new(REPLY_LEN_BYTES),
            out: BytesMut::new(),
            sent: 0,
            partial: BytesMut::new(),
            failures: Failures::default(),
            refused_key: Vec::new(),
            has_failed_by_error: false,
            watched_keys: Vec::new(),
            has_watchers: false,
            next_attempt_late: None,
            newest_late: None,
            lost_count: false,
            parting: None,
            health: Health::new(limits.timeouts_until_tko).with_first_probe_after(limits.first_probe_after),
            progress_at: Micros(0),
            replied_at: Micros(0),
            excused_until: Micros(0),
            rival: None,
            connected_at: Micros(0),
            counted_silence: None,
            excused_silence: None,
            unanswered: BytesMut::new(),
            reconnects: limits.reconnects,
            max_inflight: (limits.max_inflight / lanes).max(1),
            waiting_max_bytes: limits.waiting_max_bytes,
            peers: limits.threads * lanes,
            tls: limits.tls.clone(),
            caller: None,
            waker: Waker::from(Arc::clone(&ready)),
            ready,
            found_dead: false,
            dirty: false,
            retired: false,
            round_trip_us: None,
            sample_from: Micros(0),
            drained: false,
            is_special: Arc::clone(&account.is_behind),
            ledger: Arc::clone(ledger),
            account,
            named: None,
            ended: Rc::default(),
            open_line: None,
            route_deletes: false,
        }
    }

    /// Says whether the server's timeout is the [long default](crate::timeouts::LONG_DEFAULT).
    pub(crate) fn set_waits_long(&mut self, waits_long: bool) {
        self.short_timeout = if waits_long {
            SHORT_DEFAULT
        } else {
            self.destination.server_timeout
        };
        self.window.aim_at(self.short_timeout);
    }

    /// Counts a timeout in a silence. One is enough if it was the long default, and the server answers no other worker.
    pub(super) fn count_timeout(&mut self) -> Change {
        let replied_at = Micros(self.account.reply_times().replied_at_us());
        let is_long = self.short_timeout < self.destination.server_timeout;
        match is_long && self.has_default_tko && replied_at.after(self.short_timeout).0 <= clock::micros() {
            true => self.health.fail(),
            false => self.health.on(Outcome::Timeout),
        }
    }

    /// Checks whether this connection accepts another request now. Returns [`UpstreamError::Enqueued`] if the
    /// server has pending deletes, so that the caller must check the request's key.
    #[inline]
    pub(crate) fn admits(&self) -> Result<(), UpstreamError> {
        if self.health.tko().is_some() {
            return Err(UpstreamError::Tko);
        }
        if self.unanswered_requests() >= self.max_inflight || self.waiting_bytes() > self.waiting_max_bytes {
            return Err(UpstreamError::Busy);
        }
        if self.is_special.load(Ordering::Acquire) {
            return Err(match (self.retired, self.drained) {
                (true, _) => UpstreamError::Removed,
                (false, true) => UpstreamError::Drained,
                (false, false) => UpstreamError::Enqueued,
            });
        }
        Ok(())
    }

    #[inline]
    fn unanswered_requests(&self) -> usize {
        self.flight.len() + self.backlog.len()
    }

    /// Whether so many requests are unanswered that clients must pause those with `noreply`. No reply would tell them
    /// of a refusal.
    pub(crate) fn is_crowded(&self) -> bool {
        self.unanswered_requests() > self.max_inflight / SILENT_PART
    }

    pub(crate) fn has_pending_deletes(&self) -> bool {
        self.account.is_behind.load(Ordering::Acquire)
    }

    /// Drains or undrains the server.
    pub(crate) fn drain(&mut self, drained: bool) {
        self.drained = drained;
        self.is_special = match self.retired || self.drained {
            true => Arc::new(AtomicBool::new(true)),
            false => Arc::clone(&self.account.is_behind),
        };
    }

    /// The buffer to write the next request to. Call [`ServerConnection::commit`] afterwards.
    pub(crate) fn out(&mut self) -> &mut BytesMut {
        &mut self.out
    }

    /// The buffer in which the next request saves the bytes that are needed to handle its reply, such as its
    /// key.
    pub(crate) fn note(&mut self) -> &mut Vec<u8> {
        self.flight.note()
    }

    /// Copies the keys of a `get` line from offset `keys_at` of the send buffer, so that they are available
    /// when the reply arrives.
    pub(crate) fn note_keys(&mut self, keys_at: usize) {
        self.flight.note().extend_from_slice(&self.out[keys_at..]);
    }

    /// Registers the request that was just written to the send buffer from offset `start`. Returns false if it has to
    /// [wait](ServerConnection::queue).
    #[inline(always)]
    pub(crate) fn commit(&mut self, asked: PendingRequest, start: usize, now: Micros) -> bool {
        self.counters.requests.add(1);
        let len_bytes = self.out.len() - start;
        let cost = self.window.cost(len_bytes, asked.keys_read());
        let has_room = !self.has_waiting() && (self.window.has_room(cost) || self.flight.is_empty());
        if has_room {
            self.launch(asked, cost, now);
        }
        has_room
    }

    /// Counts the last request of the send buffer as in flight, and connects if necessary.
    #[inline(always)]
    pub(super) fn launch(&mut self, mut asked: PendingRequest, cost: usize, now: Micros) {
        asked.load = self.window.send(cost);
        if self.flight.is_empty() {
            self.next_attempt_late = None;
        }
        if asked.watcher != Watcher::NONE || asked.attempt != Attempt::NONE {
            self.has_watchers |= asked.is_watched();
            self.next_attempt_late = self.next_attempt_late.or_else(|| asked.attempt.late_at(now));
        }
        self.flight.push(asked, now);
        if matches!(self.link, ConnectionState::Idle) {
            self.connect(now);
        }
    }

    /// Whether the connection is open and its send buffer has unsent bytes.
    pub(crate) fn unsent(&self) -> bool {
        self.sent < self.out.len() && matches!(self.link, ConnectionState::Open(_))
    }

    /// Whether the server executes this connection's requests when the worker reads it.
    #[inline]
    pub(crate) const fn is_local(&self) -> bool {
        matches!(self.link, ConnectionState::Open(Socket::Local(_)))
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.out.len() - self.sent
    }

    /// Opens the connection ahead of the first request.
    pub(crate) fn preconnect(&mut self, now: Micros) {
        if matches!(self.link, ConnectionState::Idle) {
            self.connect(now);
        }
    }

    pub(super) fn connect(&mut self, now: Micros) {
        let destination = Arc::clone(&self.destination);
        let tls = self.tls.clone();
        // Probes use a short connect timeout, so that one lost packet does not delay a server's recovery by a
        // second.
        let timeout = match self.health.tko() {
            Some(_) => self.destination.connect_timeout.min(PROBE_CONNECT_MAX),
            None => self.destination.connect_timeout,
        };
        let by = now.after(timeout);
        let opening = open(destination, tls, Arc::clone(&self.ledger), self.caller.clone());
        self.link = ConnectionState::Connecting(Box::pin(opening), by);
        // Queue a poll in this loop iteration, because the connect starts only when it is first polled.
        self.ready.queue();
    }

    /// Writes as much of the send buffer as the socket accepts.
    pub(crate) fn flush(&mut self, now: Micros) {
        let ConnectionState::Open(socket) = &mut self.link else {
            return;
        };
        if self.sent == self.out.len() {
            return;
        }
        let mut cx = Context::from_waker(&self.waker);
        match socket.write(&mut cx, &self.out[self.sent..]) {
            Ok(written) => {
                if self.sent > 0 && written > 0 {
                    self.progress_at = now;
                }
                self.sent += written;
                self.counters.bytes_written.add(written as u64);
                if self.sent == self.out.len() {
                    self.keep_sent(now);
                    self.out.clear();
                    self.sent = 0;
                    if self.out.capacity() > UNSENT_KEPT_BYTES {
                        self.out = BytesMut::new();
                    }
                } else if self.sent > UNSENT_KEPT_BYTES {
                    self.drop_sent();
                }
            }
            Err(error) => {
                debug!(server = %self.destination.name, %error, "write failed");
                self.broke(UpstreamError::Closed, now);
            }
        }
    }

    pub(super) fn connected(&mut self, socket: Socket, now: Micros) {
        let server = &self.destination;
        self.late_adds.extend(unacknowledged_max(server), now);
        let by = now.after(server.server_timeout.max(server.connect_timeout) + FIRST_CONTACT_MAX);
        let greeting = greet(socket, Arc::clone(&self.ledger), Arc::clone(server));
        self.link = ConnectionState::Greeting(Box::pin(greeting), by);
    }

    /// Handles a server that accepts the connection but does not reply to the router's initial handshake
    /// commands.
    pub(super) fn greeting_timed_out(&mut self, now: Micros) {
        self.counters.failures.add(1);
        let change = match self.health.tko() {
            Some(_) => self.health.on(Outcome::ProbeFailed),
            None => self.count_timeout(),
        };
        self.reset(ConnectionState::Idle);
        self.changed(change, now);
        self.pause(now);
        self.abandon(UpstreamError::Late, now);
    }

    /// Reconnects if this idle connection skipped the initial handshake commands, because the type of server
    /// was not known when it was opened.
    #[inline]
    pub(crate) fn greet_again(&mut self, now: Micros) {
        if self.named.as_ref().is_some_and(NamedConnection::lacks_greeting)
            && self.flight.is_empty()
            && matches!(self.link, ConnectionState::Open(_))
        {
            self.reset(ConnectionState::Idle);
            self.connect(now);
        }
    }

    /// See [`NamedConnection::take_lacks_introduction`].
    #[inline]
    pub(crate) fn take_lacks_introduction(&mut self) -> bool {
        self.account.is_router()
            && matches!(self.link, ConnectionState::Open(_))
            && (self.named.as_mut()).is_some_and(NamedConnection::take_lacks_introduction)
    }

    pub(super) fn greeted(&mut self, mut socket: Socket, named: NamedConnection, now: Micros) {
        self.connected_at = now;
        if named.found_unclean() && self.flight.tags().any(|asked| !asked.op.ignores_item()) {
            // The handshake showed that the server may hold stale values. Fail the requests that were queued
            // before that was known.
            self.abandon(UpstreamError::Enqueued, now);
        }
        self.named = Some(named);
        if self.health.tko().is_none() {
            self.link = ConnectionState::Open(socket);
            self.counters.state.set(ServerState::Up as u64);
            self.flush(now);
            return;
        }
        let mut cx = Context::from_waker(&self.waker);
        match socket.write(&mut cx, protocol::encode::request::VERSION) {
            Ok(_) => {
                let probe = PendingRequest::new(ReplyTo::Probe, Op::Get, ReplyFormat::Version);
                self.flight.push(probe, now);
                let by = now.after(self.destination.server_timeout);
                self.link = ConnectionState::Probing(socket, by);
            }
            Err(_) => self.connect_failed(now),
        }
    }

    /// Handles the server closing the connection.
    pub(super) fn closed(&mut self, now: Micros) {
        if matches!(self.link, ConnectionState::Probing(..)) {
            self.connect_failed(now);
        } else if self.flight.is_empty() {
            // A closed idle connection is no error: servers restart, and they close idle connections. The
            // next request reconnects.
            debug!(server = %self.destination.name, "idle connection closed by the server");
            self.reset(ConnectionState::Idle);
            self.counters.state.set(ServerState::Closed as u64);
            // A machine that shuts down refuses connections for a moment, which marks its server down. Once it is off,
            // the next request would wait for the whole connect timeout.
            if self.reconnects && !self.retired && self.connected_at.after(RECONNECT_AFTER) <= now {
                self.connect(now);
            }
        } else {
            self.broke(UpstreamError::Closed, now);
        }
    }

    pub(crate) fn violated(&mut self, why: &'static str, now: Micros) {
        if why == FULL {
            debug!(server = %self.destination.name, "the server is at its limit of connections");
            return self.connect_failed(now);
        }
        if why == UNAUTHENTICATED {
            return self.credentials_refused(now);
        }
        warn!(server = %self.destination.name, why, "connection closed: the server sent an invalid reply");
        self.broke(UpstreamError::Protocol, now);
    }

    /// Abandons the server connection after a bug in the router, which may have left a partial line in the
    /// send buffer.
    pub(crate) fn give_up_connection(&mut self, now: Micros) {
        self.broke(UpstreamError::Protocol, now);
    }

    /// Drops a broken connection and fails all its in-flight requests.
    fn broke(&mut self, error: UpstreamError, now: Micros) {
        self.counters.failures.add(1);
        let change = self.health.on(Outcome::Broken);
        self.reset(ConnectionState::Idle);
        self.counters.state.set(ServerState::Closed as u64);
        self.changed(change, now);
        // If the server is TKO, schedule the next probe.
        self.pause(now);
        self.abandon(error, now);
    }

    /// Handles the failure of the connect, the authentication or the handshake.
    pub(super) fn open_failed(&mut self, error: &io::Error, now: Micros) {
        debug!(server = %self.destination.name, %error, "connect failed");
        match authentication::has_caused(error) {
            true => self.credentials_refused(now),
            false => self.connect_failed(now),
        }
    }

    /// The server has executed nothing on this connection, so it is down like one that refuses connections.
    fn credentials_refused(&mut self, now: Micros) {
        if self.counters.refuses_credentials.get() == 0 {
            warn!(server = %self.destination.name, "the server is down, because it demands credentials that this router lacks: see `hearth status`");
        }
        self.connect_failed(now);
        self.counters.refuses_credentials.set(1);
    }

    pub(super) fn connect_failed(&mut self, now: Micros) {
        self.counters.refuses_credentials.set(0);
        self.counters.failures.add(1);
        let change = self.health.on(Outcome::ConnectFailed);
        self.reset(ConnectionState::Idle);
        self.changed(change, now);
        self.pause(now);
        self.abandon(UpstreamError::Connect, now);
    }

    pub(super) fn changed(&mut self, change: Change, now: Micros) {
        let Change::Down(kind) = change else { return };
        debug!(server = %self.destination.name, address = %self.destination.address, kind = kind.name(), "a connection has marked its server down");
        let silent_since = self.flight.head_sent_at().map_or(now, |_| self.silent_since());
        self.counters.silent_since.set(silent_since.0);
        self.counters.down_at.set(now.0);
        self.counters.tkos.add(1);
        self.pause(now);
    }

    pub(super) fn pause(&mut self, now: Micros) {
        let Some(kind) = self.health.tko() else { return };
        self.counters.state.set(match kind {
            tko::Kind::Soft => ServerState::SoftTko as u64,
            tko::Kind::Hard => ServerState::HardTko as u64,
        });
        self.link = ConnectionState::Pausing(now.after(self.health.pause(host::random::unit())));
    }

    pub(super) fn reset(&mut self, link: ConnectionState) {
        let old = std::mem::replace(&mut self.link, link);
        if matches!(old, ConnectionState::Open(_)) {
            self.ended.add(&self.account);
        }
        if let ConnectionState::Open(socket) | ConnectionState::Probing(socket, _) = old
            && !self.flight.is_empty()
        {
            self.parting = Some((socket, std::mem::take(&mut self.partial)));
        }
        self.partial = BytesMut::new();
        self.unanswered = BytesMut::new();
        self.rival = None;
    }

    pub(super) fn abandon(&mut self, error: UpstreamError, now: Micros) {
        let (first_unsent, begun) = match self.parting {
            Some(_) => (self.first_unsent(), self.take_begun()),
            None => (0, None),
        };
        self.out = BytesMut::new();
        self.sent = 0;
        self.open_line = None;
        let mut flight = std::mem::replace(&mut self.flight, Pipeline::new(REPLY_LEN_BYTES));
        let mut late = Vec::new();
        while let Some((place, entry, note)) = flight.give_up(Micros(u64::MAX)) {
            if entry.tag.may_land_late() && place < first_unsent {
                late.push(note.into());
                if entry.tag.op == Op::Add {
                    self.late_adds.newest_sent_at = entry.sent_at;
                }
            }
            if !matches!(entry.tag.to, ReplyTo::Probe) {
                self.counters.errors.count(error);
                if error == UpstreamError::Timeout {
                    (self.counters.latency)
                        .record(entry.tag.op.family(), entry.tag.latency_us(entry.sent_at, now));
                }
                self.failures.push(entry.tag, note, error);
            }
        }
        self.window.recount(std::iter::empty());
        self.abandon_waiting(error, now);
        let Some((socket, partial)) = self.parting.take() else {
            return;
        };
        let Some(mut named) = self.named.take() else {
            return socket.abort();
        };
        note_timed_out(&mut named, late, self.route_deletes);
        // Only its reply can show that an `add` has changed nothing.
        let has_add = flight.tags().any(|asked| asked.op == Op::Add);
        let needs_replies = !named.can_be_fenced() || has_add;
        if error == UpstreamError::Timeout && named.has_late_writes() && needs_replies {
            let since = flight.head_sent_at().unwrap_or(now);
            let replies = LateReplies {
                flight,
                partial,
                _owing: has_add.then(|| self.late_adds.keep(&socket, since)),
            };
            closing::close_with_quit(socket, (begun, replies), named, &self.counters);
            if has_add && !self.retired {
                // A new connection shows whether the server's machine is still there.
                self.preconnect(now);
            }
            return;
        }
        // Reset the connection, so that buffered requests cannot reach the server after newer writes.
        socket.abort();
        named.end(Ending::Reset);
    }

    /// Whether a router that stops must still wait for the reply to an `add` that has timed out.
    pub(crate) fn awaits_add(&self, now: Micros) -> bool {
        self.late_adds.are_recent(self.destination.server_timeout, now)
            && (self.late_adds.has_closing() || self.flight.tags().any(|asked| asked.op == Op::Add))
    }

    /// Whether the server was found unresponsive since the last call.
    pub(crate) fn take_found_dead(&mut self) -> bool {
        std::mem::take(&mut self.found_dead)
    }

    /// Marks the server TKO because another connection found it unresponsive.
    pub(crate) fn mark_down(&mut self, now: Micros) {
        let change = self.health.fail();
        if matches!(change, Change::Down(_)) {
            self.reset(ConnectionState::Idle);
            self.changed(change, now);
            self.abandon(UpstreamError::Timeout, now);
        }
    }

    /// Applies an operator's command.
    pub(crate) fn order(&mut self, order: AdminState, now: Micros) {
        match order {
            AdminState::Drain => self.drain(true),
            AdminState::Undrain => {
                self.drain(false);
                self.preconnect(now);
            }
            AdminState::Up => {
                if self.health.tko().is_none() {
                    return;
                }
                // A TKO server has no in-flight request except its probe, so it is safe to reset.
                self.reset(ConnectionState::Idle);
                self.abandon(UpstreamError::Closed, now);
                self.health.reset();
                self.connect(now);
            }
        }
    }

    /// Whether any request still awaits a reply on this connection.
    pub(crate) fn awaits_replies(&self) -> bool {
        self.flight.oldest().is_some() || self.has_waiting()
    }

    /// Whether the server owes no reply, not even one that would be too late.
    pub(crate) fn is_quiet(&self) -> bool {
        self.flight.is_empty()
    }

    /// Marks the server as removed from the configuration. Returns true once no request awaits a reply.
    pub(crate) fn retire(&mut self, now: Micros) -> bool {
        self.retired = true;
        self.drain(self.drained);
        let is_done = !self.awaits_replies();
        if is_done && self.named.as_ref().is_some_and(NamedConnection::has_late_writes) {
            self.reset(ConnectionState::Idle);
            self.abandon(UpstreamError::Timeout, now);
        }
        is_done
    }
}

/// An operator's command for a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminState {
    /// Send the server no new requests.
    Drain,
    Undrain,
    /// End a TKO without waiting for a probe. The server becomes TKO again if it still fails.
    Up,
}

/// Limits and settings that apply to every server.
#[derive(Debug, Clone)]
pub struct UpstreamConfig {
    pub timeouts_until_tko: u32,
    /// Whether that number is the default, and not a given one.
    pub has_default_tko: bool,
    pub first_probe_after: Duration,
    /// Whether a connection that its server closes is opened again at once, and not for the next request.
    pub reconnects: bool,
    pub max_inflight: usize,
    /// The widest window of a worker for one server.
    pub window_max_bytes: usize,
    /// The number of workers.
    pub threads: usize,
    /// New requests are refused while this much waits for one connection. Clients are paused long before.
    pub waiting_max_bytes: usize,
    /// The TLS state for servers that use TLS.
    pub tls: Tls,
}

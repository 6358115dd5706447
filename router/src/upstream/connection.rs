//! One worker's connection to one server: the shell around [`Pipeline`] and [`Health`].
//!
//! ```text
//!   Idle ──request──▶ Connecting ──▶ Open ──closed while idle──▶ Idle
//!                        │ ▲          │
//!                  failed│ │pause over│TKO
//!                        ▼ │          ▼
//!                       Pausing ◀── Probing (version sent, nothing else)
//! ```
//! Requests queue while it connects and are refused while the server is TKO. It tells nobody anything: the worker takes
//! its replies one by one, and its [`Failures`].

use std::cell::Cell;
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
use servers::clock::Micros;
use servers::health::ServerState;
use servers::health::tko::{self, Change, Health, Outcome};
use servers::server::Server;
use servers::tls::Tls;
use tracing::{debug, warn};

use super::open::open;
use super::{Entry, PendingRequest, closing};
use crate::counters::ServerCounters;
use crate::net::ready::SocketWaker;
use crate::net::socket::Socket;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{MultigetId, ReplyTo, Watcher};
use crate::wire::request::{Op, ReplyFormat};

/// Why a connection is of no use that the server has refused.
pub(super) const FULL: &str = "the server is at its limit of connections";

/// Bytes that may wait to be sent to one server; a request that finds more is refused.
const UNSENT_MAX_BYTES: usize = 64 * 1024 * 1024;
/// Room a send buffer keeps when it is empty.
const UNSENT_KEPT_BYTES: usize = 256 * 1024;
/// How long the connection for a probe may take to open.
const PROBE_CONNECT_MAX: Duration = Duration::from_millis(400);
/// The longest value taken from a server: memcached's largest `-I`.
pub(super) const REPLY_LEN_BYTES: usize = 1024 * 1024 * 1024;

/// Requests that no reply will come to, until the worker has told whoever waits for them.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    entries: Vec<(Entry, UpstreamError, usize)>,
    notes: Vec<u8>,
}

impl Failures {
    pub(super) fn push(&mut self, entry: Entry, note: &[u8], error: UpstreamError) {
        self.notes.extend_from_slice(note);
        self.entries.push((entry, error, self.notes.len()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Each with its note.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Entry, UpstreamError, &[u8])> {
        let mut start = 0;
        self.entries.iter().map(move |(entry, error, end)| {
            let note = &self.notes[start..*end];
            start = *end;
            (entry, *error, note)
        })
    }
}

pub(super) type Connecting = Pin<Box<dyn Future<Output = io::Result<Socket>>>>;

pub(super) enum ConnectionState {
    Idle,
    Connecting(Connecting, Micros),
    /// The probe is on its way; its answer is due by then.
    Probing(Socket, Micros),
    Open(Socket),
    /// No connection until then.
    Pausing(Micros),
}

/// A server as one worker knows it.
pub(crate) struct ServerConnection {
    pub destination: Arc<Server>,
    /// Which of the worker's connections to it this is, counted from 0.
    pub lane: usize,
    pub counters: Arc<ServerCounters>,
    pub(super) link: ConnectionState,
    pub(super) flight: Pipeline<PendingRequest, Micros>,
    /// Requests not sent yet; the first `sent` bytes are. It begins with the first byte of a request.
    pub(super) out: BytesMut,
    pub(super) sent: usize,
    /// The beginning of a reply whose rest has not come.
    pub(super) partial: BytesMut,
    pub failures: Failures,
    /// The key of the delete whose reply is at hand, if that is an error.
    pub(super) refused_key: Vec<u8>,
    /// The keys of the retrieval whose reply is at hand, if somebody watches them and some may be missing.
    pub(super) watched_keys: Vec<u8>,
    /// Whether anybody ever watched a request here. Without that, replies are not looked at twice.
    pub(super) has_watchers: bool,
    /// Whose its next replies are nobody knows.
    pub(super) lost_count: bool,
    /// The connection just given up, until it is known what was under way on it.
    pub(super) parting: Option<Socket>,
    pub(super) health: Health,
    /// When it last sent something: a server that is still sending is not dead, however long its reply takes.
    pub(super) last_received: Micros,
    pub(super) connected_at: Micros,
    /// Requests without a reply that were sent after the connection had been idle: see [`super::idle`].
    pub(super) unanswered: BytesMut,
    max_inflight: usize,
    unsent_max_bytes: usize,
    tls: Tls,
    pub ready: Arc<SocketWaker>,
    pub(super) waker: Waker,
    /// It was found not to answer since the worker's other connections to the server were last told.
    pub(super) found_dead: bool,
    /// Stands in the worker's list of those that have something to send.
    pub dirty: bool,
    /// No longer in the configuration: goes when its last reply has come.
    pub retired: bool,
    /// How long the newest reply took, until somebody takes note.
    pub round_trip_us: Option<u64>,
    /// An operator has taken it out of use: what is under way is answered, nothing new is sent.
    drained: bool,
    /// Invalidations are pending for the server, or it is not known whether.
    is_behind: Arc<AtomicBool>,
    /// The same; always so while the server is out of use. One look tells that a request may be queued.
    is_special: Arc<AtomicBool>,
    /// How many of the worker's connections to servers have ended.
    pub ended: Rc<Cell<u64>>,
    pub open_line: Option<OpenLine>,
}

/// A line of a retrieval that stands open at the end of what is queued: more keys may come.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenLine {
    pub of: MultigetId,
    /// Which part of it: see `Multiget`.
    pub part: u32,
    /// Where in the send buffer its keys begin.
    pub keys_at: usize,
}

impl ServerConnection {
    pub(crate) fn new(
        destination: Arc<Server>,
        lane: usize,
        counters: Arc<ServerCounters>,
        is_behind: Arc<AtomicBool>,
        ready: Arc<SocketWaker>,
        limits: &UpstreamConfig,
    ) -> Self {
        // The bounds are the server's: its connections share them.
        let lanes = destination.connections.max(1);
        Self {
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
            watched_keys: Vec::new(),
            has_watchers: false,
            lost_count: false,
            parting: None,
            health: Health::new(limits.timeouts_until_tko),
            last_received: Micros(0),
            connected_at: Micros(0),
            unanswered: BytesMut::new(),
            max_inflight: (limits.max_inflight / lanes).max(1),
            unsent_max_bytes: UNSENT_MAX_BYTES / lanes,
            tls: limits.tls.clone(),
            waker: Waker::from(Arc::clone(&ready)),
            ready,
            found_dead: false,
            dirty: false,
            retired: false,
            round_trip_us: None,
            drained: false,
            is_special: Arc::clone(&is_behind),
            is_behind,
            ended: Rc::default(),
            open_line: None,
        }
    }

    /// Whether a request may be queued now; [`UpstreamError::Enqueued`] if that depends on its key.
    #[inline]
    pub(crate) fn admits(&self) -> Result<(), UpstreamError> {
        if self.health.tko().is_some() {
            return Err(UpstreamError::Tko);
        }
        if self.flight.len() >= self.max_inflight || self.out.len() - self.sent > self.unsent_max_bytes {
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

    /// Takes it out of use, or back.
    pub(crate) fn drain(&mut self, drained: bool) {
        self.drained = drained;
        self.is_special = match self.retired || self.drained {
            true => Arc::new(AtomicBool::new(true)),
            false => Arc::clone(&self.is_behind),
        };
    }

    /// Where the bytes of the next request go. [`ServerConnection::commit`] has to follow.
    pub(crate) fn out(&mut self) -> &mut BytesMut {
        &mut self.out
    }

    /// Where what has to be remembered of it goes.
    pub(crate) fn note(&mut self) -> &mut Vec<u8> {
        self.flight.note()
    }

    /// Notes the keys of a line: those in the send buffer from `keys_at` on.
    pub(crate) fn note_keys(&mut self, keys_at: usize) {
        self.flight.note().extend_from_slice(&self.out[keys_at..]);
    }

    /// Queues the request just written.
    #[inline]
    pub(crate) fn commit(&mut self, asked: PendingRequest, now: Micros) {
        self.has_watchers |= asked.watcher != Watcher::NOBODY;
        self.flight.push(asked, now);
        self.counters.requests.add(1);
        if matches!(self.link, ConnectionState::Idle) {
            self.connect(now);
        }
    }

    /// Whether something is queued that could be sent now.
    pub(crate) fn unsent(&self) -> bool {
        self.sent < self.out.len() && matches!(self.link, ConnectionState::Open(_))
    }

    /// Opens the connection before anybody asks for it.
    pub(crate) fn preconnect(&mut self, now: Micros) {
        if matches!(self.link, ConnectionState::Idle) {
            self.connect(now);
        }
    }

    pub(super) fn connect(&mut self, now: Micros) {
        let (destination, tls) = (Arc::clone(&self.destination), self.tls.clone());
        // A server that is gone is looked for often: a lost packet must not cost the second in which it is to be back.
        let patience = match self.health.tko() {
            Some(_) => self.destination.connect_timeout.min(PROBE_CONNECT_MAX),
            None => self.destination.connect_timeout,
        };
        let by = now.after(patience);
        self.link = ConnectionState::Connecting(Box::pin(open(destination, tls)), by);
        // The first poll starts it; it happens in this very turn.
        self.ready.queue();
    }

    /// Sends what is queued, as far as the socket takes it.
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
                self.sent += written;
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

    pub(super) fn connected(&mut self, mut socket: Socket, now: Micros) {
        self.connected_at = now;
        if self.health.tko().is_none() {
            self.link = ConnectionState::Open(socket);
            self.counters.state.set(ServerState::Up as u64);
            self.flush(now);
            return;
        }
        let mut cx = Context::from_waker(&self.waker);
        match socket.write(&mut cx, protocol::encode::request::VERSION) {
            Ok(_) => {
                let probe = PendingRequest {
                    to: ReplyTo::Probe,
                    op: Op::Get,
                    expect: ReplyFormat::Version,
                    quiet: false,
                    watcher: Watcher::NOBODY,
                    keys: 0,
                };
                self.flight.push(probe, now);
                let by = now.after(self.destination.server_timeout);
                self.link = ConnectionState::Probing(socket, by);
            }
            Err(_) => self.connect_failed(now),
        }
    }

    /// The other side closed.
    pub(super) fn closed(&mut self, now: Micros) {
        if matches!(self.link, ConnectionState::Probing(..)) {
            self.connect_failed(now);
        } else if self.flight.is_empty() {
            // Servers restart, and close idle connections. The next request connects anew.
            debug!(server = %self.destination.name, "idle connection closed by the server");
            self.reset(ConnectionState::Idle);
            self.counters.state.set(ServerState::Closed as u64);
        } else {
            self.broke(UpstreamError::Closed, now);
        }
    }

    pub(crate) fn violated(&mut self, why: &'static str, now: Micros) {
        if why == FULL {
            debug!(server = %self.destination.name, "the server is at its limit of connections");
            return self.connect_failed(now);
        }
        warn!(server = %self.destination.name, why, "connection closed: the server sent an invalid reply");
        self.broke(UpstreamError::Protocol, now);
    }

    /// Something went wrong on our side, perhaps in the middle of a line: nothing more is sent on this connection.
    pub(crate) fn give_up_connection(&mut self, now: Micros) {
        self.broke(UpstreamError::Protocol, now);
    }

    /// The connection is of no more use; everything under way on it failed.
    fn broke(&mut self, error: UpstreamError, now: Micros) {
        self.counters.failures.add(1);
        let change = self.health.on(Outcome::Broken);
        self.reset(ConnectionState::Idle);
        self.counters.state.set(ServerState::Closed as u64);
        self.changed(change, now);
        // A probe has failed: there will be another.
        self.pause(now);
        self.abandon(error);
    }

    pub(super) fn connect_failed(&mut self, now: Micros) {
        self.counters.failures.add(1);
        let change = self.health.on(Outcome::ConnectFailed);
        self.reset(ConnectionState::Idle);
        self.changed(change, now);
        self.pause(now);
        self.abandon(UpstreamError::Connect);
    }

    pub(super) fn changed(&mut self, change: Change, now: Micros) {
        let Change::Down(kind) = change else { return };
        warn!(server = %self.destination.name, address = %self.destination.address, kind = kind.name(), "server tko");
        self.counters.tkos.add(1);
        self.pause(now);
    }

    pub(super) fn pause(&mut self, now: Micros) {
        let Some(kind) = self.health.tko() else { return };
        self.counters.state.set(match kind {
            tko::Kind::Soft => ServerState::SoftTko as u64,
            tko::Kind::Hard => ServerState::HardTko as u64,
        });
        self.link = ConnectionState::Pausing(now.after(self.health.pause(rand::random::<f64>())));
    }

    pub(super) fn reset(&mut self, link: ConnectionState) {
        let old = std::mem::replace(&mut self.link, link);
        if matches!(old, ConnectionState::Open(_)) {
            self.ended.set(self.ended.get() + 1);
        }
        if let ConnectionState::Open(socket) | ConnectionState::Probing(socket, _) = old
            && !self.flight.is_empty()
        {
            self.parting = Some(socket);
        }
        self.partial = BytesMut::new();
        self.unanswered = BytesMut::new();
    }

    pub(super) fn abandon(&mut self, error: UpstreamError) {
        let begun = match self.parting {
            Some(_) => self.take_begun(),
            None => None,
        };
        self.out = BytesMut::new();
        self.sent = 0;
        self.open_line = None;
        let Self {
            flight,
            counters,
            failures,
            ..
        } = self;
        let mut loses_writes = counters.given_up.get() > 0;
        flight.abandon(|entry, note| {
            loses_writes |= !entry.tag.op.is_get();
            if !matches!(entry.tag.to, ReplyTo::Probe) {
                counters.errors.count(error);
                failures.push(entry, note, error);
            }
        });
        if let Some(socket) = self.parting.take() {
            match error {
                UpstreamError::Timeout if loses_writes => closing::see_out(socket, begun, counters),
                // What the server has not taken yet it is not to get later: it would come behind newer writes.
                _ => socket.abort(),
            }
        }
        if loses_writes {
            counters.losses.add(1);
            counters.given_up.set(0);
        }
    }

    /// Whether it was found not to answer since this was last asked.
    pub(crate) fn take_found_dead(&mut self) -> bool {
        std::mem::take(&mut self.found_dead)
    }

    /// Another connection to the server found that it does not answer.
    pub(crate) fn mark_down(&mut self, now: Micros) {
        let change = self.health.fail();
        if matches!(change, Change::Down(_)) {
            self.reset(ConnectionState::Idle);
            self.changed(change, now);
            self.abandon(UpstreamError::Timeout);
        }
    }

    /// Does what an operator wants.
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
                // Nothing waits for a server that is TKO but its probe.
                self.reset(ConnectionState::Idle);
                self.abandon(UpstreamError::Closed);
                self.health.discard();
                self.connect(now);
            }
        }
    }

    /// When the oldest request was queued that somebody waits for the reply to.
    pub(crate) fn oldest(&self) -> Option<Micros> {
        self.flight.oldest()
    }

    /// Whether somebody waits for a reply of it.
    pub(crate) fn awaits_replies(&self) -> bool {
        self.flight.oldest().is_some()
    }

    /// Lets go of it because the configuration did; true once nothing waits for it any more.
    pub(crate) fn retire(&mut self) -> bool {
        self.retired = true;
        self.drain(self.drained);
        !self.awaits_replies()
    }
}

/// What an operator may want of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdminState {
    /// Ask it nothing any more.
    Drain,
    Undrain,
    /// Ask it again although no probe was answered: ends a TKO, as far as the server bears it out.
    Up,
}

/// Bounds that hold for every server.
#[derive(Debug, Clone)]
pub(crate) struct UpstreamConfig {
    pub timeouts_until_tko: u32,
    pub max_inflight: usize,
    /// How servers are spoken to that want it.
    pub tls: Tls,
}

//! One client: its socket, what it has begun to say, and the replies it is owed. Knows nothing of routing.

use std::sync::Arc;
use std::task::{Context, Waker};

use bytes::{Bytes, BytesMut};
use protocol::RequestDecoder;
use servers::clock::Micros;
use tracing::debug;

use super::binary::conversation::Conversation;
use super::multiget_keys::Rest;
use super::relay::Relay;
use super::replies::ReplyQueue;
use super::writes::Writes;
use crate::net::ready::SocketWaker;
use crate::net::socket::Socket;
use crate::wire::ids::ClientId;

/// Requests of one client that may wait for replies before it is not read for a while.
const PLACES_MAX: usize = 4096;
/// Places that are allowed however large its replies are.
const PLACES_MIN: usize = 2;
/// Replies it may be expected to be owed, in bytes: what its replies' usual size makes of the places.
const OWED_MAX_BYTES: usize = 1024 * 1024;
/// Replies it has not read, in bytes, before it is not read itself.
const UNREAD_MAX_BYTES: usize = 1024 * 1024;
/// Bytes of its requests that may wait for replies.
const COST_MAX_BYTES: usize = 8 * 1024 * 1024;
/// A buffer above this is not kept for the next client.
const BUFFER_KEPT_BYTES: usize = 64 * 1024;
/// Buffers kept for clients that are about to be answered.
const BUFFERS_KEPT: usize = 256;

/// How a client is talked to. Its first byte decides, for as long as it is there.
#[derive(Debug, Default)]
pub(crate) enum ClientProtocol {
    /// It has said nothing yet.
    #[default]
    New,
    Text(RequestDecoder),
    /// Text, once it has said who it is.
    Unauthenticated,
    Binary(Box<Conversation>),
}

/// A connected client.
#[derive(Debug)]
pub(crate) struct Client {
    pub id: ClientId,
    pub socket: Socket,
    pub ready: Arc<SocketWaker>,
    pub waker: Waker,
    pub speaks: ClientProtocol,
    /// The beginning of a request whose rest has not come; or, while paused, requests not looked at yet.
    pub input: BytesMut,
    pub writes: Writes,
    /// Its next request waits for those of them to this key; an empty one stands for all.
    pub waits_for: Option<Bytes>,
    /// Since when it has taken memory worth counting.
    pub holds_since: Option<Micros>,
    /// A long retrieval that is asked for in portions: nothing behind it is looked at before its end.
    pub rest: Option<Rest>,
    /// An answer without bound that it is getting: nothing behind it is looked at before its end.
    pub relay: Option<Relay>,
    pub queue: ReplyQueue,
    /// Replies not sent yet; the first `sent` bytes are. Holds no memory when empty.
    pub out: Vec<u8>,
    pub sent: usize,
    /// Stands in the list of those that have something to be sent.
    pub dirty: bool,
    /// Is not read, because it does not read or is far ahead of its replies.
    pub paused: bool,
    /// The window in which it last sent something: see `batch_delay`.
    pub sent_in: u32,
    /// Will not be read any more: closes when everything it is owed has been sent.
    pub closing: bool,
    /// It takes no replies any more, as it has closed its connection: they are dropped. What it had sent before is still
    /// carried out.
    pub hung_up: bool,
    /// A hash of its address, for routes that choose by it.
    pub from: u64,
    /// It has sent a request before it had the reply to the last: there may be many users behind it.
    pub multiplexes: bool,
    /// The usual size of its replies.
    pub usual: TypicalSize,
    /// The same of the values that its retrievals of several keys get.
    pub value: TypicalSize,
    /// The next portion of its retrieval, or its next request, waits for its turn: see [`Flight`](super::flight::Flight).
    pub awaits_turn: bool,
    /// It sends more than servers take: see [`crowding`](crate::worker::crowding).
    pub is_held_up: bool,
    /// It is the turn of its next request.
    pub has_turn: bool,
    /// Values gathered for it that cannot be sent yet, in bytes, as far as they are worth counting.
    pub gathered: usize,
    /// What it was last counted to hold, in bytes.
    pub counted: usize,
}

impl Client {
    pub(crate) fn new(id: ClientId, socket: Socket, ready: Arc<SocketWaker>, from: u64) -> Self {
        Self {
            id,
            socket,
            waker: Waker::from(Arc::clone(&ready)),
            ready,
            speaks: ClientProtocol::New,
            input: BytesMut::new(),
            writes: Writes::default(),
            waits_for: None,
            holds_since: None,
            rest: None,
            relay: None,
            queue: ReplyQueue::default(),
            out: Vec::new(),
            sent: 0,
            dirty: false,
            paused: false,
            sent_in: 0,
            closing: false,
            hung_up: false,
            from,
            multiplexes: false,
            usual: TypicalSize::UNKNOWN,
            value: TypicalSize::UNKNOWN,
            awaits_turn: false,
            has_turn: false,
            is_held_up: false,
            gathered: 0,
            counted: 0,
        }
    }

    /// Replies it has been given and has not read, in bytes.
    pub(crate) fn unread(&self) -> usize {
        self.out.len() - self.sent + self.queue.stashed()
    }

    /// The memory that it takes, in bytes.
    pub(crate) fn holds(&self) -> usize {
        let rest = self.rest.as_ref().map_or(0, Rest::len_bytes);
        self.input.capacity() + self.out.capacity() + self.queue.stashed() + self.gathered + rest
    }

    /// How large its next reply may be, in bytes. `first` is the usual size of the first reply to a client.
    pub(crate) fn next_reply(&self, first: TypicalSize) -> usize {
        self.usual.or(first).len_bytes()
    }

    /// How many of its requests may wait for replies.
    fn places_max(&self) -> usize {
        self.usual.fitting(OWED_MAX_BYTES).clamp(PLACES_MIN, PLACES_MAX)
    }

    /// Whether it is too far ahead to be read on.
    pub(crate) fn is_ahead(&self) -> bool {
        self.rest.is_some()
            || self.relay.is_some()
            || self.is_held_up
            // So many are always allowed: most clients wait for one reply at a time.
            || self.queue.len() >= PLACES_MIN && self.queue.len() >= self.places_max()
            || self.unread() > UNREAD_MAX_BYTES
            || self.queue.cost() > COST_MAX_BYTES
    }

    /// Whether a paused client may go on: well below the bounds, so that it does not stutter.
    pub(crate) fn may_go_on(&self) -> bool {
        if self.is_held_up || self.waits_for.is_some() || self.awaits_turn || self.relay.is_some() {
            return false;
        }
        let places = self.places_max() / 2;
        // A portion may fail the whole retrieval: the next is asked for when it has been answered.
        self.queue.len() <= if self.rest.is_some() { 0 } else { places }
            && self.unread() <= UNREAD_MAX_BYTES / 2
            && self.queue.cost() <= COST_MAX_BYTES / 2
    }

    /// Whether nothing is owed to it.
    pub(crate) fn is_settled(&self) -> bool {
        self.relay.is_none()
            && self.queue.is_empty()
            && (self.hung_up || self.out.len() == self.sent && !self.socket.holds_back())
    }

    /// Sends what there is, as far as the socket takes it; how many bytes that was.
    pub(crate) fn flush(&mut self, spares: &mut Buffers) -> usize {
        let mut cx = Context::from_waker(&self.waker);
        let written = if self.hung_up {
            0
        } else {
            match self.socket.write(&mut cx, &self.out[self.sent..]) {
                Ok(written) => written,
                Err(error) => {
                    debug!(%error, "a client has stopped reading its replies");
                    self.hang_up();
                    0
                }
            }
        };
        self.sent += written;
        if self.hung_up {
            self.sent = self.out.len();
        }
        if self.sent == self.out.len() {
            self.sent = 0;
            spares.give_back(std::mem::take(&mut self.out));
        } else if self.sent > UNREAD_MAX_BYTES {
            self.out.drain(..self.sent);
            self.sent = 0;
        }
        written
    }

    /// Its connection takes nothing any more. There may still be requests of it to be read.
    fn hang_up(&mut self) {
        self.hung_up = true;
        self.relay = None;
        if self.rest.as_ref().is_some_and(Rest::only_reads) {
            self.rest = None;
        }
        self.ready.queue();
    }
}

/// The usual size of something, in bytes: a moving average that learns large ones at once and forgets them slowly.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TypicalSize(usize);

impl TypicalSize {
    /// Before anything has told: rather large, so that little is asked for at first.
    pub(crate) const UNKNOWN: Self = Self(256 * 1024);

    /// What it is, or `otherwise` if nothing has told yet.
    pub(crate) fn or(self, otherwise: Self) -> Self {
        if self.is_unknown() { otherwise } else { self }
    }

    pub(crate) const fn len_bytes(self) -> usize {
        self.0
    }

    pub(crate) const fn is_unknown(self) -> bool {
        self.0 == Self::UNKNOWN.0
    }

    /// At least `len_bytes`.
    pub(crate) fn at_least(self, len_bytes: usize) -> Self {
        Self(self.0.max(len_bytes))
    }

    /// What so many of them come to, in bytes.
    pub(crate) const fn times(self, count: usize) -> usize {
        self.0.saturating_mul(count)
    }

    pub(crate) fn learn(&mut self, len_bytes: usize) {
        self.0 = if len_bytes > self.0 || self.is_unknown() {
            len_bytes
        } else {
            (self.0 * 7 + len_bytes) / 8
        }
        .max(64);
    }

    /// How many of them fit into so many bytes.
    pub(crate) const fn fitting(self, len_bytes: usize) -> usize {
        len_bytes / self.0
    }
}

/// Output buffers that nobody uses at the moment: idle clients hold none.
#[derive(Debug, Default)]
pub(crate) struct Buffers(Vec<Vec<u8>>);

impl Buffers {
    pub(crate) fn take(&mut self) -> Vec<u8> {
        self.0.pop().unwrap_or_default()
    }

    fn give_back(&mut self, mut buffer: Vec<u8>) {
        if self.0.len() < BUFFERS_KEPT && buffer.capacity() <= BUFFER_KEPT_BYTES {
            buffer.clear();
            self.0.push(buffer);
        }
    }
}

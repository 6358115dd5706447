//! One client connection: its socket, partial input and outstanding replies. This module does no routing.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use protocol::RequestDecoder;
use servers::clock::Micros;
use tokio::sync::mpsc;
use tracing::debug;

use super::binary::conversation::Conversation;
use super::delayed_keys::DelayedKeys;
use super::dropped::Dropped;
use super::flow::{Flow, Hold, Resume};
use super::follower::Followed;
use super::lock::Lock;
use super::meter::{Booking, Usage};
use super::multiget_keys::{Earlier, Rest};
use super::reads::OpenGets;
use super::replies::ReplyQueue;
use super::reservations::Reservation;
use super::writes::Writes;
use crate::net::ready::SocketWaker;
use crate::net::socket::Socket;
use crate::route::engine::requester::Departure;
use crate::wire::ids::ClientId;

/// Maximum outstanding requests per client. At the limit, the client is paused.
const PLACES_MAX: usize = 4096;
/// Pipelined requests fill only this part of a client's share, because more follow as soon as it reads.
const PIPELINED_PART: usize = 4;
/// A client may always have this many outstanding requests, however large its replies are.
const PLACES_MIN: usize = 2;
/// Unread reply bytes above which a client is paused.
const UNREAD_MAX_BYTES: usize = 1024 * 1024;
/// Limit on the total size of a client's outstanding requests, in bytes.
const COST_MAX_BYTES: usize = 8 * 1024 * 1024;
/// Output buffers with a larger capacity are not reused.
const BUFFER_KEPT_BYTES: usize = 64 * 1024;
/// Maximum number of spare output buffers.
const BUFFERS_KEPT: usize = 256;

/// A client's protocol. Its first byte decides this for the whole connection.
#[derive(Debug, Default)]
pub(crate) enum ClientProtocol {
    /// The client has sent nothing yet.
    #[default]
    New,
    Text(RequestDecoder),
    /// A text protocol client that must authenticate first.
    Unauthenticated,
    Binary(Box<Conversation>),
}

/// What a client that is a router has said of itself.
#[derive(Debug, Default)]
pub(crate) struct Sender {
    /// The id of its process.
    pub run: String,
    /// The ledger's count of routers when `run` was last looked up among the servers.
    pub routers_met: Option<u64>,
    /// The routers that its next command for all servers has passed.
    pub hops: u8,
    /// The routing prefix of its requests, if it is in another region.
    pub prefix: Bytes,
}

/// How long a connection has [waited for the router's start](crate::worker::abandoned).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Short,
    Long,
}

/// Whether a client still [waits for its replies](crate::worker::departures).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Open,
    /// The end of its stream does not mean that it has left.
    MayHalfClose,
    Left,
}

/// A connected client.
#[derive(Debug)]
pub(crate) struct Client {
    pub id: ClientId,
    pub socket: Socket,
    pub ready: Arc<SocketWaker>,
    pub waker: Waker,
    pub speaks: ClientProtocol,
    /// The start of an incomplete request or, while the client is paused, its unprocessed requests.
    pub input: BytesMut,
    pub writes: Writes,
    pub gets: OpenGets,
    pub delayed_keys: DelayedKeys,
    pub flow: Flow,
    pub memory: Booking,
    /// Whether the next request is an `incr` or `decr` that has waited for an earlier write of its key.
    pub has_waited: bool,
    /// Whether the next request has waited for the clearing of its keys. It does so only once.
    pub has_awaited_clearing: bool,
    /// Set until the requests that the client has sent before the router's start are dispatched.
    pub waited_for_start: Option<Wait>,
    /// The memory for the long request at the start of the input.
    upload: Reservation,
    pub dropped: Dropped,
    /// The remaining keys of a multiget that is sent in portions.
    rest: Option<Rest>,
    /// The streamed reply that the client is receiving.
    relay: Option<Relay>,
    pub queue: ReplyQueue,
    /// The outstanding gets that are counted by prefix.
    pub samples: Vec<Sample>,
    /// The output buffer, of which the first `sent` bytes are already written. It holds no memory when empty.
    pub out: Vec<u8>,
    pub sent: usize,
    /// Whether the client is in the list of clients to flush.
    pub dirty: bool,
    /// The measurement window of `batch_delay` in which this client last sent a request.
    pub sent_in: u32,
    /// Whether reading has stopped for good. The connection closes once all replies are sent.
    pub closing: bool,
    /// Whether the client has closed its connection. Its replies are dropped, but writes that it already sent
    /// are still executed.
    pub hung_up: bool,
    pub departure: Departure,
    pub presence: Presence,
    /// When the router last took requests of the client, or went on reading them.
    pub heard_at: Micros,
    pub accepted_at: Micros,
    /// Whether the client has ever sent a get.
    pub has_read: bool,
    /// Whether the client has ever sent a write while it awaited other replies.
    pub writes_behind_reads: bool,
    /// A hash of the client's address, for routes that choose a child by it.
    pub from: u64,
    /// Whether the client is another router, which may use the routers' own items.
    pub is_router: bool,
    pub sender: Option<Box<Sender>>,
    /// Whether the client has ever pipelined requests. Such a connection may carry the requests of many
    /// users.
    pub multiplexes: bool,
    /// The size that the servers expect of the reply to the client's last request.
    pub expected_bytes: usize,
    /// The hash of the key whose store the router has dropped last.
    pub dropped_store: Cell<Option<u64>>,
    /// A key that the client has added and not deleted yet.
    pub lock: Option<Lock>,
    /// How many locks in a row the client has not released.
    pub unreleased_locks: u8,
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
            gets: OpenGets::default(),
            delayed_keys: DelayedKeys::default(),
            flow: Flow::default(),
            memory: Booking::default(),
            has_waited: false,
            has_awaited_clearing: false,
            waited_for_start: None,
            upload: Reservation::None,
            dropped: Dropped::default(),
            rest: None,
            relay: None,
            queue: ReplyQueue::default(),
            samples: Vec::new(),
            out: Vec::new(),
            sent: 0,
            dirty: false,
            sent_in: 0,
            closing: false,
            hung_up: false,
            departure: Departure::default(),
            presence: Presence::Open,
            heard_at: Micros(0),
            accepted_at: Micros(0),
            has_read: false,
            writes_behind_reads: false,
            from,
            is_router: false,
            sender: None,
            multiplexes: false,
            expected_bytes: 0,
            dropped_store: Cell::new(None),
            lock: None,
            unreleased_locks: 0,
        }
    }

    /// Bytes of replies that are buffered for the client and not yet sent.
    pub(crate) fn unread(&self) -> usize {
        self.out.len() - self.sent + self.queue.stashed()
    }

    #[inline]
    pub(crate) fn usage(&self) -> Usage {
        Usage {
            request_bytes: self.input.capacity() + self.rest.as_ref().map_or(0, Rest::len_bytes),
            reply_bytes: self.out.capacity() + self.queue.stashed() + self.memory.gathered_bytes(),
            has_output: !self.out.is_empty(),
        }
    }

    pub(crate) const fn upload(&self) -> Reservation {
        self.upload
    }

    /// Returns the reservation that `upload` replaces. The client is held while it waits for memory.
    pub(crate) fn set_upload(&mut self, upload: Reservation) -> Reservation {
        let before = std::mem::replace(&mut self.upload, upload);
        if before == Reservation::Waiting {
            self.flow.release(Hold::Memory);
        }
        if upload == Reservation::Waiting {
            self.flow.hold(Hold::Memory);
        }
        before
    }

    #[inline]
    pub(crate) const fn has_rest(&self) -> bool {
        self.rest.is_some()
    }

    /// Takes the hashes of the keys for which a client that leaves during an overload has waited in vain.
    pub(crate) fn take_lacking_keys(&mut self) -> Vec<u64> {
        let mut hashes = Vec::from_iter(self.delayed_keys.take(&self.queue));
        if let Some(rest) = &self.rest
            && !hashes.is_empty()
        {
            let unasked = rest.keys.as_keys().into_iter();
            hashes.extend(unasked.map(|key| placement::spooky64(key.as_bytes())));
        }
        hashes
    }

    pub(crate) fn keep_rest(&mut self, rest: Rest) {
        self.rest = Some(rest);
        self.flow.hold(Hold::Portion);
    }

    /// Records what the portions before the rest have found.
    pub(super) const fn note_portions(&mut self, earlier: Earlier) {
        if let Some(rest) = &mut self.rest {
            rest.earlier = Some(earlier);
        }
    }

    pub(crate) fn take_rest(&mut self) -> Option<Rest> {
        self.rest.take().inspect(|_| self.flow.release(Hold::Portion))
    }

    #[inline]
    pub(crate) const fn relay(&self) -> Option<&Relay> {
        self.relay.as_ref()
    }

    pub(crate) fn begin_relay(&mut self, relay: Relay) {
        self.relay = Some(relay);
        self.flow.hold(Hold::Relay);
    }

    /// Moves the chunks of a streamed reply to the output, while less than `max_bytes` of that are unsent.
    pub(crate) fn take_chunks(&mut self, max_bytes: usize) {
        while let Some(relay) = &mut self.relay
            && self.out.len() - self.sent < max_bytes
        {
            match relay.chunks.poll_recv(&mut Context::from_waker(&self.waker)) {
                Poll::Ready(Some(chunk)) => self.out.extend_from_slice(&chunk),
                Poll::Ready(None) => self.end_relay(),
                Poll::Pending => break,
            }
        }
    }

    pub(crate) fn end_relay(&mut self) {
        if self.relay.take().is_some() {
            self.flow.release(Hold::Relay);
        }
    }

    /// Holds the client, and returns true, if one of its writes that run as tasks may affect `key`.
    pub(crate) fn awaits_write(&mut self, key: &[u8]) -> bool {
        let is_written = self.writes.include(key);
        if is_written {
            self.flow.hold_for_write(key);
        }
        is_written
    }

    /// Records the end of a write that ran as a task. Returns false if the next request still waits for other writes.
    pub(crate) fn end_write(&mut self, key: &[u8], len_bytes: usize) -> bool {
        self.writes.end(key, len_bytes);
        let (hold, is_over) = match self.flow.written_key() {
            Some(key) => (Hold::Write, !self.writes.include(key)),
            None if self.flow.is_held_by(Hold::AllWrites) => (Hold::AllWrites, self.writes.is_empty()),
            None => return true,
        };
        if is_over {
            self.flow.release(hold);
        }
        is_over
    }

    /// Whether the client awaits more than one part in `parts` of the replies that it may.
    #[inline]
    fn awaits_many(&self, share_bytes: usize, parts: usize) -> bool {
        let places = self.queue.len() * parts;
        places >= PLACES_MIN
            && (places >= PLACES_MAX || places * self.expected_bytes >= share_bytes / PIPELINED_PART)
    }

    /// Whether the client must pause before its next request, because it is held or has too many replies.
    #[inline]
    pub(crate) fn is_ahead(&self, share_bytes: usize) -> bool {
        !self.flow.takes_requests()
            || self.awaits_many(share_bytes, 1)
            || self.unread() > UNREAD_MAX_BYTES
            || self.queue.cost() > COST_MAX_BYTES
    }

    /// How a paused client goes on now. Its replies must be at half their limits, so that it does not pause again
    /// immediately.
    #[inline]
    pub(crate) fn resume(&self, share_bytes: usize) -> Resume {
        let resume = self.flow.resume();
        let has_place = match resume {
            Resume::Nothing => return resume,
            // One portion can fail the whole multiget, so the next one waits for its reply.
            Resume::NextPortion => self.queue.is_empty(),
            Resume::Reading => self.queue.len() < PLACES_MIN || !self.awaits_many(share_bytes, 2),
        };
        match has_place && self.unread() <= UNREAD_MAX_BYTES / 2 && self.queue.cost() <= COST_MAX_BYTES / 2 {
            true => resume,
            false => Resume::Nothing,
        }
    }

    /// Whether the client has read most of what it can read.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.out.len() - self.sent <= UNREAD_MAX_BYTES / 8
    }

    /// Notes a write, which the client's outstanding reads must not show. `has_slot` says whether it has reserved one.
    #[inline]
    pub(crate) fn note_write(&mut self, key: &[u8], has_slot: bool) {
        if self.queue.len() > usize::from(has_slot) {
            self.writes_behind_reads = true;
            let last = self.queue.newest().wrapping_sub(has_slot.into());
            self.dropped.note_write(last, key, &self.queue);
        }
    }

    /// Whether the client has no outstanding or unsent replies.
    pub(crate) fn is_settled(&self) -> bool {
        self.relay.is_none()
            && self.queue.is_empty()
            && (self.hung_up || self.out.len() == self.sent && !self.socket.holds_back())
    }

    /// Writes as much output as the socket accepts and returns the number of bytes written.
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

    /// Frees the output buffer of a large portion that the client has nearly read. A slow client would otherwise
    /// hold it until its multiget ends.
    pub(crate) fn shrink_output(&mut self) {
        if self.out.capacity() > 2 * (self.out.len() - self.sent).max(BUFFER_KEPT_BYTES) {
            self.out = self.out[self.sent..].to_vec();
            self.sent = 0;
        }
    }

    /// Marks the client as unable to receive. Requests that it already sent may still be read.
    pub(crate) fn hang_up(&mut self) {
        self.hung_up = true;
        self.end_relay();
        self.take_rest();
        self.ready.queue();
    }
}

/// A sampled request that waits for its reply.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The reply's place in the client's queue.
    pub seq: u32,
    /// The key's place in its multiget, if it is part of one.
    pub place: Option<u32>,
    pub key: Box<[u8]>,
    /// `None` for a get that is counted by its prefix and key.
    pub followed: Option<Followed>,
}

/// A key dump or `watch` reply that is being streamed to a client. Dropping it closes its server connections.
#[derive(Debug)]
pub(crate) struct Relay {
    pub chunks: mpsc::Receiver<Bytes>,
    /// Whether the stream runs until the client disconnects. Later requests from the client are then never
    /// answered.
    pub is_endless: bool,
}

/// A pool of spare output buffers, so that idle clients hold none.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    small: Vec<Vec<u8>>,
    /// Without it, the allocator would return the pages of each long reply to the kernel.
    large: Vec<u8>,
}

impl Buffers {
    /// A buffer for a reply of `len_bytes`. Its capacity counts as the client's memory, so it is not much larger.
    #[inline]
    pub(crate) fn take(&mut self, len_bytes: usize) -> Vec<u8> {
        if len_bytes > BUFFER_KEPT_BYTES && (len_bytes..2 * len_bytes).contains(&self.large.capacity()) {
            return std::mem::take(&mut self.large);
        }
        self.small.pop().unwrap_or_default()
    }

    fn give_back(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        match buffer.capacity() {
            ..=BUFFER_KEPT_BYTES if self.small.len() >= BUFFERS_KEPT => {}
            ..=BUFFER_KEPT_BYTES => self.small.push(buffer),
            capacity if capacity <= UNREAD_MAX_BYTES => self.large = buffer,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Buffers, UNREAD_MAX_BYTES};

    #[test]
    fn the_buffer_of_a_long_reply_serves_the_next_one_of_about_its_size() {
        let mut buffers = Buffers::default();
        buffers.give_back(Vec::with_capacity(300_000));
        buffers.give_back(Vec::with_capacity(UNREAD_MAX_BYTES + 1));
        let taken = [100, 100_000, 400_000, 200_000, 200_000].map(|bytes| buffers.take(bytes).capacity());
        assert_eq!(taken, [0, 0, 0, 300_000, 0]);
    }
}

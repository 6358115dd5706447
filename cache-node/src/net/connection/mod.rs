//! The I/O loop of one connection: read, execute all complete requests, write once, wait. `Session` has the
//! protocol logic.
//!
//! Buffers belong to the thread and are borrowed for one batch, so an idle client holds none. Only partial
//! requests and unsent replies are kept. While replies are unsent, the node reads nothing more from that
//! client. A large value goes straight into the store and stays there until it is sent. Any other long request
//! waits for room.

mod lent;
mod upload;

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll, ready};

use bytes::{Buf, BytesMut};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::socket::Socket;
use super::wire::Wire;
use crate::clients::{
    Client, CloseReason, ConnectionMemory, Demand, Input, OwnInput, ParkedBuffers, PartSize,
    REPLIES_HIGH_BYTES, REPLIES_LOW_BYTES, ReplyLimit, SOCKET_BYTES_MIN, SocketShare, State, Ticket,
};
use crate::clock::Stopwatch;
use crate::counters::Counters;
use crate::execute::Context;
use crate::fetches::Fetches;
use crate::latency::{Kind, Latency, batches_until_sample};
use crate::node::Node;
use crate::session::stream::{ReplyStream, StreamProgress, StreamRequest};
use crate::session::{Next, ServeOutcome, Session};
use crate::store::Upload;

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum ConnectionEnd {
    /// The client disconnected or sent `quit`.
    Closed,
    /// The node closed the connection because it could not parse the input.
    HungUp,
    /// The client sent `shutdown` to stop the node.
    Shutdown,
    /// Reading from or writing to the socket failed.
    Broken(io::Error),
}

/// Returns a future that serves the connection until it closes. `worker` is the index of the current thread.
pub(crate) fn serve<'n, S>(
    stream: S,
    node: &'n Node,
    worker: usize,
    client: &Arc<Client>,
) -> Connection<'n, S>
where
    S: Socket,
{
    Connection {
        stream,
        node,
        counters: &node.workers[worker].counters,
        client: Arc::clone(client),
        latency: &node.workers[worker].latency,
        session: Session::new(client.rights),
        feed: None,
        is_kept: false,
        is_bulky: false,
        doing: AfterFlush::Reading,
        burst_requests: 0,
        last_polls: LAST_POLLS,
        fetches: node.flash.as_ref().map(|_flash| Box::default()),
        reservation: None,
        part: PartSize::FIRST,
        upload: None,
        short_reads: 0,
        socket_share: SocketShare::None,
    }
}

/// The size of one socket read. It is large enough for a deep pipeline of requests.
const READ_BYTES: usize = 64 << 10;
/// Size limits for connections whose reads and writes are batched with io_uring: one read, and the replies
/// that are copied into the batch.
///
/// For larger transfers, batching saves little.
pub(super) const ROUND_READ_BYTES: usize = 4 << 10;
const ROUND_REPLY_BYTES: usize = 2 << 10;
/// A partial request up to this size is copied from the thread's read buffer to the connection. For a longer
/// one, the connection takes over the whole buffer.
const REST_COPY_BYTES: usize = 4 << 10;
/// The size of a read while the memory for connections is short, and of a write to a socket that is probably full.
const SMALL_STEP_BYTES: usize = 4 << 10;
/// Items from flash up to this size need no reservation.
const UNRESERVED_FETCH_BYTES: usize = 16 << 10;
/// A reply buffer that has grown beyond this size is freed instead of reused.
const WRITE_KEEP_BYTES: usize = 512 << 10;
/// How often a connection yields before it closes at a stop. It exceeds tokio's `event_interval`, so requests that
/// have arrived are noticed.
const LAST_POLLS: u8 = 200;

/// The future that serves one client connection. It is written by hand, so that all work between two waits
/// runs in one call with buffers borrowed from the thread. A waiting connection needs only the memory of
/// these fields.
///
/// ```text
///            input arrives          replies ready          all sent
/// Reading ───────────────▶ serve ───────────────▶ write ───────────▶ Reading, Serving (more input) or Closing
///                                                   │ client does not read: `unsent` waits, nothing else happens
/// ```
pub(crate) struct Connection<'n, S: Socket> {
    stream: S,
    node: &'n Node,
    counters: &'n Counters,
    client: Arc<Client>,
    latency: &'n Latency,
    session: Session,
    /// The streaming reply in progress, if any.
    feed: Option<Box<ReplyStream<'n>>>,
    /// Whether the waiting connection has stored buffers that count against the node's connection memory limit.
    is_kept: bool,
    /// Whether the last input was too long for a batched io_uring read.
    is_bulky: bool,
    doing: AfterFlush,
    /// Number of requests served since the connection last waited or yielded.
    burst_requests: usize,
    /// How often the connection may still yield for more input while the node stops.
    last_polls: u8,
    /// Pending flash reads, if the node has a flash tier.
    fetches: Option<Box<Fetches>>,
    reservation: Option<Box<Reservation<'n>>>,
    part: PartSize,
    /// The value of the next request, if it goes straight into the store.
    upload: Option<Box<Upload<'n>>>,
    /// Above zero while the client stores large values: see [`upload::SHORT_READS`].
    short_reads: u8,
    socket_share: SocketShare,
}

/// The room for a long request, or for the replies with items from flash.
struct Reservation<'n> {
    ticket: Ticket<'n>,
    /// Whether the requests have been executed. The reservation then ends when their replies are sent.
    is_used: bool,
}

impl<S: Socket> Drop for Connection<'_, S> {
    fn drop(&mut self) {
        if self.client.close_reason() == CloseReason::Memory {
            self.stream.forget_unsent();
        }
        if self.is_kept {
            self.node.hold_for(&self.client, None);
        }
        self.node.connection_memory.sockets.leave(self.socket_share);
    }
}

/// The connection's next step once all its replies are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AfterFlush {
    /// Wait for more input from the client.
    Reading,
    /// Execute the requests that are already in the input buffer.
    Serving,
    /// Read the rest of a value into the store, then execute its request.
    Uploading,
    /// Wait until readers have freed memory of the store, then execute the buffered requests.
    AwaitingMemory,
    /// Wait for items to be read from flash, then execute the buffered requests.
    Fetching,
    /// Send the next piece of the streaming reply.
    Feeding,
    /// The node stops: read what has arrived, and close if there is nothing.
    Draining,
    /// Close the connection for the given reason.
    Closing(CloseCause),
}

/// Why the node closes a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseCause {
    /// The client sent `quit`, or the node is shutting down.
    Asked,
    /// The input could not be parsed.
    Lost,
    /// The client sent `shutdown`.
    Shutdown,
}

impl<S: Socket> Future for Connection<'_, S> {
    type Output = ConnectionEnd;

    fn poll(self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<ConnectionEnd> {
        self.node.read_clock();
        self.get_mut()
            .with_buffers(|this, scratch| this.advance(task, scratch))
    }
}

/// The steps of a round: one batch of io_uring reads and writes for several connections.
impl Connection<'_, Wire> {
    #[inline]
    pub(super) fn socket(&self) -> &TcpStream {
        self.stream.tcp()
    }

    /// Whether the connection only waits for new requests, and its last ones were short.
    #[inline]
    pub(super) fn awaits_short_requests(&self) -> bool {
        self.doing == AfterFlush::Reading && !self.is_kept && !self.is_bulky && self.stream.is_at_rest()
    }

    /// Executes the requests that a batched read of up to `ROUND_READ_BYTES` has returned.
    ///
    /// If this appends to `replies`, the caller must send them before it uses the connection again, and then call
    /// [`Self::note_whole_send`] or [`Self::note_short_send`].
    #[inline]
    pub(super) fn serve_received(
        &mut self,
        task: &mut task::Context<'_>,
        received: &[u8],
        replies: &mut Vec<u8>,
    ) -> Poll<ConnectionEnd> {
        self.with_buffers(|this, scratch| {
            match &mut this.stream {
                Wire::Plain(_) => scratch.input.append(received),
                Wire::Linked(linked) => {
                    let bytes = linked.decrypt(received, scratch.input.room())?;
                    scratch.input.filled(bytes);
                }
            }
            if received.len() < ROUND_READ_BYTES {
                // A short read has emptied the socket. Clear tokio's readiness flag, so that it waits for new
                // input.
                let always = this.socket().try_io(Interest::READABLE, || {
                    Err::<(), _>(io::ErrorKind::WouldBlock.into())
                });
                // Skip the error's destructor: it has no memory to free, and would cost a call per request.
                std::mem::forget(always);
            } else {
                this.is_bulky = true;
                if this.short_reads == 0
                    && !this.node.connection_memory.is_short()
                    && let Poll::Ready(more) = this.stream.poll_receive(task, scratch.input.room())?
                {
                    scratch.input.filled(more);
                }
            }
            if scratch.input.is_empty() {
                return this.advance(task, scratch);
            }
            this.counters.bytes_read.add(scratch.input.len() as u64);
            this.execute(scratch);
            let is_done = this.doing == AfterFlush::Reading
                && scratch.kept.rest.is_empty()
                && scratch.kept.long.is_none();
            if !is_done || scratch.output.len() > ROUND_REPLY_BYTES {
                this.send(task, scratch)?;
                return this.advance(task, scratch);
            }
            match &mut this.stream {
                Wire::Plain(_) => replies.extend_from_slice(&scratch.output),
                Wire::Linked(linked) => {
                    linked.encrypt(&scratch.output, replies)?;
                    this.counters.bytes_written.add(scratch.output.len() as u64);
                }
            }
            this.burst_requests = 0;
            if this.socket().poll_read_ready(task).is_ready() || this.has_buffered_input() {
                task.waker().wake_by_ref();
            }
            Poll::Pending
        })
    }

    /// Whether a long read has left input beneath the session. No event of the socket would announce that.
    #[inline]
    fn has_buffered_input(&self) -> bool {
        self.is_bulky && self.stream.is_encrypted()
    }

    /// Handles a batched send that has written all its `bytes`. Returns how many of them the caller must count.
    #[inline]
    pub(super) fn note_whole_send(&mut self, bytes: usize) -> usize {
        let Wire::Linked(linked) = &mut self.stream else {
            return bytes;
        };
        linked.note_sent(bytes);
        0
    }

    /// Handles a batched send that failed or wrote only part of `replies`. The connection keeps the unsent
    /// bytes.
    #[cold]
    pub(super) fn note_short_send(
        &mut self,
        task: &mut task::Context<'_>,
        replies: &[u8],
        sent: io::Result<usize>,
    ) -> Poll<ConnectionEnd> {
        let written = match sent {
            Ok(written) => written,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return Poll::Ready(ConnectionEnd::Broken(error)),
        };
        if let Wire::Linked(linked) = &mut self.stream {
            linked.note_sent(written);
            return self.with_buffers(|this, scratch| this.advance(task, scratch));
        }
        self.counters.bytes_written.add(written as u64);
        self.with_buffers(|this, scratch| {
            scratch.output.extend_from_slice(replies);
            scratch.kept.keep_unsent(&mut scratch.output, written);
            this.advance(task, scratch)
        })
    }
}

impl<S: Socket> Connection<'_, S> {
    /// Runs `work` with the thread's buffers and the connection's own.
    #[inline(always)]
    fn with_buffers(
        &mut self,
        work: impl FnOnce(&mut Self, &mut Buffers) -> Poll<io::Result<ConnectionEnd>>,
    ) -> Poll<ConnectionEnd> {
        let mut scratch = Buffers::lend();
        let polled = if self.take_back(&mut scratch) {
            work(self, &mut scratch)
        } else {
            Poll::Ready(Ok(ConnectionEnd::Closed))
        };
        self.leave(&mut scratch);
        scratch.give_back();
        polled.map(|end| end.unwrap_or_else(ConnectionEnd::Broken))
    }

    /// Takes back the buffers that the connection stored before it waited. Returns `false` if they were dropped
    /// to free memory.
    #[inline(always)]
    fn take_back(&self, scratch: &mut Buffers) -> bool {
        if !self.is_kept {
            return true;
        }
        let kept = ConnectionMemory::take_back(&self.client);
        let is_here = kept.is_some();
        scratch.kept = kept.unwrap_or_default();
        is_here
    }

    /// Stores the connection's partial request and unsent replies before it waits for the socket.
    #[inline(always)]
    fn leave(&mut self, scratch: &mut Buffers) {
        if scratch.kept.allocated_bytes() > 0 || self.is_kept {
            self.park(scratch);
        }
    }

    #[cold]
    fn park(&mut self, scratch: &mut Buffers) {
        let mut kept = std::mem::take(&mut scratch.kept);
        let has_room = self
            .reservation
            .as_ref()
            .is_some_and(|own| own.ticket.is_admitted());
        if !has_room && (kept.rest.is_long() || self.node.connection_memory.is_short()) {
            kept.rest.shrink();
        }
        self.is_kept = kept.allocated_bytes() > 0;
        self.node.hold_for(&self.client, self.is_kept.then_some(kept));
    }

    /// Reads, executes and writes until the connection must wait. Data that it still needs is left only in
    /// `scratch.kept`.
    fn advance(
        &mut self,
        task: &mut task::Context<'_>,
        scratch: &mut Buffers,
    ) -> Poll<io::Result<ConnectionEnd>> {
        loop {
            if !scratch.kept.unsent.is_empty() {
                ready!(self.send_unsent(task, &mut scratch.kept))?;
            }
            if scratch.kept.long.is_some() {
                ready!(self.send_long(task, scratch))?;
            }
            ready!(self.drain_socket(task))?;
            if self.reservation.as_ref().is_some_and(|own| own.is_used) {
                self.reservation = None;
            }
            match self.doing {
                AfterFlush::Reading => {
                    if ready!(self.read(task, scratch))? == 0 {
                        return Poll::Ready(Ok(ConnectionEnd::Closed));
                    }
                }
                AfterFlush::Draining => match self.read(task, scratch)? {
                    Poll::Ready(0) => return Poll::Ready(Ok(ConnectionEnd::Closed)),
                    Poll::Ready(_) => {}
                    Poll::Pending if self.last_polls == 0 => {
                        self.doing = AfterFlush::Closing(CloseCause::Asked);
                        continue;
                    }
                    Poll::Pending => {
                        self.last_polls -= 1;
                        return self.end_burst(task);
                    }
                },
                AfterFlush::Serving if self.burst_requests >= self.node.config.requests_per_turn => {
                    // Yield, so that a client that never stops sending cannot starve other connections.
                    self.counters.conn_yields.add(1);
                    return self.end_burst(task);
                }
                AfterFlush::Serving if self.node.connection_memory.is_short() => {
                    ready!(self.await_socket_room(task, scratch))?;
                }
                AfterFlush::Serving => {}
                AfterFlush::Uploading => {
                    if !ready!(self.read_upload(task, scratch))? {
                        return Poll::Ready(Ok(ConnectionEnd::Closed));
                    }
                }
                AfterFlush::AwaitingMemory => {
                    self.doing = AfterFlush::Serving;
                    return self.await_memory(task);
                }
                AfterFlush::Fetching => {
                    ready!(self.fetch(task));
                }
                AfterFlush::Feeding => {
                    if let Some(end) = ready!(self.go_on_feeding(task, scratch))? {
                        return Poll::Ready(Ok(end));
                    }
                    continue;
                }
                AfterFlush::Closing(why) => {
                    // Send FIN after the replies. Ignore errors: the client may be gone.
                    let _gone_already = ready!(Pin::new(&mut self.stream).poll_shutdown(task));
                    return Poll::Ready(Ok(match why {
                        CloseCause::Asked => ConnectionEnd::Closed,
                        CloseCause::Lost => ConnectionEnd::HungUp,
                        CloseCause::Shutdown => ConnectionEnd::Shutdown,
                    }));
                }
            }
            self.execute(scratch);
            self.send(task, scratch)?;
        }
    }

    /// Lets other connections run first. The client must not count as idle meanwhile, or a stop would close it.
    fn end_burst<T>(&mut self, task: &task::Context<'_>) -> Poll<T> {
        self.burst_requests = 0;
        self.client.set_state(State::Reading);
        task.waker().wake_by_ref();
        Poll::Pending
    }

    /// Waits until readers may have freed memory of the store.
    #[cold]
    fn await_memory<T>(&mut self, task: &task::Context<'_>) -> Poll<T> {
        self.node.store.waits().add_writer(task.waker());
        self.node.needs_maintenance.notify_one();
        if let Some(reservation) = &self.reservation {
            reservation.ticket.note_waiting();
        }
        self.note_progress(0);
        self.burst_requests = 0;
        self.client.set_state(State::Queued);
        Poll::Pending
    }

    /// Waits until the socket can take the next replies, so that none of them stay in the node.
    #[cold]
    fn await_socket_room(&mut self, task: &mut task::Context<'_>, scratch: &Buffers) -> Poll<io::Result<()>> {
        if scratch.kept.rest.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let room = self.stream.poll_room(task);
        if room.is_pending() {
            self.burst_requests = 0;
            self.client.set_state(State::Writing);
        }
        room
    }

    /// Gives the socket its share of the kernel's memory, before a request or reply of `bytes`.
    #[inline]
    fn fit_socket(&mut self, bytes: usize) {
        if bytes > SOCKET_BYTES_MIN {
            self.renew_socket_share();
        }
    }

    #[cold]
    fn renew_socket_share(&mut self) {
        let store = &self.node.store;
        let demand = match store.waits().for_uploads.lasts(store.seconds(self.node.now())) {
            true => Demand::WritersWait,
            false => Demand::Usual,
        };
        if let Some(bytes) = self
            .node
            .connection_memory
            .sockets
            .renew(&mut self.socket_share, demand)
        {
            self.stream.limit_buffers(bytes);
        }
    }

    /// Executes the requests in the input, and decides on the next step.
    #[inline(always)]
    fn execute(&mut self, scratch: &mut Buffers) {
        let served = self.serve(scratch);
        self.burst_requests += served.requests;
        if served.consumed > upload::LARGE_REQUEST_BYTES && served.requests == 1 {
            self.short_reads = upload::SHORT_READS;
        }
        if let Some(reservation) = &mut self.reservation {
            reservation.is_used |= served.consumed > 0 || !scratch.output.is_empty();
        }
        let mut additional = 0;
        self.doing = match served.next {
            Next::Read { additional: more } if more > upload::MISSING_BYTES_MIN => {
                additional = more;
                self.begin_upload(scratch, more)
            }
            Next::Read { additional: more } => {
                additional = more;
                AfterFlush::Reading
            }
            Next::Again => {
                if scratch.output.len() > REPLIES_HIGH_BYTES {
                    // Large replies cost as much as many small requests, so they use up the connection's
                    // turn.
                    self.burst_requests = self.node.config.requests_per_turn;
                }
                AfterFlush::Serving
            }
            Next::Fetch => AfterFlush::Fetching,
            Next::AwaitMemory => AfterFlush::AwaitingMemory,
            Next::Close => AfterFlush::Closing(CloseCause::Asked),
            Next::HangUp => AfterFlush::Closing(CloseCause::Lost),
            Next::Shutdown => AfterFlush::Closing(CloseCause::Shutdown),
            Next::ReplyStream(order) => self.begin_feed(order, &mut scratch.output),
        };
        if scratch.replies.may_have_borrowed() {
            self.keep_long_reply(scratch);
        }
        scratch.keep_rest(additional);
        if self.doing == AfterFlush::Reading {
            if self.burst_requests >= self.node.config.requests_per_turn {
                self.doing = AfterFlush::Serving;
            } else if scratch.kept.rest.is_empty() && self.node.is_draining() {
                self.doing = AfterFlush::Draining;
            }
        }
    }

    /// Returns `Ready` when the connection has room for a buffer of `bytes`.
    fn reserve(&mut self, task: &task::Context<'_>, bytes: usize) -> Poll<()> {
        let reservation = self.reservation.get_or_insert_with(|| {
            self.node.needs_maintenance.notify_one();
            Box::new(Reservation {
                ticket: self
                    .node
                    .connection_memory
                    .room
                    .reserve(self.client.number(), bytes),
                is_used: false,
            })
        });
        if reservation.ticket.poll_admitted(task.waker()).is_pending() {
            self.burst_requests = 0;
            self.client.set_state(State::Queued);
            return Poll::Pending;
        }
        if self.client.state() == State::Queued {
            self.note_progress(0);
            self.client.set_state(State::Reading);
        }
        Poll::Ready(())
    }

    /// Reads from the socket. A long partial request continues in the connection's own buffer `rest`.
    /// Otherwise all input goes to the thread's buffer.
    fn read(&mut self, task: &mut task::Context<'_>, scratch: &mut Buffers) -> Poll<io::Result<usize>> {
        let rest = &mut scratch.kept.rest;
        let input = &mut scratch.input;
        let is_short = self.node.connection_memory.is_short();
        if rest.len() > REST_COPY_BYTES || is_short && rest.len() == REST_COPY_BYTES {
            return self.read_long(task, scratch);
        }
        let reads_little = is_short || self.short_reads > 0 && rest.is_empty();
        if !rest.is_empty() {
            input.append(rest.pending());
        }
        // The buffer can have no free space, for example when the thread's buffer has just become this
        // client's `rest`. A read of zero bytes would look like the end of the stream.
        if input.room().is_empty() {
            input.make_room(READ_BYTES);
        }
        let mut room = input.room();
        if reads_little && room.len() > SMALL_STEP_BYTES {
            room = &mut room[..SMALL_STEP_BYTES];
        }
        let Poll::Ready(read) = self.stream.poll_receive(task, room) else {
            self.burst_requests = 0;
            self.client.set_state(if scratch.kept.rest.is_empty() {
                State::Idle
            } else {
                State::Reading
            });
            scratch.input.clear();
            return Poll::Pending;
        };
        let read = read?;
        input.filled(read);
        self.is_bulky = input.len() >= ROUND_READ_BYTES;
        self.counters.bytes_read.add(read as u64);
        if !scratch.kept.rest.is_empty() {
            // The read before has ended within a request, and not within a large value.
            self.short_reads = self.short_reads.saturating_sub(self.upload.is_none().into());
            scratch.kept.rest = OwnInput::default();
        }
        Poll::Ready(Ok(read))
    }

    /// Reads more of a long request, once there is room for all of it.
    #[cold]
    fn read_long(&mut self, task: &mut task::Context<'_>, scratch: &mut Buffers) -> Poll<io::Result<usize>> {
        let rest = &mut scratch.kept.rest;
        let missing = scratch.kept.missing_bytes;
        self.short_reads = self.short_reads.saturating_sub(1);
        let memory = &self.node.connection_memory;
        let least = missing + SMALL_STEP_BYTES;
        let wanted = least.max(READ_BYTES);
        ready!(self.reserve(task, rest.len() + wanted));
        if rest.room().len() < wanted {
            rest.compact();
        }
        if rest.room().len() < least
            && let Some(former) = rest.grow(rest.len() + wanted, &memory.long_buffers)?
            && former.allocated_bytes() > scratch.input.allocated_bytes()
        {
            // The thread gets back the buffer that the request began in.
            scratch.input = former;
        }
        // Leave most of the next request in the socket, because it may have to wait.
        let bytes_max = if memory.is_short() { least } else { wanted };
        let len = rest.room().len().min(bytes_max);
        let room = &mut rest.room()[..len];
        let Poll::Ready(read) = self.stream.poll_receive(task, room) else {
            self.burst_requests = 0;
            self.client.set_state(State::Reading);
            return Poll::Pending;
        };
        let read = read?;
        rest.filled(read);
        self.is_bulky = true;
        self.counters.bytes_read.add(read as u64);
        self.note_progress(read);
        Poll::Ready(Ok(read))
    }

    /// Executes the complete requests in the input.
    #[inline(always)]
    fn serve(&mut self, scratch: &mut Buffers) -> ServeOutcome {
        if self.upload.is_some() {
            return self.serve_upload(scratch);
        }
        // Take no latency sample right after a flash read. A sample executes only one request, so the items
        // of the other requests would be read from flash again.
        scratch.until_sample -= u16::from(self.doing != AfterFlush::Fetching);
        if scratch.until_sample == 0 {
            return self.serve_timed(scratch);
        }
        self.serve_up_to(self.node.config.requests_per_turn, None, scratch)
    }

    /// Executes only the first of the pipelined requests, so that its latency can be sampled.
    #[cold]
    fn serve_timed(&mut self, scratch: &mut Buffers) -> ServeOutcome {
        let (batches, since) = scratch.last_sample;
        scratch.until_sample = batches_until_sample(batches, since.elapsed());
        let kind = Kind::of(scratch.pending());
        let watch = Stopwatch::start();
        scratch.last_sample = (scratch.until_sample, watch);
        let served = self.serve_up_to(1, None, scratch);
        if served.requests == 1 {
            self.latency.note(kind, watch.elapsed());
        }
        served
    }

    /// Executes up to `requests_max` requests and removes them from the input.
    #[inline(always)]
    fn serve_up_to(
        &mut self,
        requests_max: usize,
        upload: Option<&Upload<'_>>,
        scratch: &mut Buffers,
    ) -> ServeOutcome {
        let Buffers {
            input,
            output,
            kept: ParkedBuffers { rest, .. },
            rng,
            replies,
            ..
        } = scratch;
        // Items from flash have their room already. Those that are not answered now would be read again.
        let is_short = self.node.connection_memory.is_short() && self.doing != AfterFlush::Fetching;
        replies.is_encrypted = self.stream.is_encrypted();
        replies.set(if is_short {
            REPLIES_LOW_BYTES
        } else {
            REPLIES_HIGH_BYTES
        });
        let now = self.node.now();
        let at = self.node.store.seconds(now);
        let mut cx = Context {
            node: self.node,
            counters: self.counters,
            now,
            at,
            client: self.client.number(),
            rng,
            fetches: self.fetches.as_deref(),
            replies,
            upload,
            awaits_memory: Cell::new(false),
        };
        let is_shared = rest.is_empty();
        let pending = if is_shared {
            input.pending()
        } else {
            rest.pending()
        };
        let served = self.session.serve(&mut cx, pending, requests_max, output);
        if served.requests > 0 {
            self.client.requested_at(at);
        } else {
            self.client.progressed_at(at);
        }
        if let Some(fetches) = &mut self.fetches {
            fetches.forget();
        }
        if is_shared {
            input.consume(served.consumed);
        } else {
            rest.consume(served.consumed);
        }
        served
    }

    /// Sends the buffered replies in one write. Bytes that the socket does not accept are kept in `unsent`.
    fn send(&mut self, task: &mut task::Context<'_>, scratch: &mut Buffers) -> io::Result<()> {
        let output = &mut scratch.output;
        if output.is_empty() {
            return Ok(());
        }
        self.fit_socket(output.len());
        let written = match self.stream.poll_send(task, output) {
            Poll::Ready(written) => written?,
            // The socket is full, so nothing was written. It is harmless that `send_unsent` polls it again.
            Poll::Pending => 0,
        };
        self.counters.bytes_written.add(written as u64);
        if written < output.len() {
            scratch.kept.keep_unsent(output, written);
        } else {
            output.clear();
        }
        Ok(())
    }

    fn send_unsent(
        &mut self,
        task: &mut task::Context<'_>,
        kept: &mut ParkedBuffers,
    ) -> Poll<io::Result<()>> {
        while !kept.unsent.is_empty() {
            let written = ready!(self.send_some(task, &kept.unsent))?;
            kept.unsent.advance(written);
        }
        kept.unsent = BytesMut::new();
        kept.unsent_allocated = 0;
        Poll::Ready(Ok(()))
    }

    /// Writes at least one of `bytes` and returns how many, or waits for the client to read.
    fn send_some(&mut self, task: &mut task::Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = self.stream.poll_send(task, bytes);
        self.note_write(written)
    }

    /// Records the result of a write that must make progress.
    fn note_write(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let Poll::Ready(written) = written? else {
            self.burst_requests = 0;
            self.client.set_state(State::Writing);
            return Poll::Pending;
        };
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.counters.bytes_written.add(written as u64);
        self.note_progress(written);
        Poll::Ready(Ok(written))
    }

    /// Restarts the idle timeout, because `bytes` of a long request or reply were transferred.
    fn note_progress(&self, bytes: usize) {
        if let Some(reservation) = &self.reservation {
            reservation.ticket.note_transfer(bytes);
        }
        self.client
            .progressed_at(self.node.store.seconds(self.node.now()));
    }

    /// Reads the items that the current requests need from flash.
    #[cold]
    fn fetch(&mut self, task: &mut task::Context<'_>) -> Poll<()> {
        let wanted_bytes = self.fetches.as_deref().map_or(0, Fetches::wanted_bytes);
        if wanted_bytes > UNRESERVED_FETCH_BYTES {
            ready!(self.reserve(task, wanted_bytes));
        }
        let (Some(fetches), Some(drives)) = (&mut self.fetches, &self.node.flash) else {
            return Poll::Ready(());
        };
        let fetched = fetches.poll(drives, task);
        if fetched.is_pending() {
            self.burst_requests = 0;
        }
        fetched
    }

    /// Starts a streaming reply.
    #[cold]
    fn begin_feed(&mut self, order: StreamRequest, out: &mut BytesMut) -> AfterFlush {
        let Some(feed) = self.session.begin_stream(order, self.node, out) else {
            return AfterFlush::Serving;
        };
        if feed.is_endless() {
            self.client.set_state(State::Watching);
        }
        self.feed = Some(Box::new(feed));
        AfterFlush::Feeding
    }

    /// Sends the next piece of a streaming reply, then yields to other connections. Returns `Some` if the
    /// client disconnected.
    #[cold]
    fn go_on_feeding(
        &mut self,
        task: &mut task::Context<'_>,
        scratch: &mut Buffers,
    ) -> Poll<io::Result<Option<ConnectionEnd>>> {
        let Some(feed) = self.feed.as_deref_mut() else {
            self.doing = AfterFlush::Serving;
            return Poll::Ready(Ok(None));
        };
        let fed = feed.go_on(self.node, &mut scratch.output, task.waker());
        let is_endless = feed.is_endless();
        self.send(task, scratch)?;
        self.note_progress(0);
        match fed {
            StreamProgress::More => {
                // A task that wakes itself would run 61 times before Tokio looks at the sockets of the others.
                let _pending = std::pin::pin!(tokio::task::yield_now()).poll(task);
                if is_endless {
                    self.client.set_state(State::Watching);
                }
                Poll::Pending
            }
            StreamProgress::Soon => {
                self.burst_requests = 0;
                Poll::Pending
            }
            StreamProgress::Later => {
                // Discard input from a watching client. Only the end of the stream matters.
                let said = ready!(self.stream.poll_receive(task, scratch.input.room()))?;
                Poll::Ready(Ok((said == 0).then_some(ConnectionEnd::Closed)))
            }
            StreamProgress::Done => {
                self.feed = None;
                self.doing = AfterFlush::Serving;
                Poll::Ready(Ok(None))
            }
        }
    }

    /// Flushes the socket's own buffer. Only TLS sockets have one.
    #[inline]
    fn drain_socket(&mut self, task: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        let drained = self.stream.poll_drain(task);
        if drained.is_pending() {
            self.burst_requests = 0;
            self.client.set_state(State::Writing);
        }
        drained
    }
}

/// The per-thread buffers that a connection borrows while it runs.
struct Buffers {
    input: Input,
    output: BytesMut,
    /// The connection's own partial request and unsent replies.
    kept: ParkedBuffers,
    replies: ReplyLimit,
    rng: SmallRng,
    /// Number of request batches to serve before the next one whose latency is measured.
    until_sample: u16,
    /// The number of request batches between the last latency sample and the next, and a stopwatch started at
    /// the last sample.
    last_sample: (u16, Stopwatch),
}

thread_local! {
    /// The thread's reusable buffers. Only one set is kept, and any extra set is freed.
    static SPARE: Cell<Option<Box<Buffers>>> = const { Cell::new(None) };
}

impl Buffers {
    /// Takes the thread's reusable buffers, or allocates new ones.
    #[inline(always)]
    fn lend() -> Box<Self> {
        SPARE.take().unwrap_or_else(|| {
            Box::new(Self {
                input: Input::with_room(READ_BYTES),
                output: BytesMut::with_capacity(READ_BYTES),
                kept: ParkedBuffers::default(),
                replies: ReplyLimit::default(),
                rng: SmallRng::from_rng(&mut rand::rng()),
                until_sample: 1,
                last_sample: (1, Stopwatch::start()),
            })
        })
    }

    /// The next input to execute.
    fn pending(&self) -> &[u8] {
        if self.kept.rest.is_empty() {
            self.input.pending()
        } else {
            self.kept.rest.pending()
        }
    }

    /// Moves unprocessed input into the connection's own buffer, and notes that its last request lacks
    /// `additional` bytes.
    #[inline]
    fn keep_rest(&mut self, additional: usize) {
        // Fast path: usually all input has been consumed.
        if !self.input.is_empty() || self.kept.rest.allocated_bytes() > 0 {
            self.keep_some(additional);
        }
    }

    #[cold]
    fn keep_some(&mut self, additional: usize) {
        let input = &mut self.input;
        let rest = &mut self.kept.rest;
        if rest.is_empty() {
            if input.is_empty() {
                // The request that needed its own buffer has been served, so free that buffer.
                *rest = OwnInput::default();
                return;
            }
            *rest = if input.len() <= REST_COPY_BYTES {
                OwnInput::copy_of(input.pending())
            } else {
                std::mem::take(input).into()
            };
            input.clear();
        }
        self.kept.missing_bytes = additional;
    }

    #[inline(always)]
    fn give_back(mut self: Box<Self>) {
        self.input.clear();
        self.output.clear();
        if self.output.capacity() < READ_BYTES || self.output.capacity() > WRITE_KEEP_BYTES {
            self.output = BytesMut::with_capacity(READ_BYTES);
        }
        if self.input.allocated_bytes() < READ_BYTES {
            self.input = Input::with_room(READ_BYTES);
        }
        SPARE.set(Some(self));
    }
}

#[cfg(test)]
mod tests;

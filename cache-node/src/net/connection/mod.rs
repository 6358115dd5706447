//! One client and its socket: read, serve everything complete, write once, wait. The decisions are `Session`'s.
//!
//! Buffers belong to the thread and are lent for the length of a batch, so that a silent client holds none. Of a client
//! that sent half a request the node keeps that half; of one that does not take its replies it keeps those, and reads
//! nothing more.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{self, Poll, ready};

use bytes::{Buf, BytesMut};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::socket::Socket;
use crate::clients::{Client, CloseReason, ConnectionMemory, Input, Kept, State};
use crate::clock::Stopwatch;
use crate::counters::Counters;
use crate::execute::Context;
use crate::fetches::Fetches;
use crate::latency::{Kind, Latency, batches_until_sample};
use crate::node::Node;
use crate::session::stream::{ReplyStream, StreamProgress, StreamRequest};
use crate::session::{Next, REPLIES_HIGH_BYTES, ServeOutcome, Session};

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum ConnectionEnd {
    /// The client left, or asked us to close.
    Closed,
    /// The client could not be followed.
    HungUp,
    /// The client asked the node to stop.
    Shutdown,
    /// The socket failed.
    Broken(io::Error),
}

/// A connection, served to its end by being awaited. `worker` is the index of the thread that does it.
pub(crate) fn serve<'n, S>(stream: S, node: &'n Node, worker: usize, client: &'n Client) -> Connection<'n, S>
where
    S: Socket,
{
    Connection {
        stream,
        node,
        counters: &node.workers[worker].counters,
        client,
        latency: &node.workers[worker].latency,
        session: Session::default(),
        feed: None,
        is_kept: false,
        doing: AfterFlush::Reading,
        turn_requests: 0,
        fetches: node.flash.as_ref().map(|_flash| Box::default()),
    }
}

/// Bytes read at once: the whole of a deep pipeline.
const READ_BYTES: usize = 64 << 10;
/// Half a request up to this size is copied aside when its client falls silent; a longer one keeps its buffer.
const REST_COPY_BYTES: usize = 4 << 10;
/// A reply buffer that grew beyond this is given back to the allocator.
const WRITE_KEEP_BYTES: usize = 512 << 10;
/// The most a buffer grows before the bytes for it have come, whatever length the client announced.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// One client being served. A future written by hand: everything from one wait to the next happens in one call with
/// one set of borrowed buffers, and while it waits it is nothing but these fields.
///
/// ```text
///            bytes come            replies ready          all taken
/// Reading ───────────────▶ serve ───────────────▶ write ───────────▶ Reading, Serving (more is here) or Closing
///                                                   │ client does not read: `unsent` waits, nothing else happens
/// ```
pub(crate) struct Connection<'n, S: Socket> {
    stream: S,
    node: &'n Node,
    counters: &'n Counters,
    client: &'n Client,
    latency: &'n Latency,
    session: Session,
    /// A reply that takes its time.
    feed: Option<Box<ReplyStream<'n>>>,
    /// Whether the node keeps something of it while it waits.
    is_kept: bool,
    doing: AfterFlush,
    /// Requests served since the last wait.
    turn_requests: usize,
    /// Items that it waits for, if the node has a flash tier.
    fetches: Option<Box<Fetches>>,
}

impl<S: Socket> Drop for Connection<'_, S> {
    fn drop(&mut self) {
        if self.client.close_reason() == CloseReason::Memory {
            self.stream.forget_unsent();
        }
        if self.is_kept {
            self.node.hold_for(self.client, None);
        }
    }
}

/// What comes next once all replies are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AfterFlush {
    /// Wait for bytes.
    Reading,
    /// Serve what is here already.
    Serving,
    /// Wait for items on flash, then serve what is here.
    Fetching,
    /// Send the next piece of the feed.
    Feeding,
    /// Close for this reason.
    Closing(CloseCause),
}

/// Why a connection is closed by us.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseCause {
    /// The client asked for it, or the node is stopping.
    Asked,
    /// It could not be followed.
    Lost,
    /// It wants the whole node to stop.
    Shutdown,
}

impl<S: Socket> Future for Connection<'_, S> {
    type Output = ConnectionEnd;

    fn poll(self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<ConnectionEnd> {
        let this = self.get_mut();
        let mut scratch = Buffers::lend();
        let polled = if this.take_back(&mut scratch) {
            this.advance(task, &mut scratch)
        } else {
            Poll::Ready(Ok(ConnectionEnd::Closed))
        };
        this.leave(&mut scratch);
        scratch.give_back();
        polled.map(|end| end.unwrap_or_else(ConnectionEnd::Broken))
    }
}

impl<S: Socket> Connection<'_, S> {
    /// Takes back what the node kept meanwhile. `false`: others needed the room.
    #[inline]
    fn take_back(&self, scratch: &mut Buffers) -> bool {
        if !self.is_kept {
            return true;
        }
        let kept = ConnectionMemory::take_back(self.client);
        let is_here = kept.is_some();
        scratch.kept = kept.unwrap_or_default();
        is_here
    }

    /// Leaves with the node what is needed after the wait.
    #[inline]
    fn leave(&mut self, scratch: &mut Buffers) {
        let holds = scratch.kept.allocated_bytes() > 0;
        if holds || self.is_kept {
            let kept = std::mem::take(&mut scratch.kept);
            self.node.hold_for(self.client, holds.then_some(kept));
            self.is_kept = holds;
        }
    }

    /// Goes on until there is something to wait for. Leaves nothing in `scratch` that is still needed.
    fn advance(
        &mut self,
        task: &mut task::Context<'_>,
        scratch: &mut Buffers,
    ) -> Poll<io::Result<ConnectionEnd>> {
        loop {
            if !scratch.kept.unsent.is_empty() {
                ready!(self.send_unsent(task, &mut scratch.kept))?;
            }
            ready!(self.drain_socket(task))?;
            match self.doing {
                AfterFlush::Reading => {
                    if ready!(self.read(task, scratch))? == 0 {
                        return Poll::Ready(Ok(ConnectionEnd::Closed));
                    }
                }
                AfterFlush::Serving if self.turn_requests >= self.node.config.requests_per_turn => {
                    // A client that never stops sending must not keep the others waiting.
                    self.counters.conn_yields.add(1);
                    self.turn_requests = 0;
                    task.waker().wake_by_ref();
                    return Poll::Pending;
                }
                AfterFlush::Serving => {}
                AfterFlush::Fetching => {
                    ready!(self.fetch(task));
                    self.doing = AfterFlush::Serving;
                    continue;
                }
                AfterFlush::Feeding => {
                    if let Some(end) = ready!(self.go_on_feeding(task, scratch))? {
                        return Poll::Ready(Ok(end));
                    }
                    continue;
                }
                AfterFlush::Closing(why) => {
                    // The FIN follows the replies. Whether the client still hears it is its own affair.
                    let _gone_already = ready!(Pin::new(&mut self.stream).poll_shutdown(task));
                    return Poll::Ready(Ok(match why {
                        CloseCause::Asked => ConnectionEnd::Closed,
                        CloseCause::Lost => ConnectionEnd::HungUp,
                        CloseCause::Shutdown => ConnectionEnd::Shutdown,
                    }));
                }
            }
            let served = self.serve(scratch);
            self.turn_requests += served.requests;
            let mut additional = 0;
            self.doing = match served.next {
                Next::Read { additional: more } => {
                    additional = more;
                    AfterFlush::Reading
                }
                Next::Again => {
                    if scratch.output.len() > REPLIES_HIGH_BYTES {
                        // Large replies take as long as many small ones.
                        self.turn_requests = self.node.config.requests_per_turn;
                    }
                    AfterFlush::Serving
                }
                Next::Fetch => self.begin_fetch(),
                Next::Close => AfterFlush::Closing(CloseCause::Asked),
                Next::HangUp => AfterFlush::Closing(CloseCause::Lost),
                Next::Shutdown => AfterFlush::Closing(CloseCause::Shutdown),
                Next::ReplyStream(order) => self.begin_feed(order, &mut scratch.output),
            };
            scratch.keep_rest(additional);
            if self.doing == AfterFlush::Reading {
                if scratch.kept.rest.is_empty() && self.node.is_draining() {
                    self.doing = AfterFlush::Closing(CloseCause::Asked);
                } else if self.turn_requests >= self.node.config.requests_per_turn {
                    self.doing = AfterFlush::Serving;
                }
            }
            self.send(task, scratch)?;
        }
    }

    /// Waits for bytes. All input is then in `rest` if that is a long one, else in the thread's buffer.
    fn read(&mut self, task: &mut task::Context<'_>, scratch: &mut Buffers) -> Poll<io::Result<usize>> {
        let rest = &mut scratch.kept.rest;
        let in_rest = rest.len() > REST_COPY_BYTES;
        if !in_rest && !rest.is_empty() {
            scratch.input.append(rest.pending());
        }
        let input = if in_rest { rest } else { &mut scratch.input };
        // The thread's buffer may have become this client's `rest` a moment ago. Reading into no room would look like
        // the end of the stream.
        if input.room().is_empty() {
            input.make_room(READ_BYTES);
        }
        let Poll::Ready(read) = self.stream.poll_receive(task, input.room()) else {
            self.turn_requests = 0;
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
        self.counters.bytes_read.add(read as u64);
        if !in_rest && !scratch.kept.rest.is_empty() {
            scratch.kept.rest = Input::default();
        }
        Poll::Ready(Ok(read))
    }

    /// Executes what is complete in the input.
    #[inline]
    fn serve(&mut self, scratch: &mut Buffers) -> ServeOutcome {
        scratch.until_sample -= 1;
        if scratch.until_sample == 0 {
            return self.serve_timed(scratch);
        }
        self.serve_up_to(self.node.config.requests_per_turn, scratch)
    }

    /// Executes and times one request; those behind it have their turn afterwards.
    #[cold]
    fn serve_timed(&mut self, scratch: &mut Buffers) -> ServeOutcome {
        let (batches, since) = scratch.last_sample;
        scratch.until_sample = batches_until_sample(batches, since.elapsed());
        let kind = Kind::of(scratch.pending().pending());
        let watch = Stopwatch::start();
        scratch.last_sample = (scratch.until_sample, watch);
        let served = self.serve_up_to(1, scratch);
        if served.requests == 1 {
            self.latency.note(kind, watch.elapsed());
        }
        served
    }

    /// Executes at most so many requests of the input, wherever that is, and drops them from there.
    #[inline]
    fn serve_up_to(&mut self, requests_max: usize, scratch: &mut Buffers) -> ServeOutcome {
        let Buffers {
            input,
            output,
            kept: Kept { rest, .. },
            rng,
            ..
        } = scratch;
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
        };
        let input = if rest.is_empty() { input } else { rest };
        let served = self.session.serve(&mut cx, input.pending(), requests_max, output);
        if served.requests > 0 {
            self.client.requested_at(at);
        }
        if served.next != Next::Fetch
            && let Some(fetches) = &mut self.fetches
        {
            fetches.forget();
        }
        input.consume(served.consumed);
        served
    }

    /// Sends the replies in one write; what the client does not take waits in `unsent`.
    fn send(&mut self, task: &mut task::Context<'_>, scratch: &mut Buffers) -> io::Result<()> {
        let output = &mut scratch.output;
        if output.is_empty() {
            return Ok(());
        }
        let written = match self.stream.poll_send(task, output) {
            Poll::Ready(written) => written?,
            // It asked to be woken; asking again in `send_unsent` does no harm.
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

    fn send_unsent(&mut self, task: &mut task::Context<'_>, kept: &mut Kept) -> Poll<io::Result<()>> {
        while !kept.unsent.is_empty() {
            let written = self.stream.poll_send(task, &kept.unsent);
            if written.is_pending() {
                self.turn_requests = 0;
                self.client.set_state(State::Writing);
            }
            let written = ready!(written)?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.counters.bytes_written.add(written as u64);
            kept.unsent.advance(written);
        }
        (kept.unsent, kept.unsent_allocated) = (BytesMut::new(), 0);
        Poll::Ready(Ok(()))
    }

    /// Starts to read items from flash.
    #[cold]
    fn begin_fetch(&mut self) -> AfterFlush {
        if let (Some(fetches), Some(flash)) = (&mut self.fetches, &self.node.flash) {
            let store = &self.node.store;
            fetches.begin(store, store.seconds(self.node.now()), flash);
        }
        AfterFlush::Fetching
    }

    /// Waits until the items are in memory.
    #[cold]
    fn fetch(&mut self, task: &mut task::Context<'_>) -> Poll<()> {
        let Some(fetches) = &mut self.fetches else {
            return Poll::Ready(());
        };
        let store = &self.node.store;
        let fetched = fetches.poll(store, store.seconds(self.node.now()), task);
        if fetched.is_pending() {
            self.turn_requests = 0;
        }
        fetched
    }

    /// Begins a reply that takes its time.
    #[cold]
    fn begin_feed(&mut self, order: StreamRequest, out: &mut BytesMut) -> AfterFlush {
        let Some(feed) = ReplyStream::begin(order, self.node, out) else {
            return AfterFlush::Serving;
        };
        if feed.is_endless() {
            self.client.set_state(State::Watching);
        }
        self.feed = Some(Box::new(feed));
        AfterFlush::Feeding
    }

    /// Sends one more piece, all before it being sent, and lets the others have a turn. `Some` if the client left.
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
        let (fed, is_endless) = (
            feed.go_on(self.node, &mut scratch.output, task.waker()),
            feed.is_endless(),
        );
        self.send(task, scratch)?;
        match fed {
            StreamProgress::More => {
                task.waker().wake_by_ref();
                if is_endless {
                    self.client.set_state(State::Watching);
                }
                Poll::Pending
            }
            StreamProgress::Soon => {
                self.turn_requests = 0;
                Poll::Pending
            }
            StreamProgress::Later => {
                // Whatever a watching client says, only its end matters.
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

    /// Waits until the socket holds none of our replies any more. Only one that encrypts ever does.
    #[inline]
    fn drain_socket(&mut self, task: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        let drained = self.stream.poll_drain(task);
        if drained.is_pending() {
            self.turn_requests = 0;
            self.client.set_state(State::Writing);
        }
        drained
    }
}

/// What a thread lends to the connection it is serving.
struct Buffers {
    input: Input,
    output: BytesMut,
    /// What the connection itself keeps.
    kept: Kept,
    rng: SmallRng,
    /// Batches until one is timed.
    until_sample: u16,
    /// What that was set to at the last sample, and the time since.
    last_sample: (u16, Stopwatch),
}

thread_local! {
    /// One set of buffers per thread is enough while clients take their replies; a second one, lent while somebody
    /// makes us wait, is freed when it comes back.
    static SPARE: Cell<Option<Box<Buffers>>> = const { Cell::new(None) };
}

impl Buffers {
    /// Empty buffers with room to read into.
    #[inline]
    fn lend() -> Box<Self> {
        SPARE.take().unwrap_or_else(|| {
            Box::new(Self {
                input: Input::with_room(READ_BYTES),
                output: BytesMut::with_capacity(READ_BYTES),
                kept: Kept::default(),
                rng: SmallRng::from_rng(&mut rand::rng()),
                until_sample: 1,
                last_sample: (1, Stopwatch::start()),
            })
        })
    }

    /// Where the input is that is served next.
    fn pending(&self) -> &Input {
        if self.kept.rest.is_empty() {
            &self.input
        } else {
            &self.kept.rest
        }
    }

    /// Puts aside what is left of the input, with room for the `additional` bytes expected.
    #[inline]
    fn keep_rest(&mut self, additional: usize) {
        // Nearly always all is served.
        if !self.input.is_empty() || self.kept.rest.allocated_bytes() > 0 {
            self.keep_some(additional);
        }
    }

    #[cold]
    fn keep_some(&mut self, additional: usize) {
        let (input, rest) = (&mut self.input, &mut self.kept.rest);
        if rest.is_empty() {
            if input.is_empty() {
                // A request that had its own buffer is served: do not hold its memory.
                *rest = Input::default();
                return;
            }
            *rest = if input.len() <= REST_COPY_BYTES {
                Input::copy_of(input.pending())
            } else {
                std::mem::take(input)
            };
            input.clear();
        }
        if rest.len() > REST_COPY_BYTES {
            // Doubling at most: a length is only an announcement until its bytes come.
            let ahead = rest.len().clamp(READ_BYTES, READ_AHEAD_BYTES);
            rest.make_room(additional.clamp(READ_BYTES, ahead));
        }
    }

    #[inline]
    fn give_back(mut self: Box<Self>) {
        self.input.clear();
        self.output.clear();
        if self.output.capacity() < READ_BYTES || self.output.capacity() > WRITE_KEEP_BYTES {
            self.output = BytesMut::with_capacity(READ_BYTES);
        }
        if self.input.allocated_bytes() == 0 {
            self.input = Input::with_room(READ_BYTES);
        }
        SPARE.set(Some(self));
    }
}

#[cfg(test)]
mod tests;

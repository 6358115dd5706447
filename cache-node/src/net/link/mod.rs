//! A connection from a thread of the same process, which runs the server's side of it too. No other thread wakes, and
//! the kernel is not involved.
//!
//! ```text
//!  caller ──write──▶ requests ──▶ connection::serve ──▶ replies ──read──▶ caller
//!                                  polled by each read
//! ```
//!
//! A write only appends, so a caller must read after it has written, as one that expects a reply does anyway.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::{self, ConnectionEnd};
use super::socket::Socket;
use crate::clients::{Client, CloseReason, Peer};
use crate::node::Node;
use crate::watch::Event;

/// With this many unread bytes, a direction acts as a full socket.
const REQUEST_BYTES_MAX: usize = 64 << 10;
const REPLY_BYTES_MAX: usize = 256 << 10;
/// How often a stop checks whether the callers have dropped their links.
const CLOSE_CHECK_EVERY: Duration = Duration::from_millis(1);

#[derive(Default)]
struct Pipe {
    requests: BytesMut,
    replies: BytesMut,
    /// Whether a write of each side has found no room, and nothing has been read since.
    caller_waits: bool,
    server_waits: bool,
    /// Set when the server has ordered the connection to close, which any thread may do.
    is_ended: bool,
    caller: Option<Waker>,
}

/// The caller's end of the connection. Dropping it discards the requests that have not been executed.
pub struct Link {
    pipe: Arc<Mutex<Pipe>>,
    /// `None` once the server has closed the connection.
    server: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Link {
    /// Connects the thread with the number `caller`. Returns `None` if the node has no counters for it, or is stopping.
    pub(crate) fn open(node: &Arc<Node>, caller: usize) -> Option<Self> {
        let worker = node.config.threads + caller;
        if worker >= node.workers.len() {
            return None;
        }
        let pipe = Arc::<Mutex<Pipe>>::default();
        let seat = Seat::take(node, worker, &pipe);
        // A stop that begins after this check finds the seat.
        if node.is_draining() {
            return None;
        }
        let socket = ServerEnd(Arc::clone(&pipe));
        let server = async move {
            let end = connection::serve(socket, &seat.node, seat.worker, &seat.client).await;
            if matches!(end, ConnectionEnd::HungUp | ConnectionEnd::Broken(_)) {
                seat.client.set_close_reason(CloseReason::Error);
            }
        };
        Some(Self {
            pipe,
            server: Some(Box::pin(server)),
        })
    }

    /// Lets the server execute requests until it must wait.
    fn run_server(&mut self, task: &mut Context<'_>) {
        let is_ended = {
            let mut pipe = self.pipe.lock();
            if !pipe
                .caller
                .as_ref()
                .is_some_and(|known| known.will_wake(task.waker()))
            {
                pipe.caller = Some(task.waker().clone());
            }
            pipe.is_ended
        };
        if let Some(server) = &mut self.server
            && (is_ended || server.as_mut().poll(task).is_ready())
        {
            self.server = None;
        }
    }
}

impl AsyncRead for Link {
    /// After a read that does not fill `room`, the task is woken when another one is due, as after `Pending`.
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.run_server(task);
        let mut pipe = self.pipe.lock();
        let len = move_into(&mut pipe.replies, room);
        let is_closed = self.server.is_none();
        let can_write = pipe.requests.len() < REQUEST_BYTES_MAX && std::mem::take(&mut pipe.caller_waits);
        let can_read = len > 0 && (is_closed || std::mem::take(&mut pipe.server_waits));
        if can_write || can_read {
            task.waker().wake_by_ref();
        }
        if len > 0 || is_closed {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }
}

impl AsyncWrite for Link {
    fn poll_write(self: Pin<&mut Self>, _task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.server.is_none() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let pipe = &mut *self.pipe.lock();
        append(
            &mut pipe.requests,
            bytes,
            REQUEST_BYTES_MAX,
            &mut pipe.caller_waits,
        )
    }

    fn poll_flush(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Moves as many bytes as fit, and returns their number.
fn move_into(buffer: &mut BytesMut, room: &mut ReadBuf<'_>) -> usize {
    let len = buffer.len().min(room.remaining());
    room.put_slice(&buffer[..len]);
    if len == buffer.len() {
        // The next bytes use the same memory, which is still in the CPU's cache.
        buffer.clear();
    } else {
        buffer.advance(len);
    }
    len
}

fn append(
    buffer: &mut BytesMut,
    bytes: &[u8],
    bytes_max: usize,
    waits: &mut bool,
) -> Poll<io::Result<usize>> {
    let len = bytes.len().min(bytes_max - buffer.len());
    *waits |= len < bytes.len();
    if len == 0 && !bytes.is_empty() {
        return Poll::Pending;
    }
    buffer.extend_from_slice(&bytes[..len]);
    Poll::Ready(Ok(len))
}

/// The server's end. It needs no waker, because the caller's next read polls the server again.
struct ServerEnd(Arc<Mutex<Pipe>>);

impl Socket for ServerEnd {}

impl AsyncRead for ServerEnd {
    fn poll_read(
        self: Pin<&mut Self>,
        _task: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match move_into(&mut self.0.lock().requests, room) {
            0 => Poll::Pending,
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for ServerEnd {
    fn poll_write(self: Pin<&mut Self>, _task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let pipe = &mut *self.0.lock();
        append(&mut pipe.replies, bytes, REPLY_BYTES_MAX, &mut pipe.server_waits)
    }

    fn poll_flush(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A link's entry among the node's clients. It does not count against the limit of connections.
struct Seat {
    node: Arc<Node>,
    worker: usize,
    client: Arc<Client>,
}

impl Seat {
    fn take(node: &Arc<Node>, worker: usize, pipe: &Arc<Mutex<Pipe>>) -> Self {
        let now = node.store.seconds(node.now());
        let client = Arc::new(Client::new(Peer::Local, next_number(), now));
        let pipe = Arc::clone(pipe);
        // The order may come from inside a read of this very link, so it only leaves a note.
        let end = move || {
            let mut pipe = pipe.lock();
            pipe.is_ended = true;
            if let Some(caller) = &pipe.caller {
                caller.wake_by_ref();
            }
        };
        client.set_slot(
            node.workers[worker]
                .clients
                .insert(Arc::clone(&client), Box::new(end)),
        );
        node.watchers.publish(&Event::Opened(&client));
        Self {
            node: Arc::clone(node),
            worker,
            client,
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let event = Event::Closed(&self.client, self.client.close_reason());
        self.node.watchers.publish(&event);
        self.node.workers[self.worker].clients.remove(self.client.slot());
    }
}

/// Other clients are numbered by their file descriptors, so links take the negative numbers.
fn next_number() -> i32 {
    static OPENED: AtomicU32 = AtomicU32::new(0);
    -1 - (OPENED.fetch_add(1, Ordering::Relaxed) % i32::MAX.cast_unsigned()).cast_signed()
}

/// Closes the router's in-process connections at shutdown, and waits until they have ended.
/// The memory image is saved next, and no request may change the store during that.
pub(super) async fn close_all(node: &Node) {
    for worker in &node.workers[node.config.threads..] {
        while worker.clients.end(CloseReason::Shutdown, |_any| true) > 0 {
            tokio::time::sleep(CLOSE_CHECK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests;

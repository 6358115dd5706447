//! A simulated member's call to its own server. It takes no time, and no fault of the network touches it.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use bytes::BytesMut;
use cache_node::simulated::{Connection, Served};
use servers::stream::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::cache_server::Running;
use proxy::upstream::own_server::OwnServer;

thread_local! {
    /// The servers of the members that have started. A link must be `Send`, so it can keep only a position in this list.
    static SERVERS: RefCell<Vec<Weak<Running>>> = RefCell::default();
}

/// The server that will run at `address`, in the process that is starting.
#[derive(Clone, Copy)]
pub(super) struct Neighbour {
    address: SocketAddr,
    place: usize,
}

impl Neighbour {
    pub(super) fn new(address: SocketAddr) -> Self {
        SERVERS.with_borrow_mut(|servers| {
            servers.push(Weak::new());
            Self {
                address,
                place: servers.len() - 1,
            }
        })
    }

    pub(super) fn note_start(self, server: &Rc<Running>) {
        SERVERS.with_borrow_mut(|servers| servers[self.place] = Rc::downgrade(server));
    }

    fn server(self) -> Option<Rc<Running>> {
        SERVERS.with_borrow(|servers| servers[self.place].upgrade())
    }
}

impl OwnServer for Neighbour {
    fn metrics(&self) -> Option<String> {
        None
    }

    fn contents(&self) -> Option<String> {
        None
    }

    fn connect(&self, address: SocketAddr, _worker: usize) -> Option<Box<dyn Stream>> {
        if address != self.address || self.server().is_none() {
            return None;
        }
        Some(Box::new(Link {
            neighbour: *self,
            connection: Connection::default(),
            requests: BytesMut::new(),
            replies: BytesMut::new(),
            is_closed: false,
        }))
    }
}

struct Link {
    neighbour: Neighbour,
    connection: Connection,
    requests: BytesMut,
    replies: BytesMut,
    is_closed: bool,
}

impl Link {
    fn run_server(&mut self, task: &Context<'_>) {
        let Some(server) = self.neighbour.server() else {
            self.is_closed = true;
            return;
        };
        while !self.is_closed {
            match server.execute(&mut self.connection, &mut self.requests, &mut self.replies) {
                Served::More if !self.requests.is_empty() => {}
                Served::More | Served::NeedsInput => break,
                Served::Closed => self.is_closed = true,
            }
        }
        server.wake_at_next_fence(task.waker());
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.run_server(task);
        let len = self.replies.len().min(room.remaining());
        if len == 0 && !self.is_closed {
            return Poll::Pending;
        }
        room.put_slice(&self.replies.split_to(len));
        if len > 0 && self.is_closed {
            task.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.requests.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

//! A TLS session that is read and written by polling, like a plain socket.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::BytesMut;
use cluster_link::{Rest, Wire, read_records};
use tokio::io::{AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, TlsStream};

use super::Handshakes;

/// One TLS session, read and written by polling.
pub struct Session {
    state: State,
    /// Written data is still buffered in the TLS session.
    unflushed: bool,
}

enum State {
    Accepting(Box<Accept<Wire>>, Arc<Handshakes>),
    Open(Box<TlsStream<Wire>>),
    Failed,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Session")
    }
}

impl Session {
    pub fn open(stream: TlsStream<Wire>) -> Self {
        Self {
            state: State::Open(Box::new(stream)),
            unflushed: false,
        }
    }

    pub(super) fn accepting(accept: Accept<Wire>, handshakes: Arc<Handshakes>) -> Self {
        Self {
            state: State::Accepting(Box::new(accept), handshakes),
            unflushed: false,
        }
    }

    /// Completes the handshake if needed, and returns the stream.
    fn stream(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut TlsStream<Wire>>> {
        if let State::Accepting(accept, handshakes) = &mut self.state {
            let accepted = std::task::ready!(Pin::new(accept.as_mut()).poll(cx));
            handshakes.clients.of(&accepted);
            self.state = match accepted {
                Ok(stream) => State::Open(Box::new(TlsStream::Server(stream))),
                Err(error) => {
                    self.state = State::Failed;
                    return Poll::Ready(Err(error));
                }
            };
        }
        match &mut self.state {
            State::Open(stream) => Poll::Ready(Ok(stream)),
            State::Accepting(..) | State::Failed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    /// Reads all that has arrived and fits `into`.
    pub fn read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> io::Result<Rest> {
        if self.unflushed {
            // Reads and writes share a waker, so this read may have been woken for a blocked write. Flush
            // now, and ignore a failure, because there may still be data to read.
            let _failed = self.flush(cx);
        }
        match self.stream(cx)? {
            Poll::Ready(stream) => read_records(stream, cx, into),
            Poll::Pending => Ok(Rest::Awaited),
        }
    }

    /// Appends one record to `buffer` within its spare capacity.
    pub fn poll_read_buf(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        if self.unflushed {
            let _failed = self.flush(cx);
        }
        let stream = std::task::ready!(self.stream(cx))?;
        match std::task::ready!(std::pin::pin!(stream.read_buf(buffer)).poll(cx)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
            read => Poll::Ready(read),
        }
    }

    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream = std::task::ready!(self.stream(cx))?;
        Pin::new(stream).poll_write(cx, bytes)
    }

    /// Flushes buffered TLS data, as far as the socket accepts it.
    pub fn flush(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let flushed = match self.stream(cx)? {
            Poll::Ready(stream) => Pin::new(stream).poll_flush(cx),
            Poll::Pending => Poll::Pending,
        };
        self.unflushed = flushed.is_pending();
        match flushed {
            Poll::Ready(done) => done,
            Poll::Pending => Ok(()),
        }
    }

    /// Whether written data is still buffered in the TLS session.
    pub const fn holds_back(&self) -> bool {
        self.unflushed
    }

    pub fn tcp(&self) -> Option<&TcpStream> {
        match &self.state {
            State::Open(stream) => Some(stream.get_ref().0.tcp()),
            State::Accepting(..) | State::Failed => None,
        }
    }
}

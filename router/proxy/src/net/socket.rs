//! A TCP, Unix, TLS or in-process stream that is read and written by polling. It knows nothing about the protocol.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use rustix::net::{RecvFlags, SendFlags};
use servers::stream::Stream;
use servers::tls::{Rest, Session};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// A member's [connection to its own server](crate::upstream::own_server::OwnServer::connect).
pub(crate) struct Link(pub Box<dyn Stream>);

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Link")
    }
}

/// A connected socket.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<Session>),
    Local(Link),
    #[cfg(any(test, feature = "simulation"))]
    Simulated(host::simulation::Stream),
}

/// The result of one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Read {
    /// This many bytes were read, and more may be available.
    Full(usize),
    /// This many bytes were read, and the socket is now empty. The waker is registered.
    Drained(usize),
    /// The peer has closed its sending side of the connection.
    Eof,
    /// No data is available. The waker is registered.
    Pending,
}

/// The byte count of one `recv` call, or `None` if the call failed or was not made.
#[derive(Default)]
struct Received(Option<usize>);

/// Drops a result whose error can only be a plain `WouldBlock`. That owns no memory, and its destructor would cost 1 %
/// of a request.
#[inline]
const fn discard(result: io::Result<()>) {
    let _kept = std::mem::ManuallyDrop::new(result);
}

impl Received {
    /// Calls `recv` once. A short read has emptied the socket, so it is reported to the runtime as
    /// `WouldBlock`.
    ///
    /// These are raw system calls. The C library makes each call a thread cancellation point, which costs
    /// more than the rest of our work in user space.
    #[inline]
    fn take(&mut self, socket: impl AsFd, buffer: &mut [u8]) -> io::Result<()> {
        let room = buffer.len();
        let (length, _) = rustix::net::recv(socket, buffer, RecvFlags::empty())?;
        self.0 = Some(length);
        if length == 0 || length == room {
            Ok(())
        } else {
            Err(io::ErrorKind::WouldBlock.into())
        }
    }
}

/// Writes to the socket with a single `send` system call.
#[inline]
fn send(socket: impl AsFd, bytes: &[u8]) -> io::Result<usize> {
    Ok(rustix::net::send(socket, bytes, SendFlags::empty())?)
}

impl Socket {
    /// Returns the underlying TCP socket, also of a TLS connection.
    pub(crate) fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(stream) => Some(stream),
            Self::Tls(session) => session.tcp(),
            Self::Unix(_) | Self::Local(_) => None,
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(_) => None,
        }
    }

    /// The peer's address. `None` for a Unix socket.
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.tcp()?.peer_addr().ok()
    }

    /// Reads from the socket into `buffer`, which must not be empty.
    ///
    /// A read that does not fill the buffer has emptied the socket. The waker is then registered at once,
    /// which saves the system call of another read.
    pub(crate) fn read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> io::Result<Read> {
        let mut received = Received::default();
        let tried = match self {
            Self::Tcp(stream) => stream.try_io(Interest::READABLE, || received.take(&*stream, buffer)),
            Self::Unix(stream) => stream.try_io(Interest::READABLE, || received.take(&*stream, buffer)),
            Self::Tls(session) => {
                let mut into = ReadBuf::new(buffer);
                let rest = session.read(cx, &mut into)?;
                return Ok(match (into.filled().len(), rest) {
                    (0, Rest::Awaited) => Read::Pending,
                    (0, Rest::Unread) => Read::Eof,
                    (length, Rest::Awaited) => Read::Drained(length),
                    (length, Rest::Unread) => Read::Full(length),
                });
            }
            Self::Local(Link(link)) => {
                let room = buffer.len();
                return match Self::read_polled(buffer, |into| Pin::new(link).poll_read(cx, into))? {
                    Read::Full(length) if length < room => Ok(Read::Drained(length)),
                    read => Ok(read),
                };
            }
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => {
                let stream = Pin::new(stream);
                return Self::read_polled(buffer, |into| stream.poll_read(cx, into));
            }
        };
        match (received.0, tried) {
            (Some(length), tried) => {
                discard(tried);
                self.after(cx, length, length == buffer.len())
            }
            (None, Err(error)) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            // No data. Register the waker, unless the socket has become readable meanwhile.
            (None, _) => self.wait(cx, Read::Pending, Read::Full(0)),
        }
    }

    fn read_polled(
        buffer: &mut [u8],
        poll: impl FnOnce(&mut ReadBuf<'_>) -> Poll<io::Result<()>>,
    ) -> io::Result<Read> {
        let mut into = ReadBuf::new(buffer);
        match poll(&mut into) {
            Poll::Pending => Ok(Read::Pending),
            // No waker is registered, so the caller must read again.
            Poll::Ready(result) => result.map(|()| match into.filled().len() {
                0 => Read::Eof,
                length => Read::Full(length),
            }),
        }
    }

    /// Like `read`, but appends to `buffer` within its spare capacity.
    pub(crate) fn read_more(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> io::Result<Read> {
        let room = buffer.capacity() - buffer.len();
        let polled = match self {
            Self::Tcp(stream) => std::pin::pin!(stream.read_buf(buffer)).poll(cx),
            Self::Unix(stream) => std::pin::pin!(stream.read_buf(buffer)).poll(cx),
            Self::Tls(session) => session.poll_read_buf(cx, buffer),
            Self::Local(Link(link)) => std::pin::pin!(link.read_buf(buffer)).poll(cx),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => std::pin::pin!(stream.read_buf(buffer)).poll(cx),
        };
        match polled {
            Poll::Pending => Ok(Read::Pending),
            Poll::Ready(result) => {
                let length = result?;
                self.after(cx, length, length >= room)
            }
        }
    }

    /// Records that the caller has read `length` bytes and emptied the socket, and registers the waker.
    ///
    /// The runtime must not have polled the sockets since that read. Otherwise this would forget new input.
    #[inline]
    pub(crate) fn note_drained(&mut self, cx: &mut Context<'_>, length: usize) -> io::Result<Read> {
        if let Self::Tcp(stream) = self {
            discard(stream.try_io(Interest::READABLE, || Err(io::ErrorKind::WouldBlock.into())));
        }
        self.after(cx, length, false)
    }

    #[inline]
    fn after(&mut self, cx: &mut Context<'_>, length: usize, full: bool) -> io::Result<Read> {
        if length == 0 {
            return Ok(Read::Eof);
        }
        if full {
            return Ok(Read::Full(length));
        }
        self.wait(cx, Read::Drained(length), Read::Full(length))
    }

    /// Asks to be woken when the socket is readable, and returns `then`. Returns `now` instead if it is
    /// already readable.
    #[inline]
    fn wait(&mut self, cx: &mut Context<'_>, then: Read, now: Read) -> io::Result<Read> {
        let ready = match self {
            Self::Tcp(stream) => stream.poll_read_ready(cx),
            Self::Unix(stream) => stream.poll_read_ready(cx),
            // The TLS session may have buffered more data, so the caller must read again.
            Self::Tls(_) => return Ok(now),
            Self::Local(_) => return Ok(then),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(_) => return Ok(now),
        };
        match ready {
            Poll::Pending => Ok(then),
            Poll::Ready(result) => result.map(|()| now),
        }
    }

    /// Whether the peer has closed its sending side, also if some of its bytes are still unread.
    pub(crate) fn has_peer_closed(&mut self, waker: &Waker) -> bool {
        let cx = &mut Context::from_waker(waker);
        #[cfg(any(test, feature = "simulation"))]
        if let Self::Simulated(stream) = self {
            return Pin::new(stream)
                .poll_read(cx, &mut ReadBuf::new(&mut []))
                .is_ready();
        }
        let (ready, socket) = match (&*self, self.tcp()) {
            (Self::Unix(stream), _) => (
                std::pin::pin!(stream.ready(Interest::READABLE)).poll(cx),
                stream.as_fd(),
            ),
            (_, Some(stream)) => (
                std::pin::pin!(stream.ready(Interest::READABLE)).poll(cx),
                stream.as_fd(),
            ),
            (_, None) => return false,
        };
        // The runtime knows of a close only since its last poll, and a pause may have come after that.
        let peek = || rustix::net::recv(socket, &mut [0_u8; 1][..], RecvFlags::PEEK);
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
            || matches!(peek(), Ok((0, _)) | Err(rustix::io::Errno::CONNRESET))
    }

    /// Closes the socket and discards the data that is still in the kernel's send buffer.
    pub(crate) fn abort(self) {
        #[cfg(any(test, feature = "simulation"))]
        if let Self::Simulated(stream) = &self {
            stream.abort();
        }
        if let Some(stream) = self.tcp() {
            // If setting `SO_LINGER` fails, the socket is closed normally.
            let _ = socket2::SockRef::from(stream).set_linger(Some(std::time::Duration::ZERO));
        }
    }

    /// Writes as much of `bytes` as the socket accepts. After a partial write, the waker is registered for
    /// when the socket is writable again.
    #[inline]
    pub(crate) fn write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> io::Result<usize> {
        match self {
            // A round has usually sent all of a client's replies.
            Self::Tcp(_) if bytes.is_empty() => Ok(0),
            _ => self.write_accepted(cx, bytes),
        }
    }

    fn write_accepted(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> io::Result<usize> {
        let mut written = 0;
        while written < bytes.len() {
            match self.poll_write(cx, &bytes[written..]) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(n)) => written += n,
                Poll::Ready(Err(error)) => return Err(error),
            }
        }
        if let Self::Tls(session) = self {
            session.flush(cx)?;
        }
        Ok(written)
    }

    /// Whether the TLS session still buffers written data. An empty write flushes it.
    pub(crate) fn holds_back(&self) -> bool {
        matches!(self, Self::Tls(session) if session.holds_back())
    }

    /// Tries a direct write first, which nearly always succeeds. Registers a waker only if the write would
    /// block.
    #[inline]
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = match self {
            Self::Tcp(stream) => send(&*stream, bytes),
            Self::Unix(stream) => send(&*stream, bytes),
            Self::Tls(session) => return session.poll_write(cx, bytes),
            Self::Local(Link(link)) => return Pin::new(link).poll_write(cx, bytes),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(stream) => return Pin::new(stream).poll_write(cx, bytes),
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => match self {
                Self::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
                Self::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),
                Self::Tls(session) => session.poll_write(cx, bytes),
                Self::Local(Link(link)) => Pin::new(link).poll_write(cx, bytes),
                #[cfg(any(test, feature = "simulation"))]
                Self::Simulated(stream) => Pin::new(stream).poll_write(cx, bytes),
            },
            written => Poll::Ready(written),
        }
    }
}

//! The connections that a worker serves in [rounds](super::rounds): plain ones, and those of the [link](cluster_link).

use std::io::{self, Read as _, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use cluster_link::{Accepted, Rest, read_records};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::socket::{PlainSocket, Socket};

pub(super) enum Wire {
    Plain(TcpStream),
    Linked(Box<Linked>),
}

/// A TLS stream whose bytes a round can read and write too.
pub(super) struct Linked(Accepted);

impl From<Accepted> for Wire {
    fn from(accepted: Accepted) -> Self {
        Self::Linked(Box::new(Linked(accepted)))
    }
}

impl Wire {
    #[inline]
    pub(super) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Linked(linked) => linked.0.stream.get_ref().0.tcp(),
        }
    }

    /// Whether no bytes wait between the socket and the connection, so that a round may use the socket.
    #[inline]
    pub(super) fn is_at_rest(&self) -> bool {
        let Self::Linked(linked) = self else {
            return true;
        };
        let (socket, session) = linked.0.stream.get_ref();
        !socket.has_input() && session.wants_read() && !session.wants_write()
    }
}

impl Linked {
    /// Fails once the connection's key has been forgotten.
    fn check(&self) -> io::Result<()> {
        match &self.0.admission {
            Some(admission) if !admission.is_valid() => Err(io::ErrorKind::PermissionDenied.into()),
            _ => Ok(()),
        }
    }

    /// Decrypts what a round has read. `room` must fit that and one more record. Returns the number of bytes in it.
    pub(super) fn decrypt(&mut self, mut received: &[u8], room: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        let (_, session) = self.0.stream.get_mut();
        let mut filled = 0;
        while !received.is_empty() && session.read_tls(&mut received)? > 0 {
            let state = session.process_new_packets().map_err(io::Error::other)?;
            let end = filled + state.plaintext_bytes_to_read();
            session
                .reader()
                .read_exact(room.get_mut(filled..end).ok_or(io::ErrorKind::InvalidData)?)?;
            filled = end;
        }
        Ok(filled)
    }

    /// Encrypts short `replies` for a round to send. The session keeps them too, until [`Self::note_sent`].
    pub(super) fn encrypt(&mut self, replies: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let (_, session) = self.0.stream.get_mut();
        session.writer().write_all(replies)?;
        session
            .write_tls(&mut Claim {
                copy: Some(out),
                bytes: 0,
            })
            .map(drop)
    }

    /// Drops the `bytes` that a round has sent. The connection sends any others itself.
    pub(super) fn note_sent(&mut self, bytes: usize) {
        let (_, session) = self.0.stream.get_mut();
        let _never_fails = session.write_tls(&mut Claim { copy: None, bytes });
    }
}

/// Copies what a session wants to send, and claims to have sent `bytes` of it.
struct Claim<'c> {
    copy: Option<&'c mut Vec<u8>>,
    bytes: usize,
}

impl io::Write for Claim<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[io::IoSlice::new(part)])
    }

    fn write_vectored(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        if let Some(copy) = &mut self.copy {
            parts.iter().for_each(|part| copy.extend_from_slice(part));
        }
        Ok(self.bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let linked = match self.get_mut() {
            Self::Plain(socket) => return Pin::new(socket).poll_read(task, into),
            Self::Linked(linked) => linked,
        };
        linked.check()?;
        let start = into.filled().len();
        match read_records(&mut linked.0.stream, task, into)? {
            Rest::Awaited if into.filled().len() == start => Poll::Pending,
            Rest::Awaited | Rest::Unread => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(task, bytes),
            Self::Linked(linked) => {
                // A `watch` sends without reading.
                linked.check()?;
                Pin::new(&mut linked.0.stream).poll_write(task, bytes)
            }
        }
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Linked(linked) if linked.0.stream.get_ref().1.wants_write() => {
                Pin::new(&mut linked.0.stream).poll_flush(task)
            }
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(task),
            Self::Linked(linked) => Pin::new(&mut linked.0.stream).poll_shutdown(task),
        }
    }
}

impl Socket for Wire {
    #[inline]
    fn is_encrypted(&self) -> bool {
        matches!(self, Self::Linked(_))
    }

    #[inline]
    fn poll_receive(&mut self, task: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
        if let Self::Plain(socket) = self {
            return socket.poll_receive(task, room);
        }
        let mut room = ReadBuf::new(room);
        Pin::new(self)
            .poll_read(task, &mut room)
            .map_ok(|()| room.filled().len())
    }

    #[inline]
    fn poll_send(&mut self, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(socket) => socket.poll_send(task, bytes),
            Self::Linked(_) => Pin::new(self).poll_write(task, bytes),
        }
    }

    #[inline]
    fn poll_drain(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self).poll_flush(task)
    }

    fn forget_unsent(&self) {
        self.tcp().forget_unsent();
    }

    fn limit_buffers(&self, bytes: usize) {
        self.tcp().limit_buffers(bytes);
    }

    fn poll_room(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp().poll_room(task)
    }

    fn plain(&self) -> Option<&dyn PlainSocket> {
        match self {
            Self::Plain(socket) => Some(socket),
            Self::Linked(_) => None,
        }
    }
}

//! The socket operations that a connection needs, with fast paths for tokio's streams.

use std::io::{self, IoSliceMut};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use mapped::Gather;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::net::{RecvAncillaryBuffer, RecvFlags, SendFlags};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::clients::SOCKET_BYTES_MIN;
use crate::tls::CloseNotifyStream;

/// Limit on unsent reply bytes that the kernel buffers per connection, and the least that a crowd lowers it to.
#[cfg(target_os = "linux")]
pub(super) const UNSENT_BYTES: u32 = 128 << 10;
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MIN: u32 = 32 << 10;

/// A client's socket: a two-way byte stream over TCP, TLS or a Unix socket.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin {
    fn is_encrypted(&self) -> bool {
        false
    }

    /// Reads once into `room`, which must not be empty, or registers for a wake-up. Returns the number of
    /// bytes read, or 0 at the end of the stream.
    fn poll_receive(&mut self, task: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut room = ReadBuf::new(room);
        ready!(Pin::new(self).poll_read(task, &mut room))?;
        Poll::Ready(Ok(room.filled().len()))
    }

    /// Writes as many bytes as the socket accepts now, or registers the task to be woken when the socket is
    /// writable.
    fn poll_send(&mut self, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self).poll_write(task, bytes)
    }

    /// Flushes buffered output. A plain socket has none.
    #[inline]
    fn poll_drain(&mut self, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Makes the kernel discard unsent data on close, instead of trying to deliver it.
    fn forget_unsent(&self) {}

    /// Limits the kernel's buffers of this socket to about `bytes`.
    fn limit_buffers(&self, _bytes: usize) {}

    /// Returns `Ready` when the kernel will take some KiB of replies at once.
    fn poll_room(&self, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// This socket, if only the kernel touches its bytes.
    fn plain(&self) -> Option<&dyn PlainSocket> {
        None
    }
}

/// A socket that is read straight into the store, and written straight from it.
pub(crate) trait PlainSocket {
    fn poll_readable(&self, task: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Reads once into `parts`, in their order. Fails with `WouldBlock` if nothing has arrived.
    fn try_receive(&self, parts: &mut [IoSliceMut<'_>]) -> io::Result<usize>;

    fn poll_writable(&self, task: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Writes once. Fails with `WouldBlock` if the socket is full.
    fn try_send(&self, parts: &Gather<'_>) -> io::Result<usize>;
}

/// Like [`receive`], into several places.
fn receive_parts(
    socket: impl AsFd,
    parts: &mut [IoSliceMut<'_>],
    received: &mut Option<usize>,
) -> io::Result<()> {
    let room: usize = parts.iter().map(|part| part.len()).sum();
    let length = rustix::net::recvmsg(
        socket,
        parts,
        &mut RecvAncillaryBuffer::default(),
        RecvFlags::empty(),
    )?
    .bytes;
    *received = Some(length);
    if length == 0 || length == room {
        Ok(())
    } else {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// Fails with `WouldBlock` unless the socket is writable now. The runtime only knows whether a write has failed.
fn demand_writable(socket: impl AsFd) -> io::Result<()> {
    match rustix::event::poll(
        &mut [PollFd::new(&socket, PollFlags::OUT)],
        Some(&Timespec::default()),
    ) {
        Ok(0) => Err(io::ErrorKind::WouldBlock.into()),
        _ready_or_unknown => Ok(()),
    }
}

fn limit_tcp_buffers(stream: &TcpStream, bytes: usize) {
    let socket = SockRef::from(stream);
    // Linux doubles the number. An error means that the client is gone, which the next read shows.
    let _gone_already = socket.set_recv_buffer_size(bytes.max(SOCKET_BYTES_MIN) / 2);
    #[cfg(target_os = "linux")]
    let _gone_already = socket.set_tcp_notsent_lowat(
        u32::try_from(bytes).map_or(UNSENT_BYTES, |bytes| bytes.clamp(UNSENT_BYTES_MIN, UNSENT_BYTES)),
    );
}

/// Reads once and stores the byte count in `received`. A short read has emptied the socket, so it returns
/// `WouldBlock` to make the runtime wait before the next read.
///
/// This uses raw system calls, because the libc wrappers add a thread cancellation point.
#[inline]
fn receive(socket: impl AsFd, room: &mut [u8], received: &mut Option<usize>) -> io::Result<()> {
    let (length, _) = rustix::net::recv(socket, &mut *room, RecvFlags::empty())?;
    *received = Some(length);
    if length == 0 || length == room.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// Implements the fast path: a ready socket, the usual case, is read and written without registering a waker.
macro_rules! at_once {
    ($($stream:ty $(, $forget_unsent:ident, $limit_buffers:ident)?;)*) => {$(
        impl PlainSocket for $stream {
            fn poll_readable(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.poll_read_ready(task)
            }

            fn try_receive(&self, parts: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
                let mut received = None;
                let tried = self.try_io(Interest::READABLE, || receive_parts(self, parts, &mut received));
                received.map_or_else(|| tried.map(|()| 0), Ok)
            }

            fn poll_writable(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.poll_write_ready(task)
            }

            fn try_send(&self, parts: &Gather<'_>) -> io::Result<usize> {
                self.try_io(Interest::WRITABLE, || parts.write(self.as_fd()))
            }
        }

        impl Socket for $stream {
            $(
                fn forget_unsent(&self) {
                    let _gone_already = self.$forget_unsent();
                }

                fn limit_buffers(&self, bytes: usize) {
                    $limit_buffers(self, bytes);
                }
            )?

            fn poll_room(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
                while self.try_io(Interest::WRITABLE, || demand_writable(self)).is_err() {
                    ready!(self.poll_write_ready(task))?;
                }
                Poll::Ready(Ok(()))
            }

            fn plain(&self) -> Option<&dyn PlainSocket> {
                Some(self)
            }

            #[inline]
            fn poll_receive(&mut self, task: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
                loop {
                    let mut received = None;
                    let tried = self.try_io(Interest::READABLE, || receive(&*self, room, &mut received));
                    if let Some(length) = received {
                        return Poll::Ready(Ok(length));
                    }
                    match tried {
                        Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                            return Poll::Ready(Err(error));
                        }
                        _nothing_came => ready!(self.poll_read_ready(task))?,
                    }
                }
            }

            #[inline]
            fn poll_send(&mut self, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                let sent = self.try_io(Interest::WRITABLE, || {
                    Ok(rustix::net::send(&*self, bytes, SendFlags::empty())?)
                });
                match sent {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        Pin::new(self).poll_write(task, bytes)
                    }
                    sent => Poll::Ready(sent),
                }
            }
        }
    )*};
}

at_once! {
    TcpStream, set_zero_linger, limit_tcp_buffers;
    UnixStream;
}

impl Socket for CloseNotifyStream {
    fn is_encrypted(&self) -> bool {
        true
    }

    fn poll_drain(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self).poll_flush(task)
    }

    fn forget_unsent(&self) {
        self.0.get_ref().0.forget_unsent();
    }

    fn limit_buffers(&self, bytes: usize) {
        self.0.get_ref().0.limit_buffers(bytes);
    }

    fn poll_room(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.get_ref().0.poll_room(task)
    }
}

#[cfg(test)]
impl Socket for tokio::io::DuplexStream {}

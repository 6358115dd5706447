//! The socket operations that a connection needs, with fast paths for tokio's streams.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustix::net::{RecvFlags, SendFlags};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::tls::CloseNotifyStream;

/// A client's socket: a two-way byte stream over TCP, TLS or a Unix socket.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin {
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
    ($($stream:ty $(, $forget_unsent:ident)?;)*) => {$(
        impl Socket for $stream {
            $(fn forget_unsent(&self) {
                let _gone_already = self.$forget_unsent();
            })?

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
    TcpStream, set_zero_linger;
    UnixStream;
}

impl Socket for CloseNotifyStream {
    fn poll_drain(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self).poll_flush(task)
    }

    fn forget_unsent(&self) {
        self.0.get_ref().0.forget_unsent();
    }
}

#[cfg(test)]
impl Socket for tokio::io::DuplexStream {}

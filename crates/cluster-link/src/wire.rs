//! Moves the bytes of a TLS session with as few calls as a plain socket needs.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;

const READ_BYTES: usize = 64 << 10;

/// The socket beneath rustls, which would read it 4 KiB at a time.
#[derive(Debug)]
pub struct Wire(BufReader<TcpStream>);

impl Wire {
    #[must_use]
    pub fn new(socket: TcpStream) -> Self {
        Self(BufReader::with_capacity(READ_BYTES, socket))
    }

    /// For one of thousands of clients, which must not have a buffer each.
    #[must_use]
    pub fn unbuffered(socket: TcpStream) -> Self {
        // Each read bypasses a buffer that is smaller than itself. An empty one would read as the stream's end.
        Self(BufReader::with_capacity(1, socket))
    }

    #[inline]
    pub fn tcp(&self) -> &TcpStream {
        self.0.get_ref()
    }

    /// Whether bytes have left the socket, and have not reached the session.
    #[inline]
    pub fn has_input(&self) -> bool {
        !self.0.buffer().is_empty()
    }
}

impl AsyncRead for Wire {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, into)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    /// Sends a single record with `send`, because `writev` takes the longer way through the kernel's file layer.
    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        records: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match records {
            [record] => Pin::new(&mut self.0).poll_write(task, record),
            _ => Pin::new(&mut self.0).poll_write_vectored(task, records),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

/// What [`read_records`] has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    /// Nothing more has arrived. The task is woken when it does.
    Awaited,
    /// The caller must read again. If it has got no byte, the stream has ended.
    Unread,
}

/// Reads all records that have arrived and fit `into`. A TLS stream returns one for each call.
///
/// A close without TLS's alert is an ordinary end, because memcached's clients and servers close that way. Their
/// messages state their own length.
///
/// # Errors
/// A record is invalid, or the connection has failed before any byte.
#[inline]
pub fn read_records(
    stream: &mut (impl AsyncRead + Unpin),
    task: &mut Context<'_>,
    into: &mut ReadBuf<'_>,
) -> io::Result<Rest> {
    let start = into.filled().len();
    loop {
        let before = into.filled().len();
        match Pin::new(&mut *stream).poll_read(task, into) {
            Poll::Pending => return Ok(Rest::Awaited),
            Poll::Ready(Ok(())) if into.filled().len() > before && into.remaining() > 0 => {}
            Poll::Ready(Ok(())) => return Ok(Rest::Unread),
            Poll::Ready(Err(error)) => {
                return match error.kind() {
                    io::ErrorKind::UnexpectedEof => Ok(Rest::Unread),
                    // The next read finds a failed connection ended, but would not find the invalid record again.
                    kind if before > start && kind != io::ErrorKind::InvalidData => Ok(Rest::Unread),
                    _ => Err(error),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io::ErrorKind::{ConnectionReset, InvalidData, UnexpectedEof};
    use std::task::Waker;

    use super::*;

    type Step = Result<&'static str, io::ErrorKind>;

    /// Returns one step for each read, and then waits.
    struct Records(VecDeque<Step>);

    impl AsyncRead for Records {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            into: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            match self.0.pop_front() {
                Some(step) => Poll::Ready(
                    step.map(|text| into.put_slice(text.as_bytes()))
                        .map_err(Into::into),
                ),
                None => Poll::Pending,
            }
        }
    }

    #[test]
    fn one_read_takes_all_records_and_says_whether_to_read_again() {
        let check = |steps: &[Step], expected: Result<(&str, Rest), io::ErrorKind>| {
            let mut room = [0; 6];
            let mut into = ReadBuf::new(&mut room);
            let mut stream = Records(steps.iter().copied().collect());
            let rest = read_records(&mut stream, &mut Context::from_waker(Waker::noop()), &mut into);
            let text = str::from_utf8(into.filled()).unwrap();
            let read = rest.map(|rest| (text, rest)).map_err(|error| error.kind());
            assert_eq!(read, expected, "{steps:?}");
        };
        check(&[], Ok(("", Rest::Awaited)));
        check(&[Ok("ab"), Ok("cd")], Ok(("abcd", Rest::Awaited)));
        check(&[Ok("abc"), Ok("def"), Ok("g")], Ok(("abcdef", Rest::Unread)));
        check(&[Ok("ab"), Ok("")], Ok(("ab", Rest::Unread)));
        check(&[Err(UnexpectedEof)], Ok(("", Rest::Unread)));
        check(&[Ok("ab"), Err(ConnectionReset)], Ok(("ab", Rest::Unread)));
        check(&[Err(ConnectionReset)], Err(ConnectionReset));
        check(&[Ok("ab"), Err(InvalidData)], Err(InvalidData));
    }
}

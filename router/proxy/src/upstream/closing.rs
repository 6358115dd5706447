//! Closes a connection on which writes timed out.
//!
//! A sent write can still take effect while the server, or a proxy in front of it, holds its bytes. The
//! router therefore does not close such a connection itself, but sends `quit`. A server works in order, so it
//! has executed all earlier requests when it closes. Until then, the keys of those writes may hold old
//! values. A `cache-node` can be told to ignore the connection, and needs this only for the replies to `add`.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use invalidation::{Ending, NamedConnection};
use socket2::{SockRef, TcpKeepalive};
use tokio::runtime::Handle;

use super::late_replies::LateReplies;
use crate::counters::ServerCounters;
use crate::net::socket::{Read, Socket};

/// Maximum number of a worker's connections to one server that may be closing at a time.
const CLOSING_CONNECTIONS_MAX: u64 = 16;
/// The last command on an abandoned connection. The server executes nothing after it.
const QUIT: &[u8] = b"quit\r\n";

/// Sends `quit` on a connection whose writes timed out. The writes count as in flight until the server closes
/// it. `begun` is the unsent rest of the last request.
pub(super) fn close_with_quit(
    socket: Socket,
    (begun, replies): (Option<BytesMut>, LateReplies),
    mut named: NamedConnection,
    counters: &Arc<ServerCounters>,
) {
    let has_room = counters.closing.load(Ordering::Relaxed) < CLOSING_CONNECTIONS_MAX;
    let (Some(mut last), Ok(runtime), true) = (begun, Handle::try_current(), has_room) else {
        socket.abort();
        return named.end(Ending::Reset);
    };
    last.extend_from_slice(QUIT);
    notice_a_dead_peer(&socket);
    named.end(Ending::Abandoned);
    let closing = Closing::new(counters);
    let closes = async move {
        let _closing = closing;
        let mut socket = socket;
        let mut replies = Some(replies);
        let read = |bytes: &[u8]| drop(replies.take_if(|replies| !replies.read(bytes, &mut named)));
        let ending = closed(&mut socket, &last, read).await;
        named.end(ending);
    };
    #[cfg(any(test, feature = "simulation"))]
    if host::simulation::is_running() {
        return drop(host::spawn(closes));
    }
    runtime.spawn(closes);
}

/// Enables keepalives, so that the connection fails if the peer host is dead or has restarted.
fn notice_a_dead_peer(socket: &Socket) {
    if let Some(stream) = socket.tcp() {
        let socket = SockRef::from(stream);
        let second = Duration::from_secs(1);
        // Ignore a failure to set the keepalive options. Without them, the connection ends only when the peer
        // closes it.
        let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(second).with_interval(second));
    }
}

/// A guard that counts a connection as closing until it is dropped.
struct Closing(Arc<ServerCounters>);

impl Closing {
    fn new(counters: &Arc<ServerCounters>) -> Self {
        counters.closing.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(counters))
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.closing.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Sends the bytes `last`, then waits until the server closes the connection or the connection fails.
async fn closed(socket: &mut Socket, last: &[u8], mut read: impl FnMut(&[u8])) -> Ending {
    let mut sent = 0;
    let mut replies = vec![0; 4096];
    poll_fn(|cx| {
        // Keep reading, because the server may accept no more input until its replies are read.
        match send_more(socket, cx, last, &mut sent)
            .and_then(|()| receive(socket, cx, &mut replies, &mut read))
        {
            Ok(()) => Poll::Pending,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ending::Closed),
            Err(_) => Poll::Ready(Ending::Reset),
        }
    })
    .await
}

fn send_more(socket: &mut Socket, cx: &mut Context<'_>, last: &[u8], sent: &mut usize) -> io::Result<()> {
    if *sent < last.len() || socket.holds_back() {
        *sent += socket.write(cx, &last[*sent..])?;
    }
    Ok(())
}

/// Passes the available input to `read`. Returns an error when the connection has ended.
fn receive(
    socket: &mut Socket,
    cx: &mut Context<'_>,
    replies: &mut [u8],
    read: &mut impl FnMut(&[u8]),
) -> io::Result<()> {
    loop {
        match socket.read(cx, replies)? {
            Read::Full(length) => read(&replies[..length]),
            Read::Drained(length) => {
                read(&replies[..length]);
                return Ok(());
            }
            Read::Pending => return Ok(()),
            Read::Eof => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use invalidation::Ending;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::closed;
    use crate::net::socket::Socket;

    /// The test uses a runtime without timers, because a worker's runtime has none either.
    #[test]
    fn only_an_orderly_close_proves_that_the_server_has_executed_everything() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        runtime.expect("a runtime").block_on(async {
            for expected in [Ending::Closed, Ending::Reset] {
                let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
                let address = listener.local_addr().expect("it has one");
                let mut socket = Socket::Tcp(TcpStream::connect(address).await.expect("it listens"));
                let (mut server, _) = listener.accept().await.expect("a connection");
                let serve = async move {
                    server
                        .read_exact(&mut [0; 9])
                        .await
                        .expect("the end of the last request, and `quit`");
                    server.write_all(b"STORED\r\n").await.expect("it is read");
                    if expected == Ending::Reset {
                        Socket::Tcp(server).abort();
                    }
                };
                let (ending, ()) = tokio::join!(closed(&mut socket, b"x\r\nquit\r\n", |_| {}), serve);
                assert_eq!(ending, expected);
            }
        });
    }
}

//! Closes a connection on which writes ran out of time.
//!
//! Writes that were sent may take effect for as long as the server, or a proxy before it, has their bytes. A connection that is given
//! up with writes under way is therefore not closed from this side. It ends with a `quit`: a server answers in order, so it has
//! carried out everything before that when it closes. Until then no pending delete is replayed to the server.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use tokio::runtime::Handle;

use crate::counters::ServerCounters;
use crate::net::socket::{Read, Socket};

/// Connections of a worker to a server that may be closing at a time.
const CLOSING_CONNECTIONS_MAX: u64 = 16;
/// The system at the other end confirms what it is sent, even if the server does not read it. One that is silent for so long is gone.
#[cfg(target_os = "linux")]
const PEER_SILENT_MAX: Duration = Duration::from_secs(5);
/// The end of every connection that is given up: nothing behind it is carried out.
const QUIT: &[u8] = b"quit\r\n";

/// Sees a connection out on which writes ran out of time: they count as under way until the server has closed it. `begun` is what is
/// left to be sent of the last request.
pub(super) fn see_out(socket: Socket, begun: Option<BytesMut>, counters: &Arc<ServerCounters>) {
    let (Some(mut last), Ok(runtime)) = (begun, Handle::try_current()) else {
        return socket.abort();
    };
    if counters.closing.load(Ordering::Relaxed) >= CLOSING_CONNECTIONS_MAX {
        return socket.abort();
    }
    last.extend_from_slice(QUIT);
    notice_a_dead_peer(&socket);
    let closing = Closing::new(counters);
    runtime.spawn(async move {
        let _closing = closing;
        let mut socket = socket;
        closed(&mut socket, &last).await;
    });
}

/// Has the connection end by itself if the other side does not answer at all any more, or does not know it after a restart.
fn notice_a_dead_peer(socket: &Socket) {
    let tcp = match socket {
        Socket::Tcp(stream) => Some(stream),
        Socket::Unix(_) => None,
        Socket::Tls(session) => session.tcp(),
    };
    if let Some(stream) = tcp {
        let (socket, second) = (SockRef::from(stream), Duration::from_secs(1));
        // Without them it ends when the other side closes it.
        #[cfg(target_os = "linux")]
        let _ = socket.set_tcp_user_timeout(Some(PEER_SILENT_MAX));
        let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(second).with_interval(second));
    }
}

/// A connection that is closing, as long as this lives.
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

/// Sends `last`, and waits until the other side has closed the connection or is gone.
async fn closed(socket: &mut Socket, last: &[u8]) {
    let mut sent = 0;
    let mut replies = vec![0; 4096];
    poll_fn(|cx| {
        // It may take nothing more before its replies are read.
        match send_more(socket, cx, last, &mut sent).and_then(|()| skip(socket, cx, &mut replies)) {
            Ok(()) => Poll::Pending,
            Err(_) => Poll::Ready(()),
        }
    })
    .await;
}

fn send_more(socket: &mut Socket, cx: &mut Context<'_>, last: &[u8], sent: &mut usize) -> io::Result<()> {
    if *sent < last.len() || socket.holds_back() {
        *sent += socket.write(cx, &last[*sent..])?;
    }
    Ok(())
}

/// Reads what there is. An error is the end of it.
fn skip(socket: &mut Socket, cx: &mut Context<'_>, replies: &mut [u8]) -> io::Result<()> {
    loop {
        match socket.read(cx, replies)? {
            Read::Full(_) => {}
            Read::Drained(_) | Read::Pending => return Ok(()),
            Read::Eof => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use bytes::BytesMut;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::see_out;
    use crate::counters::ServerCounters;
    use crate::net::socket::Socket;

    /// In a runtime without timers, as workers have it.
    #[test]
    fn a_connection_with_late_writes_counts_until_the_server_has_closed_it() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        runtime.expect("a runtime").block_on(async {
            let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = server.local_addr().expect("it has one");
            let socket = Socket::Tcp(TcpStream::connect(address).await.expect("it listens"));
            let (mut server, _) = server.accept().await.expect("a connection");
            let counters = Arc::new(ServerCounters::default());
            let under_way = || counters.closing.load(Ordering::Acquire);
            see_out(socket, Some(BytesMut::from("x\r\n")), &counters);
            assert_eq!(under_way(), 1);
            let mut read = [0; 9];
            let last = server.read_exact(&mut read);
            last.await.expect("the end of the last request, and `quit`");
            assert_eq!(&read, b"x\r\nquit\r\n");
            server.write_all(b"STORED\r\n").await.expect("it is read");
            tokio::task::yield_now().await;
            assert_eq!(under_way(), 1);
            drop(server);
            while under_way() > 0 {
                tokio::task::yield_now().await;
            }
        });
    }
}

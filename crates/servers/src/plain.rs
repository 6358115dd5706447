//! Opening a connection to a server: TCP, TLS over it, or a unix socket.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::server::{Address, Server};
use crate::stream::Stream;
use crate::tls::Tls;

/// How long nothing may be sent over a connection.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// So many of these packets may go unanswered until the connection is closed.
const UNANSWERED_MAX: u32 = 3;

/// A connection for who asks and waits, apart from the clients' traffic.
pub type Connection = client::Connection<Box<dyn Stream>>;

/// Opens one, hands shaken, as fast as the server has to take any. It may then be silent for `patience`.
pub async fn connection(destination: &Server, tls: &Tls, patience: Duration) -> io::Result<Connection> {
    let open = async {
        let stream: Box<dyn Stream> = match (&destination.address, &destination.tls) {
            (Address::Unix(path), _) => Box::new(UnixStream::connect(path).await?),
            (Address::Tcp(_), None) => Box::new(tcp(&destination.at).await?),
            (Address::Tcp(_), Some(how)) => {
                let stream = tcp(&destination.at).await?;
                Box::new(tls.stream(how, destination.address.host(), stream).await?)
            }
        };
        Ok(client::Connection::over(stream, patience))
    };
    timeout(destination.connect_timeout.min(patience), open).await?
}

/// A connection to any of `addresses`: they are tried in turn, from a random one on.
pub async fn tcp(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "its name is not known");
    let first = rand::random_range(0..addresses.len().max(1));
    let (before, from) = addresses.split_at(first.min(addresses.len()));
    for address in from.iter().chain(before) {
        match TcpStream::connect(address).await {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                keep_alive(&stream)?;
                return Ok(stream);
            }
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// Has the system send something over a connection that is idle. Firewalls forget connections on which nothing is sent, mostly after
/// minutes, and drop what comes later without a word; and a server that is gone is noticed before it is asked.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(IDLE_MAX)
        .with_interval(IDLE_MAX)
        .with_retries(UNANSWERED_MAX);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

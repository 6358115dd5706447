//! Opens a connection to a server over TCP, TLS or a Unix socket.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::server::{Address, Server};
use crate::stream::Stream;
use crate::tls::Tls;

/// Idle time before the first TCP keepalive probe, and the interval between probes.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Number of unanswered keepalive probes after which the connection is closed.
const UNANSWERED_MAX: u32 = 3;

/// A simple request-reply connection, separate from client traffic.
pub type Connection = client::Connection<Box<dyn Stream>>;

/// Opens a separate connection, including the TLS handshake and the login, within the server's connect
/// timeout. `timeout` is its read timeout.
pub async fn connection(destination: &Server, tls: &Tls, timeout: Duration) -> io::Result<Connection> {
    Ok(client::Connection::over(
        stream(destination, tls, timeout).await?,
        timeout,
    ))
}

/// Like [`connection`], for a caller that reads and writes by itself.
pub async fn stream(destination: &Server, tls: &Tls, time_limit: Duration) -> io::Result<Box<dyn Stream>> {
    let time_limit = destination.connect_timeout.min(time_limit);
    let open = async {
        let mut stream: Box<dyn Stream> = match &destination.address {
            #[cfg(feature = "simulation")]
            _ if host::simulation::is_running() => Box::new(simulated(destination).await?),
            Address::Unix(path) => Box::new(UnixStream::connect(path).await?),
            Address::Tcp(_) => {
                let socket = tcp_in_order(&destination.at, Some(time_limit)).await?;
                match (tls.secure(destination.tls.as_ref(), destination.address.host(), socket)).await? {
                    Ok(secured) => Box::new(secured),
                    Err(plain) => Box::new(plain),
                }
            }
        };
        tls.log_in(&mut stream, &destination.name).await?;
        Ok(stream)
    };
    timeout(time_limit, open).await?
}

/// Connects to a server of the simulation.
#[cfg(feature = "simulation")]
pub async fn simulated(destination: &Server) -> io::Result<host::simulation::Stream> {
    host::simulation::connect(*destination.at.first().ok_or(io::ErrorKind::NotFound)?).await
}

/// Connects to one of `addresses`, trying them in turn from a random start.
pub async fn tcp(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "its name is not known");
    let first = host::random::below(addresses.len());
    let (before, from) = addresses.split_at(first.min(addresses.len()));
    for address in from.iter().chain(before) {
        match crate::own_address::connect(*address).await {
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

/// Connects to the first of `addresses` that accepts. They may be different caches, so all connections must prefer the
/// same one. With `time_limit`, each address gets a share of that time, and the runtime needs a timer.
pub async fn tcp_in_order(addresses: &[SocketAddr], time_limit: Option<Duration>) -> io::Result<TcpStream> {
    let (others, last) = addresses.split_at(addresses.len().saturating_sub(1));
    let share = time_limit.map(|time_limit| time_limit / u32::try_from(others.len() + 1).unwrap_or(u32::MAX));
    for address in others.chunks(1) {
        let connected = match share {
            Some(share) => timeout(share, tcp(address)).await.ok().and_then(Result::ok),
            None => tcp(address).await.ok(),
        };
        if let Some(stream) = connected {
            return Ok(stream);
        }
    }
    tcp(last).await
}

/// Enables TCP keepalive. It stops firewalls from silently dropping idle connections, which most do after
/// some minutes. It also detects a dead server before the next request.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(IDLE_MAX)
        .with_interval(IDLE_MAX)
        .with_retries(UNANSWERED_MAX);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

//! Opens a worker's connection to a server.

use std::io;
use std::sync::Arc;

use servers::plain::tcp;
use servers::server::{Address, Server};
use servers::tls::Tls;
use tokio::net::UnixStream;

use crate::net::socket::Socket;

/// Connects to `destination` and completes the TLS handshake, if any.
pub(super) async fn open(destination: Arc<Server>, tls: Tls) -> io::Result<Socket> {
    Ok(match &destination.address {
        #[cfg(test)]
        _ if host::simulation::is_running() => {
            Socket::Simulated(servers::plain::simulated(&destination).await?)
        }
        Address::Tcp(_) => {
            let stream = tcp(&destination.at).await?;
            if let Some(how) = &destination.tls {
                let session = tls.connect(how, destination.address.host(), stream).await?;
                return Ok(Socket::Tls(Box::new(session)));
            }
            Socket::Tcp(stream)
        }
        Address::Unix(path) => Socket::Unix(UnixStream::connect(path).await?),
    })
}

//! Opens a worker's connection to a server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use invalidation::Ledger;
use servers::plain::{tcp, tcp_in_order};
use servers::server::{Address, Server};
use servers::tls::{Session, Tls};
use tokio::net::UnixStream;

use crate::net::socket::{Link, Socket};
use crate::timeouts::RESEND_AFTER_TIMEOUT;
use crate::upstream::own_server::OwnServer;

/// How long the machine of `server` may leave a request unacknowledged.
pub(super) fn unacknowledged_max(server: &Server) -> Duration {
    server.server_timeout + RESEND_AFTER_TIMEOUT
}

/// How one worker of a member reaches the server in its process.
#[derive(Clone)]
pub(crate) struct Caller {
    pub server: Arc<dyn OwnServer>,
    pub worker: usize,
}

/// Connects to `destination` and completes the TLS handshake and the login, if any. Connections to a proxy are spread
/// over the addresses of its name.
pub(super) async fn open(
    destination: Arc<Server>,
    tls: Tls,
    ledger: Arc<Ledger>,
    caller: Option<Caller>,
) -> io::Result<Socket> {
    if let Some(Caller { server, worker }) = caller
        && let [address] = destination.at[..]
        && let Some(mut link) = server.connect(address, worker)
    {
        tls.log_in(&mut link, &destination.name).await?;
        return Ok(Socket::Local(Link(link)));
    }
    #[cfg_attr(
        not(any(test, feature = "simulation", target_os = "linux")),
        expect(unused_variables)
    )]
    let unacknowledged_max = unacknowledged_max(&destination);
    Ok(match &destination.address {
        #[cfg(any(test, feature = "simulation"))]
        _ if host::simulation::is_running() => {
            let stream = servers::plain::simulated(&destination).await?;
            stream.give_up_after(unacknowledged_max);
            Socket::Simulated(stream)
        }
        Address::Tcp(_) => {
            let stream = match destination.at.len() > 1 && ledger.is_known_proxy(&destination) {
                true => tcp(&destination.at).await?,
                false => tcp_in_order(&destination.at, None).await?,
            };
            #[cfg(target_os = "linux")]
            socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(unacknowledged_max))?;
            match (tls.secure(destination.tls.as_ref(), destination.address.host(), stream)).await? {
                Ok(mut secured) => {
                    tls.log_in(&mut secured, &destination.name).await?;
                    Socket::Tls(Box::new(Session::open(secured)))
                }
                Err(mut plain) => {
                    tls.log_in(&mut plain, &destination.name).await?;
                    Socket::Tcp(plain)
                }
            }
        }
        Address::Unix(path) => {
            let mut stream = UnixStream::connect(path).await?;
            tls.log_in(&mut stream, &destination.name).await?;
            Socket::Unix(stream)
        }
    })
}

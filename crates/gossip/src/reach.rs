//! Binds a member's gossip socket to the address at which other members can reach it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use crate::clock::Clock;
use crate::node::{Node, gossip_port};

/// Delay before a failed bind is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Whether a member is a cache server or a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A memcached server at this address, which may be a wildcard address.
    Server(SocketAddr),
    /// A router that discovers servers. Holds its client port, or 0 for any port.
    Router(u16),
}

impl Role {
    /// The member's address for clients.
    const fn address(self) -> SocketAddr {
        match self {
            Self::Server(server) => server,
            Self::Router(port) => SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port),
        }
    }
}

/// Binds a socket to the address at which the seeds reach us, retrying until it works. Returns the socket and
/// our identity.
pub(crate) async fn listen(
    role: Role,
    seeds: &mut watch::Receiver<Vec<SocketAddr>>,
) -> Option<(UdpSocket, Node)> {
    let mut has_complained = false;
    loop {
        let seeds = seeds.wait_for(|seeds| !seeds.is_empty()).await.ok()?.clone();
        match bind(role, &seeds).await {
            Ok(listening) => return Some(listening),
            Err((address, error)) => {
                if !has_complained {
                    warn!(udp = %address, %error, "gossip cannot listen there: tried again until it can");
                }
                has_complained = true;
                sleep(RETRY).await;
            }
        }
    }
}

async fn bind(role: Role, seeds: &[SocketAddr]) -> Result<(UdpSocket, Node), (SocketAddr, io::Error)> {
    let mut wanted = role.address();
    if wanted.port() != 0 {
        wanted.set_port(gossip_port(wanted.port()));
    }
    if wanted.ip().is_unspecified() {
        wanted.set_ip(own_ip(seeds).map_err(|error| (wanted, error))?);
    }
    let socket = match (UdpSocket::bind(wanted).await, role) {
        // A router is never a seed, so any port will do. Its usual port is busy during a takeover.
        (Err(_), Role::Router(_)) => UdpSocket::bind((wanted.ip(), 0)).await,
        (bound, _) => bound,
    };
    let failed = |error| (wanted, error);
    let socket = socket.map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    let server = match role {
        Role::Server(server) => NonZeroU16::new(server.port()),
        Role::Router(_) => None,
    };
    let started = Clock::start().now().unix.as_secs();
    let me = Node::new(address, server, u32::try_from(started).unwrap_or(u32::MAX));
    Ok((socket, me.expect("a bound socket has a port")))
}

/// Whether the machine's address has changed, so that other members cannot reach us at `ip`.
pub(crate) fn has_moved(role: Role, ip: IpAddr, seeds: &[SocketAddr]) -> bool {
    let is_ours = || std::net::UdpSocket::bind((ip, 0)).is_ok();
    role.address().ip().is_unspecified()
        && own_ip(seeds).is_ok_and(|own| own != ip)
        && (ip.is_loopback() || !is_ours())
}

/// Our source address on the route to the seeds. Prefers an address that is not loopback.
///
/// # Errors
/// Fails if there is no seed, or no route to one.
pub fn own_ip(seeds: &[SocketAddr]) -> io::Result<IpAddr> {
    let towards = |seed: &SocketAddr| {
        let any = match seed {
            SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        // Connecting a UDP socket sends nothing. It only makes the kernel choose a route.
        let socket = std::net::UdpSocket::bind((any, 0))?;
        socket.connect(seed)?;
        Ok(socket.local_addr()?.ip())
    };
    let ways = seeds.iter().map(towards);
    let best = ways.min_by_key(|way| way.as_ref().map_or(2, |ip| u8::from(ip.is_loopback())));
    best.unwrap_or(Err(io::ErrorKind::AddrNotAvailable.into()))
}

//! The addresses at which other machines reach this router.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};

use coordination::records::Addresses;

use crate::route::tree::Config;

/// Puts this machine's address in place of `0.0.0.0` and `::`. That is its address on the way to the servers, or
/// else that of its name `host`.
pub(super) fn reachable(bound: Addresses, config: &Config, host: &str) -> Addresses {
    let own_ip = std::cell::LazyCell::new(|| {
        let servers = config
            .servers()
            .filter_map(|(_, server)| server.address.to_string().parse().ok());
        let is_public = |ip: &IpAddr| !ip.is_loopback();
        let named = || {
            (host, 0)
                .to_socket_addrs()
                .ok()?
                .map(|address| address.ip())
                .find(is_public)
        };
        let routed = gossip::own_ip(&Vec::from_iter(servers.take(8))).ok();
        routed
            .filter(is_public)
            .or_else(named)
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    });
    let known = |address: SocketAddr| match address.ip().is_unspecified() {
        true => SocketAddr::new(*own_ip, address.port()),
        false => address,
    };
    Addresses {
        admin: bound.admin.map(known),
        clients: bound.clients.map(known),
        tls: bound.tls.map(known),
    }
}

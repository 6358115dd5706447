//! The addresses at which other machines reach this router.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use coordination::records::Addresses;

use crate::args::Options;
use proxy::route::tree::Config;

/// Puts this machine's address in place of `0.0.0.0` and `::`. That is its address on the way to the servers, or
/// else that of its name `host`.
pub(super) fn reachable(bound: Addresses, config: &Config, host: &str) -> Addresses {
    let own_ip = std::cell::LazyCell::new(|| {
        let is_public = |ip: &IpAddr| !ip.is_loopback();
        let named = || {
            service::ask_system(host)
                .ok()?
                .into_iter()
                .map(|address| address.ip())
                .find(is_public)
        };
        routed_ip(config)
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

/// This machine's address on the way to the servers.
fn routed_ip(config: &Config) -> Option<IpAddr> {
    let servers = config.servers();
    let servers = servers.filter_map(|(_, server)| server.address.to_string().parse().ok());
    gossip::own_ip(&Vec::from_iter(servers.take(8))).ok()
}

/// The place in which the state directory is used. Two routers in one place cannot run at once, because the directory is
/// locked. Ports are no part of it for the same reason.
pub(super) fn home(options: &Options, config: &Config, host: &str) -> String {
    let admin = options.admin.as_deref().and_then(|address| address.parse().ok());
    let named = admin.map(|address: SocketAddr| address.ip());
    let ip = match named.filter(|ip| !ip.is_unspecified() && !ip.is_loopback()) {
        Some(ip) => Some(ip),
        None => routed_ip(config).filter(|ip| !ip.is_loopback()).or(named),
    };
    let directory = options
        .spool
        .as_ref()
        .and_then(|directory| std::path::absolute(directory).ok());
    let ip = ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    format!("{host}\n{ip}\n{}\n", directory.unwrap_or_default().display())
}

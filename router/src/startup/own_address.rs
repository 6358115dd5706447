//! Finds a server that has the address at which the router itself listens.

use std::net::SocketAddr;

use tracing::warn;

use super::error::StartError;
use crate::args::Options;
use proxy::route::tree::Config;

/// Refuses a router that would send its requests to itself.
///
/// Two cases only get a warning. A file may have a pool of routers that this one does not use. And the kernel may
/// forward an address of this machine to another, as it does for a service of Kubernetes.
pub(super) fn check(options: &Options, config: &Config) -> Result<(), StartError> {
    if options.is_port_off || !options.listen_sock_fd.is_empty() {
        return Ok(());
    }
    let own = SocketAddr::new(options.listen, options.port);
    for (_, server) in config.servers() {
        let Some(at) = server.at.iter().find(|at| accepts(own, **at)) else {
            continue;
        };
        let error = StartError::OwnAddress(server.address.to_string());
        if options.config.is_none() && (*at == own || at.ip().is_loopback()) {
            return Err(error);
        }
        warn!("{error}");
    }
    Ok(())
}

/// Whether a socket that listens at `own` gets the connections to `server`.
fn accepts(own: SocketAddr, server: SocketAddr) -> bool {
    let is_here = || server.ip().is_loopback() || gossip::own_ip(&[server]).is_ok_and(|ip| ip == server.ip());
    let takes_all = own.ip().is_unspecified() && (own.is_ipv6() || server.is_ipv4());
    own.port() == server.port() && (own.ip() == server.ip() || takes_all && is_here())
}

#[cfg(test)]
mod tests {
    use super::accepts;

    #[test]
    fn only_the_same_port_on_an_address_that_the_router_listens_on_collides() {
        for (own, server, collides) in [
            ("127.0.0.1:11211", "127.0.0.1:11211", true),
            ("0.0.0.0:11211", "127.0.0.2:11211", true),
            ("[::]:11211", "127.0.0.1:11211", true),
            ("0.0.0.0:11211", "[::1]:11211", false),
            ("127.0.0.1:11211", "127.0.0.2:11211", false),
            ("0.0.0.0:11311", "127.0.0.1:11211", false),
        ] {
            let found = accepts(own.parse().unwrap(), server.parse().unwrap());
            assert_eq!(found, collides, "{own} {server}");
        }
    }
}

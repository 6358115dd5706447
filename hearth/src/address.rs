//! Finds the address at which the other machines reach this one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// No cache listens there (RFC 863).
pub(crate) const DISCARD_PORT: u16 = 9;
/// A member that has run before goes on without the names that take longer.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// The IP addresses of those machines whose names resolve.
pub(crate) async fn resolve(machines: &[String]) -> Vec<IpAddr> {
    let lookups = (machines.iter()).map(|machine| timeout(LOOKUP_MAX, lookup_host(machine.as_str())));
    let found = join_all(lookups).await.into_iter().flatten().flatten().flatten();
    found.map(|address| address.ip()).collect()
}

/// The source address of packets to `destination`, from a socket that is bound to `bound`. Nothing is sent.
fn source(bound: IpAddr, destination: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((bound, 0))?;
    socket.connect(SocketAddr::new(destination, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// Whether this machine has the address. A successful bind is no proof: `ip_nonlocal_bind` allows any address.
pub(crate) fn is_own(ip: IpAddr) -> bool {
    source(ip, ip).is_ok()
}

/// The address by which this machine reaches `machines`. `former` is the one that it had at its last start.
pub(crate) fn towards(machines: &[IpAddr], former: Option<IpAddr>) -> Option<IpAddr> {
    let route = |ip: IpAddr| match ip {
        IpAddr::V4(_) => source(Ipv4Addr::UNSPECIFIED.into(), ip).ok(),
        IpAddr::V6(_) => source(Ipv6Addr::UNSPECIFIED.into(), ip).ok(),
    };
    choose(machines, former, is_own, route)
}

fn choose(
    machines: &[IpAddr],
    former: Option<IpAddr>,
    is_own: impl Fn(IpAddr) -> bool,
    route: impl Fn(IpAddr) -> Option<IpAddr>,
) -> Option<IpAddr> {
    // Debian resolves a machine's own name to 127.0.1.1, which the others cannot use.
    let remote = || machines.iter().copied().filter(|ip| !ip.is_loopback());
    let named = remote().filter(|ip| is_own(*ip));
    // The former address stays, so that a name that does not resolve today moves no server. Once it is gone, its
    // network is the best guess for a member whose first machines are all retired.
    let former = former.filter(|ip| !ip.is_loopback());
    (named.min_by_key(|ip| Some(*ip) != former))
        .or_else(|| former.filter(|ip| is_own(*ip)))
        .or_else(|| remote().chain(former).find_map(&route))
        .or_else(|| {
            machines
                .iter()
                .copied()
                .find(IpAddr::is_loopback)
                .and_then(&route)
        })
}

/// Whether the internet may reach this address.
pub(crate) fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // RFC 6598, which clouds and VPNs use.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || ip.is_unspecified() || is_shared)
        }
        IpAddr::V6(ip) => {
            !(ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{choose, is_public};

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
    }

    #[test]
    fn a_member_takes_the_address_by_which_it_reaches_the_others() {
        // The machine has a route to the network of each of its addresses, from the first one there.
        let own = ips("127.0.0.1 192.168.0.7 10.0.0.7 10.0.0.8");
        let network = |ip: &IpAddr| ip.to_string().split('.').next().map(str::to_owned);
        let route = |to: IpAddr| own.iter().copied().find(|ip| network(ip) == network(&to));
        for (machines, former, chosen) in [
            ("10.0.0.1 10.0.0.2", "", "10.0.0.7"),
            ("10.0.0.1 10.0.0.8", "", "10.0.0.8"),
            ("10.0.0.1 10.0.0.8", "192.168.0.7", "10.0.0.8"),
            ("127.0.1.1 10.0.0.2", "", "10.0.0.7"),
            ("172.16.0.1 10.0.0.2", "", "10.0.0.7"),
            ("10.0.0.1", "10.0.0.8", "10.0.0.8"),
            ("10.0.0.1", "10.0.0.99", "10.0.0.7"),
            ("10.0.0.1", "127.0.0.1", "10.0.0.7"),
            ("", "192.168.0.7", "192.168.0.7"),
            ("127.0.1.1", "10.0.0.99", "10.0.0.7"),
            ("127.0.0.1", "", "127.0.0.1"),
            ("172.16.0.1", "", ""),
            ("", "", ""),
        ] {
            let found = choose(&ips(machines), ips(former).pop(), |ip| own.contains(&ip), route);
            assert_eq!(found, ips(chosen).pop(), "{machines} after {former}");
        }
    }

    #[test]
    fn only_addresses_outside_the_private_ranges_are_public() {
        let private = "10.1.1.1 172.16.0.1 192.168.0.1 100.64.0.1 127.0.0.1 fd00::1 ::1 ::ffff:10.0.0.1";
        assert!(!ips(private).into_iter().any(is_public));
        assert!(
            ips("203.0.113.1 100.128.0.1 2001:db8::1")
                .into_iter()
                .all(is_public)
        );
    }
}

//! The own address from which this machine reaches another one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use tokio::net::{TcpSocket, TcpStream};

/// The source address of packets to `destination`, from a socket that is bound to `bound`. Nothing is sent.
fn source(bound: IpAddr, destination: IpAddr) -> io::Result<IpAddr> {
    /// Any port would do.
    const DISCARD_PORT: u16 = 9;
    let socket = UdpSocket::bind((bound, 0))?;
    socket.connect((destination, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// Whether this machine has `ip`. A successful bind is no proof, because `ip_nonlocal_bind` allows any address.
pub fn is_own(ip: IpAddr) -> bool {
    source(ip, ip).is_ok()
}

/// The own address on the route to `destination`, and a stable one if there is a choice.
pub fn towards(destination: IpAddr) -> Option<IpAddr> {
    let any = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let chosen = source(any, destination).ok()?;
    Some(instead_of(chosen).unwrap_or(chosen))
}

/// The stable address that replaces a temporary `source`.
fn instead_of(source: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(ip) = source else { return None };
    let stable = stable(ip, &std::fs::read_to_string("/proc/net/if_inet6").ok()?);
    (stable != ip).then_some(stable.into())
}

/// Opens a connection that outlasts the machine's temporary addresses. One from such an address would hang when that ends.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let remote = Some(address.ip()).filter(|ip| ip.is_ipv6() && !ip.is_loopback());
    let Some(own) = remote.and_then(|ip| instead_of(source(Ipv6Addr::UNSPECIFIED.into(), ip).ok()?)) else {
        return TcpStream::connect(address).await;
    };
    let socket = TcpSocket::new_v6()?;
    socket.bind((own, 0).into())?;
    socket.connect(address).await
}

/// Replaces a temporary IPv6 address, which expires within days, by a stable one of the same link and prefix. `table` is
/// the text of `/proc/net/if_inet6`.
fn stable(source: Ipv6Addr, table: &str) -> Ipv6Addr {
    // IFA_F_TEMPORARY, IFA_F_DADFAILED, IFA_F_DEPRECATED and IFA_F_TENTATIVE of linux/if_addr.h.
    const TEMPORARY: u8 = 0x01;
    const UNFIT: u8 = TEMPORARY | 0x08 | 0x20 | 0x40;
    let rows = Vec::from_iter(table.lines().filter_map(|line| {
        let [address, link, _, _, flags, ..] = Vec::from_iter(line.split_whitespace())[..] else {
            return None;
        };
        let address = u128::from_str_radix(address, 16).ok()?;
        Some((
            address,
            (link, address >> 64),
            u8::from_str_radix(flags, 16).ok()?,
        ))
    }));
    let temporary =
        (rows.iter()).find(|(address, _, flags)| *address == source.to_bits() && flags & TEMPORARY != 0);
    let other = temporary.and_then(|(_, network, _)| {
        rows.iter()
            .find(|(_, its, flags)| its == network && flags & UNFIT == 0)
    });
    other.map_or(source, |(address, ..)| Ipv6Addr::from_bits(*address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stable_address_replaces_a_temporary_one_of_its_network() {
        let table = "fd000000000000000000000000000009 02 40 00 a0 eth0\n\
                     fd00000000000000aaaaaaaaaaaaaaaa 02 40 00 01 eth0\n\
                     fd000000000000000000000000000003 02 40 00 82 eth0\n\
                     fd01000000000000aaaaaaaaaaaaaaaa 02 40 00 01 eth0\n";
        for (source, expected) in [
            ("fd00::aaaa:aaaa:aaaa:aaaa", "fd00::3"),
            ("fd00::9", "fd00::9"),
            ("fd01::aaaa:aaaa:aaaa:aaaa", "fd01::aaaa:aaaa:aaaa:aaaa"),
        ] {
            assert_eq!(stable(source.parse().unwrap(), table).to_string(), expected);
        }
    }
}

//! Tells public addresses from private ones, for the warning about open ports.

use std::net::IpAddr;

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
    use super::{IpAddr, is_public};

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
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

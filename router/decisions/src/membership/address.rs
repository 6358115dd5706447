//! Chooses the address at which the other machines reach this one.

use std::net::{IpAddr, SocketAddr};

/// A word of `--join`, with all its addresses. A name that does not resolve has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub written: String,
    pub addresses: Vec<SocketAddr>,
}

/// The network of this machine.
pub trait Interfaces {
    fn is_own(&self, ip: IpAddr) -> bool;
    /// The own address from which packets go to `destination`.
    fn source(&self, destination: IpAddr) -> Option<IpAddr>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// `--join` names it.
    Named(IpAddr),
    /// The member has served there before.
    Former(IpAddr),
    /// Only a route leads there. That may be the default route to the internet, while a VPN is still down.
    Guessed(IpAddr),
}

impl Choice {
    pub const fn ip(self) -> IpAddr {
        let (Self::Named(ip) | Self::Former(ip) | Self::Guessed(ip)) = self;
        ip
    }
}

/// `former` is the address at which the member has last served. `None` means that the network or DNS is not there yet.
pub fn choose(join: &[Entry], former: Option<IpAddr>, interfaces: &dyn Interfaces) -> Option<Choice> {
    let all = || join.iter().flat_map(|entry| &entry.addresses).map(SocketAddr::ip);
    // Debian resolves a machine's own name to 127.0.1.1, which the others cannot use.
    let remote = || all().filter(|ip| !ip.is_loopback());
    let former = former.filter(|ip| !ip.is_loopback());
    let named = remote().filter(|ip| interfaces.is_own(*ip));
    let is_all_loopback = remote().next().is_none() && join.iter().all(|entry| !entry.addresses.is_empty());
    let source = |ip| interfaces.source(ip);
    if let Some(ip) = named.min_by_key(|ip| Some(*ip) != former) {
        return Some(Choice::Named(ip));
    }
    if let Some(ip) = former
        && interfaces.is_own(ip)
    {
        return Some(Choice::Former(ip));
    }
    // The former network is the best guess for a member whose first machines are all retired.
    if let Some(ip) = remote().chain(former).find_map(source) {
        return Some(Choice::Guessed(ip));
    }
    if is_all_loopback {
        all().find_map(source).map(Choice::Named)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The machine has a route to the network of each of its addresses, from the first one there.
    struct Own(Vec<IpAddr>);

    impl Interfaces for Own {
        fn is_own(&self, ip: IpAddr) -> bool {
            self.0.contains(&ip)
        }

        fn source(&self, to: IpAddr) -> Option<IpAddr> {
            let network = |ip: &IpAddr| ip.to_string().split('.').next().map(str::to_owned);
            self.0.iter().copied().find(|ip| network(ip) == network(&to))
        }
    }

    #[test]
    fn only_a_named_or_former_address_needs_no_proof() {
        let own = ["127.0.0.1", "192.168.0.7", "10.0.0.7", "10.0.0.8"].map(|ip| ip.parse().unwrap());
        for (join, former, chosen) in [
            ("10.0.0.1 10.0.0.2", "", "Guessed(10.0.0.7)"),
            ("10.0.0.1 10.0.0.8", "", "Named(10.0.0.8)"),
            ("10.0.0.1 10.0.0.8", "192.168.0.7", "Named(10.0.0.8)"),
            ("127.0.1.1 10.0.0.2", "", "Guessed(10.0.0.7)"),
            ("172.16.0.1 10.0.0.2", "", "Guessed(10.0.0.7)"),
            ("10.0.0.1", "10.0.0.8", "Former(10.0.0.8)"),
            ("10.0.0.1", "10.0.0.99", "Guessed(10.0.0.7)"),
            ("10.0.0.1", "127.0.0.1", "Guessed(10.0.0.7)"),
            ("unresolved", "192.168.0.7", "Former(192.168.0.7)"),
            ("127.0.1.1", "10.0.0.99", "Guessed(10.0.0.7)"),
            ("127.0.0.1", "", "Named(127.0.0.1)"),
            ("127.0.1.1 unresolved", "", ""),
            ("127.0.1.1 172.16.0.1", "", ""),
            ("unresolved", "", ""),
        ] {
            let entries = Vec::from_iter(join.split(' ').map(|word| Entry {
                written: word.to_owned(),
                addresses: Vec::from_iter(format!("{word}:9311").parse().ok()),
            }));
            let found = choose(&entries, former.parse().ok(), &Own(own.to_vec()));
            let found = found.map(|choice| format!("{choice:?}")).unwrap_or_default();
            assert_eq!(found, chosen, "{join} after {former}");
        }
    }
}

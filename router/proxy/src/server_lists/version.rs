//! The version of the server list that `config get cluster` returns. Clients accept a list only if its
//! version is higher than that of their current list. So the version must never decrease, neither after a
//! restart nor from one router to another.

use std::collections::BTreeMap;

use placement::transition::ResizeRecord;

use crate::route::tree::Config;

/// Versions are seconds since the start of 2025, so a router without saved state still starts above its
/// earlier versions. They fit into 31 bits until 2093, which some clients need.
const BEGIN_UNIX: u64 = 1_735_689_600;

/// The source of a server list's version.
pub(crate) enum VersionBy<'r> {
    ThisRouter,
    /// The version is derived from these hash rings, which the cluster has agreed on.
    Cluster(&'r BTreeMap<String, ResizeRecord>),
    /// The version is unknown, because this router has not reached its cluster yet.
    Unknown,
}

/// The server list version that is reported while the real one is unknown. It is so low that clients which
/// already have a list keep it.
pub(super) const LOWEST: u64 = 1;

/// The servers of a configuration as `config get cluster` lists them, in the configuration's order.
pub(crate) fn listed(config: &Config) -> String {
    written(config.servers().map(|(_, server)| server.address.to_string()))
}

/// Writes each `HOST:PORT` once, as `HOST|IP|PORT`.
pub(crate) fn written(addresses: impl Iterator<Item = String>) -> String {
    let mut entries: Vec<String> = Vec::new();
    for address in addresses {
        let address = servers::server::unpinned(&address).map_or(address, |(written, _)| written);
        if let Some((host, port)) = address.rsplit_once(':') {
            let host = host.trim_matches(['[', ']']);
            let is_ip = host.parse::<std::net::IpAddr>().is_ok();
            let entry = format!("{host}|{}|{port}", if is_ip { host } else { "" });
            if !host.starts_with("unix") && !entries.contains(&entry) {
                entries.push(entry);
            }
        }
    }
    entries.join(" ")
}

/// Returns the version for a server list that replaces the list with version `before`.
pub(crate) fn next(before: u64, now_unix: u64) -> u64 {
    now_unix.saturating_sub(BEGIN_UNIX).max(before + 1)
}

/// Returns the server list version that all routers of a cluster derive from these rings. Every change of a
/// ring raises it.
pub(crate) fn of_rings(rings: &BTreeMap<String, ResizeRecord>) -> u64 {
    let epochs = rings.values().map(|ring| ring.epoch);
    epochs
        .map(|epoch| epoch.checked_sub(BEGIN_UNIX).unwrap_or(epoch))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::{BEGIN_UNIX, next};

    #[test]
    fn a_version_never_goes_back() {
        let now = BEGIN_UNIX + 1000;
        assert_eq!(next(0, now), 1000, "the first one");
        assert_eq!(next(1000, now), 1001, "two changes within a second");
        assert_eq!(next(1001, now + 60), 1060);
        assert_eq!(next(1060, now - 500), 1061, "the clock was set back");
        assert_eq!(next(7, 0), 8, "there is no clock");
    }
}

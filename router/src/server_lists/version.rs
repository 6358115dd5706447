//! The version of the server list that clients ask for by `config get cluster`. They take a list only if its version is higher
//! than that of the list they have, so it never goes back: not by a restart, and not from one router to another.

use std::collections::BTreeMap;

use cluster::transition::ResizeRecord;

use crate::route::tree::Config;

/// Versions are seconds since the beginning of 2025, so that a router which remembers nothing begins above what it said
/// before. They fit into 31 bits until 2093, which some clients need.
const BEGIN_UNIX: u64 = 1_735_689_600;

/// Who gives a list its version.
pub(crate) enum VersionBy<'r> {
    ThisRouter,
    /// The cluster, by these rings.
    Cluster(&'r BTreeMap<String, ResizeRecord>),
    /// The cluster, which this router has not met yet.
    Unknown,
}

/// Of a list whose version is not known yet: whoever has one keeps it.
pub(super) const LOWEST: u64 = 1;

/// The servers of a configuration as `config get cluster` lists them: `HOST|IP|PORT`, in the configuration's order.
pub(crate) fn listed(config: &Config) -> String {
    let mut servers: Vec<String> = Vec::new();
    for (_, server) in config.servers() {
        let address = server.address.to_string();
        if let Some((host, port)) = address.rsplit_once(':') {
            let host = host.trim_matches(['[', ']']);
            let ip = if host.parse::<std::net::IpAddr>().is_ok() {
                host
            } else {
                ""
            };
            let told = format!("{host}|{ip}|{port}");
            if !host.starts_with("unix") && !servers.contains(&told) {
                servers.push(told);
            }
        }
    }
    servers.join(" ")
}

/// The version of a list that takes the place of one with the version `before`.
pub(crate) fn next(before: u64, now_unix: u64) -> u64 {
    now_unix.saturating_sub(BEGIN_UNIX).max(before + 1)
}

/// The version that all routers of a cluster give to the list made up of these rings. Each change of a ring raises it.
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

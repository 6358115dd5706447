//! The line of `hearth status` that says which versions run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use admin_api::checks::Overview;

use super::overview::Cluster as _;

/// The most routers or servers that are named for one version. `--json` has all.
const NAMES_MAX: usize = 4;

/// The usual version of each program, and the routers and servers that run another. `None` if none is known.
pub(super) fn summary(cluster: &Overview) -> Option<String> {
    let routers = cluster.reports().map(|(name, report)| (name, &report.version));
    let mut parts = Vec::from_iter(of_program("router", routers));
    let servers = cluster.pools.iter().flat_map(|pool| &pool.servers);
    let programs = BTreeSet::from_iter(servers.clone().filter_map(|server| server.program.as_deref()));
    for program in programs {
        let running = servers
            .clone()
            .filter(|server| server.program.as_deref() == Some(program));
        let versions = running.map(|server| (server.name.as_str(), &server.version));
        parts.extend(of_program(program, versions));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn of_program<'c>(program: &str, all: impl Iterator<Item = (&'c str, &'c Option<String>)>) -> Option<String> {
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, version) in all {
        if let Some(version) = version {
            names.entry(version).or_default().insert(name);
        }
    }
    let mut versions = Vec::from_iter(names.into_iter().rev());
    versions.sort_by_key(|(_, names)| Reverse(names.len()));
    let ((usual, _), others) = versions.split_first()?;
    let others = others.iter().map(|(version, names)| {
        let shown = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
        match names.len().saturating_sub(NAMES_MAX) {
            0 => format!("{version} at {shown}"),
            more => format!("{version} at {shown} and {more} more"),
        }
    });
    Some(match Vec::from_iter(others).join(", and ") {
        others if others.is_empty() => format!("{program} {usual}"),
        others => format!("{program} {usual}, but {others}"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    fn summary(routers: &[&str], servers: &[(&str, &str)]) -> Option<String> {
        let routers = routers.iter().enumerate();
        let routers =
            routers.map(|(at, version)| json!({"name": format!("r{at}"), "report": {"version": version}}));
        let servers = servers.iter().enumerate().map(
            |(at, (program, version))| json!({"name": format!("s{at}"), "program": program, "version": version}),
        );
        let silent = json!({"name": "silent", "error": "refused"});
        let pool = json!({"servers": Vec::from_iter(servers.chain([silent]))});
        super::summary(&from_value(json!({"routers": Vec::from_iter(routers), "pools": [pool]})).unwrap())
    }

    #[test]
    fn only_routers_and_servers_with_an_unusual_version_are_named() {
        let new = ("cache-node", "0.2.0");
        let old = ("cache-node", "0.1.0");
        let stock = ("memcached", "1.6.45");
        assert_eq!(summary(&[], &[]), None);
        assert_eq!(
            summary(&["0.2.0"; 2], &[new, stock]).unwrap(),
            "router 0.2.0; cache-node 0.2.0; memcached 1.6.45"
        );
        assert_eq!(
            summary(&["0.2.0", "0.1.0"], &[old, new, old]).unwrap(),
            "router 0.2.0, but 0.1.0 at r1; cache-node 0.1.0, but 0.2.0 at s1"
        );
        let many = summary(&[], &[[old; 6], [new; 6]].concat()).unwrap();
        assert_eq!(many, "cache-node 0.2.0, but 0.1.0 at s0, s1, s2, s3 and 2 more");
    }
}

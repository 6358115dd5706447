//! Routers whose file or command line has other servers than their cluster.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::change::Unwritten;
use admin_api::checks::Overview;

use super::overview::Cluster as _;

/// A note names at most this many routers, and this many servers for each command.
const NAMED_MAX: usize = 3;

/// One note for all routers that differ in the same way.
pub(super) fn notes(cluster: &Overview) -> Vec<String> {
    let mut routers: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for (router, report) in cluster
        .reports()
        .filter(|(_, report)| report.change.cluster.is_some())
    {
        for pool in &report.change.unlike_configuration {
            let edits = report.change.unwritten.get(pool);
            routers.entry((pool, edits)).or_default().insert(router);
        }
    }
    let note = |((pool, edits), routers): ((&String, Option<&Unwritten>), BTreeSet<&str>)| {
        let whose = match routers.len() {
            ..=NAMED_MAX => Vec::from_iter(routers).join(", "),
            number => format!("{number} routers"),
        };
        let option = (cluster.pools.len() > 1).then(|| format!(" --pool {pool}"));
        let commands = edits.and_then(|edits| commands(edits, &option.unwrap_or_default()));
        let other_way = commands
            .map(|commands| format!(" If the configuration is right instead, run {commands}."))
            .unwrap_or_default();
        let difference = match edits == Some(&Unwritten::default()) {
            true => format!(
                "has the servers of pool {pool} in another order than the cluster, or with other weights or zones"
            ),
            false => format!("has other servers for pool {pool} than the cluster uses"),
        };
        format!(
            "The configuration of {whose} {difference}. Copy the current list from GET /config into it.{other_way}"
        )
    };
    routers.into_iter().map(note).collect()
}

/// The commands that give the cluster the configuration's servers. `None` if they would be long, or if none does that.
fn commands(edits: &Unwritten, option_of_add: &str) -> Option<String> {
    let all = [
        ("add", &edits.add, option_of_add),
        ("replace", &edits.replace, ""),
        ("remove", &edits.remove, ""),
    ];
    let needed = all.iter().filter(|(_, servers, _)| !servers.is_empty());
    let command = |(verb, servers, option): &(&str, &Vec<String>, &str)| {
        (servers.len() <= NAMED_MAX).then(|| format!("`hearth {verb} {}{option}`", servers.join(" ")))
    };
    let commands: Vec<String> = needed.map(command).collect::<Option<_>>()?;
    (!commands.is_empty()).then(|| commands.join(" and "))
}

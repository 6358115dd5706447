//! The pending deletes of all routers.

use std::collections::BTreeSet;

use admin_api::checks::Overview;
use admin_api::pending::Pending;
use service::number::count;

use super::overview::Cluster as _;
use crate::text::{several, time};

/// The summary names this many servers at most.
const NAMED_MAX: usize = 3;

fn backlogs(cluster: &Overview) -> impl Iterator<Item = &Pending> {
    let all = cluster
        .reports()
        .flat_map(|(_, report)| &report.invalidations.servers);
    all.filter(|backlog| backlog.pending > 0)
}

pub(crate) fn pending_deletes(cluster: &Overview) -> u64 {
    backlogs(cluster).fold(0, |sum, backlog| sum.saturating_add(backlog.pending))
}

/// "684 pending for b, the oldest for 12 s". `None` without any.
pub(super) fn summary(cluster: &Overview) -> Option<String> {
    let servers = BTreeSet::from_iter(backlogs(cluster).map(|backlog| backlog.server.as_str()));
    let servers = match servers.len() {
        0 => return None,
        1..=NAMED_MAX => Vec::from_iter(servers).join(", "),
        number => several(number, "server"),
    };
    let oldest = backlogs(cluster)
        .filter_map(|backlog| backlog.oldest_seconds)
        .max();
    let oldest = oldest.map(|age| format!(", the oldest for {}", time(age)));
    let total = count(pending_deletes(cluster));
    Some(format!(
        "{total} pending for {servers}{}",
        oldest.unwrap_or_default()
    ))
}

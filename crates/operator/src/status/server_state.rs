//! The word for a server's state in the tables of `hearth status`.

use admin_api::change::Change;
use admin_api::checks::{Overview, Pool, Server, Unused};
use admin_api::overload::AtServer;

use super::overview::Cluster as _;
use super::{problems, slow};

/// A word in capitals is a problem.
pub(super) fn state(cluster: &Overview, change: &Change, pool: &Pool, server: &Server) -> &'static str {
    let unused = cluster
        .reports()
        .find_map(|(_, report)| report.unused_servers.get(&server.name));
    let is_filling = change
        .copies
        .get(&pool.name)
        .is_some_and(|replicas| replicas.filling.contains(&server.name));
    match unused {
        _ if server.error.as_deref().is_some_and(problems::is_at_limit) => "REFUSES",
        _ if server.error.is_some() => "DOWN",
        _ if server.leaves => "leaving",
        Some(Unused::Drained) => "drained",
        Some(Unused::Ejected) => "ejected",
        Some(_) => "DOWN",
        None if cluster
            .recent()
            .servers
            .get(&server.name)
            .is_some_and(AtServer::is_overloaded) =>
        {
            "OVERLOADED"
        }
        None if is_filling => "filling",
        None if slow::usual_latency(pool, server).is_some() => "slow",
        None => "up",
    }
}

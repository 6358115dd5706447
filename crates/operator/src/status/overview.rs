//! The answer to `GET /cluster/checks`.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::answers::{Change, Invalidations};

/// For this long after its start, a router may still be learning the state of the cluster.
const STARTING_SECONDS: u64 = 15;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Overview {
    pub pools: Vec<Pool>,
    /// The router that was asked comes first.
    pub routers: Vec<Router>,
    /// The routers that use the same servers without a coordinator.
    pub unlisted_routers: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pool {
    pub name: String,
    pub copies: usize,
    pub servers: Vec<Server>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Server {
    pub name: String,
    pub address: String,
    pub zone: Option<String>,
    /// Whether a running change takes it out of the pool.
    pub leaves: bool,
    /// Why it did not answer just now.
    pub error: Option<String>,
    /// Whether it has restarted or was flushed, and still counts as a full copy.
    pub restart_unnoticed: bool,
    pub items: Option<u64>,
    pub bytes: Option<u64>,
    pub limit_bytes: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Router {
    pub name: String,
    /// `answers`, `private`, `silent` or `lost`.
    pub contact: String,
    pub error: Option<String>,
    pub report: Option<Report>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub zone: Option<String>,
    pub uptime_seconds: u64,
    pub clients: u64,
    pub requests_per_second: f64,
    pub hits_per_second: f64,
    pub misses_per_second: f64,
    pub errors_per_second: f64,
    pub unready: Option<String>,
    pub config_error: Option<String>,
    pub tls_error: Option<String>,
    /// `down`, `ejected` or `drained`, by server.
    pub unused_servers: BTreeMap<String, String>,
    pub names: Vec<Name>,
    pub invalidations: Invalidations,
    pub database: Option<Database>,
    /// How many reads of the database are allowed at a time, while it is slow.
    pub miss_limit: Option<u64>,
    pub change: Change,
}

/// A name in DNS or another source of servers.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Name {
    pub name: String,
    pub last_error: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Database {
    pub rules_error: Option<String>,
    pub rule_problems: Vec<String>,
    pub log: Option<Log>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Log {
    pub error: Option<String>,
    pub behind_seconds: Option<f64>,
    pub keys_are_misses: bool,
}

/// The share of the gets at these routers that were hits in the last minute. `None` without gets.
pub(crate) fn hit_rate<'r>(reports: impl Iterator<Item = &'r Report>) -> Option<f64> {
    let (hits, gets) = reports.fold((0.0, 0.0), |(hits, gets), report| {
        (
            hits + report.hits_per_second,
            gets + report.hits_per_second + report.misses_per_second,
        )
    });
    (gets > 0.0).then(|| hits / gets)
}

impl Report {
    pub(crate) const fn has_just_started(&self) -> bool {
        self.uptime_seconds < STARTING_SECONDS
    }
}

impl Overview {
    /// Whether the routers are about to learn of a start, so that a second look may find fewer problems.
    pub(crate) fn is_settling(&self) -> bool {
        let is_learning = |report: &Report| {
            let mut copies = report.change.copies.values();
            report.unready.is_some()
                || report.change.uninformed
                || copies.any(|copies| copies.full < copies.wanted)
        };
        let mut servers = self.pools.iter().flat_map(|pool| &pool.servers);
        let mut starting = self.reports().filter(|(_, report)| report.has_just_started());
        // A restarted router answers at its address before the coordinator knows its new process.
        let mut routers = self.routers.iter().filter(|router| !self.is_restarted(router));
        let is_unknown = |why: &String| why.ends_with("leads to another process");
        routers.any(|router| router.error.as_ref().is_some_and(is_unknown))
            || self.has_returning_server()
            || servers.clone().any(|server| server.restart_unnoticed)
            || servers.all(|server| server.error.is_none()) && starting.any(|(_, report)| is_learning(report))
    }

    /// Whether `router` is the former process of a router that answers again.
    pub(crate) fn is_restarted(&self, router: &Router) -> bool {
        router.report.is_none()
            && router.contact != "private"
            && self.reports().any(|(name, _)| name == router.name)
    }

    /// The routers that could not be asked, although nothing is known to be wrong with them.
    pub(crate) fn unknown_routers(&self) -> usize {
        self.routers
            .iter()
            .filter(|router| router.contact == "private")
            .count()
    }

    /// Whether a server answers that a router does not read from yet. That usually ends within a second.
    fn has_returning_server(&self) -> bool {
        let mut servers = self.pools.iter().flat_map(|pool| &pool.servers);
        servers.any(|server| {
            let mut unused = self
                .reports()
                .filter_map(|(_, report)| report.unused_servers.get(&server.name));
            let mut pending = self
                .reports()
                .flat_map(|(_, report)| &report.invalidations.servers);
            let is_closed = pending.any(|pending| pending.closed && pending.server == server.name);
            server.error.is_none() && (is_closed || unused.any(|why| why == "down"))
        })
    }

    /// The hit rate of all clients.
    pub(crate) fn hit_rate(&self) -> Option<f64> {
        hit_rate(self.reports().map(|(_, report)| report))
    }

    /// The routers that have answered, with their names.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&str, &Report)> {
        let routers = self.routers.iter();
        routers.filter_map(|router| Some((router.name.as_str(), router.report.as_ref()?)))
    }

    /// Returns the report of a change of servers that shows the most progress. Only the leading router copies items,
    /// and the other routers learn of a change later.
    pub(crate) fn change(&self) -> Change {
        let changes = self.reports().map(|(_, report)| &report.change);
        let rank = |change: &Change| (!change.is_over(), change.copied);
        let furthest = changes.reduce(|first, other| if rank(other) > rank(first) { other } else { first });
        furthest.cloned().unwrap_or_default()
    }
}

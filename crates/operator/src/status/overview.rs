//! The answer to `GET /cluster/checks`.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::answers::{Change, Invalidations};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Overview {
    pub pools: Vec<Pool>,
    /// The router that was asked comes first.
    pub routers: Vec<Router>,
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
    /// Why it did not answer just now.
    pub error: Option<String>,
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
    pub unready: Option<String>,
    pub config_error: Option<String>,
    pub tls_error: Option<String>,
    /// `down`, `ejected` or `drained`, by server.
    pub unused_servers: BTreeMap<String, String>,
    pub names: Vec<Name>,
    pub invalidations: Invalidations,
    pub database: Option<Database>,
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
    pub log: Option<Log>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Log {
    pub error: Option<String>,
    pub behind_seconds: Option<f64>,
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

impl Overview {
    /// Whether a server answers that a router still takes to be down. The router notices that within a second.
    pub(crate) fn has_returning_server(&self) -> bool {
        let mut servers = self.pools.iter().flat_map(|pool| &pool.servers);
        servers.any(|server| {
            let mut unused = self
                .reports()
                .filter_map(|(_, report)| report.unused_servers.get(&server.name));
            server.error.is_none() && unused.any(|why| why == "down")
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

    /// The change of servers, as the router knows it that has copied the most. Only the leader copies.
    pub(crate) fn change(&self) -> Change {
        let changes = self.reports().map(|(_, report)| &report.change);
        let furthest = changes.reduce(|first, other| if other.copied > first.copied { other } else { first });
        furthest.cloned().unwrap_or_default()
    }
}

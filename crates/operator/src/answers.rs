//! The parts of the router's answers that several commands read. A missing field has its default, so that a router
//! of another release can be asked.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

/// `GET /topology`, and the answer to an edit of the servers.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Topology {
    pub pools: Vec<Pool>,
    pub notes: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pool {
    pub name: String,
    pub servers: Vec<Server>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Server {
    pub name: String,
    pub address: String,
}

/// `GET /change`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Change {
    pub phase: String,
    /// The pools whose servers are changing.
    pub pools: BTreeMap<String, Move>,
    pub copied: f64,
    pub left_s: Option<f64>,
    pub delays: Vec<Delay>,
    pub cluster: Option<Cluster>,
    pub withheld: Vec<String>,
    pub notes: Vec<String>,
    pub copies: BTreeMap<String, Copies>,
    pub differing_lists: Vec<String>,
    pub unlike_configuration: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Move {
    pub old: Vec<Server>,
    pub new: Vec<Server>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Delay {
    pub why: String,
    pub needs_force: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Cluster {
    pub name: String,
    pub routers: Vec<String>,
    pub lost: Vec<String>,
    pub waiting_for: Vec<String>,
    pub wanted: BTreeMap<String, IgnoredAny>,
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Copies {
    pub wanted: usize,
    pub full: usize,
    pub filling: Vec<String>,
}

/// `GET /invalidations`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Invalidations {
    pub durable: bool,
    pub write_error: Option<String>,
    pub servers: Vec<Pending>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pending {
    pub server: String,
    pub pending: u64,
    pub oldest_seconds: Option<u64>,
}

impl Change {
    /// Whether no change runs or waits.
    pub(crate) fn is_over(&self) -> bool {
        let is_wanted = self
            .cluster
            .as_ref()
            .is_some_and(|cluster| !cluster.wanted.is_empty());
        self.phase == "steady" && self.delays.is_empty() && !is_wanted
    }
}

impl Delay {
    /// The reason without the router's advice, which is meant for users of the admin API.
    pub(crate) fn reason(&self) -> &str {
        let advice = [
            ": if that is meant",
            ". To empty it",
            ". To go on without",
            ". To delete them",
        ];
        let end = advice.iter().find_map(|advice| self.why.find(advice));
        &self.why[..end.unwrap_or(self.why.len())]
    }

    pub(crate) fn cure(&self) -> &'static str {
        if self.needs_force || self.why.contains("\"force\"") {
            "If you want this change, run `hearth confirm`. That deletes the items on servers which are new to the pool. Otherwise run `hearth abort`."
        } else if self.why.contains("\"cold\"") {
            "Start the server again. To go on without these items, run `hearth confirm --cold`."
        } else {
            "Remove the cause, or run `hearth abort`."
        }
    }
}

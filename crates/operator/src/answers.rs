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
    /// Whether the router may not know of a change, because it has just started or has lost its coordinator.
    pub uninformed: bool,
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

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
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
    /// Whether the router reads nothing from the server.
    pub closed: bool,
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

    /// Why the router may not know of a change.
    pub(crate) fn doubt(&self) -> Option<&str> {
        let trouble = self
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.trouble.as_deref());
        trouble.or_else(|| {
            self.uninformed
                .then_some("the router does not know the current servers yet")
        })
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
        let known = CURES.iter().find(|(words, _)| self.why.contains(words));
        match known {
            _ if self.needs_force && self.why.contains("does not have it yet") => {
                "Give the same configuration to all routers. `hearth confirm` switches this router alone, and clients can then read old values."
            }
            _ if self.needs_force || self.why.contains("\"force\"") => {
                "If you want this change, run `hearth confirm`. That deletes the items on servers which are new to the pool. Otherwise run `hearth abort`."
            }
            Some((_, cure)) => cure,
            None => "Remove the cause, or run `hearth abort`.",
        }
    }
}

/// The cures for a change that waits, by words of the router's reason. The first match counts.
const CURES: [(&str, &str); 10] = [
    (
        "does not have it yet",
        "Give the same configuration to all routers, or stop those that must not get it.",
    ),
    (
        "\"cold\"",
        "Start the server again. To go on without these items, run `hearth confirm --cold`.",
    ),
    (
        "this new server answers",
        "Start the new server, and check that the routers reach it. If its address is wrong, run `hearth abort`.",
    ),
    (
        "does not reach the coordinator",
        "If that router was restarted or is busy, wait. Otherwise repair its network, or stop it. A stopped router is forgotten after --router-dead-after.",
    ),
    (
        "does not reach its coordinator",
        "Check the coordinator, and the router's --coordinator.",
    ),
    (
        "does not use this coordinator",
        "Restart that router with the same --coordinator, or stop it.",
    ),
    (
        "of an earlier release",
        "Upgrade that router, or run `hearth abort`.",
    ),
    ("--state folder", "Free some space in the folder, or repair it."),
    (
        "--expect-routers",
        "If the router has just started, wait. Otherwise check the source of --expect-routers.",
    ),
    ("the coordinator has ", "Wait a few seconds. This ends by itself."),
];

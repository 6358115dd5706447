//! The state of a change of servers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::coordinator::Coordinator;
use crate::topology::Server;

/// `GET /change`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    pub phase: Phase,
    /// The pools whose servers are changing.
    pub pools: BTreeMap<String, Move>,
    /// Whether the router may not know of a change, because it has just started or has lost its coordinator.
    pub uninformed: bool,
    /// Whether the router is still loading an edit of its file. Only `?edits` tells.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub loading: bool,
    /// The share of the items that were examined. `None` if no change runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied: Option<f64>,
    pub left_s: Option<f64>,
    /// Set while the change waits for clients to read the keys of servers without a key list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_demand: Option<OnDemand>,
    /// The pools whose running or last change ended before all items were copied.
    pub cut_short: BTreeMap<String, CutShort>,
    pub delays: Vec<Delay>,
    pub cluster: Option<Cluster>,
    pub withheld: Vec<String>,
    pub notes: Vec<String>,
    pub copies: BTreeMap<String, Copies>,
    pub differing_lists: Vec<String>,
    pub unlike_configuration: Vec<String>,
    /// How each of these pools differs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unwritten: BTreeMap<String, Unwritten>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// The edits that would give a pool the servers of a router's configuration. Without any, only their order or their
/// weights differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Unwritten {
    /// Servers as `NAME=HOST:PORT`.
    pub add: Vec<String>,
    pub replace: Vec<String>,
    /// Names of servers.
    pub remove: Vec<String>,
}

/// The phase of the least advanced pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Steady,
    /// The routers prepare a change.
    Cleaning,
    Fence,
    Pull,
    Settle,
    #[default]
    #[serde(other)]
    Other,
}

/// The servers of a pool before and after its change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Move {
    pub old: Vec<Server>,
    pub new: Vec<Server>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// The progress of a change whose items move when clients read them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OnDemand {
    /// The old servers that do not list their keys.
    pub servers: Vec<String>,
    /// The recent hits on moving keys, at all routers.
    pub hits: u64,
    /// The share of them that the old servers gave. `None` without hits.
    pub old_share: Option<f64>,
}

/// What a change has left behind.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CutShort {
    /// An upper bound. `None` if the router that copied does not answer, or has restarted.
    pub items_left: Option<u64>,
}

/// Why a change waits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delay {
    pub code: Obstacle,
    /// The reason, and advice for users of the admin API.
    pub why: String,
    /// The reason alone.
    pub reason: Option<String>,
    pub needs_force: bool,
}

/// What a change waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// Another router does not have the new configuration.
    ConfigurationDiffers,
    /// A server has items that the cluster did not store.
    ForeignItems,
    ItemsNotCopied,
    NewServerSilent,
    /// A server can neither list its keys nor be emptied.
    CannotClean,
    /// Another router does not reach the coordinator.
    RouterOutOfTouch,
    CoordinatorUnreachable,
    /// A router serves clients without this coordinator.
    RouterUnregistered,
    RouterTooOld,
    StateUnwritable,
    ExpectedRoutersUnknown,
    /// The coordinator has lost records, and the routers get a few seconds to notice.
    CoordinatorForgot,
    #[default]
    #[serde(other)]
    Other,
}

/// The routers that share a coordinator.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    pub name: String,
    pub routers: Vec<String>,
    pub lost: Vec<String>,
    pub waiting_for: Vec<String>,
    pub wanted: BTreeMap<String, Value>,
    pub trouble: Option<String>,
    pub trouble_code: Option<Trouble>,
    /// The admin address of the other router that is the coordinator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coordinating_router: Option<String>,
    /// The router that has the coordinator's role. `None` with etcd or Kubernetes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coordinator: Option<Coordinator>,
    /// The name of a router that uses the same servers under another coordinator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rival: Option<String>,
    /// The name of a running router that has the same id as this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub twin: Option<String>,
    /// How many routers serve with the same servers, and are not registered at this router's coordinator.
    pub unregistered_routers: usize,
    #[serde(flatten)]
    pub more: crate::More,
}

impl Cluster {
    /// The steps to take if the coordinator is elected or is another router, and does not answer.
    #[must_use]
    pub fn way_without_coordinating_router(&self) -> Option<String> {
        let is_away = self.trouble_code == Some(Trouble::Coordinator);
        if !is_away {
            return None;
        }
        if self.more.get("has_voters").is_some_and(|has| *has == true) {
            let way = "Wait for the members to elect a coordinator, which takes up to 15 s if most of them run. Otherwise \
                       start the others, or repair the network. If they are gone for good, run `hearth promote` at a running one.";
            return Some(way.to_owned());
        }
        let address = self.coordinating_router.as_ref()?;
        Some(format!(
            "The router at {address} is the coordinator. Start it again, or repair the network. If it is gone for good, \
             run `hearth promote` at one of the other routers."
        ))
    }
}

/// Why a router does not follow its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trouble {
    /// Its configuration does not fit the cluster's records.
    Configuration,
    #[default]
    #[serde(other)]
    Coordinator,
}

/// How many replicas a pool should have of each key, and how many it has.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Copies {
    pub wanted: usize,
    pub full: usize,
    pub filling: Vec<String>,
    /// The servers that refuse their key lists, so that a refill from them cannot end.
    pub unlisted: Vec<String>,
    /// The servers that cannot take copies.
    pub refusing: Vec<String>,
}

impl Change {
    /// Whether no change runs or waits.
    #[must_use]
    pub fn is_over(&self) -> bool {
        let is_wanted = self.cluster.iter().any(|cluster| !cluster.wanted.is_empty());
        self.phase == Phase::Steady && self.delays.is_empty() && !is_wanted
    }

    /// Why the router may not know of a change.
    #[must_use]
    pub fn doubt(&self) -> Option<&str> {
        let trouble = self
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.trouble.as_deref());
        trouble.or(self
            .uninformed
            .then_some("the router does not know the current servers yet"))
    }
}

impl Delay {
    /// The reason, without advice if the router tells them apart.
    #[must_use]
    pub fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or(&self.why)
    }
}

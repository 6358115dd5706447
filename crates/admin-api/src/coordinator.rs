//! The coordinator's role, if it lies with one of the routers.

use serde::{Deserialize, Serialize};

/// `GET /coordinator`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    /// The id, the name and the admin address of the router that answers.
    pub router: String,
    pub name: String,
    pub address: Option<String>,
    /// `None` if the router has found no cluster.
    pub coordinator: Option<Coordinator>,
    pub is_coordinator: bool,
    /// Whether the router is the coordinator, or its last request to the coordinator has succeeded.
    pub reaches_coordinator: bool,
    /// The admin addresses of the other routers, including lost ones.
    pub routers: Vec<String>,
    /// The members that vote, by the names of their servers. Only an elected coordinator lists them.
    pub voters: Vec<String>,
    /// The same facts for other routers, signed with the admin token.
    pub signed: String,
}

/// The router that has the role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coordinator {
    /// The id that the cluster got when it was founded.
    pub cluster_id: String,
    /// It starts at 1, and grows with each promotion and election.
    pub term: u64,
    pub router: String,
    pub name: String,
    /// Its admin address.
    pub address: Option<String>,
}

/// `POST /coordinator/promote`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promotion {
    pub how: How,
    /// The name of the router that is promoted.
    pub name: String,
    /// The coordinator before and after the promotion. They are the same in a dry run.
    pub former: Option<Coordinator>,
    pub coordinator: Option<Coordinator>,
    /// The admin addresses of the routers that did not answer.
    pub unreachable: Vec<String>,
    /// The names of the routers that still reach the former coordinator, if the promoted router does not.
    pub still_following: Vec<String>,
    /// Whether the router is a member that reaches fewer than half of the servers. With `force`, it then serves all the same.
    pub in_minority: bool,
}

/// How a router becomes the coordinator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// It is the coordinator already.
    Unchanged,
    HandOver,
    /// The coordinator is unreachable. This needs `force`.
    TakeOver,
    /// No router in reach has a cluster. This needs `force`.
    Found,
    /// The member stops waiting for the upgrade of machines that do not answer. This needs `force`.
    Upgrade,
    #[default]
    #[serde(other)]
    Other,
}

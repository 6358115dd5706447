//! The pending deletes of a router.

use serde::{Deserialize, Serialize};

/// `GET /invalidations`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Invalidations {
    pub durable: bool,
    pub write_error: Option<String>,
    pub servers: Vec<Pending>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// The pending deletes of one server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pending {
    pub server: String,
    pub pending: u64,
    pub oldest_seconds: Option<u64>,
    /// Whether the router reads nothing from the server.
    pub closed: bool,
    /// Whether the deletes cannot be applied: the server does not list its keys, and the router may not empty it.
    pub stuck: bool,
    /// The server's answer, if it runs and keeps refusing the deletes.
    pub refusal: Option<String>,
    /// Whether the server is so slow or unsteady that the router uses only the other replicas.
    pub set_aside: bool,
    #[serde(flatten)]
    pub more: crate::More,
}

//! Answers about keys. They write keys as [`crate::key_text`] does.

use serde::{Deserialize, Serialize};

/// `POST /keys/inspect`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inspection {
    pub key: String,
    pub copies: Vec<Place>,
}

/// A server that may hold the key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Place {
    pub server: String,
    pub address: String,
    pub pool: Option<String>,
    /// The key as this server gets it.
    pub key: String,
    pub readable: bool,
    pub item: Option<Item>,
    pub error: Option<String>,
}

/// What a server holds under the key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Item {
    pub bytes: u64,
    pub flags: u32,
    /// -1 if the item never expires.
    pub ttl_seconds: Option<i64>,
    pub checksum: String,
    /// The first bytes of the value, with escapes.
    pub start: String,
}

/// `POST /keys/delete`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deletion {
    pub prefix: String,
    pub patterns: Vec<String>,
    /// Only a dry run has the servers.
    pub servers: Vec<Counted>,
    pub proxies: Vec<String>,
    /// The pools of other regions, which do not get the delete.
    pub regions: Vec<String>,
    /// Whether the pending deletes outlive the router.
    pub saved: bool,
    pub at_all_routers: bool,
}

/// The keys with the prefix among the first ones that a server lists.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counted {
    pub name: String,
    pub examined: u64,
    pub matching: u64,
    pub complete: bool,
    pub error: Option<String>,
    /// The server does not list its keys, so the router empties it.
    pub is_emptied: bool,
    /// The server does not list its keys, and `--own-keys` forbids emptying it. The keys stay there, as misses.
    pub is_stuck: bool,
}

/// `GET /cluster`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    pub routers: Vec<Router>,
    /// The routers that use the same servers without a coordinator.
    pub unlisted_routers: usize,
    pub traffic: Traffic,
    /// Whether the keys are masked, because the request lacked the router's admin token.
    pub are_keys_masked: bool,
    #[serde(flatten)]
    pub more: crate::More,
}

/// A router of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Router {
    /// Why its figures are missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// What clients have requested in the last minute.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    pub requests_per_second: f64,
    /// The most requested comes first.
    pub keys: Vec<Share>,
    pub prefixes: Vec<Share>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// The traffic of one key or prefix, estimated from samples.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Share {
    /// Empty for all other keys.
    pub name: String,
    pub requests_per_second: f64,
    pub bytes_per_second: f64,
    /// The misses of a prefix per second, by reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub miss_reasons: Option<miss_reason::ByReason>,
    #[serde(flatten)]
    pub more: crate::More,
}

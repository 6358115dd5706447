//! The dry run of a change of servers.

use serde::{Deserialize, Serialize};

/// `POST /servers/add`, `remove` or `replace` with `dry_run`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Preview {
    pub pools: Vec<Pool>,
    pub notes: Vec<String>,
    pub unkept_promises: Vec<crate::promises::Unkept>,
}

/// A pool that the change edits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub name: String,
    pub copies: usize,
    pub moved_share: Option<f64>,
    pub has_room: Option<bool>,
    /// The most that the servers evict until the migration has ended.
    pub excess_bytes: Option<u64>,
    /// The expected time of the copying, at the fastest and the slowest pace.
    pub copy_s: Option<[u64; 2]>,
    pub servers: Vec<Server>,
}

/// A server of the pool before or after the change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    pub name: String,
    pub address: String,
    pub change: Role,
    pub error: Option<String>,
    /// Whether the error is only that the look-up of its host name is still running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_being_resolved: bool,
    pub is_proxy: bool,
    pub foreign_items: u64,
    /// Whether only those of them are deleted that have a prefix of `--own-keys`.
    pub is_shared: bool,
    pub bytes: Option<u64>,
    pub limit_bytes: Option<u64>,
    pub bytes_after: Option<u64>,
    /// The memory limit that it needs during the migration, for its own items and those that it takes. `None` if it
    /// takes none.
    pub needed_bytes: Option<u64>,
    /// The items that it has evicted since its start.
    pub evictions: Option<u64>,
    pub share_after: Option<f64>,
    /// What the server lacks for its part in the copying.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacks: Option<Lack>,
}

/// Why a change cannot copy all items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lack {
    /// The server gives keys away, and does not list them. Only keys in use move.
    KeyList,
    /// Like `KeyList`, in a pool that an `AllSyncRoute` writes. Only keys that are written move.
    KeyListInStep,
    /// The server gives keys away, and is too old to report their time to live.
    MetaCommands,
    /// The server stays and gets keys, and cannot list the old values that it may have of them. It is then emptied.
    KeyListToClean,
    /// The server gets keys, and cannot take copies.
    Claims,
    #[serde(other)]
    Other,
}

/// What the change does with a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Joins,
    Leaves,
    #[default]
    #[serde(other)]
    Stays,
}

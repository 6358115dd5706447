//! The pools and their servers.

use serde::{Deserialize, Serialize};

/// `GET /topology`, and the answer to an edit of the servers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topology {
    pub pools: Vec<Pool>,
    pub notes: Vec<String>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// A pool of the configuration in use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub name: String,
    pub copies: usize,
    pub servers: Vec<Server>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// A server of a pool.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    pub name: String,
    pub address: String,
    pub zone: Option<String>,
    #[serde(flatten)]
    pub more: crate::More,
}

impl Server {
    /// Whether both have the same name and the same address.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        self.name == other.name && self.address == other.address
    }
}

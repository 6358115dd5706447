//! How many replicas a pool keeps of each key, and in which zones its servers are.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The replicas and zones of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// How many servers hold each key. A replicated pool ignores it.
    pub copies: usize,
    /// The zone of each server that has one, by the server's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub zones: BTreeMap<String, String>,
}

impl Default for Spread {
    fn default() -> Self {
        Self {
            copies: 1,
            zones: BTreeMap::new(),
        }
    }
}

impl Spread {
    /// Whether the pool has the default settings: one copy of each key, and no zones.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether these copy and zone settings place every key on the same servers as `other`. With one copy,
    /// zones do not matter.
    pub fn places_like(&self, other: &Self) -> bool {
        self.copies == other.copies && (self.copies == 1 || self.zones == other.zones)
    }

    /// The zone of the server with this name.
    pub fn zone(&self, server: &str) -> Option<&str> {
        self.zones.get(server).map(String::as_str)
    }
}

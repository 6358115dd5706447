//! The promises that a router's configuration and options do not keep.

use serde::{Deserialize, Serialize};

/// One reason why a promise does not hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unkept {
    /// `fresh` or `warm`
    pub promise: String,
    /// Completes "because …".
    pub why: String,
    /// Completes "Instead, …".
    pub instead: String,
}

impl std::fmt::Display for Unkept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}: no, because {}. Instead, {}.",
            self.promise, self.why, self.instead
        )
    }
}

//! What is wrong with a configuration, and where.

use std::fmt::Display;

/// What is wrong with a configuration, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct ConfigError {
    /// `pools.A.servers[3]`, `route.children[0].type`; for text that is no JSON, line and column.
    pub path: String,
    pub message: String,
}

impl ConfigError {
    /// A mistake where the checker is; it adds the place.
    pub fn here(message: impl Display) -> Self {
        Self {
            path: String::new(),
            message: message.to_string(),
        }
    }
}

/// How keys begin that are remarks to readers and mean nothing: mcrouter knows no key that does.
pub const REMARKS: [&str; 3] = ["_", "//", "#"];

/// "unknown WHAT NAME; did you mean NEAREST?", or the list when nothing is near.
pub fn unknown(what: &str, name: &str, known: &[&str]) -> String {
    format!("unknown {what} {name:?}; {}", service::did_you_mean(name, known))
}

//! Configuration errors, with the location of the mistake.

use std::fmt::Display;

/// What is wrong with a configuration, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct ConfigError {
    /// The location of the error, such as `pools.A.servers[3]` or `route.children[0].type`. For invalid JSON
    /// it is the line and column.
    pub path: String,
    pub message: String,
}

impl ConfigError {
    /// An error without a location. The caller adds the path.
    pub fn here(message: impl Display) -> Self {
        Self {
            path: String::new(),
            message: message.to_string(),
        }
    }
}

/// Prefixes of JSON keys that are comments and are ignored. No mcrouter setting starts with one.
pub const REMARKS: [&str; 3] = ["_", "//", "#"];

/// Builds the message "unknown WHAT NAME; did you mean NEAREST?". If no known name is similar, the message
/// lists them all.
pub fn unknown(what: &str, name: &str, known: &[&str]) -> String {
    format!("unknown {what} {name:?}; {}", service::did_you_mean(name, known))
}

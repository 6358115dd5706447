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

/// Why a configuration cannot be loaded from its files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// One of the files cannot be read as text, or converted from YAML. It may be missing or incomplete only
    /// while it is being replaced.
    #[error(transparent)]
    Unreadable(ConfigError),
    /// The files that were read contain a mistake.
    #[error(transparent)]
    Invalid(ConfigError),
}

impl LoadError {
    /// Whether another attempt can succeed although the files that were read stay the same.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreadable(_))
    }
}

impl From<LoadError> for ConfigError {
    fn from(error: LoadError) -> Self {
        let (LoadError::Unreadable(error) | LoadError::Invalid(error)) = error;
        error
    }
}

/// Prefixes of JSON keys that are comments and are ignored. No mcrouter setting starts with one.
pub const REMARKS: [&str; 3] = ["_", "//", "#"];

/// Builds the message "unknown WHAT NAME; did you mean NEAREST?". If no known name is similar, the message
/// lists them all.
pub fn unknown(what: &str, name: &str, known: &[&str]) -> String {
    format!("unknown {what} {name:?}; {}", service::did_you_mean(name, known))
}

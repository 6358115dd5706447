//! The answer to a request that fails.

use serde::{Deserialize, Serialize};

/// The body of every answer whose status is 400 or above.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Refusal {
    pub error: String,
    pub code: Code,
}

/// What the caller can do next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// The request must be corrected.
    Invalid,
    /// The router has no such path, for example because it is too old.
    UnknownPath,
    UnknownServer,
    /// The cluster is in a state that does not allow the request.
    Conflict,
    /// The same request may succeed later.
    Unavailable,
    /// The request lacks the admin token, or has a wrong one.
    Unauthorized,
    /// The admin address takes no such request from this origin, for this host, or without a token of its own.
    Forbidden,
    #[default]
    #[serde(other)]
    Other,
}

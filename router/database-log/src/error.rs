//! Why the log cannot be read, and whether a quick retry can help.

/// Why the router stopped reading the database's change log. The text ends with advice for the operator, if
/// there is any.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    /// The connection failed, or the database cannot send its log at present.
    #[error("{0}")]
    Interrupted(String),
    /// The database rejects the user or the password, or the user lacks a privilege. An operator must fix that.
    #[error("{0}")]
    Refused(String),
}

impl FollowError {
    /// Whether the next attempt can succeed without a change by the operator.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Interrupted(_))
    }
}

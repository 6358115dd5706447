//! Why a lookup failed, and whether it is repeated.

/// Why a lookup gave no servers or addresses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The source did not answer, refused, or has no usable answer at present.
    #[error("{0}")]
    Unavailable(String),
    /// The command line does not say how to reach this discovery source. Retries cannot help until the router
    /// restarts.
    #[error("{0}")]
    NotConfigured(String),
}

impl LookupError {
    /// Whether the same lookup can succeed later in this process.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

impl From<String> for LookupError {
    fn from(why: String) -> Self {
        Self::Unavailable(why)
    }
}

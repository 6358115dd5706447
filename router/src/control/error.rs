//! Why a configuration or another list of servers is not taken into use.

use std::io;
use std::time::{Duration, Instant};

use servers::clock;

use crate::route::config::check::ConfigError;

/// When a server is looked for again that is to join and does not answer.
const ABSENT_REST: Duration = Duration::from_secs(1);

/// The router goes on as before.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    #[error("pool {pool}: its cluster places keys by {agreed}, not by {configured}")]
    OtherHash {
        pool: String,
        agreed: String,
        configured: String,
    },
    #[error("cannot delete old values from the servers: {0}")]
    Cleaning(io::Error),
    #[error("some threads do not answer")]
    ThreadsStuck,
    #[error("the router is ending")]
    Ending,
}

impl ChangeError {
    /// Whether the same request may succeed later, or at another router.
    pub(crate) const fn is_temporary(&self) -> bool {
        match self {
            Self::Invalid(_) | Self::OtherHash { .. } => false,
            Self::Cleaning(_) | Self::ThreadsStuck | Self::Ending => true,
        }
    }
}

/// Why a configuration is not in use now.
#[derive(Debug)]
pub(super) enum ApplyError {
    Failed(ChangeError),
    /// It may be in a while, or if somebody says that it is meant.
    Waits {
        why: String,
        /// When it is tried again, if nobody has to say so.
        retry_at: Option<Instant>,
    },
}

impl From<ChangeError> for ApplyError {
    fn from(error: ChangeError) -> Self {
        Self::Failed(error)
    }
}

impl ApplyError {
    pub(super) fn not_yet(why: String) -> Self {
        let retry_at = Some(clock::now() + ABSENT_REST);
        Self::Waits { why, retry_at }
    }

    /// It looks like a mistake.
    pub(super) const fn alarming(why: String) -> Self {
        Self::Waits { why, retry_at: None }
    }
}

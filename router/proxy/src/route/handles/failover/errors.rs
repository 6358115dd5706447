//! Defines which errors make a failover route try its next child.

use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, ReplyRef};
use crate::wire::request::OpGroup;

/// mcrouter's names of failures.
#[derive(Debug, Clone, Copy, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum FailoverError {
    Tko,
    ConnectError,
    ConnectTimeout,
    Timeout,
    Busy,
    RemoteError,
    LocalError,
    /// This and the next one belong to mcrouter's own protocol. memcached does not send them.
    Shutdown,
    TryAgain,
    DeadlineExceeded,
}

impl FailoverError {
    /// Whether `reply` is this kind of failure.
    fn is(self, reply: ReplyRef<'_>) -> bool {
        let error = match reply {
            ReplyRef::Failed { error, .. } => error,
            ReplyRef::Encoded { kind, .. } => {
                return matches!((self, kind), (Self::RemoteError, Kind::ServerError));
            }
        };
        match self {
            Self::Tko => error == UpstreamError::Tko,
            Self::ConnectError => matches!(error, UpstreamError::Connect | UpstreamError::Closed),
            Self::ConnectTimeout => error == UpstreamError::Connect,
            Self::Timeout => matches!(error, UpstreamError::Timeout | UpstreamError::Late),
            Self::Busy => error == UpstreamError::Busy,
            Self::RemoteError => matches!(
                error,
                UpstreamError::Protocol | UpstreamError::Refused | UpstreamError::Rejected
            ),
            Self::LocalError => matches!(error, UpstreamError::Removed | UpstreamError::Circle),
            Self::Shutdown | Self::TryAgain => false,
            Self::DeadlineExceeded => error == UpstreamError::Late,
        }
    }
}

/// Whether a reply is one of the errors in `listed`.
pub(super) fn are(listed: &[FailoverError], reply: ReplyRef<'_>) -> bool {
    listed.iter().any(|error| error.is(reply))
}

/// Errors after which the next child is tried. Default: all errors. Example: `{"gets": ["tko", "timeout"]}`
#[derive(Debug, Clone, Default, serde::Deserialize, schemars::JsonSchema)]
pub(super) struct FailoverErrors {
    /// Errors for all commands that have no list of their own.
    all: Option<Vec<FailoverError>>,
    gets: Option<Vec<FailoverError>>,
    updates: Option<Vec<FailoverError>>,
    deletes: Option<Vec<FailoverError>>,
}

impl FailoverErrors {
    /// Whether this reply triggers a failover to the next child.
    pub(super) fn next_after(&self, reply: ReplyRef<'_>, group: OpGroup) -> bool {
        if matches!(
            reply,
            ReplyRef::Failed {
                error: UpstreamError::Shed,
                ..
            }
        ) {
            return false;
        }
        let listed = match group {
            OpGroup::Gets => &self.gets,
            OpGroup::Updates => &self.updates,
            OpGroup::Deletes => &self.deletes,
            OpGroup::Others => return reply.failed(),
        };
        match listed.as_ref().or(self.all.as_ref()) {
            Some(listed) => are(listed, reply),
            None => reply.failed(),
        }
    }
}

//! The interface of a coordination store. Routers need a few small records that change by compare-and-swap,
//! and sessions that expire when their router stops.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// A router's session expires if it is not renewed for this long.
pub const SESSION_TTL: Duration = Duration::from_secs(6);
/// A router starts no requests this long before its session expires, so that they finish before the store
/// ends the session.
pub const MARGIN: Duration = Duration::from_secs(2);

/// The store's version number, which grows with every change. 0 means before the first change.
pub type Revision = u64;

/// The ID of a router's session in the coordination store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub key: String,
    /// The record's value, as JSON text.
    pub value: String,
    /// The revision of the record's last write.
    pub revision: Revision,
}

/// The records of the coordination store at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// The revision of the whole store.
    pub revision: Revision,
    /// The records, sorted by key.
    pub records: Vec<Record>,
}

/// A compare-and-swap of one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Swap {
    pub key: String,
    /// The revision at which the record was last written. 0 means that it must not exist.
    pub expected: Revision,
    /// The new value. `None` deletes the record.
    pub value: Option<String>,
    /// The record is deleted when this session ends.
    #[serde(default)]
    pub session: Option<SessionId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Swapped {
    Done(Revision),
    /// The record was not at the expected revision.
    Refused,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store did not answer. The request may still have been applied.
    #[error("the coordinator does not answer: {0}")]
    Unreachable(String),
    /// The store refused the request. An operator must check its settings or ours.
    #[error("the coordinator refuses: {0}")]
    Refused(String),
    /// The session has expired, so no records can be attached to it.
    #[error("the session has ended")]
    SessionEnded,
}

impl StoreError {
    /// Whether the same call can succeed later, without a change by the operator.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable(_))
    }
}

/// Maximum time that a `watch` waits for a change, because a connection that stays silent for longer may be
/// dead.
pub const WATCH_MAX: Duration = Duration::from_secs(30);

/// A coordination store. A caller that is unsure whether a swap succeeded reads again. A retry is never
/// applied twice, because its expected revision is out of date.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// All records whose keys begin with `prefix`.
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError>;

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError>;

    /// Waits until a record under `prefix` has changed after revision `since`, or for at most [`WATCH_MAX`].
    /// The caller then reads the records again, so it misses no change even if the connection was lost.
    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError>;

    /// Opens a session that ends `ttl` after it was last renewed.
    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError>;

    async fn renew(&self, session: SessionId) -> Result<(), StoreError>;
}

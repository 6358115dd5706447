//! What routers need of a coordination store: few small records, changed by compare-and-swap, and sessions that end with
//! their router.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// A router whose session is not renewed for so long has none.
pub const SESSION_TTL: Duration = Duration::from_secs(6);
/// Requests that began before a session's end by our clock are over by its end at the store: so long before it no more begin.
pub const MARGIN: Duration = Duration::from_secs(2);

/// Grows with every change of the store. 0 is before all of them.
pub type Revision = u64;

/// A router's lease at the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub key: String,
    /// JSON.
    pub value: String,
    /// When it was last written.
    pub revision: Revision,
}

/// Records as they were at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// Of the whole store.
    pub revision: Revision,
    /// In the order of their keys.
    pub records: Vec<Record>,
}

/// A change of one record, made only if that is as it was seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Swap {
    pub key: String,
    /// The revision at which it was last written; 0: there must be none.
    pub expected: Revision,
    /// None: it is deleted.
    pub value: Option<String>,
    /// It vanishes with this session.
    #[serde(default)]
    pub session: Option<SessionId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Swapped {
    Done(Revision),
    /// Somebody else has changed it since.
    Refused,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// What was asked of it may have been done all the same.
    #[error("the coordination store does not answer: {0}")]
    Unreachable(String),
    /// It answers, and will not do it: somebody has to look at its settings or ours.
    #[error("the coordination store refuses: {0}")]
    Refused(String),
    /// Nothing can be bound to it any more.
    #[error("the session has ended")]
    SessionEnded,
}

/// A `watch` returns after this long even if nothing has changed: a connection that is silent for longer may be dead.
pub const WATCH_MAX: Duration = Duration::from_secs(30);

/// A coordination store. Who is not sure whether a change was made reads again: no change is made twice, as the second one
/// expects what is no more.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// All records whose keys begin with `prefix`.
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError>;

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError>;

    /// Returns once a record below `prefix` has changed after revision `since`, or after [`WATCH_MAX`]: time to read again.
    /// So no change is missed, however many there are and whatever became of the connection.
    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError>;

    /// Opens a session that ends `ttl` after it was last renewed.
    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError>;

    async fn renew(&self, session: SessionId) -> Result<(), StoreError>;
}

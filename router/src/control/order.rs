//! What operators and files ask of `control`.

use std::path::PathBuf;

use serde::Deserialize;
use tokio::sync::oneshot;

use super::error::ChangeError;
use crate::route::config::definition::{Definition, ServerList};

/// What becomes of the keys that other servers own after a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum KeyMigration {
    /// Their new servers get them from the old ones.
    #[default]
    #[serde(rename = "warm")]
    Copy,
    /// They are misses.
    #[serde(rename = "cold")]
    Drop,
}

/// A request for other servers in one pool.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListChange {
    pub pool: String,
    pub list: ServerList,
    pub hash: Option<String>,
    /// Skips the checks: many servers may go at once, and new ones are emptied.
    pub force: bool,
    pub how: KeyMigration,
}

pub(super) type Answer<T> = oneshot::Sender<Result<T, ChangeError>>;

pub(super) enum Order {
    /// Use this configuration, which was read from that file.
    Load(Definition, Option<PathBuf>, Answer<()>),
    /// The answer is whether the servers are in use. If not, the change waits.
    Change(ListChange, Answer<bool>),
    /// Force the changes that wait.
    Force(Answer<()>),
    /// Give up the changes that run or wait. The answer says why that is not possible.
    Abort(Answer<Option<&'static str>>),
    /// Take the server with this name out of its pools.
    Leave(String, Answer<()>),
}

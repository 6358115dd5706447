//! The commands that the admin API and configuration reloads send to the control loop.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Deserialize;
use tokio::sync::oneshot;

use super::error::ChangeError;
use proxy::route::config::definition::{Definition, ServerList};

/// What happens to the items whose keys move to a different server when a pool's servers change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub enum KeyMigration {
    /// The items are copied from their old servers to their new ones.
    #[default]
    #[serde(rename = "warm")]
    Copy,
    /// The items are not copied, so gets of the moved keys miss.
    #[serde(rename = "cold")]
    Drop,
}

/// What loading a configuration does to server lists that were changed through the admin API. With a coordinator, they
/// always stay unless the list is edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListsInForce {
    KeepUnlessEdited,
    Replace,
}

/// A request to replace the server list of one pool.
#[derive(Debug, Clone, Default)]
pub struct ListChange {
    pub pool: String,
    /// The pool's new servers. If the list is empty, the pool keeps its current servers.
    pub list: ServerList,
    pub hash: Option<String>,
    pub replicas: Option<usize>,
    /// Skips the safety checks: many servers may be removed at once, and new servers are flushed.
    pub force: bool,
    pub how: KeyMigration,
    /// Whether a member asks for its own place. Such a request is dropped if it would undo another change.
    pub is_members: bool,
}

/// The servers that the pools will have when all requested changes are complete.
#[derive(Debug, Clone)]
pub struct Latest {
    /// The configuration with these servers. It lists discovered servers one by one.
    pub definition: Definition,
    /// The entries of each pool that finds its servers by discovery.
    pub discovered: BTreeMap<String, Vec<String>>,
    /// The addresses of the servers that this router uses or has used.
    pub met: BTreeSet<String>,
}

pub(super) type Answer<T> = oneshot::Sender<Result<T, ChangeError>>;

pub(super) enum Command {
    /// Load this configuration. The path is the file that it was read from, if any.
    Load(Definition, Option<PathBuf>, ListsInForce, Answer<()>),
    /// Replace a pool's server list. The reply is true once the new list is in use, or false if the change is
    /// delayed.
    Change(ListChange, Answer<bool>),
    /// Replace a pool's server list, and reply as soon as the request is accepted.
    Request(ListChange, Answer<()>),
    /// Reply with the newest requested servers. Nothing changes.
    Latest(Answer<Latest>),
    /// Force the waiting changes of servers, skipping their safety checks.
    Force(Answer<()>),
    /// Cancel the running or waiting changes of servers. The reply holds the reason if that is not possible.
    Abort(Answer<Option<&'static str>>),
    /// Take the server with this name out of its pools.
    Leave(String, Answer<()>),
}

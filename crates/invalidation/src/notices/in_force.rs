//! An item on the cache servers that holds the current version of each pool's list of servers.
//!
//! A router that starts while its coordinator is away uses the lists that it saved. They may have changed while it
//! was stopped. So the routers write this item after each change, and the starting router compares its lists with it.

use std::collections::BTreeMap;
use std::io;

use protocol::Exptime;
use serde::{Deserialize, Serialize};
use servers::plain::Connection;

use crate::notices::shared_item;

/// The versions of the records by which a router places keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InForce {
    /// For each pool, the version of its list of servers.
    pub epochs: BTreeMap<String, u64>,
    /// For each pool, how the routes use it, such as `sharded` or `replicated`.
    pub kinds: BTreeMap<String, String>,
    /// The identities of the routes that the routers have left.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<String>,
}

impl InForce {
    /// Reads the item `key`. The result is empty if the item is missing.
    pub(crate) async fn read(connection: &mut Connection, key: &str) -> io::Result<Self> {
        let found = shared_item::read(connection, key).await?;
        let parsed = found.and_then(|item| serde_json::from_str(&item.value).ok());
        Ok(parsed.unwrap_or_default())
    }

    /// Writes the item `key`. Returns false if another router has written it at the same time.
    pub(crate) async fn write(&self, connection: &mut Connection, key: &str) -> io::Result<bool> {
        let value = serde_json::to_string(self).expect("all keys of its maps are text");
        let found = shared_item::read(connection, key).await?;
        if found.as_ref().is_some_and(|item| item.value == value) {
            return Ok(true);
        }
        shared_item::replace(connection, key, found.as_ref(), &value, Exptime(0)).await
    }
}

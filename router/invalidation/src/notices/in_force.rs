//! An item on the cache servers that holds the current version of each pool's list of servers.
//!
//! A router that starts while its coordinator is away uses the lists that it saved. They may have changed while it
//! was stopped. So the routers write this item after each change, and the starting router compares its lists with it.
//! It also compares the coordinator's lists with it, which may come from a backup.

use std::collections::BTreeMap;
use std::io;

use protocol::Exptime;
use serde::{Deserialize, Serialize};
use servers::plain::Connection;

use crate::notices::shared_item::{self, Item};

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

/// A router whose epoch rises by more than this in one step may have gone to the records of another cluster.
const STEP_MAX: u64 = 64;

/// The value of the item.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Published {
    #[serde(flatten)]
    pub in_force: InForce,
    /// For each pool, an earlier epoch from which its records have led to the one in force. The first epoch of a pool is
    /// the time of its founding, so a higher one alone can be that of another cluster with the same name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    since: BTreeMap<String, u64>,
}

impl Published {
    /// Goes on to the records that the router uses now.
    pub(crate) fn advance(&mut self, in_force: InForce) {
        let since = in_force.epochs.iter().map(|(pool, epoch)| {
            let earlier = self
                .history(pool)
                .filter(|(_, last)| (*last..=last + STEP_MAX).contains(epoch));
            (pool.clone(), earlier.map_or(*epoch, |(since, _)| since))
        });
        self.since = since.collect();
        self.in_force = in_force;
    }

    fn history(&self, pool: &str) -> Option<(u64, u64)> {
        Some((*self.since.get(pool)?, *self.in_force.epochs.get(pool)?))
    }

    /// Whether routers have gone on from this epoch of `pool` by more than one phase.
    pub(crate) fn has_passed(&self, pool: &str, epoch: u64) -> bool {
        (self.history(pool)).is_some_and(|(since, last)| since <= epoch && epoch + 1 < last)
    }

    /// Adds the history of an `earlier` item, if this one continues it.
    fn after(mut self, earlier: &Self) -> Self {
        for (pool, since) in &mut self.since {
            if let Some((first, last)) = earlier.history(pool)
                && (first..=last).contains(since)
            {
                *since = first;
            }
        }
        self
    }

    fn of(item: Option<&Item>) -> Self {
        let parsed = item.and_then(|item| serde_json::from_str(&item.value).ok());
        parsed.unwrap_or_default()
    }

    /// Reads the item `key`. The result is empty if the item is missing.
    pub(crate) async fn read(connection: &mut Connection, key: &str) -> io::Result<Self> {
        Ok(Self::of(shared_item::read(connection, key).await?.as_ref()))
    }

    /// Writes the item `key`. Returns false if another router has written it at the same time.
    pub(crate) async fn write(&self, connection: &mut Connection, key: &str) -> io::Result<bool> {
        let found = shared_item::read(connection, key).await?;
        let news = self.clone().after(&Self::of(found.as_ref()));
        let value = serde_json::to_string(&news).expect("all keys of its maps are text");
        if found.as_ref().is_some_and(|item| item.value == value) {
            return Ok(true);
        }
        shared_item::replace(connection, key, found.as_ref(), &value, Exptime(0)).await
    }
}

#[cfg(test)]
mod tests {
    use super::{InForce, Published};

    /// The item of a router that has used these epochs.
    fn published(epochs: &[u64]) -> Published {
        let mut published = Published::default();
        for epoch in epochs {
            published.advance(InForce {
                epochs: [("main".to_owned(), *epoch)].into(),
                ..InForce::default()
            });
        }
        published
    }

    fn passed(item: &Published) -> Vec<u64> {
        Vec::from_iter((0..2000).filter(|epoch| item.has_passed("main", *epoch)))
    }

    #[test]
    fn only_epochs_of_the_same_history_count_as_passed() {
        assert_eq!(passed(&published(&[100, 101, 104])), [100, 101, 102]);
        assert_eq!(passed(&published(&[100, 1000, 1002])), [1000]);
        assert_eq!(passed(&published(&[100, 104, 90, 92])), [90]);
        let restarted = published(&[102, 104]);
        assert_eq!(
            passed(&restarted.clone().after(&published(&[100, 102]))),
            [100, 101, 102]
        );
        assert_eq!(passed(&restarted.after(&published(&[50, 60]))), [102]);
    }

    #[test]
    fn the_item_of_an_earlier_release_opens_and_proves_nothing() {
        let item: Published = serde_json::from_str(r#"{"epochs":{"main":104},"kinds":{}}"#).unwrap();
        assert_eq!((item.in_force.epochs["main"], passed(&item)), (104, Vec::new()));
        let written = serde_json::to_string(&published(&[100, 104])).unwrap();
        assert_eq!(serde_json::from_str::<InForce>(&written).unwrap(), item.in_force);
    }
}

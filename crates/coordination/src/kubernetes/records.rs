//! The table of records, as one entry of a `ConfigMap`. Kubernetes refuses a write that is based on an outdated
//! object, so all changes have one order. The table counts its own revisions.

use std::time::{Duration, Instant};

use servers::clock;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;
use tracing::warn;

use super::config_map::{ConfigMap, Object};
use crate::own::table::Table;
use crate::store::{Revision, StoreError};

/// The entry of the `ConfigMap` that holds the table.
const ENTRY: &str = "records.json";
/// The largest table. Kubernetes limits the entries of a `ConfigMap` to 1 MiB together.
const TABLE_MAX_BYTES: usize = 1000 << 10;
/// Above this size, the table accepts only writes that add at most [`SMALL_BYTES`].
///
/// Only the lists of keys in notices get that large. A router whose notice is refused names the whole server
/// instead, which takes little room. The rest of the table stays free for the server lists.
const CROWDED_BYTES: usize = 512 << 10;
const SMALL_BYTES: usize = 16 << 10;
/// How long a write is repeated while other routers keep writing first.
const CONFLICTS_MAX: Duration = Duration::from_secs(2);
/// The longest random pause after the first conflict. It doubles with each of the next four.
const CONFLICT_REST_MS: usize = 10;
/// How long one watch lasts. This is also how long a dead connection can hide a change.
const WATCH_LASTS: Duration = Duration::from_secs(5);
/// How long the last table that was read answers reads, while a watch reports no change.
const COPY_LASTS: Duration = Duration::from_secs(7);
/// The pause after a watch or a read has failed.
const FAILURE_REST: Duration = Duration::from_secs(1);

/// Which table a read may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// This router's copy. It has all writes of this router, and those of others once the watch reports them.
    Watched,
    /// The table that the API has now.
    Current,
}

#[derive(Debug)]
struct Known {
    object: Object,
    table: Table,
    at: Instant,
}

#[derive(Debug)]
pub(super) struct Records {
    map: ConfigMap,
    /// The last answer of the API. The lock is held during a request, so that an older answer never replaces a
    /// newer one. A request that fails or is cancelled leaves `None`.
    known: Mutex<Option<Known>>,
    revision: watch::Sender<Revision>,
}

impl Records {
    pub(super) fn new(map: ConfigMap) -> Self {
        Self {
            map,
            known: Mutex::default(),
            revision: watch::Sender::new(0),
        }
    }

    /// Keeps this router's copy up to date.
    pub(super) async fn follow(&self) {
        loop {
            let version = self.refresh().await;
            if version.is_err() || !self.map.watch(&version.unwrap_or_default(), WATCH_LASTS).await {
                sleep(FAILURE_REST).await;
            }
        }
    }

    async fn refresh(&self) -> Result<String, StoreError> {
        let mut known = self.known.lock().await;
        *known = None;
        let (object, version) = self.map.read().await?;
        *known = Some(self.learn(object));
        Ok(version)
    }

    fn learn(&self, object: Object) -> Known {
        let table = object.get(ENTRY).and_then(|text| {
            let damaged = |error: &_| {
                warn!(config_map = self.map.name(), %error, "the records are damaged: the routers write them anew");
            };
            serde_json::from_str(text).inspect_err(damaged).ok()
        });
        let table: Table = table.unwrap_or_default();
        let revision = table.revision();
        self.revision
            .send_if_modified(|known| std::mem::replace(known, revision) != revision);
        let at = clock::now();
        Known { object, table, at }
    }

    async fn fetch(&self) -> Result<Known, StoreError> {
        Ok(self.learn(self.map.read().await?.0))
    }

    pub(super) async fn look<T>(
        &self,
        freshness: Freshness,
        work: impl FnOnce(&Table) -> T,
    ) -> Result<T, StoreError> {
        let mut kept = self.known.lock().await;
        let is_usable =
            |known: &Known| freshness == Freshness::Watched && clock::now() < known.at + COPY_LASTS;
        let known = match kept.take().filter(is_usable) {
            Some(known) => known,
            None => self.fetch().await?,
        };
        Ok(work(&kept.insert(known).table))
    }

    /// Waits until the table has another revision than `since`. A table that was restored has a lower one.
    pub(super) async fn changed(&self, since: Revision) {
        // This cannot fail, because we own the sender.
        let _ = self.revision.subscribe().wait_for(|now| *now != since).await;
    }

    /// Runs `work` on the current table and saves the result. `work` runs again if another router was faster.
    pub(super) async fn change<T>(&self, work: impl Fn(&mut Table) -> T) -> Result<T, StoreError> {
        let (until, mut conflicts) = (clock::now() + CONFLICTS_MAX, 0);
        loop {
            let mut kept = self.known.lock().await;
            let copy = kept.take().filter(|_| conflicts == 0);
            let is_current = copy.is_none();
            let known = match copy {
                Some(known) => known,
                None => self.fetch().await?,
            };
            let before = match known.table.revision() {
                0 => Table::after_all_earlier(),
                _ => known.table.clone(),
            };
            let mut table = before.clone();
            let outcome = work(&mut table);
            if table == before {
                // An outdated copy may refuse what the current table accepts.
                if is_current {
                    *kept = Some(known);
                    return Ok(outcome);
                }
                continue;
            }
            let text = serde_json::to_string(&table).expect("all keys of its maps are text or numbers");
            if !has_room(known.object.get(ENTRY).map_or(0, str::len), text.len()) {
                let (name, kibibytes) = (self.map.name(), text.len() >> 10);
                *kept = Some(known);
                return Err(StoreError::Refused(format!(
                    "ConfigMap {name} has no room for {kibibytes} KiB of records: use etcd for a cluster of this size"
                )));
            }
            if let Some(object) = self.map.set(&known.object, ENTRY, text).await? {
                *kept = Some(self.learn(object));
                return Ok(outcome);
            }
            drop(kept);
            if until <= clock::now() {
                let why = format!("ConfigMap {}: other routers keep writing first", self.map.name());
                return Err(StoreError::Unreachable(why));
            }
            let rest_ms = host::random::below(CONFLICT_REST_MS << conflicts.min(4));
            sleep(Duration::from_millis(rest_ms as u64)).await;
            conflicts += 1;
        }
    }
}

/// Whether the table may go from one size to another.
const fn has_room(before_bytes: usize, after_bytes: usize) -> bool {
    after_bytes <= CROWDED_BYTES
        || after_bytes <= TABLE_MAX_BYTES && after_bytes <= before_bytes + SMALL_BYTES
}

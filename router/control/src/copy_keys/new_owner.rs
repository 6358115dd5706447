//! A connection to a server that items are copied to.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Version;
use invalidation::Ledger;
use servers::limited::{Lack, learn};
use servers::own_window::OwnWindow;
use servers::plain::Connection;
use servers::server::Server;
use servers::{ServerStats, clock};
use tokio::time::sleep;

use super::listed::Listed;

/// How often the server's eviction statistics are read.
const EVICTIONS_LOOK: Duration = Duration::from_secs(1);
/// The same for a server with room on its disk, and how long the copying pauses when that server has evicted items.
const DISK_LOOK: Duration = Duration::from_millis(20);
const DISK_PAUSE: Duration = Duration::from_millis(200);
/// memcached keeps items up to this size in memory, unless `ext_item_size` says otherwise.
const DISK_ITEM_MIN_BYTES: u64 = 512;
/// Two servers count an idle time in whole seconds, and at different moments.
const IDLE_SLACK_SECONDS: u64 = 2;

/// Whether the server can take copies, which needs meta commands and cas uniques.
pub async fn holds_placeholders(connection: &mut Connection, server: &Server) -> io::Result<bool> {
    let has_meta = connection
        .version()
        .await?
        .is_some_and(Version::has_meta_commands);
    learn(server, Lack::MetaCommands, !has_meta);
    if !has_meta {
        return Ok(false);
    }
    let settings = connection.stats_of(b"settings").await.unwrap_or_default();
    let has_cas = settings.get("cas_enabled").is_none_or(|enabled| enabled != "no");
    learn(server, Lack::CasUniques, !has_cas);
    Ok(has_cas)
}

/// A server that keys move to.
pub(super) struct NewOwner {
    pub connection: Connection,
    pub window: Arc<OwnWindow>,
    pub holds_placeholders: bool,
    disk: Option<Disk>,
    /// The server's eviction statistics, by slab class.
    evictions: HashMap<u64, Evictions>,
    /// Whether the server is a `cache-node`. It evicts items in use much later than `evictions` suggests.
    is_node: bool,
    /// After how many idle seconds it does, if at all.
    idle_eviction_seconds: Option<u64>,
    looked: Option<Instant>,
    /// How long ago a server that is full after a restart has saved its items. `None` in a migration, whose keys are new to it.
    saved_seconds_ago: Option<u64>,
}

/// The extstore of a memcached, or the flash of a `cache-node`, while it has room. Evictions then show only that items
/// have come faster than the server could write them.
struct Disk {
    item_min_bytes: u64,
    /// The items that the server has given up so far.
    lost: u64,
    has_got_items: bool,
    was_overrun: bool,
}

/// The items that a server has given up, if a tenth of its disk is free.
fn lost_despite_room(stats: &ServerStats) -> Option<u64> {
    let has_room = stats.disk_used_bytes? < stats.disk_limit_bytes? / 10 * 9;
    has_room.then(|| stats.evictions.from_lru.unwrap_or(0) + stats.disk_refusals)
}

/// Whether the item had no access in the last `seconds`, and has earned no further turn.
fn is_unused_for(item: &Listed, seconds: u64) -> bool {
    item.idle > Some(seconds.saturating_add(IDLE_SLACK_SECONDS)) && item.turns.unwrap_or(0) == 0
}

#[derive(Clone, Copy)]
struct Evictions {
    count: u64,
    /// Idle time in seconds of the items that are being evicted. `None` if there are no evictions.
    idle: Option<u64>,
}

impl NewOwner {
    pub(super) async fn open(
        ledger: &Arc<Ledger>,
        server: &Server,
        epoch: Option<&(String, u64)>,
        window: Arc<OwnWindow>,
    ) -> io::Result<Self> {
        let epoch = epoch.map(|(scope, epoch)| (scope.as_str(), *epoch));
        let mut connection = ledger.connect(server, epoch).await?;
        let holds_placeholders = holds_placeholders(&mut connection, server).await?;
        let mut disk = None;
        let stats = match holds_placeholders {
            true => ServerStats::ask(&mut connection).await?,
            false => ServerStats::default(),
        };
        if let Some(lost) = lost_despite_room(&stats) {
            let settings = connection.stats_of(b"settings").await?;
            let item_min_bytes = settings.get("ext_item_size").and_then(|bytes| bytes.parse().ok());
            disk = Some(Disk {
                item_min_bytes: item_min_bytes.unwrap_or(DISK_ITEM_MIN_BYTES),
                lost,
                has_got_items: false,
                was_overrun: false,
            });
        }
        let is_refill_of_memory = epoch.is_none() && disk.is_none();
        Ok(Self {
            saved_seconds_ago: if is_refill_of_memory {
                stats.full_restore_age_seconds
            } else {
                None
            },
            connection,
            window,
            holds_placeholders,
            disk,
            evictions: HashMap::new(),
            is_node: false,
            idle_eviction_seconds: None,
            looked: None,
        })
    }

    /// Whether the server has either kept the item in its restart, or evicted it before. A copy would only evict another
    /// item, which may be the last replica of its key. The server's own statistics show that only once it has happened.
    pub(super) fn has_decided_on(&self, item: &Listed) -> bool {
        self.saved_seconds_ago
            .is_some_and(|seconds| is_unused_for(item, seconds))
    }

    /// Drops items that would evict more recently used ones from a full server.
    pub(super) async fn would_keep(&mut self, mut items: Vec<Listed>) -> io::Result<Vec<Listed>> {
        let now = clock::now();
        let every = if self.disk.is_some() {
            DISK_LOOK
        } else {
            EVICTIONS_LOOK
        };
        if self.looked.is_none_or(|looked| now >= looked + every) {
            self.look().await?;
            if self.look_at_disk().await? {
                sleep(DISK_PAUSE).await;
            }
            self.looked = Some(now);
        }
        let disk_min_bytes = self.disk.as_ref().map_or(u64::MAX, |disk| disk.item_min_bytes);
        if let Some(disk) = &mut self.disk {
            disk.has_got_items |= items.iter().any(|item| item.size_bytes > disk_min_bytes);
        }
        let is_kept = |item: &Listed| {
            let evictions = item.class.and_then(|class| self.evictions.get(&class));
            let mut evicted = evictions.and_then(|evictions| evictions.idle);
            if self.is_node && item.is_in_use() && evicted.is_some() {
                // An item with further turns outlasts those that the server evicts now.
                evicted = if item.turns.unwrap_or(0) == 0 {
                    self.idle_eviction_seconds
                } else {
                    None
                };
            }
            item.idle
                .zip(evicted)
                .is_none_or(|(idle, evicted)| idle <= evicted)
        };
        items.retain(|item| item.size_bytes > disk_min_bytes || is_kept(item));
        Ok(items)
    }

    /// Returns whether the server has just given up items that its disk has room for.
    async fn look_at_disk(&mut self) -> io::Result<bool> {
        let Some(disk) = self.disk.as_mut().filter(|disk| disk.has_got_items) else {
            return Ok(false);
        };
        let Some(lost) = lost_despite_room(&ServerStats::ask(&mut self.connection).await?) else {
            self.disk = None;
            return Ok(false);
        };
        let has_lost = std::mem::replace(&mut disk.lost, lost) < lost;
        disk.was_overrun |= has_lost;
        Ok(has_lost)
    }

    /// Whether the server may lack copies although its disk has room for them.
    pub(super) async fn was_overrun(&mut self) -> bool {
        let is_unknown = self.look_at_disk().await.is_err();
        is_unknown || self.disk.as_ref().is_some_and(|disk| disk.was_overrun)
    }

    async fn look(&mut self) -> io::Result<()> {
        let stats = self.connection.stats_of(b"items").await?;
        let number = |class: u64, name: &str| {
            let said = stats.get(&format!("items:{class}:{name}"))?;
            said.parse::<u64>().ok()
        };
        let classes = stats.keys().filter_map(|name| {
            let class = name.strip_prefix("items:")?.strip_suffix(":evicted")?;
            class.parse().ok()
        });
        self.evictions = classes
            .map(|class| {
                let count = number(class, "evicted").unwrap_or(0);
                let before = self.evictions.get(&class).map_or(count, |before| before.count);
                let idle = if count > before {
                    number(class, "evicted_time")
                } else {
                    None
                };
                (class, Evictions { count, idle })
            })
            .collect();
        if self.evictions.values().any(|evictions| evictions.idle.is_some()) {
            let stats = ServerStats::ask(&mut self.connection).await?;
            self.is_node = stats.hearth_version.is_some();
            self.idle_eviction_seconds = stats.idle_eviction_seconds;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Listed, is_unused_for};

    #[test]
    fn a_server_that_was_restored_full_gets_only_items_that_are_new_or_in_use() {
        for (idle, turns, is_copied) in [
            (Some(900), None, false),
            (Some(900), Some(0), false),
            (Some(900), Some(1), true),
            (Some(30), None, true),
            // A key whose write the server has missed comes from no list.
            (None, None, true),
        ] {
            let item = Listed {
                idle,
                turns,
                ..Listed::default()
            };
            assert_eq!(!is_unused_for(&item, 30), is_copied, "{idle:?} {turns:?}");
        }
    }
}

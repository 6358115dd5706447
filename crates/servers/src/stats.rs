//! A server's reply to `stats`, as a type. This module and `process` map its names to fields.

use std::io;
use std::net::SocketAddr;

use protocol::stage::{STAT_OVERDUE, STAT_STAGES};

use crate::plain::Connection;
use crate::process::Process;

/// What a server reports in `stats`.
///
/// memcached and proxies each leave out some lines. A number that is missing or
/// malformed is `None` if a reader tells that from 0, and otherwise 0. The default is a reply without lines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ServerStats {
    pub process: Process,
    /// memcached's version. A `cache-node` and a router report such a number too.
    pub version: Option<String>,
    /// memcached lacks it.
    pub hearth_version: Option<String>,
    /// Whether it reports `hearth_ghost_hits`, as each release of `cache-node` does.
    pub counts_ghost_hits: bool,
    /// Whether it reports `proxy_reqs_waiting`, as a router does.
    pub counts_proxy_requests: bool,
    /// Whether it reports `num_servers`, as a router does.
    pub counts_servers: bool,
    /// Whether it reports `config_checksum`, as Hearth's router does.
    pub has_config_checksum: bool,
    /// Whether it reports `proxy_conn_requests`, as memcached's built-in proxy does.
    pub is_built_in_proxy: bool,
    /// Whether it is the server of `hearth serve`.
    pub is_member: bool,
    /// Where a `cache-node` listens for its dashboard.
    pub admin_address: Option<SocketAddr>,

    pub gets: u64,
    pub hits: u64,
    pub misses: u64,
    pub stores: u64,
    pub delete_hits: u64,
    pub delete_misses: u64,
    /// The events that `watch` has lost in the buffer of a worker, and in that of a watcher.
    pub events_dropped: u64,
    pub events_skipped: u64,
    /// The `flush_all` commands, including those that the server has refused.
    pub flushes: u64,
    /// Whether it is a `cache-node` with `-F`, which counts `flushes` as memcached does.
    pub is_flush_disabled: bool,

    /// Whether the reply has the line `curr_items`, whatever its value. Some proxies lack it.
    pub counts_items: bool,
    pub items: Option<u64>,
    /// With extstore, memcached also counts the values that are on its disk.
    pub item_bytes: Option<u64>,
    /// For a `cache-node`, this includes the index and the free room in segments.
    pub allocated_bytes: Option<u64>,
    /// 0 for a proxy that reports no memory.
    pub limit_bytes: u64,
    /// Why a `cache-node` lacks memory, as a name of `admin_api::checks::Shortage`.
    pub memory_shortage: Option<String>,
    /// The bytes in memcached's extstore, or in the flash tier of a `cache-node`.
    pub disk_used_bytes: Option<u64>,
    /// `None` if the server has no such tier.
    pub disk_limit_bytes: Option<u64>,
    /// The items that the flash tier of a `cache-node` has not taken.
    pub disk_refusals: u64,

    pub evictions: Evictions,
    /// After how long without use a `cache-node` evicts items that were in use. It is missing while it evicts none.
    ///
    /// `evicted_time` cannot tell that, because most evicted items were never read, and leave much sooner.
    pub idle_eviction_seconds: Option<u64>,
    pub expired_gets: u64,
    pub reclaimed: u64,
    /// memcached's crawler counts the items that extstore has evicted in these two (`crawler_expired_eval`).
    pub expired_unfetched: u64,
    pub crawler_reclaimed: u64,
    /// The rounds that memcached's LRU maintainer has begun. `None` without that thread.
    pub maintainer_rounds: Option<u64>,

    /// The run of the `cache-node` that has saved the restored items.
    pub saved_by: Option<String>,
    /// The last such runs, newest first, with commas between them.
    pub savers: Option<String>,
    /// How long ago the restored contents began empty.
    pub contents_age_ms: Option<u64>,
    /// How long ago a `cache-node` has saved the restored items. `None` while it has room.
    pub full_restore_age_seconds: Option<u64>,
    /// The last order to forget keys that a `cache-node` has carried out, and the items that all orders have removed.
    pub last_forget_order: Option<u64>,
    pub forgotten_items: Option<u64>,
    /// Whether the server takes staged writes.
    pub has_stages: bool,
    /// Whether its leases have tokens.
    pub has_tokens: bool,
    /// Whether the server has the command `hearth count`.
    pub has_counters: bool,
    /// The stages that no router has ended in time.
    pub overdue_stages: u64,
    /// The level of the sample of keys, if the server has one.
    pub sample_level: Option<u32>,
    /// Whether that sample has outlasted the server's restart.
    pub is_sample_restored: bool,
    /// Whether the server answers `stats first_hits`.
    pub lists_first_hits: bool,
}

/// The counters of live items that were removed to make room. No item is in two of them.
///
/// Each comment names the place in memcached's source. A `cache-node` reports its flash tier under the same names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Evictions {
    /// `evictions` counts only the tail of an LRU (`items.c`).
    pub from_lru: Option<u64>,
    /// The items in a page that moves to another slab class (`slabs.c`).
    pub from_moved_pages: Option<u64>,
    /// The items in an overwritten page of extstore (`extstore.c`).
    pub from_disk: Option<u64>,
    /// The items that the compaction of extstore loses or leaves behind (`storage.c`).
    pub lost_in_compaction: Option<u64>,
    pub skipped_in_compaction: Option<u64>,
}

impl Evictions {
    /// `None` if the server reports none of the counters.
    #[must_use]
    pub fn total(&self) -> Option<u64> {
        let counters = [
            self.from_lru,
            self.from_moved_pages,
            self.from_disk,
            self.lost_in_compaction,
            self.skipped_in_compaction,
        ];
        counters.into_iter().flatten().reduce(u64::saturating_add)
    }
}

impl ServerStats {
    /// Sends `stats`, and reads the reply.
    pub async fn ask(connection: &mut Connection) -> io::Result<Self> {
        Ok(Self::of(connection.stats().await?))
    }

    /// Reads the names and values of a reply, in any order.
    pub fn of(lines: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Self {
        let mut stats = Self::default();
        for (name, value) in lines {
            stats.read_line(name.as_ref(), value.as_ref());
        }
        stats
    }

    /// Reads one name and its value. Unknown names are ignored.
    pub fn read_line(&mut self, name: &str, value: &str) {
        let number = || value.parse::<u64>().ok();
        let count = || number().unwrap_or(0);
        let text = || Some(value.to_owned());
        match name {
            "version" => self.version = text(),
            "hearth_version" => self.hearth_version = text(),
            "hearth_ghost_hits" => self.counts_ghost_hits = true,
            "proxy_reqs_waiting" => self.counts_proxy_requests = true,
            "num_servers" => self.counts_servers = true,
            "config_checksum" => self.has_config_checksum = true,
            "proxy_conn_requests" => self.is_built_in_proxy = true,
            "hearth_member" => self.is_member = true,
            "hearth_admin_address" => self.admin_address = value.parse().ok(),

            "cmd_get" => self.gets = count(),
            "get_hits" => self.hits = count(),
            "get_misses" => self.misses = count(),
            "cmd_set" => self.stores = count(),
            "delete_hits" => self.delete_hits = count(),
            "delete_misses" => self.delete_misses = count(),
            "log_worker_dropped" => self.events_dropped = count(),
            "log_watcher_skipped" => self.events_skipped = count(),
            "cmd_flush" => self.flushes = count(),
            "hearth_flush_disabled" => self.is_flush_disabled = true,

            "curr_items" => {
                self.counts_items = true;
                self.items = number();
            }
            "bytes" => self.item_bytes = number(),
            "total_malloced" => self.allocated_bytes = number(),
            "limit_maxbytes" => self.limit_bytes = count(),
            "hearth_memory_shortage" => self.memory_shortage = text(),
            "extstore_bytes_used" => self.disk_used_bytes = number(),
            "extstore_limit_maxbytes" => self.disk_limit_bytes = Some(count()),
            "hearth_flash_items_refused" => self.disk_refusals = count(),

            "evictions" => self.evictions.from_lru = number(),
            "slab_reassign_evictions_nomem" => self.evictions.from_moved_pages = number(),
            "extstore_objects_evicted" => self.evictions.from_disk = number(),
            "extstore_compact_lost" => self.evictions.lost_in_compaction = number(),
            "extstore_compact_skipped" => self.evictions.skipped_in_compaction = number(),
            "hearth_idle_eviction_seconds" => self.idle_eviction_seconds = number(),
            "get_expired" => self.expired_gets = count(),
            "reclaimed" => self.reclaimed = count(),
            "expired_unfetched" => self.expired_unfetched = count(),
            "crawler_reclaimed" => self.crawler_reclaimed = count(),
            "lru_maintainer_juggles" => self.maintainer_rounds = number(),

            "contents_saved_by" => self.saved_by = text(),
            "contents_savers" => self.savers = text(),
            "hearth_full_restore_age_seconds" => self.full_restore_age_seconds = number(),
            "contents_age_ms" => self.contents_age_ms = number(),
            "hearth_forget_done" => self.last_forget_order = number(),
            "hearth_forgotten_items" => self.forgotten_items = number(),
            "hearth_counters" => self.has_counters = true,
            STAT_STAGES => self.has_stages = true,
            protocol::token::STAT_BROKEN => self.has_tokens = true,
            STAT_OVERDUE => self.overdue_stages = count(),
            "hearth_sample_level" => self.sample_level = value.parse().ok(),
            "hearth_sample_restored" => self.is_sample_restored = true,
            "hearth_first_hits" => self.lists_first_hits = true,

            _ => self.process.read_line(name, value),
        }
    }

    /// Whether the server is a memcached with extstore. Its `item_bytes` then do not show its memory.
    #[must_use]
    pub const fn is_memcached_with_disk(&self) -> bool {
        self.process.is_memcached && self.disk_limit_bytes.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::ServerStats;

    fn read(lines: &str) -> ServerStats {
        ServerStats::of(lines.split(' ').filter_map(|line| line.split_once('=')))
    }

    #[test]
    fn unknown_lines_are_ignored() {
        assert_eq!(read("threads=4 rusage_user=0.5"), ServerStats::default());
    }

    #[test]
    fn a_missing_or_malformed_number_differs_from_zero() {
        for (lines, counts_items, items) in [
            ("", false, None),
            ("curr_items=many", true, None),
            ("curr_items=0", true, Some(0)),
        ] {
            let stats = read(lines);
            assert_eq!(
                (stats.counts_items, stats.items),
                (counts_items, items),
                "{lines}"
            );
        }
    }

    #[test]
    fn a_node_is_no_memcached_in_any_order_of_the_lines() {
        for (lines, is_memcached) in [
            ("libevent=2.1 extstore_limit_maxbytes=9", true),
            ("libevent=2.1 contents_id=a extstore_limit_maxbytes=9", false),
            ("contents_id=a libevent=2.1 extstore_limit_maxbytes=9", false),
            ("extstore_limit_maxbytes=9", false),
        ] {
            let stats = read(lines);
            assert_eq!(stats.process.is_memcached, is_memcached, "{lines}");
            assert_eq!(stats.is_memcached_with_disk(), is_memcached, "{lines}");
        }
    }

    #[test]
    fn all_kinds_of_evictions_add_up() {
        let all = "evictions=1 slab_reassign_evictions_nomem=2 extstore_objects_evicted=4 \
                   extstore_compact_lost=8 extstore_compact_skipped=16";
        let huge = "evictions=18446744073709551615 extstore_objects_evicted=1";
        for (lines, total) in [
            ("", None),
            ("evictions=0", Some(0)),
            (all, Some(31)),
            (huge, Some(u64::MAX)),
        ] {
            assert_eq!(read(lines).evictions.total(), total, "{lines}");
        }
    }

    #[test]
    fn a_capability_counts_whatever_its_value() {
        let stats = read("hearth_stages=0 hearth_first_hits=0 hearth_ghost_hits=0");
        assert!(stats.has_stages && stats.lists_first_hits && stats.counts_ghost_hits);
    }
}

//! The general `stats` group.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use protocol::stage::{LEASE_TTL, STAT_OVERDUE, STAT_STAGES};

use super::lines::{Lines, fields};
use crate::config::OTHER_FILES;
use crate::counters::Totals;
use crate::node::Node;
use crate::store::StoreCounters;

/// The longest reply, without its `END`. collectd reads 4,096 bytes, and needs a zero byte behind them.
const PLAIN_MAX_BYTES: usize = 4095 - "END\r\n".len();

/// Writes the reply to a plain `stats` command. If large figures make it too long, it lacks the names that are always 0.
pub(super) fn general(node: &Node, out: &mut BytesMut) {
    let start = out.len();
    write(node, Lines::new(out));
    if out.len() - start > PLAIN_MAX_BYTES {
        out.truncate(start);
        write(node, Lines::new(out).without_zeros());
    }
}

/// Writes the statistics in memcached's order.
fn write(node: &Node, mut lines: Lines<'_>) {
    let totals = node.totals_since_reset();
    let ever = node.totals();
    let store = node.store.counters();
    process(node, &mut lines);
    traffic(node, &totals, &store, &mut lines);
    background_work(node, &store, &mut lines);
    items(node, &store, &mut lines);
    if let Some(tls) = &node.tls {
        lines
            .line("ssl_handshake_errors", totals.tls_handshake_errors)
            .line("ssl_proto_errors", totals.tls_errors)
            .line("time_since_server_cert_refresh", tls.age(node.now()));
        if let Some(sessions) = tls.new_sessions() {
            lines.line("ssl_new_sessions", sessions);
        }
    }
    if let Some(flash) = &node.flash {
        super::flash::general(flash, &mut lines);
    }
    // The following statistics are specific to Hearth and do not exist in memcached.
    if let Some(run) = node.identity.savers.last() {
        let runs = Vec::from_iter(node.identity.savers.runs().map(|run| run.to_string()));
        lines
            .line("contents_saved_by", run)
            .line("contents_savers", runs.join(","));
    }
    if let Some(age) = node.identity.age_ms() {
        lines.line("contents_age_ms", age);
    }
    if let Some(admin) = node.config.admin {
        lines.line("hearth_admin_address", admin);
    }
    if let Some(shortage) = node.store.shortage() {
        lines.line("hearth_memory_shortage", shortage.name());
    }
    if let Some(seconds) = node.store.idle_eviction_seconds(node.store.seconds(node.now())) {
        lines.line("hearth_idle_eviction_seconds", seconds);
    }
    if node.config.dump_enabled {
        lines.line("hearth_first_hits", 1);
    }
    if node.has_stages() {
        lines
            .line(STAT_STAGES, node.staged_keys(Duration::ZERO).len())
            .line(STAT_OVERDUE, node.staged_keys(LEASE_TTL).len())
            .line(protocol::token::STAT_BROKEN, node.store.broken_tokens());
    }
    // Routers would take each refused command in `cmd_flush` for a loss of all items.
    if !node.config.flush_enabled {
        lines.line("hearth_flush_disabled", 1);
    }
    lines
        .line("contents_id", node.identity.id)
        .line("contents_generation", node.identity.generation)
        .line("contents_restored", u8::from(node.identity.is_restored))
        .line("hearth_version", service::version())
        .line("hearth_counters", node.router_counters.count())
        .line("hearth_sample_level", node.miss_reasons.sample.level())
        .line("hearth_ghost_hits", store.ghost_hits)
        .line("hearth_protocol_errors", ever.protocol_errors)
        .line("hearth_protocol_closes", ever.protocol_closes);
    if node.miss_reasons.is_restored() {
        lines.line("hearth_sample_restored", 1);
    }
    if node.config.is_member {
        lines.line("hearth_member", 1);
    }
    // Routers send selections only to a node that reports these.
    if node.takes_selections() {
        lines
            .line("hearth_forget_done", node.forgetting.done())
            .line("hearth_forgotten_items", node.forgetting.removed_items());
    }
    if let Some(directory) = &node.directory {
        lines
            .line("hearth_restore", directory.restored.outcome)
            .line("hearth_restored_items", directory.restored.items);
        // A refill then leaves out the items that the node had evicted before its restart.
        if let Some(saved_at) = directory.restored.saved_at
            && node.store.is_about_to_evict()
        {
            lines.line(
                "hearth_full_restore_age_seconds",
                node.now().0.saturating_sub(saved_at.0),
            );
        }
    }
}

fn process(node: &Node, lines: &mut Lines<'_>) {
    let service::system::Usage { user, system, .. } = service::system::own_usage().unwrap_or_default();
    let version = node.config.version.split(' ').next().unwrap_or_default();
    lines
        .line("pid", std::process::id())
        // Tools divide by it, because it is never 0 in memcached.
        .line("uptime", node.uptime().max(1))
        .line("time", node.now().0)
        .line("version", version)
        .line("pointer_size", usize::BITS)
        .line("rusage_user", seconds_and_micros(user))
        .line("rusage_system", seconds_and_micros(system));
}

/// Writes the statistics about connections and requests.
fn traffic(node: &Node, totals: &Totals, store: &StoreCounters, lines: &mut Lines<'_>) {
    let connections = node.connections.load(Ordering::Relaxed);
    lines
        .line("max_connections", node.config.connections_max)
        .line("curr_connections", connections)
        .line("total_connections", totals.connections_accepted)
        .line("rejected_connections", totals.connections_rejected)
        .line("connection_structures", connections)
        .zeros("response_obj_oom response_obj_count response_obj_bytes read_buf_count")
        .line("read_buf_bytes", node.connection_memory.held_bytes())
        .zeros("read_buf_bytes_free")
        .line("read_buf_oom", totals.memory_kicks)
        .line("reserved_fds", OTHER_FILES);
    fields!(lines, totals; cmd_get cmd_set cmd_flush cmd_touch cmd_meta get_hits get_misses);
    fields!(lines, store; get_expired get_flushed);
    fields!(lines, totals;
        delete_misses delete_hits incr_misses incr_hits decr_misses decr_hits cas_misses cas_hits cas_badval
        touch_hits touch_misses store_too_large store_no_memory auth_cmds auth_errors idle_kicks
        bytes_read bytes_written);
    lines
        .line("limit_maxbytes", node.memory_limit_bytes.load(Ordering::Relaxed))
        .line("accepting_conns", u8::from(node.is_accepting()))
        .line("listen_disabled_num", totals.listen_disabled)
        .line("time_in_listen_disabled_us", totals.listen_disabled_us)
        .line("threads", node.config.threads)
        .line("conn_yields", totals.conn_yields);
}

/// Writes the statistics that memcached's background threads report: hash table, slabs, crawler and watchers.
fn background_work(node: &Node, store: &StoreCounters, lines: &mut Lines<'_>) {
    let watch = node.watchers.counts();
    lines
        .line("hash_bytes", store.index_bytes)
        .line(
            "hash_power_level",
            (store.index_bytes / INDEX_LINE_BYTES).max(1).ilog2(),
        )
        .zeros("hash_is_expanding")
        .zeros("slab_reassign_rescues slab_reassign_chunk_rescues slab_reassign_inline_reclaim")
        .zeros("slab_reassign_busy_items slab_reassign_busy_deletes slab_reassign_busy_nomem")
        .line("slab_reassign_last_busy_status", "none")
        .zeros("slab_reassign_running slabs_moved")
        .zeros("lru_crawler_running lru_crawler_starts lru_maintainer_juggles")
        .zeros("malloc_fails log_worker_dropped")
        .line("log_worker_written", watch.events)
        .line("log_watcher_skipped", watch.skipped)
        .line("log_watcher_sent", watch.sent)
        .line("log_watchers", watch.watchers)
        .zeros("unexpected_napi_ids round_robin_fallback");
}

fn items(node: &Node, store: &StoreCounters, lines: &mut Lines<'_>) {
    lines
        .line("bytes", store.item_bytes)
        .line("curr_items", node.items())
        .line("total_items", store.items_stored)
        // memcached has it only in `stats slabs`. Routers read it here.
        .line("total_malloced", store.used_bytes)
        .zeros("slab_global_page_pool");
    fields!(lines, store; expired_unfetched evicted_unfetched);
    lines
        .line(
            "evicted_active",
            store.evicted.saturating_sub(store.evicted_unfetched),
        )
        .line("evictions", store.evicted)
        .line("reclaimed", store.expired + store.flushed)
        .line("crawler_reclaimed", store.expired + store.flushed)
        .zeros("crawler_items_checked lrutail_reflocked")
        .line("moves_to_warm", store.moved)
        .zeros("moves_to_cold moves_within_lru direct_reclaims lru_bumps_dropped");
}

/// Bytes per index bucket. `hash_power_level` is the base 2 logarithm of the bucket count.
const INDEX_LINE_BYTES: u64 = 64;

fn seconds_and_micros(time: Duration) -> String {
    format!("{}.{:06}", time.as_secs(), time.subsec_micros())
}

#[cfg(test)]
mod tests {
    use super::seconds_and_micros;
    use std::time::Duration;

    #[test]
    fn cpu_time_has_one_dot_and_six_digits() {
        assert_eq!(seconds_and_micros(Duration::from_micros(12_000_034)), "12.000034");
    }
}

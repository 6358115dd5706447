//! The `cache_node_*` metrics.

use std::sync::atomic::Ordering;
use std::time::Duration;

use service::{exposition::Exposition, metrics};

use super::{Sample, commands};
use crate::store::Shortage;
use crate::tls::Tls;

pub(super) fn write(page: &mut Exposition, s: &Sample<'_>) {
    page.metric(
        "cache_node_commands_total",
        "counter",
        "Keys that requests named, by command and result.",
    );
    for (command, result, count) in commands(s) {
        page.record(&[("command", command), ("result", result)], count);
    }
    store(page, s);
    flash(page, s);
    clients(page, s);
    process(page, s);
}

fn store(page: &mut Exposition, s: &Sample<'_>) {
    let shortage = s.node.store.shortage();
    metrics! { page;
        gauge "cache_node_memory_shortage" by "cause" =
            [Shortage::NoSpace, Shortage::NoMemory].map(|cause| (cause.name(), u8::from(shortage == Some(cause)))),
            "1 while the system keeps the node below its memory limit: no_space on the file system of --persist, or no_memory for the process.";
        counter "cache_node_protocol_errors_total" = s.totals.protocol_errors, "Requests that got a protocol error as their reply.";
        counter "cache_node_protocol_closes_total" = s.totals.protocol_closes, "Connections that the node closed because a request could not be parsed.";
        counter "cache_node_stores_rejected_total" by "reason" = [
            ("too_large", s.totals.store_too_large),
            ("no_memory", s.totals.store_no_memory),
        ], "Values that the node refused to store, by reason: too_large or no_memory.";
        counter "cache_node_items_removed_total" by "cause" = [
            ("space", s.store.evicted),
            ("ttl", s.store.expired),
            ("flush", s.store.flushed),
        ], "Items removed by the node, by cause: space (evicted), ttl (expired) or flush (flush_all).";
        counter "cache_node_items_stored_total" = s.store.items_stored, "Items stored.";
        counter "cache_node_items_relocated_total" = s.store.moved, "Items moved within the store to free memory.";
        counter "cache_node_ghost_hits_total" = s.store.ghost_hits, "Items that clients stored again soon after their eviction. Many of them mean that more memory would raise the hit rate.";
        gauge "cache_node_items" = s.node.items(), "Items in memory plus items on flash. An item that is in both places counts once.";
        gauge "cache_node_items_bytes" = s.store.item_bytes, "Size of all items in the store.";
        gauge "cache_node_memory_bytes" by "part" = [
            // Large items lie in segments too. The parts must add up to the memory in use.
            ("segments", s.store.segment_bytes.saturating_sub(s.store.large_bytes)),
            ("index", s.store.index_bytes),
            ("ghosts", s.store.ghost_bytes),
            ("large", s.store.large_bytes),
        ], "Memory that the store uses, by part: segments (other items and free room), index, ghosts (eviction history) or large (large items). Their sum counts against -m.";
        gauge "cache_node_memory_limit_bytes" = s.node.memory_limit_bytes.load(Ordering::Relaxed), "Memory limit of the store (-m).";
        counter "cache_node_ttls_jittered_total" = s.totals.ttls_moved, "TTLs that --ttl-jitter changed.";
        counter "cache_node_ttl_jitter_seconds_total" = s.totals.ttl_moved_seconds, "Sum of all changes to TTLs by --ttl-jitter, in seconds. Shorter and longer TTLs both add to it.";
    }
    page.metric(
        "cache_node_idle_eviction_seconds",
        "gauge",
        "Time without use after which an item that was in use gets evicted, as the median of the latest such evictions. It has no value while there are none.",
    );
    let store = &s.node.store;
    if let Some(seconds) = store.idle_eviction_seconds(store.seconds(s.node.now())) {
        page.record(&[], seconds);
    }
}

/// Writes the flash tier's metrics. They are all zero without `--flash`.
fn flash(page: &mut Exposition, s: &Sample<'_>) {
    let flash = s.node.flash.as_ref().map(|flash| flash.figures());
    let flash = flash.unwrap_or_default();
    metrics! { page;
        gauge "cache_node_flash_items" = flash.items, "Items on flash (--flash).";
        gauge "cache_node_flash_bytes" by "part" = [
            ("used", flash.used_bytes),
            ("size", flash.size_bytes),
        ], "Flash that holds items (used), and the size given with --flash (size). A size of 0 means that the node has no flash tier, or could not open it.";
        gauge "cache_node_flash_memory_bytes" = flash.memory_bytes, "Memory that the flash tier uses for its index and its buffers. It is part of -m.";
        counter "cache_node_flash_written_bytes_total" = flash.written_bytes, "Bytes written to flash.";
        counter "cache_node_flash_items_total" by "result" = [
            ("stored", flash.stored),
            ("refused", flash.refused.saturating_sub(flash.over_budget)),
            ("over_budget", flash.over_budget),
        ], "Items that left memory, by result: stored on flash, refused because the drive was too slow or broken, or over_budget (--flash-writes-per-day).";
        counter "cache_node_flash_items_dropped_total" = flash.dropped, "Items on flash that were overwritten by newer ones.";
        counter "cache_node_flash_reads_total" by "result" = [
            ("memory", flash.reads_cached),
            ("drive", flash.reads.saturating_sub(flash.reads_cached + flash.reads_refused)),
            ("refused", flash.reads_refused),
        ], "Reads of items on flash: found in the memory of the system, read from the drive, or refused because too many reads waited or the drive had stalled.";
        counter "cache_node_flash_errors_total" by "operation" = [
            ("read", flash.read_errors),
            ("write", flash.write_errors),
            ("verify", flash.damaged),
        ], "Reads and writes that the drive refused, and records that it returned with wrong bytes (verify).";
        counter "cache_node_flash_reads_late_total" = flash.reads_late, "Reads that the drive did not answer within their deadline. They were misses.";
        counter "cache_node_flash_items_rescued_total" = flash.rescued, "Items that were written again to free the dead space around them.";
    }
}

/// Metrics for connections, traffic, logins, TLS and watchers.
fn clients(page: &mut Exposition, s: &Sample<'_>) {
    metrics! { page;
        gauge "cache_node_connections" = s.node.connections.load(Ordering::Relaxed), "Open client connections.";
        gauge "cache_node_connections_limit" = s.node.config.connections_max, "Limit of open client connections (-c).";
        counter "cache_node_connections_accepted_total" = s.totals.connections_accepted, "Client connections that the node accepted.";
        counter "cache_node_connections_rejected_total" = s.totals.connections_rejected, "Client connections that the node refused because the limit (-c) was reached.";
        counter "cache_node_connections_idle_closed_total" = s.totals.idle_kicks, "Client connections that the node closed because they sent nothing for --idle-timeout.";
        gauge "cache_node_connection_memory_bytes" = s.node.connection_memory.held_bytes(), "Memory that client connections use for partly received requests and unread replies.";
        gauge "cache_node_connection_memory_limit_bytes" = s.node.connection_memory.limit_bytes(), "Memory limit for client connections (--connection-memory).";
        counter "cache_node_connections_over_memory_total" = s.totals.memory_kicks, "Client connections that the node closed because --connection-memory was used up. It closes those that use most of it.";
        counter "cache_node_connection_yields_total" = s.totals.conn_yields, "Times that a connection had to wait for others after -R requests in a row.";
        counter "cache_node_read_bytes_total" = s.totals.bytes_read, "Bytes received from clients.";
        counter "cache_node_written_bytes_total" = s.totals.bytes_written, "Bytes sent to clients.";
        gauge "cache_node_accepting" = u8::from(s.node.is_accepting()), "1 while the node accepts new clients, 0 while it is stopping or -c is reached and clients wait.";
        counter "cache_node_listen_disabled_total" = s.totals.listen_disabled, "Times that a listener stopped accepting clients: the limit (-c) was reached, or the system refused.";
        counter "cache_node_listen_disabled_seconds_total" = Duration::from_micros(s.totals.listen_disabled_us).as_secs_f64(),
            "Time that listeners did not accept clients because the connection limit was reached, in seconds.";
        counter "cache_node_logins_total" by "result" = [
            ("accepted", s.totals.auth_cmds.saturating_sub(s.totals.auth_errors)),
            ("refused", s.totals.auth_errors),
        ], "Authentication attempts, by result: accepted or refused.";
        counter "cache_node_tls_errors_total" by "phase" = [
            ("handshake", s.totals.tls_handshake_errors),
            ("later", s.totals.tls_errors),
        ], "TLS connections that failed, by phase: handshake, or later.";
        gauge "cache_node_tls_certificate_expiry_timestamp_seconds" = s.node.tls.as_ref().and_then(Tls::ends).map_or(f64::INFINITY, |end| end as f64),
            "Unix time when the server certificate expires. +Inf without TLS.";
        gauge "cache_node_watchers" = s.watch.watchers, "Clients that receive events after a watch command.";
        counter "cache_node_watch_lines_total" by "result" = [
            ("sent", s.watch.sent),
            ("skipped", s.watch.skipped),
        ], "Event lines for clients that use watch, by result: sent, or skipped because the client's buffer was full.";
    }
}

/// Process metrics, and the result of restoring the store, which is all zero without `--persist`.
fn process(page: &mut Exposition, s: &Sample<'_>) {
    let outcomes = [
        "warm", "first", "unclean", "outdated", "version", "config", "clock", "damaged",
    ];
    let start = s.node.directory.as_ref().map(|directory| directory.restored);
    let restored = |outcome| start.is_some_and(|restored| restored.outcome == outcome);
    metrics! { page;
        gauge "cache_node_build_info" by "version" = [(service::version(), 1)], "Always 1. The label has the version of Hearth.";
        gauge "cache_node_threads" = s.node.config.threads, "Worker threads.";
        gauge "cache_node_uptime_seconds" = s.node.uptime(), "Seconds since the node started.";
        gauge "cache_node_draining" = u8::from(s.node.is_draining()), "1 while the node is stopping and finishes its replies.";
        gauge "cache_node_restore" by "outcome" = outcomes.map(|outcome| (outcome, u8::from(restored(outcome)))),
            "1 for the result of loading the --persist directory at the last start: warm (items loaded), first (new directory), or the reason why the node started empty.";
        gauge "cache_node_restored_items" = start.map_or(0, |restored| restored.items), "Items that the last start loaded from the --persist directory.";
        gauge "cache_node_restored_bytes" = start.map_or(0, |restored| restored.bytes), "Bytes that the last start read from the --persist directory.";
        gauge "cache_node_restore_seconds" = start.map_or(0.0, |restored| restored.took.as_secs_f64()), "Time that the last start took to load the --persist directory, in seconds.";
    }
}

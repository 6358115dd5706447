//! Metrics under the names that Prometheus's `memcached_exporter` uses.

use std::sync::atomic::Ordering;

use service::{exposition::Exposition, metrics};

use super::{Sample, commands};

pub(super) fn write(page: &mut Exposition, s: &Sample<'_>) {
    page.metric(
        "memcached_commands_total",
        "counter",
        "Commands by status, as memcached_exporter counts them.",
    );
    for (command, status, count) in commands(s) {
        page.record(&[("command", command), ("status", status)], count);
    }
    metrics! { page;
        gauge "memcached_version" by "version" = [(s.node.config.version.as_str(), 1)], "Version that the node reports to clients.";
        gauge "memcached_up" = 1, "1 while the server answers.";
        gauge "memcached_uptime_seconds" = s.node.uptime(), "Seconds since the node started.";
        gauge "memcached_current_bytes" = s.store.item_bytes, "Size of all items in the store.";
        gauge "memcached_limit_bytes" = s.node.memory_limit_bytes.load(Ordering::Relaxed), "Memory limit of the store (-m).";
        gauge "memcached_current_items" = s.node.items(), "Items in memory plus items on flash. An item that is in both places counts once.";
        gauge "memcached_current_connections" = s.node.connections.load(Ordering::Relaxed), "Open client connections.";
        gauge "memcached_max_connections" = s.node.config.connections_max, "Limit of open client connections (-c).";
        gauge "memcached_time_seconds" = s.node.now().0, "Unix time of the node's clock.";
        gauge "memcached_accepting_connections" = u8::from(s.node.is_accepting()), "1 while the node accepts new clients, 0 while the connection limit (-c) makes them wait.";
        gauge "memcached_malloced_bytes" = s.store.used_bytes, "Memory that the store uses.";
        counter "memcached_connections_rejected_total" = s.totals.connections_rejected, "Client connections that the node refused because the limit (-c) was reached.";
        counter "memcached_connections_yielded_total" = s.totals.conn_yields, "Times that a connection had to wait for others after -R requests in a row.";
        counter "memcached_connections_listener_disabled_total" = s.totals.listen_disabled, "Times that a listener stopped accepting clients: the limit (-c) was reached, or the system refused.";
        counter "memcached_item_too_large_total" = s.totals.store_too_large, "Values that the node refused because they were larger than -I.";
        counter "memcached_item_no_memory_total" = s.totals.store_no_memory, "Values that the node refused because memory was full.";
        counter "memcached_items_total" = s.store.items_stored, "Items stored.";
        counter "memcached_items_evicted_total" = s.store.evicted, "Items evicted to free memory.";
        counter "memcached_items_reclaimed_total" = s.store.expired + s.store.flushed, "Items whose memory was reused after they expired or were flushed.";
        counter "memcached_connections_total" = s.totals.connections_accepted, "Client connections that the node accepted.";
        counter "memcached_read_bytes_total" = s.totals.bytes_read, "Bytes received.";
        counter "memcached_written_bytes_total" = s.totals.bytes_written, "Bytes sent.";
        counter "memcached_process_user_cpu_seconds_total" = s.user_cpu.as_secs_f64(), "User CPU time of the process, in seconds.";
        counter "memcached_process_system_cpu_seconds_total" = s.system_cpu.as_secs_f64(), "System CPU time of the process, in seconds.";
    }
    // There are no slab classes. Report a single one, so that existing alerts work.
    metrics! { page;
        counter "memcached_slab_items_outofmemory_total" by "slab" = [("1", s.totals.store_no_memory)], "Values that the node refused because memory was full.";
    }
}

//! Metrics that servers report in their `stats`. Stock memcached has no other way to the dashboards.

use std::time::Duration;

use service::exposition::Exposition;

/// One server's answer to `stats`.
#[derive(Debug)]
pub(crate) struct Reported {
    pub pool: String,
    /// No other server has this name, so that a query can count each server once.
    pub server: String,
    /// A server that takes over a name has other counters. This label begins new series for it.
    pub address: String,
    pub used_bytes: u64,
    pub limit_bytes: u64,
    pub items: u64,
    pub evictions: u64,
    pub idle_eviction_seconds: Option<u64>,
    pub flushes: u64,
    pub uptime_seconds: u64,
}

/// Adds the figures that `servers` have reported `age` ago.
pub(crate) fn reported(page: &mut Exposition, servers: &[Reported], age: Duration) {
    let mut add = |name, kind, help, of: &dyn Fn(&Reported) -> Option<u64>| {
        page.metric(name, kind, help);
        for one in servers {
            let labels = [
                ("pool", &*one.pool),
                ("server", &one.server),
                ("address", &one.address),
            ];
            if let Some(value) = of(one) {
                page.record(&labels, value);
            }
        }
    };
    add(
        "router_server_memory_bytes",
        "gauge",
        "Memory in use, from a server's stats. For memcached, that is the items alone, without those in extstore",
        &|one| Some(one.used_bytes),
    );
    add(
        "router_server_memory_limit_bytes",
        "gauge",
        "Memory limit (-m), from a server's stats",
        &|one| Some(one.limit_bytes),
    );
    add(
        "router_server_items",
        "gauge",
        "Items, from a server's stats",
        &|one| Some(one.items),
    );
    add(
        "router_server_evictions_total",
        "counter",
        "Items that were removed to make room in memory or on flash, from a server's stats",
        &|one| Some(one.evictions),
    );
    add(
        "router_server_idle_eviction_seconds",
        "gauge",
        "Time without use after which a cache-node evicts an item that was in use, from its stats. It has no value while there is no such eviction",
        &|one| one.idle_eviction_seconds,
    );
    add(
        "router_server_flushes_total",
        "counter",
        "Times that a server has got flush_all, from its stats. It stays 0 while the server refuses them all",
        &|one| Some(one.flushes),
    );
    add(
        "router_server_uptime_seconds",
        "gauge",
        "Time since a server's start, from its stats",
        &|one| Some(one.uptime_seconds.saturating_add(age.as_secs())),
    );
}

//! Metrics of pools that keep several replicas of each key, and of the traffic within and between zones.

use service::exposition::Exposition;
use service::metrics;

use control::change_status::PoolReplicas;
use control::shared::Shared;
use proxy::counters::pools::PoolSums;
use proxy::counters::write_paths::WritePath;

pub(super) fn replicas(page: &mut Exposition, shared: &Shared, with_zones: &[(String, PoolSums)]) {
    let pools = shared.change.progress.borrow().replicas.clone();
    let each = |of: fn(&PoolReplicas) -> usize| {
        let pools = pools.iter();
        pools.map(move |(pool, replicas)| (pool.as_str(), of(replicas) as u64))
    };
    let bytes = |of: fn(&PoolSums) -> u64| {
        with_zones
            .iter()
            .map(move |(pool, sums)| (pool.as_str(), of(sums)))
    };
    metrics! { page;
        gauge "router_pool_copies" by "pool" = each(|replicas| replicas.wanted),
            "Replication factor of a pool. Only for pools with replicas";
        gauge "router_pool_full_copies" by "pool" = each(|replicas| replicas.full),
            "Fewest in-sync replicas that any key has. A replica is in sync if it answers and has been refilled";
        gauge "router_pool_servers_filling" by "pool" = each(|replicas| replicas.filling.len()),
            "Servers that are being refilled from the other replicas";
        counter "router_pool_same_zone_bytes_total" by "pool" = bytes(|sums| sums.same_zone_bytes),
            "Bytes of requests and replies between this router and the servers in its zone. Needs --zone";
        counter "router_pool_cross_zone_bytes_total" by "pool" = bytes(|sums| sums.cross_zone_bytes),
            "Bytes of requests and replies between this router and the servers in other zones. Needs --zone";
    }
    page.metric(
        "router_replicated_writes_total",
        "counter",
        "Writes to pools with replicas, by path: staged in one round trip, or through a leader for this reason",
    );
    for write_path in WritePath::ALL {
        let (path, reason) = write_path.labels();
        let writes = shared
            .proxy
            .registry
            .sum(|worker| worker.write_paths.get(write_path));
        page.record(&[("path", path), ("reason", reason)], writes);
    }
}

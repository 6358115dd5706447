//! Metrics of each pool, summed over its servers. If two pools contain a server with the same settings, they share its
//! connection, and its requests count for both.

use service::exposition::Exposition;
use service::metrics;

use super::Destinations;
use super::latency::histogram;
use control::shared::Shared;
use proxy::counters::pools::{PoolConnection, PoolSums};
use proxy::stats::zones::{connections, has_zones};
use proxy::wire::reply::Kind;
use proxy::wire::request::LatencyClass;

/// Returns the sums of the pools that have zones.
pub(super) fn pools(
    page: &mut Exposition,
    shared: &Shared,
    destinations: &Destinations,
) -> Vec<(String, PoolSums)> {
    let config = shared.proxy.config.load();
    let of_each = config.pools.iter();
    let of_each = Vec::from_iter(
        of_each.map(|view| (view.pool.name.as_str(), connections(view, &config, destinations))),
    );
    let inflight = |connections: &[PoolConnection]| {
        connections
            .iter()
            .map(|(counters, _)| counters.inflight())
            .sum::<u64>()
    };
    let inflight = Vec::from_iter(
        of_each
            .iter()
            .map(|(pool, connections)| (*pool, inflight(connections))),
    );
    let pools = shared.pool_sums.lock().read(of_each);
    let each = |of: fn(&PoolSums) -> u64| pools.iter().map(move |(pool, sums)| (*pool, of(sums)));
    metrics! { page;
        counter "router_pool_requests_total" by "pool" = each(|sums| sums.requests), "Requests for the servers of a pool";
        counter "router_pool_gets_total" by "pool" = each(|sums| sums.keys.asked),
            "Keys of clients' gets for a pool. Each counts once, however many servers are asked, and also if none answers";
        counter "router_pool_hits_total" by "pool" = each(|sums| sums.keys.found),
            "Keys of clients' gets that a server of the pool has returned";
        gauge "router_pool_inflight" by "pool" = inflight, "Requests that wait for a reply of the pool's servers";
        counter "router_pool_errors_total" by "pool" = each(|sums| sums.errors),
            "Requests that the servers of a pool did not answer";
    }
    page.metric(
        "router_pool_replies_total",
        "counter",
        "Replies of a pool's servers, by kind. A reply with several keys counts once",
    );
    for kind in Kind::ALL {
        for (pool, sums) in &pools {
            page.record(
                &[("pool", pool), ("reply", kind.name())],
                sums.replies[kind.index()],
            );
        }
    }
    page.metric(
        "router_pool_reply_seconds",
        "histogram",
        "Time from a request to the reply of the pool's server, by command. It includes the time in the queue",
    );
    for (pool, sums) in &pools {
        for family in LatencyClass::ALL {
            let labels = [("pool", *pool), ("op", family.name())];
            histogram(
                page,
                "router_pool_reply_seconds",
                &labels,
                &sums.latency[family.index()],
            );
        }
    }
    let zoned = pools.into_iter().zip(config.pools.iter());
    let zoned = zoned.filter(|(_, view)| has_zones(view, &config));
    zoned.map(|((pool, sums), _)| (pool.to_owned(), sums)).collect()
}

/// Adds the number of servers that each pool needs. NaN stands for a pool without an estimate.
pub(crate) fn servers_needed(page: &mut Exposition, pools: &[(String, f64)]) {
    let needed = pools.iter().map(|(pool, needed)| (pool.as_str(), *needed));
    metrics! { page;
        gauge "router_pool_servers_needed" by "pool" = needed,
            "Fewest servers with at most 5 % more misses than twice the pool's memory would have. It rises at once, and falls after --scale-down-after. NaN unless the pool is sharded and its servers are cache-nodes with --admin";
    }
}

pub(crate) fn pool_items(page: &mut Exposition, pools: &[(String, u64)]) {
    let items = pools.iter().map(|(pool, items)| (pool.as_str(), *items));
    metrics! { page;
        gauge "router_pool_items" by "pool" = items,
            "Items of a pool with replicas, with each key counted once, also while servers are down, are refilled, join or leave. It is a lower limit if servers evict replicas";
    }
}

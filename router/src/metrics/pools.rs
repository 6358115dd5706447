//! Metrics of each pool, summed over its servers. If two pools contain a server with the same settings, they share its
//! connection, and its requests count for both.

use service::exposition::Exposition;
use service::metrics;

use super::Destinations;
use super::by::By;
use super::latency::histogram;
use crate::counters::ConnectionCounters;
use crate::route::pool::checked::PoolView;
use crate::shared::Shared;
use crate::stats;
use crate::wire::reply::Kind;
use crate::wire::request::LatencyClass;

pub(super) fn pools(page: &mut Exposition, shared: &Shared, destinations: &Destinations) {
    let config = shared.config.load();
    let of_each = config
        .pools
        .iter()
        .map(|view| (view.pool.name.as_str(), of_pool(view, destinations)));
    let pools = By {
        label: "pool",
        groups: of_each.collect(),
    };
    metrics! { page;
        counter "router_pool_requests_total" by "pool" = pools.sum(|c| c.counters.requests.get()),
            "Requests for the servers of a pool";
        gauge "router_pool_inflight" by "pool" = pools.sum(|c| c.counters.inflight()),
            "Requests that wait for a reply of the pool's servers";
        counter "router_pool_errors_total" by "pool" = pools.sum(|c| c.counters.errors.total()),
            "Requests that the servers of a pool did not answer";
    }
    pools.split(
        page,
        (
            "router_pool_replies_total",
            "Replies of a pool's servers, by kind",
        ),
        ("reply", &Kind::ALL, Kind::name),
        |c, kind| c.counters.replies.get(kind),
    );
    page.metric(
        "router_pool_reply_seconds",
        "histogram",
        "Time from a request to the reply of the pool's server, by command. It includes the time in the queue",
    );
    for (pool, counted) in &pools.groups {
        for family in LatencyClass::ALL {
            let labels = [("pool", *pool), ("op", family.name())];
            let totals = stats::totals_of(counted, family);
            histogram(page, "router_pool_reply_seconds", &labels, &totals);
        }
    }
}

/// Adds the number of servers that each pool needs. NaN stands for a pool without an estimate.
pub(crate) fn servers_needed(page: &mut Exposition, pools: &[(String, f64)]) {
    let needed = pools.iter().map(|(pool, needed)| (pool.as_str(), *needed));
    metrics! { page;
        gauge "router_pool_servers_needed" by "pool" = needed,
            "Fewest servers with at most 5 % more misses than twice the pool's memory would have. It rises at once, and falls after --scale-down-after. NaN unless the pool is sharded and its servers are cache-nodes with --admin";
    }
}

fn of_pool<'a>(view: &PoolView, destinations: &'a Destinations) -> Vec<&'a ConnectionCounters> {
    destinations
        .iter()
        .flat_map(|(_, counted)| counted)
        .filter(|counted| view.pool.servers.contains(&counted.destination))
        .collect()
}

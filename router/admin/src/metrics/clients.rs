//! Metrics of clients and their requests.

use service::exposition::Exposition;
use service::metrics;

use crate::overload;
use control::shared::Shared;
use proxy::counters::{WORKER_COUNTERS, WorkerCounters};
use proxy::wire::reply::Kind;
use proxy::wire::request::Op;

pub(super) fn clients(page: &mut Exposition, shared: &Shared) {
    for counter in WORKER_COUNTERS
        .iter()
        .filter(|counter| !counter.metric.is_empty())
    {
        let kind = if counter.is_gauge() { "gauge" } else { "counter" };
        let sum = shared.proxy.registry.sum(|worker| (counter.of)(worker).get());
        page.metric(counter.metric, kind, counter.about);
        page.record(&[], sum);
    }
    let sum = |of: &dyn Fn(&WorkerCounters) -> u64| shared.proxy.registry.sum(of);
    let settings = &shared.proxy.settings;
    let (near_bytes, near_limit) = shared.proxy.live.near_caches.bytes();
    let (tokens, rerouted) = shared.proxy.live.leases.counts();
    let misses = shared.proxy.live.guards.figures();
    let failures = overload::failures(&shared.proxy.registry);
    metrics! { page;
        gauge "router_client_connections_limit" = settings.conn_limit, "Limit of client connections (--conn-limit)";
        gauge "router_client_memory_limit_bytes" = settings.client_memory * settings.threads as u64,
            "Memory limit for partly received requests and unread replies (--client-memory)";
        counter "router_gets_total" by "result" =
            [("hit", sum(&|worker| worker.get_hits.get())), ("miss", sum(&|worker| worker.get_misses.get()))],
            "Keys requested by clients, by result";
        counter "router_requests_total" by "op" = Op::ALL.map(|op| (op.name(), sum(&|worker| worker.requests.get(op)))),
            "Requests of clients, by command. A get with several keys counts once for each key";
        counter "router_replies_total" by "reply" =
            Kind::ALL.map(|kind| (kind.name(), sum(&|worker| worker.replies.get(kind)))),
            "Replies of servers that were sent to clients, by kind";
        counter "router_failures_total" by "error" =
            failures,
            "Requests of clients that failed, by reason: no server answered, the reply was a server_error, or a get missed because the router was not_serving. A get with several keys counts once for each key";
        gauge "router_near_cache_bytes" = near_bytes, "Memory used by the values in all NearCacheRoutes";
        gauge "router_near_cache_limit_bytes" = near_limit, "Memory limit of all NearCacheRoutes (max_bytes)";
        gauge "router_lease_tokens" = tokens,
            "Open leases that were granted by a failover child instead of the first child";
        gauge "router_misses_in_flight" = misses.in_flight,
            "Misses whose values clients read from the database now (LeaseRoute, --protect-database)";
        gauge "router_misses_in_flight_limit" = misses.limit.unwrap_or(0),
            "Limit on concurrent misses, against cache stampedes. 0 means that no limit applies, because too few clients store what they miss";
        gauge "router_database_response_seconds" = misses.response_time_us.unwrap_or(0.0) / 1e6,
            "Time between a miss and the store of its value, as a moving average";
        gauge "router_misses_waiting" = misses.waiting, "Clients that wait for another client's value, or for admission to the database";
        counter "router_misses_waited_total" = misses.waited,
            "Misses that waited for another client's value, or for admission to the database";
        counter "router_misses_refused_total" = misses.refused,
            "Misses that were answered with an error or the last known value, because the database was overloaded";
        counter "router_lease_tokens_rerouted_total" = rerouted, "Writes sent to the failover child that granted their lease";
    }
}

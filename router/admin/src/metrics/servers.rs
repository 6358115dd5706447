//! Metrics of each server.

use servers::health::ServerState;
use servers::limited::{self, Lack};
use service::exposition::Exposition;
use service::metrics;

use super::by::By;
use super::latency::histogram;
use control::shared::Shared;
use proxy::stats;
use proxy::wire::failure::UpstreamError;
use proxy::wire::reply::Kind;

pub(super) fn servers(page: &mut Exposition, shared: &Shared, servers: &By<'_>) {
    page.metric(
        "router_server_state",
        "gauge",
        "1 for the current state of the server, 0 for all other states",
    );
    for (name, _) in &servers.groups {
        let is = shared.proxy.registry.state(name);
        for state in ServerState::ALL {
            page.record(
                &[("server", name), ("state", state.name())],
                u8::from(state == is),
            );
        }
    }
    page.metric(
        "router_server_lacks",
        "gauge",
        "1 if a server does not support a feature that the router uses",
    );
    let limited = limited::all();
    for (name, _) in &servers.groups {
        for lack in Lack::ALL {
            let lacks = limited
                .iter()
                .any(|(server, known)| server == name && *known == lack);
            let labels = [("server", *name), ("lacks", lack.name())];
            page.record(&labels, u8::from(lacks));
        }
    }
    metrics! { page;
        gauge "router_upstream_connections" by "server" =
            servers.sum(|c| u64::from(c.counters.state() == ServerState::Up)), "Open connections to a server";
        counter "router_upstream_requests_total" by "server" = servers.sum(|c| c.counters.requests.get()),
            "Requests for a server. A get with several keys counts once";
        counter "router_upstream_keys_total" by "server" = servers.sum(|c| c.counters.by_key().requests),
            "Requests for a server. A get with several keys counts once for each key. With replicas, a write takes several requests";
        gauge "router_upstream_inflight" by "server" = servers.sum(|c| c.counters.inflight()),
            "Requests that wait for a reply of the server";
        counter "router_upstream_queued_total" by "server" = servers.sum(|c| c.counters.queued.get()),
            "Requests that had to wait in the router, because the server had enough to do";
        counter "router_upstream_delayed_total" by "server" = servers.sum(|c| c.counters.delayed()),
            "Requests that have waited in the router for over a timeout, or in vain";
        counter "router_upstream_read_bytes_total" by "server" = servers.sum(|c| c.counters.bytes_read.get()),
            "Bytes received from a server";
        counter "router_upstream_tko_total" by "server" = servers.sum(|c| c.counters.tkos.get()),
            "Times a server was marked down. It then gets only probes until it answers one";
    }
    servers.split(
        page,
        ("router_upstream_gets_total", "Keys of clients' gets that a server has answered, by result. A key counts only at the server that is asked first"),
        ("result", &["hit", "miss"], |result| result),
        |c, result| if result == "hit" { c.counters.keys.hits.get() } else { c.counters.keys.misses.get() },
    );
    servers.split(
        page,
        (
            "router_upstream_replies_total",
            "Replies of a server, by kind. A reply with several keys counts once",
        ),
        ("reply", &Kind::ALL, Kind::name),
        |c, kind| c.counters.replies.get(kind),
    );
    servers.split(
        page,
        (
            "router_upstream_errors_total",
            "Requests that a server did not answer, by reason",
        ),
        ("error", &UpstreamError::ALL, UpstreamError::name),
        |c, error| c.counters.errors.get(error),
    );
    page.metric(
        "router_upstream_reply_seconds",
        "histogram",
        "Time from a request to the server's reply. It includes the time in the queue",
    );
    for (name, counted) in &servers.groups {
        histogram(
            page,
            "router_upstream_reply_seconds",
            &[("server", name)],
            &stats::totals(counted),
        );
    }
}

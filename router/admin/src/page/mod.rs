//! The live status page on the admin port: one self-contained HTML file, and its data as JSON.

pub(super) mod routers;
mod summed_history;

use std::sync::{Arc, LazyLock};

use axum::Extension;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use placement::Placement;
use serde_json::{Value, json};

use servers::limited::{self, Lack};
use service::admin::{Sees, pages};
use service::charts::{Page, dashboard};

use super::Admin;
use super::forecast::{self, Keys};
use super::latency::quantile;
use super::mask::Mask;
use super::misses::events::is_down;
use super::recorder::Recorder;
use control::shared::Shared;
use proxy::counters::ConnectionCounters;
use proxy::route::pool::checked::PoolView;
use proxy::stats;
use proxy::wire::request::Op;

/// Serves the HTML of the router's status page.
pub(crate) async fn page() -> Response {
    static HTML: LazyLock<String> = LazyLock::new(|| {
        let body = include_str!("page.html").replace("{{dashboard}}", dashboard::BODY);
        let script = format!(
            "{}{}",
            dashboard::SCRIPT,
            concat!(include_str!("machines.js"), include_str!("page.js"))
        );
        let style = format!("{}{}", dashboard::STYLE, include_str!("page.css"));
        let page = Page {
            title: "Hearth router",
            style: &style,
            body: &body,
            script: &script,
        };
        page.html(&json!({}))
    });
    pages::html(&HTML)
}

/// The live page's current data.
pub(crate) async fn status(
    State(admin): State<Admin>,
    Extension(recorder): Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    let mut document = describe(&admin.shared, &recorder);
    super::outlook::add_to_status(&admin, &recorder, &mut document["pools"]).await;
    Mask(sees, &admin.shared).keys(&mut document["hot_keys"], "key");
    document["change"] = json!(super::change::describe_change(&admin));
    if document["change"]["phase"] == "pull" {
        document["change"] = json!(super::change::with_leaders(&admin).await);
    }
    let pending = super::pending(&admin).servers.into_iter();
    let stuck = pending.filter(|pending| pending.stuck || pending.refusal.is_some());
    document["stuck_deletes"] = json!(Vec::from_iter(stuck));
    document["members"] = super::members(&admin.shared);
    document["database"] = super::changes::to_json(&admin);
    (kind, format!("{document:#}\n")).into_response()
}

fn describe(shared: &Shared, recorder: &Recorder) -> Value {
    let config = shared.proxy.config.load();
    let status = shared.proxy.status.lock().clone();
    let sum = |of: fn(&proxy::counters::WorkerCounters) -> u64| shared.proxy.registry.sum(of);
    let requests: u64 = Op::ALL
        .into_iter()
        .map(|op| shared.proxy.registry.sum(|worker| worker.requests.get(op)))
        .sum();
    let hot: Vec<Value> = shared
        .proxy
        .registry
        .hot_keys(stats::HOT_KEYS_SHOWN)
        .into_iter()
        .map(|hot| json!({"key": admin_api::key_text::write(&hot.key), "share": hot.share}))
        .collect();
    json!({
        "host": shared.proxy.settings.defaults.host_id,
        "machine": super::recorder::machine(shared),
        "zone": config.zone,
        "version": service::version(),
        "uptime_seconds": shared.proxy.settings.started.elapsed().as_secs(),
        "clients": sum(|worker| worker.connections_open.get()),
        "requests": requests,
        "get_hits": sum(|worker| worker.get_hits.get()),
        "get_misses": sum(|worker| worker.get_misses.get()),
        "failovers": sum(|worker| worker.failovers.get()),
        "near_cache_hits": sum(|worker| worker.near_hits.get()),
        "config": {
            "origin": status.origin,
            "epoch": config.epoch,
            "checksum": format!("{:016x}", config.checksum()),
            "failures": status.failures,
            "last_error": status.last_error,
            "apply_error": status.apply_error,
            "unkept_promises": super::unkept::promises(shared, &config),
        },
        "hot_keys": hot,
        "pools": config.pools.iter().map(|view| pool(view, shared, recorder)).collect::<Vec<_>>(),
    })
}

/// Returns the share of the keys that each server of a pool owns, or `None` if the pool does not hash keys.
fn shares(view: &PoolView) -> Option<Vec<f64>> {
    let topology = view.topology.as_ref()?;
    let placement = Placement::new(topology).ok()?;
    if let Some(shares) = placement.ring_shares() {
        return Some(shares);
    }
    let weights = topology
        .servers
        .iter()
        .map(|server| match topology.hash.uses_weights() {
            true => server.weight.get(),
            false => 1.0,
        });
    let weights: Vec<f64> = weights.collect();
    let sum: f64 = weights.iter().sum();
    Some(weights.into_iter().map(|weight| weight / sum).collect())
}

/// Lists the features that a server does not support, for the status page. Each entry has the feature's label
/// in the metric `router_server_lacks` and the consequence.
fn lacks(server: &str, limited: &[(String, Lack)]) -> Vec<Value> {
    let known = limited.iter().filter(|(name, _)| name == server);
    known
        .map(|(_, lack)| json!({"what": lack.name(), "cost": lack.cost()}))
        .collect()
}

fn pool(view: &PoolView, shared: &Shared, recorder: &Recorder) -> Value {
    let shares = shares(view);
    let counted = shared.proxy.registry.destinations();
    let limited = limited::all();
    let servers: Vec<Value> = view
        .pool
        .servers
        .iter()
        .enumerate()
        .map(|(index, server)| {
            let share = shares.as_ref().and_then(|shares| shares.get(index));
            let here = counted.iter().find(|(name, _)| *name == server.name);
            let here: Vec<&ConnectionCounters> = here.into_iter().flat_map(|(_, counted)| counted).collect();
            let over =
                |of: &dyn Fn(&ConnectionCounters) -> u64| here.iter().map(|counted| of(counted)).sum::<u64>();
            let keys = ConnectionCounters::keys_of(&here);
            let latency = stats::totals(&here);
            let state = shared.proxy.registry.state(&server.name);
            let memory = if is_down(state) {
                None
            } else {
                recorder.memory(&server.name)
            };
            json!({
                "name": server.name,
                "address": server.address.to_string(),
                "state": state.name(),
                "lacks": lacks(&server.name, &limited),
                "zone": view.pool.zones.get(index),
                "share": share,
                "requests": keys.requests,
                "hits": keys.hits,
                "misses": keys.misses,
                "errors": over(&|c| c.counters.errors.total() + c.counters.more_errors.total()),
                "inflight": over(&|c| c.counters.inflight()),
                "memory_bytes": memory.map(|memory| memory.used_bytes),
                "memory_limit_bytes": memory.map(|memory| memory.limit_bytes),
                "items": memory.map(|memory| memory.items),
                "idle_eviction_seconds": memory.and_then(|memory| memory.idle_eviction_seconds),
                "p50_us": quantile(&latency, 0.5).map(|time| time.as_micros()),
                "p99_us": quantile(&latency, 0.99).map(|time| time.as_micros()),
            })
        })
        .collect();
    let hash = view.hash_name().unwrap_or_else(|| "on every server".to_owned());
    let names = view.pool.servers.iter().map(|server| server.name.as_str());
    let leaving = super::change::leaving(shared, view).into_iter().map(|(old, _)| {
        json!({"name": old.name, "address": old.address, "state": shared.proxy.registry.state(&old.name).name()})
    });
    json!({
        "name": view.pool.name,
        "leaving": Vec::from_iter(leaving),
        "hash": hash,
        "zones": stats::zones::Traffic::of(view, &shared.proxy.config.load(), &shared.proxy.registry),
        "servers": servers,
        "memory": forecast::of_pool(&recorder.estimates(names), Keys::of(view)),
    })
}

#[cfg(test)]
mod tests {
    use super::{Lack, lacks};

    #[test]
    fn each_server_is_shown_with_what_it_lacks_itself() {
        let limited = [
            ("a", Lack::CasUniques),
            ("b", Lack::KeyLists),
            ("a", Lack::KeyLists),
        ];
        let limited = limited.map(|(name, lack)| (name.to_owned(), lack));
        let names = |server| {
            let shown = lacks(server, &limited);
            shown.iter().map(|lack| lack["what"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(names("a"), ["cas_uniques", "key_lists"]);
        assert_eq!(names("b"), ["key_lists"]);
        assert!(names("c").is_empty());
    }
}

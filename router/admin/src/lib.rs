//! The admin HTTP server for operators, probes and Prometheus. It only looks, and passes commands on to the crate
//! `control`, so a router does the same work without it.
//!
//! | module | content |
//! |---|---|
//! | `page/` | the dashboard. `routers.rs` asks the other routers, for answers about the whole cluster |
//! | `metrics/` | `/metrics` |
//! | `recorder/` | the figures of the charts |
//! | `misses/` | the reasons for misses, and the cost of events |
//! | `request_logs.rs`, `outlook/` | sampled requests, and the forecasts that are made from them |
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.

mod body;
mod changes;
mod edit_guard;
mod event_line;
mod forecast;
mod latency;
mod mask;
mod obstacles;
mod overload;
mod peers;
mod prefix;
mod probe;
mod reads;
mod typed;
mod unkept;

mod change;
mod contents;
mod coordinator;
mod delete;
mod key;
mod metrics;
mod misses;
mod new_address;
mod preview;
pub mod stops;

mod delete_key;
mod edit;
pub mod journal;
mod lost_router;
pub mod member;
mod pool_servers;
mod request_logs;

mod recorder;

mod held;

mod cluster_history;
mod outlook;

mod page;

mod checks;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin_api::checks::{Name, Unready};
use admin_api::more;
use admin_api::pending::{Invalidations, Pending};
use admin_api::refusal::{self, Code};
use admin_api::topology::{self, Topology};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use config_file::error::unknown;
use futures_util::future::BoxFuture;
use invalidation::FailoverMark;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use servers::clock;
use servers::tls::ReloadMode;

use body::Posted;
use control::observer::Observer;
use control::shared::Shared;
use control::{Control, ListsInForce};
pub use delete::deletes_prefix;
use proxy::counters::ServerCounters;
use proxy::route::pool::checked::PoolView;
use proxy::upstream::connection::AdminState;
use proxy::wire::request::Op;
use recorder::Recorder;

/// The state that the admin handlers use.
#[derive(Clone)]
pub struct Admin {
    pub shared: Arc<Shared>,
    pub control: Control,
    pub observer: Arc<Observer>,
    /// The router accepts no new clients. `/readyz` reports this, so that load balancers stop sending
    /// traffic.
    pub draining: Arc<AtomicBool>,
    /// Drains and stops this router, so that a new router can take over.
    pub leave: Arc<dyn Fn() + Send + Sync>,
    /// Waits briefly for a moment in which no client holds a lock.
    pub await_lock_holders: Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    /// The TCP addresses at which clients connect, without TLS and with it.
    pub listeners: [Option<SocketAddr>; 2],
    /// Other routers show their keys only to a request with this token.
    pub token: Option<service::admin::Token>,
    pub member: Option<Arc<control::member::Membership>>,
    pub predictions: Arc<outlook::prediction::Predictions>,
}

impl Admin {
    fn unready(&self) -> Option<Unready> {
        let is_draining = self.draining.load(Ordering::Relaxed);
        is_draining
            .then_some(Unready::Draining)
            .or_else(|| self.shared.unready())
    }

    fn why_unready(&self) -> Option<&'static str> {
        self.unready().map(Unready::text)
    }

    /// Fails if the router has `--allow-only-gets`.
    fn expect_writable(&self) -> Result<(), Refusal> {
        match self.shared.proxy.settings.defaults.only_gets {
            true => Err(bad(
                "this router changes nothing, because it has --allow-only-gets: use another router",
            )),
            false => Ok(()),
        }
    }
}

/// Builds the admin server's routes.
pub fn router(admin: Admin) -> Router {
    let recorder = Recorder::start(&admin.shared, &admin.observer);
    let record = cluster_history::Record::start(&admin, &recorder);
    let latencies = latency::Latencies::start(&admin.shared);
    Router::new()
        .route("/", get(page::page))
        .route("/history", get(page::routers::own_history))
        .route("/history/step", get(cluster_history::last_step))
        .route("/history/recorded", get(cluster_history::recorded))
        .route("/contents", get(contents::of_machine))
        .route("/cluster/contents", get(contents::of_cluster))
        .route("/traffic", get(page::routers::own))
        .route("/cluster", get(page::routers::cluster))
        .route("/cluster/history", get(page::routers::history))
        .route("/misses", get(page::routers::own_misses))
        .route("/cluster/misses", get(page::routers::misses))
        .route("/forecast", get(outlook::own))
        .route(outlook::prediction::PATH, get(outlook::prediction::own_requests))
        .route("/cluster/forecast", get(outlook::of_cluster))
        .route("/checks", get(checks::of_router))
        .route("/cluster/checks", get(checks::of_cluster))
        .route("/status", get(page::status))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(page))
        .route("/topology", get(topology).post(change::change))
        .route("/change", get(change::progress))
        .route("/changes", get(changes::status).post(changes::changes))
        .route("/change/abort", post(change::abort))
        .route("/config", get(config))
        .route("/reload", post(reload))
        .route("/route", get(route))
        .route("/servers", get(servers))
        .route("/names", get(names))
        .route("/listeners", get(listeners))
        .route(
            "/members",
            get(async |State(admin): State<Admin>| answer(StatusCode::OK, &members(&admin.shared))),
        )
        .route(
            "/servers/drain",
            post(async |admin, body: Posted| order(admin, &body, AdminState::Drain)),
        )
        .route(
            "/servers/undrain",
            post(async |admin, body: Posted| order(admin, &body, AdminState::Undrain)),
        )
        .route(
            "/servers/up",
            post(async |admin, body: Posted| order(admin, &body, AdminState::Up)),
        )
        .route("/servers/leave", post(change::leave))
        .route(stops::PATH, post(stops::note))
        .route("/servers/add", post(edit::add))
        .route("/servers/remove", post(edit::remove))
        .route("/servers/replace", post(edit::replace))
        .route("/routers/remove", post(lost_router::remove))
        .route("/coordinator", get(coordinator::describe))
        .route("/coordinator/promote", post(coordinator::promote))
        .route("/coordinator/raft", post(coordinator::raft))
        .route("/coordinator/records", post(coordinator::records))
        .route("/keys/inspect", post(key::inspect))
        .route("/keys/delete", post(delete::by_prefix))
        .route("/keys/delete-one", post(delete_key::delete))
        .route("/drain", post(leave))
        .route("/drain/prepare", post(prepare_to_leave))
        .route("/invalidations", get(spool))
        .route("/invalidations/discard", post(discard))
        .route("/spool", get(spool))
        .fallback(async |path: Uri| {
            refusal(
                StatusCode::NOT_FOUND,
                Code::UnknownPath,
                unknown("path", path.path(), &PATHS),
            )
        })
        .method_not_allowed_fallback(async |method: Method, path: Uri| {
            let other = if method == Method::POST { "GET" } else { "POST" };
            Refusal(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("{} takes no {method}: use {other}", path.path()),
            )
        })
        .layer(Extension(recorder))
        .layer(Extension(record))
        .layer(Extension(latencies))
        .with_state(admin)
}

/// All URL paths of the admin server. The error for an unknown path suggests a similar one from this list.
const PATHS: [&str; 51] = [
    "/",
    "/history",
    "/history/step",
    "/history/recorded",
    "/contents",
    "/cluster/contents",
    "/traffic",
    "/cluster",
    "/cluster/history",
    "/misses",
    "/cluster/misses",
    "/forecast",
    outlook::prediction::PATH,
    "/cluster/forecast",
    "/checks",
    "/cluster/checks",
    "/status",
    "/healthz",
    "/readyz",
    "/metrics",
    "/topology",
    "/change",
    "/change/abort",
    "/changes",
    "/config",
    "/reload",
    "/route",
    "/servers",
    "/names",
    "/listeners",
    "/members",
    "/servers/drain",
    "/servers/undrain",
    "/servers/up",
    "/servers/leave",
    stops::PATH,
    "/servers/add",
    "/servers/remove",
    "/servers/replace",
    "/routers/remove",
    "/coordinator",
    "/coordinator/promote",
    "/coordinator/raft",
    "/coordinator/records",
    "/keys/inspect",
    "/keys/delete",
    "/keys/delete-one",
    "/drain",
    "/drain/prepare",
    "/invalidations",
    "/invalidations/discard",
];

async fn readyz(State(admin): State<Admin>) -> Response {
    match admin.why_unready() {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
        None => "ready\n".into_response(),
    }
}

/// A member's page also has the metrics of its server.
async fn page(State(admin): State<Admin>, recorder: Extension<Arc<Recorder>>) -> Response {
    let of_server = contents::ask_server(&admin, |server| server.metrics()).await;
    let items = held::items(&admin, &recorder).await;
    let mut page = metrics::page(&admin.shared);
    metrics::pool_items(&mut page, &items);
    metrics::servers_needed(&mut page, &recorder.servers_needed(&admin.shared));
    recorder.write_reports(&mut page);
    let explained = recorder.explained();
    metrics::misses(&mut page, &admin.shared, explained.pools(), &explained.events);
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (kind, page.text() + &of_server.unwrap_or_default()).into_response()
}

fn answer(status: StatusCode, body: &impl Serialize) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (status, kind, format!("{:#}\n", json!(body))).into_response()
}

fn refusal(status: StatusCode, code: Code, why: String) -> Response {
    answer(status, &refusal::Refusal { error: why, code })
}

/// An error response: a status, and `{"error": …, "code": …}`.
struct Refusal(StatusCode, String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let code = match self.0 {
            StatusCode::NOT_FOUND => Code::UnknownServer,
            StatusCode::CONFLICT => Code::Conflict,
            status if status.is_server_error() => Code::Unavailable,
            _ => Code::Invalid,
        };
        refusal(self.0, code, self.1)
    }
}

type Answer = Result<Response, Refusal>;

/// A 400 Bad Request response.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn bad(why: impl ToString) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, why.to_string())
}

async fn listeners(State(admin): State<Admin>) -> Response {
    let [clients, tls] = admin.listeners;
    answer(StatusCode::OK, &json!({"clients": clients, "tls": tls}))
}

async fn topology(State(admin): State<Admin>) -> Response {
    answer(StatusCode::OK, &describe(&admin.shared))
}

/// The servers of each pool and their states.
fn describe(shared: &Shared) -> Topology {
    let config = shared.proxy.config.load();
    Topology {
        pools: config.pools.iter().map(|view| pool(view, shared)).collect(),
        more: more! {
            "epoch": config.epoch,
            "checksum": format!("{:016x}", config.checksum()),
            "last_error": shared.proxy.status.lock().last_error,
        },
        ..Default::default()
    }
}

fn pool(view: &PoolView, shared: &Shared) -> topology::Pool {
    let out = shared.ejected.load().get(&view.pool.name).cloned();
    let servers = view.pool.servers.iter().enumerate().map(|(index, server)| {
        let placed = view
            .topology
            .as_ref()
            .and_then(|topology| topology.servers.get(index));
        topology::Server {
            name: server.name.clone(),
            address: server.address.to_string(),
            zone: view.pool.zones.get(index).cloned().flatten(),
            more: more! {
                "weight": placed.map_or(1.0, |server| server.weight.get()),
                "state": shared.proxy.registry.state(&server.name).name(),
                "ejected": out.as_ref().is_some_and(|out| out.contains(&server.name)),
            },
        }
    });
    let hash = view.hash_name().unwrap_or_else(|| "replicated".to_owned());
    topology::Pool {
        name: view.pool.name.clone(),
        copies: view.replicas(),
        servers: servers.collect(),
        more: more! {"hash": hash},
    }
}

/// Returns the configuration in use, its source files and the result of the last reload.
async fn config(State(admin): State<Admin>) -> Response {
    answer(StatusCode::OK, &config_json(&admin.shared))
}

fn config_json(shared: &Shared) -> Value {
    let config = shared.proxy.config.load();
    let status = shared.proxy.status.lock().clone();
    json!({
        "epoch": config.epoch,
        "checksum": format!("{:016x}", config.checksum()),
        "origin": status.origin,
        "last_attempt_unix": status.last_attempt_unix,
        "last_success_unix": status.last_success_unix,
        "failures": status.failures,
        "last_error": status.last_error,
        "apply_error": status.apply_error,
        "tls_last_error": *shared.proxy.settings.tls.last_reload().last_error.lock(),
        "tls_last_handshake_error": shared.proxy.settings.tls.handshakes().last_error.lock().as_ref()
            .map(|(server, why)| format!("{server}: {why}")),
        "config": config.definition.to_json(),
    })
}

/// Reloads the configuration file, even if it has not changed. A router without a coordinator returns to the file's
/// servers. Returns 400 with the reason if the file is invalid.
async fn reload(State(admin): State<Admin>) -> Answer {
    admin
        .control
        .reread(ReloadMode::Always, ListsInForce::Replace)
        .await;
    // Answer even if the reload's change of servers still waits behind another one. It is applied later.
    let _ = tokio::time::timeout(change::CHANGE_TIMEOUT, admin.control.applied()).await;
    let document = config_json(&admin.shared);
    match document["last_error"].as_str() {
        Some(why) => Err(bad(why)),
        None => Ok(answer(StatusCode::OK, &document)),
    }
}

/// The query `?op=get&key=…`, which asks for the servers that such a request may reach, in order of
/// preference.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExplainQuery {
    #[serde(default = "get_op")]
    op: String,
    key: String,
}

fn get_op() -> String {
    "get".to_owned()
}

async fn route(State(admin): State<Admin>, asked: Result<Query<ExplainQuery>, QueryRejection>) -> Answer {
    let Query(ExplainQuery { op, key }) = asked.map_err(|why| bad(why.body_text()))?;
    let named = Op::named(&op);
    let op = named.ok_or_else(|| bad(unknown("operation", &op, &Op::ALL.map(Op::name))))?;
    let servers = admin.control.workers.route(op, key.clone().into_bytes()).await;
    let no_worker = || Refusal(StatusCode::SERVICE_UNAVAILABLE, "no worker answers".to_owned());
    let document = json!({"op": op.name(), "key": key, "servers": servers.ok_or_else(no_worker)?});
    Ok(answer(StatusCode::OK, &document))
}

/// Lists every server with its state and request counters.
async fn servers(State(admin): State<Admin>) -> Response {
    let shared = &admin.shared;
    let drained = shared.proxy.drained.lock().clone();
    let servers: Vec<Value> = shared
        .proxy
        .registry
        .destinations()
        .into_iter()
        .map(|(name, counted)| {
            let sum = |of: fn(&ServerCounters) -> u64| -> u64 {
                counted.iter().map(|counted| of(&counted.counters)).sum()
            };
            let mut addresses: Vec<String> = counted
                .iter()
                .map(|counted| counted.destination.address.to_string())
                .collect();
            addresses.dedup();
            json!({
                "name": name,
                "addresses": addresses,
                "state": shared.proxy.registry.state(&name).name(),
                "drained": drained.contains(&name),
                "connections": counted.len(),
                "requests": sum(|counters| counters.requests.get()),
                "errors": sum(|counters| counters.errors.total()),
                "in_flight": sum(ServerCounters::inflight),
                "tkos": sum(|counters| counters.tkos.get()),
            })
        })
        .collect();
    answer(StatusCode::OK, &json!({"servers": servers}))
}

/// Lists the DNS and discovery names that the router resolves. In the JSON of each name, the field `found` has the
/// servers in use. The field `heard` has the servers that the latest lookup returned.
async fn names(State(admin): State<Admin>) -> Response {
    answer(StatusCode::OK, &json!({"names": names_json(&admin.shared)}))
}

fn names_json(shared: &Shared) -> Vec<Name> {
    shared
        .names
        .standings()
        .into_iter()
        .map(|(question, standing, found)| Name {
            name: question.name().to_string(),
            last_error: standing.last_error.clone(),
            more: more! {
                "kind": question.kind(),
                "found": found.map(|found| found.describe()),
                "heard": standing.latest_addresses(),
            },
        })
        .collect()
}

/// Lists the members of the gossip clusters that supply servers: each one's state, since when, and which
/// member reported it.
fn members(shared: &Shared) -> Value {
    let now = clock::unix();
    let clusters = shared
        .names
        .clusters()
        .seen()
        .into_iter()
        .map(|(name, membership)| {
            let members = membership.members();
            // Show servers by their client address, and routers by their gossip address.
            let known_as = |address: SocketAddr| {
                let server = members.iter().find(|member| member.address == address);
                server
                    .and_then(|member| member.server)
                    .unwrap_or(address)
                    .to_string()
            };
            let member = |member: &gossip::GossipPeer| {
                json!({
                    "address": known_as(member.address),
                    "kind": if member.server.is_some() { "server" } else { "router" },
                    "state": member.standing.name(),
                    "seconds": now.saturating_sub(member.since).as_secs(),
                    "told_by": member.told_by.map(known_as),
                    "round_trip_us": member.round_trip.map(|time| time.as_micros()),
                })
            };
            json!({"name": name, "members": members.iter().map(member).collect::<Vec<_>>()})
        });
    json!({"clusters": clusters.collect::<Vec<_>>()})
}

/// The body of an admin request that names one server.
#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"expected a JSON object such as {"server": "cache-1"}"#
)]
struct ServerQuery {
    server: String,
}

fn order(State(admin): State<Admin>, body: &Posted, order: AdminState) -> Answer {
    let named: ServerQuery = body.read()?;
    let known = admin.shared.proxy.registry.destinations();
    let names: Vec<&str> = known.iter().map(|(name, _)| name.as_str()).collect();
    // Accept the name of a drained server even if it has left its pool since it was drained.
    let is_drained = admin.shared.proxy.drained.lock().contains(&named.server);
    if !is_drained && !names.contains(&named.server.as_str()) {
        return Err(bad(unknown("server", &named.server, &names)));
    }
    admin.control.order_server(&named.server, order);
    Ok(answer(StatusCode::ACCEPTED, &json!({"server": named.server})))
}

async fn prepare_to_leave(State(admin): State<Admin>) -> Response {
    (admin.await_lock_holders)().await;
    (StatusCode::OK, "prepared\n").into_response()
}

async fn leave(State(admin): State<Admin>) -> Response {
    (admin.leave)();
    (StatusCode::ACCEPTED, "leaving\n").into_response()
}

/// Returns the pending deletes of each server.
async fn spool(State(admin): State<Admin>) -> Response {
    answer(StatusCode::OK, &pending(&admin))
}

fn pending(admin: &Admin) -> Invalidations {
    let invalidations = &admin.shared.proxy.invalidations;
    let (disk_bytes, _) = invalidations.disk();
    let write_error = admin.shared.state_error();
    let directory = recorder::state_directory(&admin.shared).and_then(|path| std::path::absolute(path).ok());
    let now = clock::unix().as_secs();
    let servers = admin.shared.pending().into_iter().map(|status| Pending {
        server: status.server,
        pending: status.depth,
        oldest_seconds: status.oldest_unix.map(|since| now.saturating_sub(since)),
        closed: status.is_closed,
        stuck: invalidations.is_stuck(&status.replica),
        refusal: invalidations.refusal(&status.replica),
        set_aside: status.replica.is_set_aside(),
        more: more! {
            "pool": status.pool,
            "in_doubt": status.in_doubt,
            "bytes": status.bytes,
            "everything": status.everything,
            "told_other_routers": status.announced,
            "marked_by_other_routers": status.is_stale,
            "readable": status.replica.is_readable(),
            "replayed_total": status.totals.replayed,
            "refused_total": status.totals.refused,
        },
    });
    Invalidations {
        durable: invalidations.are_durable(),
        write_error,
        servers: servers.collect(),
        more: more! {
            "router": invalidations.router_id,
            "directory": directory.as_deref().and_then(std::path::Path::to_str),
            "limit_bytes": invalidations.limits.limit_bytes,
            "disk_bytes": disk_bytes,
        },
    }
}

/// Selects the server whose pending deletes to discard, for example after it was flushed or when its router
/// will not return.
#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"expected a JSON object such as {"server": "cache-1"}"#
)]
struct DiscardQuery {
    pool: Option<String>,
    server: String,
}

async fn discard(State(admin): State<Admin>, body: Posted) -> Answer {
    let wanted: DiscardQuery = body.read()?;
    let invalidations = &admin.shared.proxy.invalidations;
    let mut found = admin.shared.pending();
    found.retain(|status| {
        let is_in_pool = wanted.pool.as_ref().is_none_or(|pool| *pool == status.pool);
        is_in_pool && status.server == wanted.server
    });
    if let Some(mark) = FailoverMark::of(invalidations)
        && found.is_empty()
        && wanted.server == "failover"
    {
        return Ok(answer(
            StatusCode::OK,
            &json!({"discarded": u64::from(mark.disown())}),
        ));
    }
    if found.is_empty() {
        return Err(bad(format!("server: no server {:?}", wanted.server)));
    }
    let discarded: u64 = found
        .iter()
        .map(|status| invalidations.discard(&status.replica))
        .sum();
    tracing::warn!(
        server = wanted.server,
        discarded,
        "an operator discarded the pending deletes of a server"
    );
    Ok(answer(StatusCode::OK, &json!({"discarded": discarded})))
}

//! The admin endpoints `GET /checks` and `GET /cluster/checks`: the facts from which `hearth status` finds problems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_api::checks::{Contact, MovedName, Overview, Pool, Region, Report, Router, Unused};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use coordination::contents::Run;
use futures_util::future::join_all;
use invalidation::FailoverMark;
use serde_json::{Value, json};
use servers::health::ServerState;

use super::latency::Latencies;
use super::page::routers;
use super::peers::{self, ASKED_MAX, Other, Unanswered};
use super::pool_servers::listed;
use super::probe::{client_items, probe, round_trip};
use super::recorder::Recorder;
use super::typed::typed;
use super::{Admin, answer, change, changes};
use control::shared::Shared;
use proxy::route::pool::checked::PoolView;

pub(super) async fn of_router(State(admin): State<Admin>, recorder: Extension<Arc<Recorder>>) -> Response {
    answer(StatusCode::OK, &report(&admin, &recorder))
}

/// The traffic of this router, and all that may be wrong with it.
fn report(admin: &Admin, recorder: &Recorder) -> Report {
    let shared = &admin.shared;
    let config = admin.shared.proxy.config.load();
    let ejected = shared.ejected.load();
    let drained = shared.proxy.drained.lock().clone();
    let unused = config.servers().filter_map(|(pool, server)| {
        let why = match shared.proxy.registry.state(&server.name) {
            _ if drained.contains(&server.name) => Unused::Drained,
            _ if ejected.get(pool).is_some_and(|out| out.contains(&server.name)) => Unused::Ejected,
            ServerState::SoftTko | ServerState::HardTko
                if shared.proxy.registry.refuses_credentials(&server.name) =>
            {
                Unused::Unauthenticated
            }
            ServerState::SoftTko | ServerState::HardTko => Unused::Down,
            _ => return None,
        };
        Some((server.name.clone(), why))
    });
    let status = shared.proxy.status.lock().clone();
    let own = routers::Report::of(admin, recorder);
    let progress = shared.change.progress.borrow().clone();
    let moved_names = progress.moved_names.into_iter().map(|moved| MovedName {
        server: moved.server,
        address: moved.address,
        found: moved.found.to_string(),
        aborted: moved.is_aborted,
    });
    let addresses = shared.proxy.invalidations.strangers();
    let strangers = (config.servers()).filter(|(_, server)| addresses.contains(&server.address.to_string()));
    let regions = shared
        .proxy
        .live
        .outbox
        .statuses()
        .into_iter()
        .map(|region| Region {
            own_router: own_router(admin, &region.pool),
            pool: region.pool,
            pending: region.pending,
            behind_seconds: region.behind.as_secs_f64(),
            error: region.error,
            lost: region.lost,
            lost_seconds_ago: region.last_loss.map(|(ago, _)| ago.as_secs()),
            lost_because: region.last_loss.map(|(_, why)| why.to_owned()),
        });
    let has_caches = |name: &&String| {
        let mut servers = config.servers().filter(|(pool, _)| pool == name);
        servers.any(|(_, server)| shared.proxy.invalidations.is_cache(server))
    };
    Report {
        regions: regions.collect(),
        distant_pools: config.distant_pools.iter().filter(has_caches).cloned().collect(),
        version: Some(own.version),
        zone: config.zone.clone(),
        uptime_seconds: own.uptime_seconds,
        clients: own.clients,
        requests_per_second: own.traffic.requests_per_second,
        hits_per_second: own.traffic.hits_per_second,
        misses_per_second: own.traffic.misses_per_second,
        errors_per_second: own.traffic.errors_per_second,
        gets: own.gets,
        failed_seconds_ago: (recorder.overload.since_last_failure(&shared.proxy.registry))
            .map(|time| time.as_secs()),
        miss_reasons: own.traffic.miss_reasons,
        miss_causes: own.traffic.miss_causes,
        recent: own.recent,
        unready: own.unready,
        unready_code: admin.unready(),
        config_error: status.last_error,
        apply_error: status.apply_error,
        tls_error: shared.proxy.settings.tls.last_reload().last_error.lock().clone(),
        unused_servers: unused.collect(),
        names: super::names_json(shared),
        moved_names: moved_names.collect(),
        unknown_contents: strangers
            .map(|(_, server)| server.name.clone())
            .collect::<std::collections::BTreeSet<_>>()
            .into_iter()
            .collect(),
        routers_too_old: progress.routers_too_old,
        unkept_promises: Some(super::unkept::promises(shared, &config)),
        has_orphans_in_failover: FailoverMark::of(&shared.proxy.invalidations)
            .is_some_and(|mark| mark.is_inherited()),
        invalidations: super::pending(admin),
        database: typed(&changes::to_json(admin), &[]),
        miss_limit: shared.proxy.live.guards.figures().limit.map(|limit| limit as u64),
        change: change::describe_change(admin),
        member: (shared.proxy.settings.member.as_ref()).map(|own| own.borrow().member.clone()),
        more: admin_api::more! {"process": own.process},
    }
}

/// The name of a server in another region's `pool` that has the address of a router of this cluster.
fn own_router(admin: &Admin, pool: &str) -> Option<String> {
    let others = peers::others(admin).into_iter().filter(|other| other.has_session);
    let routers = others
        .map(|other| other.record.addresses)
        .chain([admin.shared.control_settings.addresses]);
    let own = Vec::from_iter(routers.flat_map(|router| [router.clients, router.tls]).flatten());
    let config = admin.shared.proxy.config.load();
    let mut listed = config
        .regions
        .iter()
        .find(|region| region.pool == pool)?
        .routers
        .iter();
    let found = listed.find(|server| server.at.iter().any(|at| own.contains(at)))?;
    Some(found.name.clone())
}

pub(super) async fn of_cluster(
    State(admin): State<Admin>,
    recorder: Extension<Arc<Recorder>>,
    latencies: Extension<Arc<Latencies>>,
) -> Response {
    let shared = &admin.shared;
    let config = admin.shared.proxy.config.load_full();
    let others = peers::others(&admin);
    let medians = latencies.medians(shared);
    let (answers, pools) = tokio::join!(
        peers::ask_all(&others, "/checks"),
        join_all(Vec::from_iter(
            config.pools.iter().map(|view| pool(view, shared, &medians))
        )),
    );
    let own = Router {
        name: shared.control_settings.name.clone(),
        contact: Contact::Answers,
        report: Some(report(&admin, &recorder)),
        ..Default::default()
    };
    let others = others.iter().zip(answers).enumerate();
    let others = others.map(|(place, (other, answer))| {
        // Members always reach each other, also in a trial on the loopback.
        let is_expected = place < ASKED_MAX
            && (admin.member.is_some() || is_in_reach(other, &shared.control_settings.name));
        router(
            other,
            answer,
            if is_expected {
                Contact::Silent
            } else {
                Contact::Private
            },
        )
    });
    let overview = Overview {
        pools,
        routers: [own].into_iter().chain(others).collect(),
        unlisted_routers: peers::unlisted(shared),
    };
    // The dashboard shows the same findings as `hearth status`.
    let mut document = json!(overview);
    for (field, finding) in operator::findings(&overview) {
        document[field] = finding;
    }
    answer(StatusCode::OK, &document)
}

/// Describes another router. `unanswered` is its contact if it has given no report.
fn router(other: &Other, answer: Result<Value, Unanswered>, unanswered: Contact) -> Router {
    let is_replaced = matches!(answer, Err(Unanswered::OtherProcess(_)));
    let report = answer.map_err(|why| why.to_string()).and_then(|answer| {
        serde_json::from_value::<Report>(answer).map_err(|why| format!("its answer cannot be read: {why}"))
    });
    Router {
        name: other.record.name.clone(),
        contact: match report {
            _ if !other.has_session => Contact::Lost,
            Ok(_) => Contact::Answers,
            Err(_) => unanswered,
        },
        error: report.as_ref().err().cloned(),
        is_replaced,
        report: report.ok(),
    }
}

/// Whether the router `asker` can expect an answer: the other has an admin address, and not on the loopback of
/// another machine.
fn is_in_reach(other: &Other, asker: &str) -> bool {
    let admin = other.record.addresses.admin;
    admin.is_some_and(|admin| !admin.ip().is_loopback() || peers::share_machine(&other.record.name, asker))
}

/// A pool as in `GET /topology` and the servers that leave it, with what each server answers now.
async fn pool(view: &PoolView, shared: &Shared, medians: &BTreeMap<String, Duration>) -> Pool {
    let pool = super::pool(view, shared);
    let servers = listed(view, shared)
        .into_iter()
        .map(|(mut server, used)| async move {
            let Some(used) = used else { return server };
            match probe(shared, &used).await {
                Err(error) => {
                    server.has_timed_out = error.kind() == std::io::ErrorKind::TimedOut;
                    server.refuses_credentials = servers::authentication::has_caused(&error);
                    server.error = Some(error.to_string());
                }
                Ok(contents) => {
                    server.restart_unnoticed =
                        is_newer_than_known(shared, view, &server.address, &contents.run);
                    server.items = contents.memory.map(|_| contents.items);
                    server.item_bytes = contents.memory.map(|(bytes, _)| bytes);
                    if shared.proxy.settings.member.is_some()
                        && let Some(items) = client_items(shared, &used, contents.items).await
                    {
                        server.items = Some(items);
                        server.item_bytes = if items == 0 { Some(0) } else { server.item_bytes };
                    }
                    server.bytes = contents.memory.and(contents.used_bytes);
                    server.limit_bytes = contents.memory.map(|(_, limit)| limit);
                    server.memory_shortage = contents.shortage;
                    server.evictions = contents.evictions;
                    server.idle_eviction_seconds = contents.idle_eviction_seconds;
                    (server.more).extend(
                        contents
                            .dashboard
                            .map(|admin| ("dashboard".to_owned(), json!(admin))),
                    );
                    let (program, version) = contents.release.unzip();
                    server.program = program;
                    server.version = version.flatten();
                    // A replaced server has the name of its successor.
                    let latency = match medians.get(&server.name) {
                        Some(median) if !server.leaves => Some(*median),
                        _ => round_trip(shared, &used).await,
                    };
                    server.latency_seconds = latency.map(|time| time.as_secs_f64());
                }
            }
            server
        });
    Pool {
        servers: join_all(Vec::from_iter(servers)).await,
        name: pool.name,
        copies: pool.copies,
        more: pool.more,
    }
}

/// Whether a server still counts as a full copy, although it has restarted or was flushed since.
fn is_newer_than_known(shared: &Shared, view: &PoolView, address: &str, run: &Run) -> bool {
    let progress = shared.change.progress.borrow();
    let replicas = progress.replicas.get(&view.pool.name);
    let known = replicas.and_then(|replicas| replicas.full_runs.get(address));
    known.is_some_and(|known| !known.is_same(run))
}

//! The admin endpoints `GET /checks` and `GET /cluster/checks`: the facts from which `hearth status` finds problems.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use coordination::contents::Run;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::page::Recorder;
use super::page::routers::Report;
use super::peers::{self, ASKED_MAX, Other};
use super::probe::{Contents, probe};
use super::{Admin, answer, change, changes};
use crate::route::pool::checked::PoolView;
use crate::shared::Shared;

pub(super) async fn of_router(State(admin): State<Admin>, recorder: Extension<Arc<Recorder>>) -> Response {
    answer(StatusCode::OK, &report(&admin, &recorder))
}

/// The traffic of this router, and all that may be wrong with it.
fn report(admin: &Admin, recorder: &Recorder) -> Value {
    let (shared, config) = (&admin.shared, admin.shared.config.load());
    let (ejected, drained) = (shared.ejected.load(), shared.drained.lock().clone());
    let unused = config.servers().filter_map(|(pool, server)| {
        let why = match shared.registry.state(&server.name).name() {
            _ if drained.contains(&server.name) => "drained",
            _ if ejected.get(pool).is_some_and(|out| out.contains(&server.name)) => "ejected",
            "soft_tko" | "hard_tko" => "down",
            _ => return None,
        };
        Some((server.name.clone(), json!(why)))
    });
    let mut report = json!({
        "zone": config.zone,
        "config_error": shared.status.lock().last_error.clone(),
        "tls_error": shared.settings.tls.last_reload().last_error.lock().clone(),
        "unused_servers": serde_json::Map::from_iter(unused),
        "names": super::names_json(shared),
        "invalidations": super::pending(admin),
        "database": changes::to_json(admin),
        "miss_limit": shared.live.guards.figures().limit,
        "change": change::to_json(admin),
    });
    if let (Some(report), Value::Object(traffic)) =
        (report.as_object_mut(), json!(Report::of(admin, recorder)))
    {
        report.extend(traffic.into_iter().filter(|(_, figure)| !figure.is_array()));
    }
    report
}

pub(super) async fn of_cluster(State(admin): State<Admin>, recorder: Extension<Arc<Recorder>>) -> Response {
    let (shared, config, others) = (
        &admin.shared,
        admin.shared.config.load_full(),
        peers::others(&admin),
    );
    let (answers, pools) = tokio::join!(
        peers::ask_all(&others, "/checks"),
        join_all(Vec::from_iter(config.pools.iter().map(|view| pool(view, shared)))),
    );
    let own = json!({"name": shared.terms.name, "contact": "answers", "report": report(&admin, &recorder)});
    let others = others.iter().zip(answers).enumerate().map(|(place, (other, answer))| {
        let contact = match answer {
            _ if !other.has_session => "lost",
            Ok(_) => "answers",
            Err(_) if place < ASKED_MAX && is_in_reach(other, &shared.terms.name) => "silent",
            Err(_) => "private",
        };
        json!({"name": other.record.name, "contact": contact, "error": answer.as_ref().err(), "report": answer.as_ref().ok()})
    });
    let document = json!({
        "pools": pools,
        "routers": Vec::from_iter([own].into_iter().chain(others)),
        "unlisted_routers": peers::unlisted(shared),
    });
    answer(StatusCode::OK, &document)
}

/// Whether the router `asker` can expect an answer: the other has an admin address, and not on the loopback of
/// another machine.
fn is_in_reach(other: &Other, asker: &str) -> bool {
    let admin = other.record.addresses.admin;
    admin.is_some_and(|admin| !admin.ip().is_loopback() || peers::share_machine(&other.record.name, asker))
}

/// A pool as in `GET /topology` and the servers that leave it, with what each server answers now.
async fn pool(view: &PoolView, shared: &Shared) -> Value {
    let mut pool = super::pool(view, shared);
    let mut asked = Vec::from_iter(view.pool.servers.iter().cloned().map(Some));
    let Some(servers) = pool["servers"].as_array_mut() else {
        return pool;
    };
    for (old, server) in change::leaving(shared, view) {
        servers.push(json!({"name": old.name, "address": old.address, "leaves": true}));
        asked.push(server);
    }
    let probes = asked
        .iter()
        .map(async |server| Some(probe(shared, server.as_ref()?).await));
    for (server, probed) in servers.iter_mut().zip(join_all(Vec::from_iter(probes)).await) {
        server["error"] = json!(
            probed
                .as_ref()
                .and_then(|probed| Some(probed.as_ref().err()?.to_string()))
        );
        let contents = probed.and_then(Result::ok);
        let address = server["address"].as_str().unwrap_or_default();
        let has_restarted = |contents: &Contents| is_newer_than_known(shared, view, address, &contents.run);
        server["restart_unnoticed"] = json!(contents.as_ref().is_some_and(has_restarted));
        let memory = contents.as_ref().and_then(|contents| contents.memory);
        server["items"] = json!(memory.and(contents).map(|contents| contents.items));
        server["bytes"] = json!(memory.map(|(used, _)| used));
        server["limit_bytes"] = json!(memory.map(|(_, limit)| limit));
    }
    pool
}

/// Whether a server still counts as a full copy, although it has restarted or was flushed since.
fn is_newer_than_known(shared: &Shared, view: &PoolView, address: &str, run: &Run) -> bool {
    let progress = shared.change.progress.borrow();
    let copies = progress.copies.get(&view.pool.name);
    let known = copies.and_then(|copies| copies.full_runs.get(address));
    known.is_some_and(|known| !known.is_same(run))
}

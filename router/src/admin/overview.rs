//! The admin endpoint `GET /cluster`: the servers, and the traffic and state of every router.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use servers::clock;

use super::probe::probe;
use super::{Admin, answer, change, changes, routers};
use crate::route::pool::checked::PoolView;
use crate::shared::Shared;
use crate::wire::request::Op;

const TICK: Duration = Duration::from_secs(10);
/// The oldest of this many readings is between 50 and 60 seconds old.
const READINGS: usize = 6;

/// What clients have asked, and what they got.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Traffic {
    requests: u64,
    hits: u64,
    misses: u64,
}

impl Traffic {
    fn since_start(shared: &Shared) -> Self {
        let registry = &shared.registry;
        Self {
            requests: registry.sum(|worker| Op::ALL.into_iter().map(|op| worker.requests.get(op)).sum()),
            hits: registry.sum(|worker| worker.get_hits.get()),
            misses: registry.sum(|worker| worker.get_misses.get()),
        }
    }

    fn combined(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: by(self.requests, other.requests),
            hits: by(self.hits, other.hits),
            misses: by(self.misses, other.misses),
        }
    }
}

/// The router's counters at some times in the last minute, oldest first.
pub(super) struct LastMinute(Mutex<VecDeque<(Instant, Traffic)>>);

impl LastMinute {
    /// Reads the counters until the runtime stops.
    pub(super) fn start(shared: &Arc<Shared>) -> Arc<Self> {
        let readings = Arc::new(Self(Mutex::new([(clock::now(), Traffic::default())].into())));
        let (kept, shared) = (Arc::clone(&readings), Arc::clone(shared));
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                let mut kept = kept.0.lock();
                if kept.len() == READINGS {
                    kept.pop_front();
                }
                kept.push_back((clock::now(), Traffic::since_start(&shared)));
            }
        });
        readings
    }
}

pub(super) async fn of_router(State(admin): State<Admin>, minute: Extension<Arc<LastMinute>>) -> Response {
    answer(StatusCode::OK, &report(&admin, &minute))
}

/// The traffic of this router, and all that may be wrong with it.
#[expect(clippy::cast_precision_loss, reason = "a rate")]
fn report(admin: &Admin, minute: &LastMinute) -> Value {
    let (shared, config) = (&admin.shared, admin.shared.config.load());
    let (total, (since, before)) = (Traffic::since_start(shared), minute.0.lock()[0]);
    let recent = total.combined(before, u64::saturating_sub);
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
    json!({
        "id": shared.identity.id,
        "version": env!("CARGO_PKG_VERSION"),
        "zone": config.zone,
        "uptime_seconds": shared.settings.started.elapsed().as_secs(),
        "clients": shared.registry.sum(|worker| worker.connections_open.get()),
        "requests_per_second": recent.requests as f64 / (clock::now() - since).as_secs_f64().max(1.0),
        "last_minute": recent,
        "since_start": total,
        "unready": shared.why_unready(),
        "config_error": shared.status.lock().last_error.clone(),
        "tls_error": shared.settings.tls.last_reload().last_error.lock().clone(),
        "unused_servers": serde_json::Map::from_iter(unused),
        "names": super::names_json(shared),
        "invalidations": super::pending(admin),
        "database": changes::to_json(admin),
        "change": change::to_json(admin),
    })
}

pub(super) async fn of_cluster(State(admin): State<Admin>, minute: Extension<Arc<LastMinute>>) -> Response {
    let (shared, config) = (&admin.shared, admin.shared.config.load_full());
    let (routers, pools) = tokio::join!(
        routers::ask_all(shared, "/cluster/own", report(&admin, &minute)),
        join_all(Vec::from_iter(config.pools.iter().map(|view| pool(view, shared)))),
    );
    let sum = |period: &str| {
        let reports = routers.iter().filter_map(|router| router.report.as_ref());
        let counted = reports.filter_map(|report| Traffic::deserialize(&report[period]).ok());
        counted.fold(Traffic::default(), |sum, one| {
            sum.combined(one, u64::saturating_add)
        })
    };
    let document = json!({
        "last_minute": sum("last_minute"),
        "since_start": sum("since_start"),
        "pools": pools,
        "routers": routers,
    });
    answer(StatusCode::OK, &document)
}

/// A pool as in `GET /topology`, with what each server answers now.
async fn pool(view: &PoolView, shared: &Shared) -> Value {
    let probes = join_all(Vec::from_iter(
        view.pool.servers.iter().map(|server| probe(shared, server)),
    ))
    .await;
    let mut pool = super::pool(view, shared);
    for (server, probed) in pool["servers"].as_array_mut().into_iter().flatten().zip(probes) {
        let memory = probed.as_ref().ok().and_then(|contents| contents.memory);
        server["error"] = json!(probed.as_ref().err().map(ToString::to_string));
        server["items"] = json!(
            probed
                .ok()
                .filter(|_| memory.is_some())
                .map(|contents| contents.items)
        );
        server["bytes"] = json!(memory.map(|(used, _)| used));
        server["limit_bytes"] = json!(memory.map(|(_, limit)| limit));
    }
    pool
}

//! What the clients of a pool would get from other layouts: `GET /cluster/forecast`, and the dashboard's estimate for
//! members and for replicas. Routers and servers are asked only while somebody looks.

mod keys;
pub(super) mod prediction;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use admin_api::forecast as api;
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::join_all;
use serde_json::{Value, json};
use servers::server::Server;
use servers::{ServerStats, clock};
use service::admin::pages;
use tokio::time::timeout;

use self::prediction::{Prediction, Servers};
use super::Admin;
use super::forecast::{self, Answer, Keys};
use super::misses::events::is_down;
use super::peers::{ask_all, others, unlisted};
use super::reads::{ByPool, Reads};
use super::recorder::Recorder;
use super::request_logs::{is_modelled, replicas};
use control::observer::Line;
use control::shared::Shared;
use proxy::route::pool::checked::PoolView;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The dashboard's estimate is renewed in the background at the first age. At the second, a request waits for the new one.
const AGES: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(20));
/// A server counts as full if its items take this share of its memory.
const FULL: f64 = 0.9;

/// What a server has answered.
struct Visited {
    stats: ServerStats,
    answer: Answer,
}

impl Visited {
    async fn at(shared: &Shared, server: &Server) -> Result<Self, String> {
        let visit = async {
            let mut line = Line::open(server, &shared.proxy.settings.tls, TIMEOUT).await?;
            let stats = line.read().await?.stats;
            let answer = forecast::ask(&mut line, &stats.process).await?;
            Ok::<_, io::Error>(Self { stats, answer })
        };
        match timeout(TIMEOUT, visit).await {
            Ok(Ok(visited)) if visited.stats.limit_bytes > 0 => Ok(visited),
            Ok(Ok(_)) => Err(format!("{} is a proxy, which reports no memory", server.name)),
            _ => Err(down(server)),
        }
    }

    fn items(&self) -> u64 {
        self.stats.items.unwrap_or(0)
    }

    fn item_bytes(&self) -> u64 {
        self.stats.item_bytes.unwrap_or(0)
    }

    /// The evictions from memory.
    fn evictions(&self) -> u64 {
        self.stats.evictions.from_lru.unwrap_or(0)
    }

    fn uptime_seconds(&self) -> u64 {
        self.stats.process.uptime_seconds.unwrap_or(0)
    }
}

fn down(server: &Server) -> String {
    format!(
        "the server {} does not answer. Ask again when it is back or removed",
        server.name
    )
}

/// The reads of a pool's clients, and the answers of its servers.
struct Evidence {
    reads: Reads,
    servers: Vec<Visited>,
}

/// Adds up the reads of all routers. One that has left the cluster has no clients.
async fn all_reads(admin: &Admin, recorder: &Recorder) -> Result<ByPool, String> {
    if unlisted(&admin.shared) > 0 {
        return Err(
            "other routers use these servers without a coordinator, so their reads are not known".to_owned(),
        );
    }
    let mut sum = recorder.outlook.readings.lock().rates(&admin.shared);
    let mut others = others(admin);
    others.retain(|other| other.has_session);
    for (other, answer) in others.iter().zip(ask_all(&others, "/forecast").await) {
        let name = &other.record.name;
        let mut answer =
            answer.map_err(|why| format!("the router {name} does not report its reads: {why}"))?;
        let pools = serde_json::from_value::<ByPool>(answer["pools"].take()).unwrap_or_default();
        for (pool, reads) in pools {
            sum.entry(pool).or_default().add(&reads, 1.0);
        }
    }
    Ok(sum)
}

impl Evidence {
    async fn of(shared: &Shared, view: &PoolView, reads: &Result<ByPool, String>) -> Result<Self, String> {
        let visits = view.pool.servers.iter().map(|server| Visited::at(shared, server));
        let servers = join_all(visits)
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;
        let reads = reads.as_ref()?.get(&view.pool.name).cloned().unwrap_or_default();
        match reads.gets() > 0.0 && !servers.is_empty() {
            true => Ok(Self { reads, servers }),
            false => Err("no client has read a key in the last five minutes".to_owned()),
        }
    }

    /// Puts the hit rates of other layouts into `pool`.
    async fn predict(
        &self,
        admin: &Admin,
        recorder: &Recorder,
        view: &PoolView,
        pool: &mut api::Pool,
    ) -> Result<(), String> {
        let mut servers = self.servers.iter().zip(&view.pool.servers);
        if let Some((_, server)) = servers.find(|(visited, _)| visited.answer == Answer::Unknown) {
            return Err(format!(
                "the server {} is no cache-node, and evicts by other rules",
                server.name
            ));
        }
        let servers = Servers::new(admin, &self.servers, replicas(view), self.reads.busiest());
        let prediction = Prediction::of(admin, recorder, &view.pool.name, servers).await?;
        prediction.describe(pool);
        Ok(())
    }

    /// The field `memory` of a pool in `GET /status`. The servers' own samples give its prefixes.
    async fn for_dashboard(&self, admin: &Admin, recorder: &Recorder, view: &PoolView) -> Value {
        let answers = self.servers.iter().map(|server| {
            let answer = match &server.answer {
                Answer::NotYet => Answer::Estimate(forecast::Estimate::default()),
                answer => answer.clone(),
            };
            (server.stats.limit_bytes, answer)
        });
        let mut memory = forecast::of_pool(&Vec::from_iter(answers), Keys::of(view));
        let mut pool = api::Pool::default();
        if let Err(why) = self.predict(admin, recorder, view, &mut pool).await {
            return json!({"missing": memory["missing"].as_str().unwrap_or("not_yet"), "why": why});
        }
        forecast::for_clients(&mut memory, self.reads.gets(), |factor| {
            pool.with_memory(factor).unwrap_or_default()
        });
        memory
    }

    #[expect(clippy::cast_precision_loss, reason = "estimates")]
    async fn describe(&self, admin: &Admin, recorder: &Recorder, view: &PoolView, pool: &mut api::Pool) {
        let sum = |figure: fn(&Visited) -> u64| self.servers.iter().map(figure).sum::<u64>();
        let limits = self.servers.iter().map(|server| server.stats.limit_bytes);
        let evictions = self
            .servers
            .iter()
            .zip(&view.pool.servers)
            .map(|(visited, server)| {
                match recorder
                    .memory(&server.name)
                    .map(|memory| memory.evictions_per_second)
                {
                    Some(rate) if rate > 0.0 => rate,
                    // A full server that has evicted earlier still lacks those replicas.
                    _ if visited.item_bytes() as f64 >= FULL * visited.stats.limit_bytes as f64 => {
                        visited.evictions() as f64 / visited.uptime_seconds().max(1) as f64
                    }
                    _ => 0.0,
                }
            });
        pool.evictions_per_second = evictions.sum::<f64>() / pool.copies as f64;
        pool.memory_bytes = limits.min().unwrap_or(0);
        pool.item_bytes = sum(Visited::item_bytes);
        pool.reads_per_second = self.reads.gets();
        pool.hit_rate = self.reads.hit_rate();
        pool.counted_reads = Some(self.reads.counted);
        pool.busiest = self.reads.busiest();
        pool.uptime_seconds = self.servers.iter().map(Visited::uptime_seconds).min();
        let keys_per_item = match pool.copies > 1 && sum(Visited::evictions) > 0 {
            true => keys::per_item(&admin.shared, &view.pool.servers).await,
            false => None,
        };
        pool.items = (sum(Visited::items) as f64 * keys_per_item.unwrap_or(1.0 / pool.copies as f64)).round();
        pool.no_rows = match is_modelled(&admin.shared, view) && view.topology.is_some() {
            true => self.predict(admin, recorder, view, pool).await.err(),
            false => Some("it is no sharded pool of members or with replicas".to_owned()),
        };
    }
}

/// `GET /forecast`: the reads of this router's clients, per second.
pub(super) async fn own(
    State(admin): State<Admin>,
    Extension(recorder): Extension<Arc<Recorder>>,
) -> Response {
    let pools = recorder.outlook.readings.lock().rates(&admin.shared);
    let document = json!({"process": admin.shared.control_settings.id, "pools": pools});
    pages::json(StatusCode::OK, &document)
}

/// `GET /cluster/forecast`
pub(super) async fn of_cluster(
    State(admin): State<Admin>,
    Extension(recorder): Extension<Arc<Recorder>>,
) -> Response {
    let config = admin.shared.proxy.config.load_full();
    let reads = all_reads(&admin, &recorder).await;
    let mut pools = Vec::new();
    for view in config.pools.iter().filter(|view| !view.pool.servers.is_empty()) {
        let servers = view.pool.servers.iter();
        let mut pool = api::Pool {
            name: view.pool.name.clone(),
            servers: servers
                .map(|server| format!("{}={}", server.name, server.address))
                .collect(),
            copies: replicas(view),
            ..Default::default()
        };
        match Evidence::of(&admin.shared, view, &reads).await {
            Ok(evidence) => evidence.describe(&admin, &recorder, view, &mut pool).await,
            Err(why) => pool.missing = Some(why),
        }
        pools.push(pool);
    }
    pages::json(StatusCode::OK, &json!(api::Forecast { pools }))
}

fn missing(why: &str) -> Value {
    json!({"missing": "not_yet", "why": why})
}

async fn renew(admin: Admin, recorder: Arc<Recorder>) {
    let outlook = &recorder.outlook;
    let _turn = outlook.renewing.lock().await;
    if outlook.is_younger_than(AGES.0) {
        return;
    }
    let config = admin.shared.proxy.config.load_full();
    let reads = all_reads(&admin, &recorder).await;
    let mut shown = HashMap::new();
    for view in config
        .pools
        .iter()
        .filter(|view| is_modelled(&admin.shared, view))
    {
        let memory = match Evidence::of(&admin.shared, view, &reads).await {
            Ok(evidence) => evidence.for_dashboard(&admin, &recorder, view).await,
            Err(why) => missing(&why),
        };
        shown.insert(view.pool.name.clone(), memory);
    }
    *outlook.shown.lock() = Some((clock::now(), shown));
}

/// Replaces the servers' own estimate in the pools of `GET /status`, where that is not the one of the clients.
pub(super) async fn add_to_status(admin: &Admin, recorder: &Arc<Recorder>, pools: &mut Value) {
    let config = admin.shared.proxy.config.load_full();
    let outlook = &recorder.outlook;
    for view in config
        .pools
        .iter()
        .filter(|view| is_modelled(&admin.shared, view))
    {
        let mut pools = pools.as_array_mut().into_iter().flatten();
        // Stock memcached has no sample.
        let pool =
            pools.find(|pool| pool["name"] == view.pool.name && pool["memory"]["missing"] != "unknown");
        let Some(pool) = pool else { continue };
        let mut servers = view.pool.servers.iter();
        let silent = servers.find(|server| is_down(admin.shared.proxy.registry.state(&server.name)));
        if silent.is_none() && !outlook.is_younger_than(AGES.0) {
            let renewed = tokio::spawn(renew(admin.clone(), Arc::clone(recorder)));
            if !outlook.is_younger_than(AGES.1) {
                let _is_late = timeout(TIMEOUT / 2, renewed).await;
            }
        }
        let is_fresh = outlook.is_younger_than(AGES.1);
        let shown = outlook.shown.lock();
        let known = shown.as_ref().and_then(|(_, pools)| pools.get(&view.pool.name));
        let known = if is_fresh { known } else { None };
        let memory = match (silent, known) {
            (Some(server), _) => missing(&down(server)),
            (None, Some(memory)) => memory.clone(),
            (None, None) => missing("a router or a server has not answered yet"),
        };
        pool["memory"] = memory;
    }
}

//! Replays the sampled requests of all routers in other layouts. The dashboard, `hearth forecast` and `hearth resize` share
//! the result.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_api::forecast::{self as api, Change, Unknown};
use axum::Extension;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use miniature::{Count, Doubt, Estimate, Excerpt, INDEX_BYTES, Layout, Present, Replay, Shift};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::json;
use servers::clock;
use service::admin::{Sees, pages};
use tokio::task::spawn_blocking;

use super::{FULL, Visited};
use crate::Admin;
use crate::peers::{ask_all, others};
use crate::recorder::Recorder;

pub(crate) const PATH: &str = "/forecast/requests";
/// The most requests of all routers in one replay. This limits its memory, which `tests/bench/forecast-cost` measures.
const REQUESTS_MAX: usize = 49_152;
/// The multiples of the memory for which `by_memory` has a hit rate.
const MEMORIES: [f64; 12] = [0.125, 0.25, 0.375, 0.5, 0.75, 1.0, 1.25, 1.5, 1.75, 2.0, 3.0, 4.0];
/// A prediction is cached for this time multiplied by the number of requests that it replayed, at most 25 s.
/// That limits the CPU time of replays, however often a dashboard polls.
const REUSE_PER_REQUEST: Duration = Duration::from_micros(500);

/// What one server holds, and what it can hold.
#[derive(Debug, Clone, Copy)]
struct Room {
    held_bytes: f64,
    memory_bytes: f64,
    flash_bytes: f64,
}

impl Room {
    #[expect(clippy::cast_precision_loss, reason = "estimates")]
    fn of(server: &Visited) -> Self {
        let stats = &server.stats;
        let limit = stats.limit_bytes as f64;
        let in_memory =
            (server.item_bytes() as f64 + f64::from(INDEX_BYTES) * server.items() as f64).min(limit);
        // A full server shows how much of its memory is lost between the items.
        let is_full = server.evictions() > 0 && stats.allocated_bytes.unwrap_or(0) as f64 >= FULL * limit;
        Self {
            held_bytes: in_memory + stats.disk_used_bytes.unwrap_or(0) as f64,
            memory_bytes: if is_full { in_memory } else { limit },
            flash_bytes: stats.disk_limit_bytes.unwrap_or(0) as f64,
        }
    }
}

/// The servers of a pool, as the replay needs them.
#[derive(Debug, Clone)]
pub(super) struct Servers {
    /// The largest first.
    rooms: Vec<Room>,
    replicas: usize,
    has_local_reads: bool,
    items: f64,
    has_evicted: bool,
    /// The share of the reads that go to the busiest server first.
    busiest: f64,
    /// The memory limits. A prediction for others is outdated.
    limits_bytes: Vec<u64>,
}

impl Servers {
    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    pub(super) fn new(admin: &Admin, visited: &[Visited], replicas: usize, busiest: f64) -> Self {
        let sum = |figure: fn(&Visited) -> u64| visited.iter().map(figure).sum::<u64>();
        let disk_evictions = sum(|server| server.stats.evictions.from_disk.unwrap_or(0));
        let mut rooms = Vec::from_iter(visited.iter().map(Room::of));
        rooms.sort_by(|one, other| other.memory_bytes.total_cmp(&one.memory_bytes));
        Self {
            rooms,
            replicas: replicas.max(1),
            has_local_reads: admin.member.is_some(),
            items: sum(Visited::items) as f64,
            has_evicted: sum(Visited::evictions) + disk_evictions > 0,
            busiest,
            limits_bytes: visited.iter().map(|server| server.stats.limit_bytes).collect(),
        }
    }

    /// The smallest server is the one that leaves, and a new one is like it.
    fn layout(&self, machines: usize, memory: f64, replicas: usize) -> Layout {
        let smallest = self.rooms.last().into_iter().cycle();
        let rooms = self.rooms.iter().chain(smallest).take(machines);
        Layout {
            capacities_bytes: rooms
                .map(|room| memory * room.memory_bytes + room.flash_bytes)
                .collect(),
            replicas,
            has_local_reads: self.has_local_reads,
        }
    }

    fn with_memory(&self, factor: f64) -> Layout {
        self.layout(self.rooms.len(), factor, self.replicas)
    }
}

/// The hit rates of the present layout and of others, all for one span of time.
#[derive(Debug)]
pub struct Prediction {
    servers: Servers,
    rows: Vec<api::Row>,
    by_memory: [api::Row; MEMORIES.len()],
    reused_until: Instant,
}

/// The last prediction for each pool.
pub(crate) type Predictions = tokio::sync::Mutex<HashMap<String, Arc<Prediction>>>;

impl Prediction {
    /// Returns the last prediction for `pool`, or makes a new one.
    pub(super) async fn of(
        admin: &Admin,
        recorder: &Recorder,
        pool: &str,
        servers: Servers,
    ) -> Result<Arc<Self>, String> {
        let mut known = admin.predictions.lock().await;
        known.retain(|_, prediction| clock::now() < prediction.reused_until);
        if let Some(last) = known.get(pool)
            && last.servers.limits_bytes == servers.limits_bytes
            && last.servers.replicas == servers.replicas
        {
            return Ok(Arc::clone(last));
        }
        let excerpts = excerpts(admin, recorder, pool).await?;
        let made = spawn_blocking(move || Self::replay(excerpts, servers)).await;
        let made = made.map_err(|error| format!("the simulation has failed: {error}"))?;
        let made =
            made.ok_or("the routers have sampled too few reads. Ask again after a minute of usual traffic")?;
        let made = Arc::new(made);
        known.insert(pool.to_owned(), Arc::clone(&made));
        Ok(made)
    }

    fn replay(excerpts: Vec<Excerpt>, servers: Servers) -> Option<Self> {
        let present = Present {
            layout: servers.with_memory(1.0),
            held_bytes: servers.rooms.iter().map(|room| room.held_bytes).sum(),
            held_items: servers.items,
            has_evicted: servers.has_evicted,
        };
        let replay = Replay::new(excerpts, present)?;
        let by_memory = MEMORIES.map(|factor| replay.with(&servers.with_memory(factor)));
        let now = replay.estimate(Shift::default()).hit_rate;
        let rows = Change::ALL.into_iter().filter_map(|change| {
            let to = change.layout(servers.rooms.len(), servers.replicas)?;
            let layout = servers.layout(to.machines, to.memory, to.replicas);
            let replayed = MEMORIES
                .iter()
                .position(|factor| servers.with_memory(*factor) == layout);
            let shift = match (change, replayed) {
                // Without replicas, all hits of the busiest server go.
                (Change::MachineDown, _) if servers.replicas == 1 => Shift::loss(now * servers.busiest),
                (Change::MachineDown, _) => replay.without_one_server(),
                (_, Some(place)) => by_memory[place],
                (_, None) => replay.with(&layout),
            };
            Some(row(change, replay.estimate(shift)))
        });
        Some(Self {
            rows: rows.collect(),
            by_memory: by_memory.map(|shift| row(Change::Other, replay.estimate(shift))),
            reused_until: clock::now() + REUSE_PER_REQUEST * u32::try_from(replay.steps()).ok()?,
            servers,
        })
    }

    /// Puts the hit rates into `pool`, also the present one, so that all are of the same time.
    pub(super) fn describe(&self, pool: &mut api::Pool) {
        let now = self.rows.iter().find(|row| row.change == Change::Now);
        pool.hit_rate = now.map_or(pool.hit_rate, |row| row.hit_rate);
        pool.rows.clone_from(&self.rows);
        let rates = self.by_memory.map(|row| row.hit_rate);
        pool.by_memory = MEMORIES.into_iter().zip(rates).collect();
        pool.ranges_by_memory = self.by_memory.iter().filter_map(|row| row.range).collect();
        pool.unknown_by_memory = self.by_memory.map(|row| row.unknown).into();
    }
}

fn row(change: Change, estimate: Estimate) -> api::Row {
    api::Row {
        change,
        hit_rate: estimate.hit_rate,
        range: Some(estimate.range),
        unknown: estimate.doubt.map(|doubt| match doubt {
            Doubt::Loop => Unknown::Loop,
            Doubt::Scan => Unknown::Scan,
            Doubt::Unsettled => Unknown::Unsettled,
            Doubt::ShortLog => Unknown::ShortSample,
        }),
    }
}

/// The requests of all routers. One that has left the cluster has no clients.
async fn excerpts(admin: &Admin, recorder: &Recorder, pool: &str) -> Result<Vec<Excerpt>, String> {
    let mut others = others(admin);
    others.retain(|other| other.has_session);
    let most = REQUESTS_MAX / (others.len() + 1);
    let mut excerpts = vec![own_excerpt(admin, recorder, pool, most)];
    let path = format!(
        "{PATH}?most={most}&pool={}",
        utf8_percent_encode(pool, NON_ALPHANUMERIC)
    );
    for (other, answer) in others.iter().zip(ask_all(&others, &path).await) {
        let name = &other.record.name;
        let answer =
            answer.map_err(|why| format!("the router {name} does not report its requests: {why}"))?;
        let bytes = answer["base64"]
            .as_str()
            .and_then(|text| BASE64_STANDARD.decode(text).ok());
        let excerpt = bytes.and_then(|bytes| Excerpt::from_bytes(&bytes));
        let mut excerpt =
            excerpt.ok_or_else(|| format!("the requests of the router {name} are unreadable"))?;
        let counts = Vec::<[u32; 3]>::deserialize(&answer["counts"]).map_err(|_missing| {
            format!("the router {name} runs an earlier release, which samples too little")
        })?;
        excerpt.counts =
            Vec::from_iter(
                counts
                    .into_iter()
                    .map(|[millis, gets, misses]| Count { millis, gets, misses }),
            );
        excerpts.push(excerpt);
    }
    Ok(excerpts)
}

fn own_excerpt(admin: &Admin, recorder: &Recorder, pool: &str, most: usize) -> Excerpt {
    recorder.update_request_logs(&admin.shared).excerpt(pool, most)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Wanted {
    pool: String,
    most: usize,
}

/// `GET /forecast/requests?pool=NAME&most=N`: this router's newest sampled requests, for the other routers.
pub(crate) async fn own_requests(
    State(admin): State<Admin>,
    Extension(recorder): Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
    Query(Wanted { pool, most }): Query<Wanted>,
) -> Response {
    let mut excerpt = own_excerpt(&admin, &recorder, &pool, most);
    if sees == Sees::MaskedKeys {
        excerpt.mask_keys();
    }
    let bytes = excerpt.to_bytes();
    let counts = Vec::from_iter(
        excerpt
            .counts
            .iter()
            .map(|count| [count.millis, count.gets, count.misses]),
    );
    let process = &admin.shared.control_settings.id;
    pages::json(
        StatusCode::OK,
        &json!({"process": process, "base64": BASE64_STANDARD.encode(bytes), "counts": counts}),
    )
}

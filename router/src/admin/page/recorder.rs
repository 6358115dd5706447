//! Reads the router's counters every ten seconds, and the statistics of its servers every half minute, for the charts.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, Hasher as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::transition::Phase;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use servers::clock;
use servers::health::ServerState;
use servers::plain::connection;
use servers::server::Server;
use service::histogram::Totals;
use service::history::{self, Counted, History, Kind as Group, Measure, Point, Subject, Tone};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tracing::warn;

use super::events::{ServerSnapshot, Snapshot, between};
use super::forecast;
use super::needed::{self, Needed, Traffic};
use super::traffic::{self, Reading, Readings};
use crate::counters::{ConnectionCounters, WorkerCounters};
use crate::route::tree::Config;
use crate::shared::Shared;
use crate::stats;
use crate::wire::request::Op;

/// How often the router checks for events.
const TICK: Duration = Duration::from_secs(1);
/// Seconds between `stats` requests to the servers.
const ASK_SECONDS: u64 = 30;
/// Seconds before retrying a server that does not support `stats`.
const ASK_AGAIN_SECONDS: u64 = 600;
/// Maximum number of servers that are queried for statistics at the same time.
const ASKED_AT_ONCE: usize = 16;
/// Timeout for a server's `stats` reply.
const PATIENCE: Duration = Duration::from_secs(2);
/// How often the chart history is saved to disk. A crash loses at most this much history.
const SAVE_SECONDS: u64 = 600;

/// A server's memory statistics.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ServerMemory {
    at: u64,
    pub(super) used_bytes: u64,
    pub(super) limit_bytes: u64,
    pub(super) items: u64,
    evictions: u64,
    pub(super) evictions_per_second: f64,
    /// The server's gets and misses since its start, and their rates since the poll before.
    gets: u64,
    misses: u64,
    traffic: Traffic,
    started: u64,
}

/// The chart history, and the latest statistics fetched from the servers.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The state folder (`--state`), where the chart history is saved.
    folder: Option<PathBuf>,
    history: Mutex<History>,
    readings: Mutex<Readings>,
    memory: Mutex<HashMap<String, ServerMemory>>,
    /// Each server's forecast of misses with more or less memory.
    estimates: Mutex<HashMap<String, forecast::Answer>>,
    /// The number of servers that each sharded pool needs.
    needed: Mutex<HashMap<String, Needed>>,
}

/// The counters of all chart subjects at the previous sample.
#[derive(Default)]
struct Before {
    at: u64,
    counted: HashMap<Subject, (Counted, Totals)>,
}

impl Recorder {
    /// Loads the history from the state folder, and records until the runtime stops.
    pub(crate) fn start(shared: &Arc<Shared>) -> Arc<Self> {
        let options = shared.settings.options.iter();
        let mut folder = options.filter(|(name, path)| name == "async_spool" && !path.is_empty());
        let folder = folder.next().map(|(_, path)| PathBuf::from(path));
        let loaded = folder.as_deref().map(history::load).transpose();
        let loaded = loaded.unwrap_or_else(|error| {
            warn!(%error, "cannot read the file `history` in the --state folder: the charts start empty");
            None
        });
        let mut history = loaded.flatten().unwrap_or_default();
        history.mark(clock::unix().as_secs(), Tone::Plain, "The router was started");
        let recorder = Arc::new(Self {
            folder,
            history: Mutex::new(history),
            readings: Mutex::default(),
            memory: Mutex::default(),
            estimates: Mutex::default(),
            needed: Mutex::default(),
        });
        let at_start = Reading {
            at: shared.settings.started,
            all: Counted::default(),
            prefixes: [].into(),
        };
        recorder.readings.lock().add(at_start);
        tokio::spawn(record(SavedAtEnd(Arc::clone(&recorder)), Arc::clone(shared)));
        tokio::spawn(ask_servers(Arc::clone(&recorder), Arc::clone(shared)));
        recorder
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// What clients have requested from this router in the last minute.
    pub(super) fn traffic(&self, shared: &Shared) -> traffic::Traffic {
        let hot_keys = shared.registry.hot_keys(usize::MAX);
        self.readings.lock().until(&reading(shared), &hot_keys)
    }

    pub(super) fn memory(&self, server: &str) -> Option<ServerMemory> {
        self.memory.lock().get(server).copied()
    }

    /// Returns the memory limit and miss forecast of each given server. The limit is 0 for a server that has
    /// not replied yet.
    pub(super) fn estimates<'s>(
        &self,
        servers: impl Iterator<Item = &'s str>,
    ) -> Vec<(u64, forecast::Answer)> {
        let known = self.estimates.lock();
        let of = |name: &str| {
            let limit = self.memory(name).map_or(0, |memory| memory.limit_bytes);
            (
                limit,
                known.get(name).cloned().unwrap_or(forecast::Answer::NotYet),
            )
        };
        servers.map(of).collect()
    }

    /// The number of servers that each pool needs, or NaN if that is unknown.
    pub(crate) fn servers_needed(&self, shared: &Shared) -> Vec<(String, f64)> {
        let (config, needed) = (shared.config.load(), self.needed.lock());
        let of = |pool: &String| needed.get(pool).and_then(Needed::servers);
        let pools = config.pools.iter().map(|view| &view.pool.name);
        pools
            .map(|pool| (pool.clone(), of(pool).map_or(f64::NAN, f64::from)))
            .collect()
    }

    /// Sizes each sharded pool from the newest estimates of its servers.
    fn size_pools(&self, shared: &Shared, now: u64) {
        let config = shared.config.load();
        let mut before = self.needed.lock().clone();
        let sharded = config.pools.iter().filter(|view| view.topology.is_some());
        let sized = sharded.map(|view| {
            let estimates = self.estimates(view.pool.servers.iter().map(|server| server.name.as_str()));
            let mut pool = before.remove(&view.pool.name).unwrap_or_default();
            let servers = u32::try_from(estimates.len()).unwrap_or(u32::MAX);
            let hold = shared.settings.scale_down_after.as_secs();
            let polled = view
                .pool
                .servers
                .iter()
                .filter_map(|server| self.memory(&server.name));
            let traffic = polled.fold(Traffic::default(), |sum, server| Traffic {
                gets: sum.gets + server.traffic.gets,
                misses: sum.misses + server.traffic.misses,
            });
            pool.update(needed::fewest(&estimates), traffic, servers, now, hold);
            (view.pool.name.clone(), pool)
        });
        let sized = sized.collect();
        *self.needed.lock() = sized;
    }

    fn save(&self) {
        if let Some(folder) = &self.folder
            && let Err(error) = history::save(folder, &self.history.lock())
        {
            warn!(%error, "cannot write the file `history` in the --state folder: the next start loses the charts");
        }
    }
}

/// Saves the history when the runtime drops the recording task. The router still holds its state folder at
/// that point.
struct SavedAtEnd(Arc<Recorder>);

impl Drop for SavedAtEnd {
    fn drop(&mut self) {
        self.0.save();
    }
}

async fn record(recorder: SavedAtEnd, shared: Arc<Shared>) {
    let SavedAtEnd(recorder) = &recorder;
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut snapshot, mut before) = (None, Before::default());
    let mut saved_at = clock::unix().as_secs();
    loop {
        tick.tick().await;
        let now = clock::unix().as_secs();
        let new = recorder.snapshot(&shared, snapshot.as_ref());
        if let Some(old) = snapshot.replace(new.clone()) {
            let mut history = recorder.history.lock();
            between(&old, &new)
                .into_iter()
                .for_each(|(tone, text)| history.mark(now, tone, text));
        }
        if recorder.history.lock().is_due(now) {
            recorder.sample(&shared, now, &mut before);
        }
        if now >= saved_at + SAVE_SECONDS {
            saved_at = now;
            recorder.save();
        }
    }
}

/// Hashes the configuration without its pools' server lists, which can change independently.
fn fingerprint(source: &Value) -> u64 {
    let mut source = source.clone();
    if let Some(pools) = source.get_mut("pools").and_then(Value::as_object_mut) {
        for pool in pools.values_mut().filter_map(Value::as_object_mut) {
            pool.remove("servers");
        }
    }
    let mut hasher = ahash::RandomState::with_seeds(1, 2, 3, 4).build_hasher();
    hasher.write(source.to_string().as_bytes());
    hasher.finish()
}

/// Addresses of servers by pool and name.
fn addresses(config: &Config) -> BTreeMap<String, BTreeMap<String, String>> {
    let pools = config.pools.iter().map(|view| {
        let servers = view.pool.servers.iter();
        let servers = servers.map(|server| (server.name.clone(), server.address.to_string()));
        (view.pool.name.clone(), servers.collect())
    });
    pools.collect()
}

impl Recorder {
    fn snapshot(&self, shared: &Shared, before: Option<&Snapshot>) -> Snapshot {
        let config = shared.config.load();
        let status = shared.status.lock().clone();
        // A new connection shows a restart at once. The poll is for idle routers, and for servers that are not greeted.
        let greeted = shared.pending().into_iter();
        let greeted: HashMap<_, _> = greeted
            .map(|status| (status.server, status.started_unix))
            .collect();
        let memory = self.memory.lock();
        let server = |name: &str| ServerSnapshot {
            is_down: matches!(
                shared.registry.state(name),
                ServerState::SoftTko | ServerState::HardTko
            ),
            failures: 0,
            started: memory
                .get(name)
                .map(|memory| memory.started)
                .max(greeted.get(name).copied().flatten()),
        };
        // Hash the configuration only when its version changes, because that is too costly to do every second
        // for a large one.
        let (pools, fingerprint) = match before.filter(|before| before.epoch == config.epoch) {
            Some(before) => (Arc::clone(&before.pools), before.config),
            None => (
                Arc::new(addresses(&config)),
                fingerprint(&config.definition.to_json()),
            ),
        };
        let mut servers: BTreeMap<String, ServerSnapshot> = pools
            .values()
            .flat_map(BTreeMap::keys)
            .map(|name| (name.clone(), server(name)))
            .collect();
        for (name, counted) in shared.registry.destinations() {
            if let Some(server) = servers.get_mut(&name) {
                server.failures = counted.iter().map(|counted| counted.counters.tkos.get()).sum();
            }
        }
        Snapshot {
            epoch: config.epoch,
            pools,
            servers,
            config: fingerprint,
            refused_configs: status.failures,
            drained: shared.drained.lock().clone(),
            is_changing: shared.change.progress.borrow().phase != Phase::Steady,
            delays: shared.delays().into_iter().map(|delay| delay.why).collect(),
        }
    }

    fn sample(&self, shared: &Shared, now: u64, before: &mut Before) {
        let config = shared.config.load();
        let destinations: HashMap<String, Vec<ConnectionCounters>> =
            shared.registry.destinations().into_iter().collect();
        #[expect(clippy::cast_precision_loss, reason = "a few seconds")]
        let seconds = now.saturating_sub(before.at).max(1) as f64;
        let is_first = before.at == 0;
        let mut current = HashMap::new();
        let mut rates = |subject: &Subject, counted: Counted, latency: Totals| {
            let old = before.counted.get(subject);
            let point = match old.filter(|_| !is_first) {
                Some((old, times)) => {
                    let new = latency.since(times);
                    let quantile = |share| match new.count() {
                        0 => f64::NAN,
                        _ => Duration::from_micros(new.quantile(share)).as_secs_f64(),
                    };
                    let point = counted.rates(old, seconds);
                    point
                        .with(Measure::Median, quantile(0.5))
                        .with(Measure::Slow, quantile(0.99))
                }
                None => Point::default(),
            };
            current.insert(subject.clone(), (counted, latency));
            point
        };
        let mut all_memory = Point::default();
        let (mut pools, mut servers) = (Vec::new(), BTreeMap::new());
        let mut all = Vec::new();
        for view in &config.pools {
            let (mut of_pool, mut pool_memory) = (Vec::new(), Point::default());
            for server in &view.pool.servers {
                let counted: Vec<&ConnectionCounters> =
                    destinations.get(&server.name).into_iter().flatten().collect();
                of_pool.extend(counted.iter().copied());
                let memory = self.memory_point(&server.name, now);
                pool_memory = pool_memory.plus(&memory);
                let subject = Subject::new(Group::Server, &server.name);
                if !servers.contains_key(&server.name) {
                    all_memory = all_memory.plus(&memory);
                    let point = rates(&subject, counted_at(&counted), stats::totals(&counted));
                    all.extend(counted);
                    servers.insert(server.name.clone(), (subject, with_memory(point, &memory)));
                }
            }
            let subject = Subject::new(Group::Pool, &view.pool.name);
            let point = rates(&subject, counted_at(&of_pool), stats::totals(&of_pool));
            pools.push((subject, with_memory(point, &pool_memory)));
        }
        let subject = Subject::new(Group::All, "");
        let reading = reading(shared);
        let point = rates(&subject, reading.all, stats::totals(&all));
        self.readings.lock().add(reading);
        let first = std::iter::once((subject, with_memory(point, &all_memory)));
        self.history
            .lock()
            .record(now, first.chain(pools).chain(servers.into_values()));
        *before = Before {
            at: now,
            counted: current,
        };
    }

    /// Returns a server's memory use and evictions as a chart point. The point is empty if the server has not
    /// replied recently.
    #[expect(clippy::cast_precision_loss, reason = "a figure for a chart")]
    fn memory_point(&self, server: &str, now: u64) -> Point {
        match self.memory(server) {
            Some(memory) if now < memory.at + 3 * ASK_SECONDS => Point::default()
                .with(Measure::Memory, memory.used_bytes as f64)
                .with(Measure::Evictions, memory.evictions_per_second),
            _ => Point::default(),
        }
    }
}

fn reading(shared: &Shared) -> Reading {
    let sum = |of: &dyn Fn(&WorkerCounters) -> u64| shared.registry.sum(of);
    let requests = Op::ALL.map(|op| sum(&|worker| worker.requests.get(op)));
    Reading {
        at: clock::now(),
        all: Counted {
            requests: requests.iter().sum(),
            hits: sum(&|worker| worker.get_hits.get()),
            misses: sum(&|worker| worker.get_misses.get()),
            errors: sum(&|worker| worker.failures.total()),
        },
        prefixes: shared.registry.prefixes(),
    }
}

fn with_memory(point: Point, memory: &Point) -> Point {
    let of = |measure| memory.get(measure).unwrap_or(f64::NAN);
    point
        .with(Measure::Memory, of(Measure::Memory))
        .with(Measure::Evictions, of(Measure::Evictions))
}

fn counted_at(counted: &[&ConnectionCounters]) -> Counted {
    let sum = |of: &dyn Fn(&ConnectionCounters) -> u64| counted.iter().map(|counted| of(counted)).sum();
    Counted {
        requests: sum(&|c| c.counters.by_key().0),
        hits: sum(&|c| c.counters.by_key().1),
        misses: sum(&|c| c.counters.by_key().2),
        errors: sum(&|c| c.counters.errors.total()),
    }
}

/// Polls all servers for `stats`. memcached and cache-node report memory. A proxy does not, and is polled
/// rarely.
async fn ask_servers(recorder: Arc<Recorder>, shared: Arc<Shared>) {
    let mut silent_until: HashMap<String, u64> = HashMap::new();
    let mut tick = interval(Duration::from_secs(ASK_SECONDS / 3));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Delay the first poll, to keep it out of the router's startup.
    tick.tick().await;
    let mut asked_at = 0;
    loop {
        tick.tick().await;
        let now = clock::unix().as_secs();
        let config = shared.config.load_full();
        let servers: BTreeMap<&str, &Arc<Server>> = config
            .servers()
            .map(|(_, server)| (server.name.as_str(), server))
            .collect();
        let is_used = |name: &String| servers.contains_key(name.as_str());
        recorder.memory.lock().retain(|name, _| is_used(name));
        recorder.estimates.lock().retain(|name, _| is_used(name));
        silent_until.retain(|name, until| servers.contains_key(name.as_str()) && *until > now);
        // Poll new servers without waiting for the full interval.
        let is_new = |name: &str| !recorder.memory.lock().contains_key(name);
        let all_are_due = now >= asked_at + ASK_SECONDS;
        if all_are_due {
            asked_at = now;
        }
        let due = servers
            .iter()
            .filter(|(name, _)| !silent_until.contains_key(**name) && (all_are_due || is_new(name)));
        let due: Vec<Arc<Server>> = due.map(|(_, server)| Arc::clone(server)).collect();
        for some in due.chunks(ASKED_AT_ONCE) {
            let mut asked = JoinSet::new();
            for server in some {
                let (server, shared) = (Arc::clone(server), Arc::clone(&shared));
                asked.spawn(async move { (server.name.clone(), ask(&server, &shared).await) });
            }
            while let Some(answer) = asked.join_next().await {
                match answer {
                    Ok((name, Answer::Memory(memory, estimate))) => {
                        recorder.record_memory(name, memory, estimate)
                    }
                    Ok((name, Answer::Unknown)) => drop(silent_until.insert(name, now + ASK_AGAIN_SECONDS)),
                    Ok((name, Answer::Nothing)) => drop(recorder.estimates.lock().remove(&name)),
                    Err(_) => {}
                }
            }
        }
        if all_are_due {
            recorder.size_pools(&shared, now);
        }
    }
}

enum Answer {
    Memory(ServerMemory, forecast::Answer),
    /// The server is reachable but reports no memory statistics.
    Unknown,
    /// The server is unreachable.
    Nothing,
}

async fn ask(server: &Server, shared: &Shared) -> Answer {
    let Ok(mut connection) = connection(server, &shared.settings.tls, PATIENCE).await else {
        return Answer::Nothing;
    };
    let Ok(stats) = connection.stats().await else {
        return Answer::Unknown;
    };
    let number = |name: &str| stats.get(name).and_then(|value| value.parse::<u64>().ok());
    let at = clock::unix().as_secs();
    // A `cache-node` reports the memory that its own page shows, with the index and free room in segments.
    let used_bytes = number("total_malloced").or_else(|| number("bytes"));
    match (used_bytes, number("limit_maxbytes")) {
        (Some(used_bytes), Some(limit_bytes)) if limit_bytes > 0 => {
            let memory = ServerMemory {
                at,
                used_bytes,
                limit_bytes,
                items: number("curr_items").unwrap_or_default(),
                evictions: number("evictions").unwrap_or_default(),
                evictions_per_second: 0.0,
                gets: number("cmd_get").unwrap_or_default(),
                misses: number("get_misses").unwrap_or_default(),
                traffic: Traffic::default(),
                started: at.saturating_sub(number("uptime").unwrap_or_default()),
            };
            let estimate = connection.stats_of(b"forecast").await;
            let estimate = estimate.map_or(forecast::Answer::Unknown, |stats| forecast::Answer::read(&stats));
            Answer::Memory(memory, estimate)
        }
        // The server reports no memory limit, so it is probably another router.
        _ => Answer::Unknown,
    }
}

impl Recorder {
    fn record_memory(&self, name: String, mut new: ServerMemory, estimate: forecast::Answer) {
        self.estimates.lock().insert(name.clone(), estimate);
        let mut known = self.memory.lock();
        if let Some(old) = known.get(&name) {
            #[expect(clippy::cast_precision_loss, reason = "a rate")]
            let rate = |now: u64, before: u64| {
                now.saturating_sub(before) as f64 / new.at.saturating_sub(old.at).max(1) as f64
            };
            new.evictions_per_second = rate(new.evictions, old.evictions);
            new.traffic = Traffic {
                gets: rate(new.gets, old.gets),
                misses: rate(new.misses, old.misses),
            };
        }
        known.insert(name, new);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::fingerprint;

    #[test]
    fn other_servers_are_no_new_configuration() {
        let config = |server: &str, route: &str| json!({"pools": {"a": {"servers": [server], "hash": "x"}}, "route": route});
        let first = fingerprint(&config("1", "PoolRoute|a"));
        assert_eq!(first, fingerprint(&config("2", "PoolRoute|a")));
        assert_ne!(first, fingerprint(&config("1", "NullRoute")));
    }
}

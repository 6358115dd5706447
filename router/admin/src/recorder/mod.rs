//! Reads the router's counters every ten seconds for the charts, and keeps what the servers report.

mod gets;
mod needed;
mod reports;
pub(super) mod traffic;
mod watch;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::gets::Gets;
use admin_api::misses::Misses;
use miss_reason::ByReason;
use parking_lot::{Mutex, MutexGuard};
use servers::clock;
use servers::server::Address;
use service::exposition::Exposition;
use service::histogram::Totals;
use service::history::{self, Counted, History, Kind as Group, MarkId, Measure, Point, Subject, Tone};
use tokio::task::spawn_blocking;
use tracing::warn;

use super::misses::events::{STARTED, STOPPED};
use super::misses::past::Past;
use super::misses::report::{self, Explained};
use super::misses::servers::Visit;
use super::misses::{Explainer, News};
use super::request_logs::Logs;
use super::{forecast, latency, overload};
use control::observer::{Observer, period_seconds};
use control::shared::Shared;
use needed::{Needed, Traffic};
use proxy::counters::{ConnectionCounters, WorkerCounters};
use proxy::route::tree::Config;
use proxy::stats;
use proxy::wire::request::Op;
use reports::Reports;
use traffic::{Reading, Readings};
use watch::Watcher;

/// How often the router checks whether a step of the charts has ended.
const TICK: Duration = Duration::from_secs(1);
/// The shortest time over which a server's evictions are counted.
const MEMORY_SECONDS: u64 = 10;
/// Seconds between two questions for the servers' forecasts. More than `FEW_ROUTERS` ask half as often.
const FORECAST_SECONDS: u64 = 30;
const FEW_ROUTERS: usize = 20;
/// How often the chart history is saved to disk. A crash loses at most this much history.
const SAVE_SECONDS: u64 = 600;
/// The same for a router whose history the dashboards of others add up, and while an event costs hits.
pub(super) const SHARED_SAVE_SECONDS: u64 = 60;
/// The length of the charts' finest step.
pub(super) const STEP_SECONDS: u64 = 10;
/// A new event, such as the router's start, shortens that time to this. The next start thus knows of the servers and
/// their outages also after a crash. Failed requests and the end of a cost do the same.
const EVENT_SAVE_SECONDS: u64 = 11;

/// A server's memory statistics.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ServerMemory {
    pub(super) used_bytes: u64,
    /// The part of that which holds items.
    pub(super) item_bytes: u64,
    pub(super) limit_bytes: u64,
    pub(super) items: u64,
    pub(super) idle_eviction_seconds: Option<u64>,
    /// A time, the server's evictions up to then, and their rate before.
    evictions: (u64, u64),
    pub(super) evictions_per_second: f64,
    /// The time of the last forecast, the server's gets and misses up to then, and their rates before.
    gets: (u64, u64, u64),
    traffic: Traffic,
}

/// The chart history, and the latest statistics fetched from the servers.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The state directory (`--state`), where the chart history is saved.
    directory: Option<PathBuf>,
    history: Mutex<History>,
    readings: Mutex<Readings>,
    gets: Mutex<gets::Counts>,
    pub(super) overload: Arc<overload::Readings>,
    /// Lock it after `history`.
    explained: Mutex<Explained>,
    memory: Mutex<HashMap<String, ServerMemory>>,
    reports: Mutex<Option<Reports>>,
    /// Each server's forecast of misses with more or less memory.
    estimates: Mutex<HashMap<String, forecast::Answer>>,
    /// The number of servers that each sharded pool needs.
    needed: Mutex<HashMap<String, Needed>>,
    pub(super) outlook: super::reads::Outlook,
    /// Lock it before `memory`.
    request_logs: Mutex<Logs>,
}

/// The counters of all chart subjects at the previous sample.
#[derive(Default)]
struct Before {
    at: u64,
    /// Whether that sample was the router's first, which can come at any time of a step.
    was_first: bool,
    counted: HashMap<Subject, (Counted, Totals)>,
    reasons: ByReason,
}

impl Before {
    /// The time over which the counts since this sample are spread. The charts of a cluster add up the rates of its routers.
    /// One that has run for a part of the step must not count as if it had served all of it.
    #[expect(clippy::cast_precision_loss, reason = "a few seconds")]
    fn seconds_until(&self, now: u64, routers: usize) -> f64 {
        let least = if self.was_first && routers > 1 {
            STEP_SECONDS
        } else {
            1
        };
        now.saturating_sub(self.at).max(least) as f64
    }
}

/// The directory of `--state`.
pub(super) fn state_directory(shared: &Shared) -> Option<PathBuf> {
    let mut options = shared.proxy.settings.options.iter();
    let found = options.find(|(name, path)| name == "async_spool" && !path.is_empty());
    found.map(|(_, path)| PathBuf::from(path))
}

/// The name of a member's machine.
pub(super) fn machine(shared: &Shared) -> Option<String> {
    Some(
        shared
            .proxy
            .settings
            .member
            .as_ref()?
            .borrow()
            .member
            .name
            .clone(),
    )
}

impl Recorder {
    /// Loads the history from the state directory, and records until the runtime stops.
    pub(crate) fn start(shared: &Arc<Shared>, observer: &Arc<Observer>) -> Arc<Self> {
        let directory = state_directory(shared);
        let loaded = directory.as_deref().map(history::load).transpose();
        let loaded = loaded.unwrap_or_else(|error| {
            warn!(%error, "cannot read the file `history` in the --state directory: the charts start empty");
            None
        });
        let mut history = loaded.flatten().unwrap_or_default();
        let config = shared.proxy.config.load_full();
        let servers = config.servers().map(|(_, server)| server.name.as_str());
        let past = Past::of(&history, servers, clock::unix().as_secs());
        let lasting = past.outages.iter().filter(|outage| outage.ended_unix.is_none());
        *shared.proxy.registry.still_down.lock() = lasting
            .map(|outage| (outage.server.clone(), outage.began_unix))
            .collect();
        let name = machine(shared).unwrap_or_else(|| "The router".to_owned());
        history.mark(clock::unix().as_secs(), Tone::Plain, format!("{name} {STARTED}"));
        let recorder = Arc::new(Self {
            directory,
            history: Mutex::new(history),
            readings: Mutex::default(),
            gets: Mutex::default(),
            overload: overload::Readings::start(shared),
            explained: Mutex::default(),
            memory: Mutex::default(),
            reports: Mutex::default(),
            estimates: Mutex::default(),
            needed: Mutex::default(),
            outlook: super::reads::Outlook::default(),
            request_logs: Mutex::default(),
        });
        let at_start = Reading {
            at: shared.proxy.settings.started,
            all: Counted::default(),
            prefixes: [].into(),
        };
        recorder.gets.lock().add(gets::Count {
            at: at_start.at,
            hits: 0,
            misses: 0,
        });
        recorder.readings.lock().add(at_start);
        // After a quick restart, the history is not due for up to ten seconds. The reads of that time must count too.
        recorder.outlook.take_reading(shared);
        tokio::spawn(record(SavedAtEnd(Arc::clone(&recorder), Arc::clone(shared))));
        tokio::spawn(watch(
            Arc::clone(&recorder),
            Arc::clone(shared),
            Arc::clone(observer),
            past,
        ));
        recorder
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// What clients have requested from this router in the last minute.
    pub(super) fn traffic(&self, shared: &Shared) -> traffic::Traffic {
        let hot_keys = shared.proxy.registry.recent_keys();
        let large_keys = shared.proxy.registry.large_keys();
        let period = self.readings.lock().period(clock::now());
        let (reasons, causes) = self.explained.lock().recent(clock::now(), period);
        let readings = self.readings.lock();
        let before = readings.first_prefixes();
        let sampled = shared.proxy.registry.by_prefix.lock().since(&before);
        readings.until(
            &reading(shared),
            &sampled,
            (&hot_keys, &large_keys),
            (&reasons, causes),
        )
    }

    pub(super) fn gets(&self, shared: &Shared) -> Vec<Gets> {
        self.gets.lock().spans(count_gets(shared))
    }

    pub(crate) fn explained(&self) -> MutexGuard<'_, Explained> {
        self.explained.lock()
    }

    /// Why the gets of this router miss, and what each event has cost.
    pub(super) fn misses(&self, shared: &Shared) -> Misses {
        let traffic = self.traffic(shared);
        let rates = report::Rates {
            gets: traffic.hits_per_second + traffic.misses_per_second,
            misses: traffic.miss_reasons,
            causes: traffic.miss_causes,
        };
        let history = self.history.lock();
        self.explained
            .lock()
            .report(&history, clock::unix().as_secs(), rates)
    }

    pub(super) fn memory(&self, server: &str) -> Option<ServerMemory> {
        self.memory.lock().get(server).copied()
    }

    /// Logs the requests that the workers have sampled since the last call, and returns the logs.
    pub(super) fn update_request_logs(&self, shared: &Shared) -> MutexGuard<'_, Logs> {
        let mut logs = self.request_logs.lock();
        logs.update(shared, &|server| Some(self.memory(server)?.items));
        logs
    }

    /// Adds the metrics that come from the servers' `stats`.
    pub(super) fn write_reports(&self, page: &mut Exposition) {
        if let Some(reports) = &*self.reports.lock() {
            reports.write(page, clock::now());
        }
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
        let config = shared.proxy.config.load();
        let needed = self.needed.lock();
        let of = |pool: &String| needed.get(pool).and_then(Needed::servers);
        let pools = config.pools.iter().map(|view| &view.pool.name);
        pools
            .map(|pool| (pool.clone(), of(pool).map_or(f64::NAN, f64::from)))
            .collect()
    }

    /// Sizes each sharded pool from the newest estimates of its servers.
    fn size_pools(&self, shared: &Shared, now: u64) {
        let config = shared.proxy.config.load();
        let mut before = self.needed.lock().clone();
        let sharded = config.pools.iter().filter(|view| view.topology.is_some());
        let sized = sharded.map(|view| {
            let estimates = self.estimates(view.pool.servers.iter().map(|server| server.name.as_str()));
            let mut pool = before.remove(&view.pool.name).unwrap_or_default();
            let servers = u32::try_from(estimates.len()).unwrap_or(u32::MAX);
            let hold = shared.proxy.settings.scale_down_after.as_secs();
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
        let Some(directory) = &self.directory else { return };
        let history = self.history.lock().clone();
        if let Err(error) = history::save(directory, &history) {
            warn!(%error, "cannot write the file `history` in the --state directory: the next start loses the charts");
        }
    }
}

/// Saves the history when the runtime drops the recording task. The router still holds its state directory at
/// that point.
struct SavedAtEnd(Arc<Recorder>, Arc<Shared>);

impl Drop for SavedAtEnd {
    fn drop(&mut self) {
        let Self(recorder, shared) = self;
        if let Some(server) = super::stops::own_server(shared) {
            let text = format!("{server} {STOPPED}");
            recorder
                .history()
                .mark(clock::unix().as_secs(), Tone::Plain, text);
        }
        recorder.save();
    }
}

/// Shows whether the events of a history have changed since it was saved.
#[derive(Default)]
struct Events {
    /// The last event, the failed requests of all, and the number of costs that have ended.
    outline: (Option<MarkId>, u64, usize),
    hits_lost: u64,
}

impl Events {
    fn of(history: &History) -> Self {
        let costs = || history.marks_with_costs().filter_map(|(_, cost)| cost);
        let failed = costs()
            .map(|cost| cost.failed_requests)
            .fold(0, u64::saturating_add);
        let ended = costs().filter(|cost| cost.normal_after_seconds.is_some());
        Self {
            outline: (history.mark_ids().last(), failed, ended.count()),
            hits_lost: costs().map(|cost| cost.hits_lost).fold(0, u64::saturating_add),
        }
    }
}

async fn record(saved: SavedAtEnd) {
    let SavedAtEnd(recorder, shared) = &saved;
    let mut before = Before::default();
    let mut saved_at = clock::unix().as_secs();
    let mut saved_events = Events::default();
    loop {
        let now = clock::unix().as_secs();
        recorder.gets.lock().add(count_gets(shared));
        recorder.readings.lock().add(reading(shared));
        if recorder.history.lock().is_due(now) {
            recorder.sample(shared, now, &mut before);
            recorder.outlook.take_reading(shared);
            shared.proxy.registry.by_prefix.lock().learn();
        }
        drop(recorder.update_request_logs(shared));
        let events = Events::of(&recorder.history.lock());
        let is_shared = shared.proxy.cluster.is_some() && shared.proxy.settings.member.is_none();
        let pause = if events.outline != saved_events.outline {
            EVENT_SAVE_SECONDS
        } else if is_shared || events.hits_lost != saved_events.hits_lost {
            SHARED_SAVE_SECONDS
        } else {
            SAVE_SECONDS
        };
        if now >= saved_at + pause {
            saved_at = now;
            saved_events = events;
            // This thread also renews the router's session, so it must not wait for a disk.
            let recorder = Arc::clone(recorder);
            let _is_stopping = spawn_blocking(move || recorder.save()).await;
        }
        shared.next_beat(TICK).await;
    }
}

impl Recorder {
    fn sample(&self, shared: &Shared, now: u64, before: &mut Before) {
        let config = shared.proxy.config.load();
        let destinations: HashMap<String, Vec<ConnectionCounters>> =
            shared.proxy.registry.destinations().into_iter().collect();
        let seconds = before.seconds_until(now, shared.routers());
        let is_first = before.at == 0;
        let mut current = HashMap::new();
        let mut rates = |subject: &Subject, counted: Counted, latency: Totals| {
            let old = before.counted.get(subject);
            let point = match old {
                Some((old, times)) if !is_first => {
                    let new = latency.since(times);
                    let quantile =
                        |share| latency::quantile(&new, share).map_or(f64::NAN, |time| time.as_secs_f64());
                    let point = counted.rates(old, seconds);
                    point
                        .with(Measure::Median, quantile(0.5))
                        .with(Measure::Slow, quantile(0.99))
                }
                _ => Point::default(),
            };
            current.insert(subject.clone(), (counted, latency));
            point
        };
        let mut all_memory = Point::default();
        let mut pools = Vec::new();
        let mut servers = BTreeMap::new();
        let mut all = Vec::new();
        for view in &config.pools {
            let mut of_pool = Vec::new();
            let mut pool_memory = Point::default();
            for server in &view.pool.servers {
                let counted: Vec<&ConnectionCounters> =
                    destinations.get(&server.name).into_iter().flatten().collect();
                of_pool.extend(counted.iter().copied());
                let memory = self.memory_point(&server.name);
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
            let point = rates(&subject, counted_at_pool(&of_pool), stats::totals(&of_pool));
            pools.push((subject, with_memory(point, &pool_memory)));
        }
        let subject = Subject::new(Group::All, "");
        let point = rates(&subject, reading(shared).all, stats::totals(&all));
        let first = std::iter::once((subject, with_memory(point, &all_memory)));
        let points = first.chain(pools).chain(servers.into_values());
        let suffix = machine(shared).map(|name| format!(", as seen from {name}"));
        self.history
            .lock()
            .record_with_suffix(now, points, &suffix.unwrap_or_default());
        let reasons = report::sum(self.explained.lock().pools().into_values());
        if !is_first {
            let rate = |reason| (reasons[reason] - before.reasons[reason]).max(0.0) / seconds;
            self.history.lock().record_reasons(ByReason::from_fn(rate));
        }
        *before = Before {
            reasons,
            at: now,
            was_first: is_first,
            counted: current,
        };
    }

    /// Returns a server's memory use and evictions as a chart point. The point is empty if the server has not
    /// answered the last question.
    #[expect(clippy::cast_precision_loss, reason = "a figure for a chart")]
    fn memory_point(&self, server: &str) -> Point {
        match self.memory(server) {
            Some(memory) => Point::default()
                .with(Measure::Memory, memory.used_bytes as f64)
                .with(Measure::Evictions, memory.evictions_per_second),
            None => Point::default(),
        }
    }
}

fn count_gets(shared: &Shared) -> gets::Count {
    let registry = &shared.proxy.registry;
    gets::Count {
        at: clock::now(),
        hits: registry.sum(|worker| worker.get_hits.get()),
        misses: registry.sum(|worker| worker.get_misses.get()),
    }
}

fn reading(shared: &Shared) -> Reading {
    let sum = |of: &dyn Fn(&WorkerCounters) -> u64| shared.proxy.registry.sum(of);
    let requests = Op::ALL.map(|op| sum(&|worker| worker.requests.get(op)));
    Reading {
        at: clock::now(),
        all: Counted {
            requests: requests.iter().sum(),
            hits: sum(&|worker| worker.get_hits.get()),
            misses: sum(&|worker| worker.get_misses.get()),
            errors: sum(&WorkerCounters::failed_requests),
        },
        prefixes: shared.proxy.registry.prefixes(),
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
    let keys = ConnectionCounters::keys_of(counted);
    Counted {
        requests: keys.requests,
        hits: keys.hits,
        misses: keys.misses,
        errors: sum(&|c| c.counters.errors.total() + c.counters.more_errors.total()),
    }
}

/// A pool has a hit if any of its servers returns the item.
fn counted_at_pool(counted: &[&ConnectionCounters]) -> Counted {
    let keys = ConnectionCounters::keys_of(counted);
    Counted {
        hits: keys.found,
        misses: keys.asked.saturating_sub(keys.found),
        ..counted_at(counted)
    }
}

/// Runs a round each second: marks events, asks the servers and explains the misses.
async fn watch(recorder: Arc<Recorder>, shared: Arc<Shared>, observer: Arc<Observer>, past: Past) {
    let mut explainer = Explainer::new(&shared, &recorder.history, &recorder.explained, past);
    let mut watcher = Watcher::start(&shared);
    let mut forecast_at = clock::unix().as_secs() + MEMORY_SECONDS;
    loop {
        let taken = explainer.take();
        let (config, events, warm) = watcher.poll(&shared, &explainer.silent_servers()).await;
        let now = clock::unix().as_secs();
        // The second condition is for a clock that was set back.
        let wants_forecast = now >= forecast_at || now + 2 * FORECAST_SECONDS < forecast_at;
        let news = News {
            config: &config,
            events,
            warm,
            wants_forecast,
        };
        let asked_at = clock::now();
        if let Some(visits) = explainer.round(taken, news).await {
            recorder.record_visits(&config, &visits, now);
            observer.share(
                &config,
                visits.iter().map(|(address, visit)| (address, &visit.figures)),
            );
            *recorder.reports.lock() = Some(Reports::of(&config, &visits, asked_at));
        }
        if wants_forecast {
            forecast_at = now + FORECAST_SECONDS * if shared.routers() > FEW_ROUTERS { 2 } else { 1 };
            recorder.size_pools(&shared, now);
        }
        let period = Duration::from_secs(period_seconds(&config));
        drop(config);
        shared.next_beat(period).await;
    }
}

impl Recorder {
    /// Keeps the memory and the forecast of each server. One that has not answered loses its earlier figures.
    fn record_visits(&self, config: &Config, visits: &HashMap<Address, Visit>, now: u64) {
        let visits = config
            .servers()
            .filter_map(|(_, server)| Some((&server.name, visits.get(&server.address)?)));
        let visits = HashMap::<_, _>::from_iter(visits);
        let mut estimates = self.estimates.lock();
        estimates.retain(|name, _| visits.contains_key(name));
        let mut memory = self.memory.lock();
        memory.retain(|name, _| visits.contains_key(name));
        for (name, visit) in visits {
            estimates.extend(visit.forecast.clone().map(|forecast| (name.clone(), forecast)));
            let old = memory.get(name).copied();
            memory.insert(name.clone(), ServerMemory::of(visit, old, now));
        }
    }
}

impl ServerMemory {
    /// The figures of a visit. Rates cover at least some seconds, so most visits keep those of `old`.
    fn of(visit: &Visit, old: Option<Self>, now: u64) -> Self {
        let figures = &visit.figures;
        let first = Self {
            used_bytes: figures.used_bytes,
            item_bytes: figures.item_bytes.min(figures.used_bytes),
            limit_bytes: figures.limit_bytes,
            items: figures.items,
            idle_eviction_seconds: figures.idle_eviction_seconds,
            evictions: (now, figures.evictions),
            evictions_per_second: 0.0,
            gets: (now, figures.gets, figures.misses),
            traffic: Traffic::default(),
        };
        let Some(old) = old else { return first };
        #[expect(clippy::cast_precision_loss, reason = "a rate")]
        let rate = |count: u64, before: u64, at: u64| {
            count.saturating_sub(before) as f64 / now.saturating_sub(at).max(1) as f64
        };
        let (evictions, evictions_per_second) = match now.abs_diff(old.evictions.0) >= MEMORY_SECONDS {
            true => (
                first.evictions,
                rate(figures.evictions, old.evictions.1, old.evictions.0),
            ),
            false => (old.evictions, old.evictions_per_second),
        };
        let traffic = Traffic {
            gets: rate(figures.gets, old.gets.1, old.gets.0),
            misses: rate(figures.misses, old.gets.2, old.gets.0),
        };
        let (gets, traffic) = match visit.forecast {
            Some(_) => (first.gets, traffic),
            None => (old.gets, old.traffic),
        };
        Self {
            evictions,
            evictions_per_second,
            gets,
            traffic,
            ..first
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Before;

    #[test]
    fn a_router_that_starts_within_a_step_adds_only_its_own_requests_to_the_cluster() {
        for (was_first, routers, seconds) in [(true, 3, 10.0), (true, 1, 2.0), (false, 3, 2.0)] {
            let before = Before {
                at: 108,
                was_first,
                ..Before::default()
            };
            assert_eq!(before.seconds_until(110, routers), seconds);
        }
    }
}

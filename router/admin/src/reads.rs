//! What the clients of each pool have read lately. The figures of several routers can be added up.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use servers::clock;

use control::shared::Shared;
use proxy::counters::ConnectionCounters;

/// The figures cover at least this time and this many gets, or else all readings.
const WINDOW: Duration = Duration::from_secs(25);
const GETS_WANTED: f64 = 1_000.0;
/// A reading is taken every ten seconds, so these are five minutes.
const READINGS_MAX: usize = 30;

/// The gets of one pool, as counts or as rates.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reads {
    pub hits: f64,
    pub misses: f64,
    /// The number of gets on which rates rest.
    pub counted: f64,
    /// The gets that went to each server first.
    pub by_server: BTreeMap<String, f64>,
}

pub(super) type ByPool = BTreeMap<String, Reads>;

impl Reads {
    pub(super) fn gets(&self) -> f64 {
        self.hits + self.misses
    }

    pub(super) fn hit_rate(&self) -> f64 {
        self.hits / self.gets()
    }

    pub(super) fn busiest(&self) -> f64 {
        let most = self.by_server.values().copied().fold(0.0, f64::max);
        most / self.by_server.values().sum::<f64>().max(f64::EPSILON)
    }

    /// Adds `other`, multiplied by `weight`. A counter that has begun again gives 0.
    pub(super) fn add(&mut self, other: &Self, weight: f64) {
        let add = |own: &mut f64, other: f64| *own = (*own + weight * other).max(0.0);
        add(&mut self.hits, other.hits);
        add(&mut self.misses, other.misses);
        add(&mut self.counted, other.counted);
        for (server, gets) in &other.by_server {
            add(self.by_server.entry(server.clone()).or_default(), *gets);
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "for rates")]
pub(super) fn counted(shared: &Shared) -> ByPool {
    let config = shared.proxy.config.load();
    let destinations = BTreeMap::from_iter(shared.proxy.registry.destinations());
    let pools = config.pools.iter().map(|view| {
        let mut reads = Reads::default();
        for server in &view.pool.servers {
            let connections = Vec::from_iter(destinations.get(&server.name).into_iter().flatten());
            let keys = ConnectionCounters::keys_of(&connections);
            reads.hits += keys.found as f64;
            reads.misses += keys.asked as f64 - keys.found as f64;
            reads.by_server.insert(server.name.clone(), keys.asked as f64);
        }
        // These counters also outlast a server, and include the near cache.
        if config.pools.len() == 1 {
            reads.hits = shared.proxy.registry.sum(|worker| worker.get_hits.get()) as f64;
            reads.misses = shared.proxy.registry.sum(|worker| worker.get_misses.get()) as f64;
        }
        (view.pool.name.clone(), reads)
    });
    pools.collect()
}

/// This router's counters at earlier times, newest first.
#[derive(Debug, Default)]
pub(super) struct Readings(VecDeque<(Instant, ByPool)>);

impl Readings {
    pub(super) fn take(&mut self, shared: &Shared) {
        self.0.truncate(READINGS_MAX - 1);
        self.0.push_front((clock::now(), counted(shared)));
    }

    /// The gets per second of each pool.
    pub(super) fn rates(&self, shared: &Shared) -> ByPool {
        let now = clock::now();
        let mut pools = counted(shared);
        for (name, reads) in &mut pools {
            let mut earlier = self
                .0
                .iter()
                .filter_map(|(at, pools)| Some((now - *at, pools.get(name)?)));
            let is_enough = |(age, before): &(Duration, &Reads)| {
                *age >= WINDOW && reads.gets() - before.gets() >= GETS_WANTED
            };
            let mut rates = Reads::default();
            if let Some((age, before)) = earlier.clone().find(is_enough).or_else(|| earlier.next_back()) {
                let weight = 1.0 / age.as_secs_f64().max(1.0);
                rates.add(reads, weight);
                rates.add(before, -weight);
                rates.counted = (reads.gets() - before.gets()).max(0.0);
            }
            *reads = rates;
        }
        pools
    }
}

/// This router's part of the figures, and the dashboard's last estimate for each pool.
#[derive(Debug, Default)]
pub(super) struct Outlook {
    pub(super) readings: Mutex<Readings>,
    pub(super) shown: Mutex<Option<(Instant, HashMap<String, Value>)>>,
    /// Only one task renews `shown`.
    pub(super) renewing: tokio::sync::Mutex<()>,
}

impl Outlook {
    /// Reads this router's counters. Call it every ten seconds.
    pub(super) fn take_reading(&self, shared: &Shared) {
        self.readings.lock().take(shared);
    }

    pub(super) fn is_younger_than(&self, age: Duration) -> bool {
        self.shown
            .lock()
            .as_ref()
            .is_some_and(|(at, _)| clock::now() < *at + age)
    }
}

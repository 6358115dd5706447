//! Keeps this router's log of sampled requests for each pool that gets a forecast, and chooses the size of the sample.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use miniature::{Excerpt, Log, Request, level_for};
use servers::clock;

use super::misses::places;
use super::reads;
use control::shared::Shared;
use proxy::route::pool::checked::PoolView;

/// The requests in the logs of all pools together: 960 KiB.
const REQUESTS_MAX: usize = 49_152;
/// The workers sample at most this many requests a second, after a burst of this many. Beyond that, the sample is halved.
const PER_SECOND_MAX: f64 = 1000.0;
const BURST_MAX: f64 = 16_000.0;
/// A sample that is far smaller than its pool needs grows by this many levels, after a period in which the workers could
/// have sampled twice as much as that. It then begins without a past.
const GROWTH_LEVELS: u32 = 2;
const GROWTH_PERIOD: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct OfPool {
    log: Log,
    /// The counts of the pool's gets and misses up to which the log has them.
    gets: f64,
    misses: f64,
}

#[derive(Debug)]
pub(super) struct Logs {
    pools: BTreeMap<String, OfPool>,
    /// How many more requests may be sampled, as of a time.
    credit: (f64, Instant),
    /// The requests that were sampled since a time.
    period: (f64, Instant),
}

impl Default for Logs {
    fn default() -> Self {
        Self {
            pools: BTreeMap::new(),
            credit: (BURST_MAX, clock::now()),
            period: (0.0, clock::now()),
        }
    }
}

/// The replicas of each key.
pub(super) fn replicas(view: &PoolView) -> usize {
    let most = view.pool.servers.len();
    view.rings.first().map_or(most, |ring| ring.replicas().min(most))
}

/// Whether the servers' own misses differ from those of the clients, or the pool is that of members.
pub(super) fn is_modelled(shared: &Shared, view: &PoolView) -> bool {
    replicas(view) > 1 || shared.proxy.settings.member.is_some()
}

/// The number of items on the server with a name, if it has reported that.
pub(super) type Items<'i> = &'i dyn Fn(&str) -> Option<u64>;

/// The highest level that suits the items of a pool.
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn level_max(items_on: Items<'_>, view: &PoolView) -> u32 {
    let servers = &view.pool.servers;
    let known = servers.iter().filter_map(|server| items_on(&server.name));
    let items: u64 = known.sum();
    level_for(items as f64 / view.replicas().max(1) as f64, servers.len())
}

impl Logs {
    /// Logs what the workers have sampled. Call it every second.
    #[expect(clippy::cast_precision_loss, reason = "a few thousand requests")]
    pub(super) fn update(&mut self, shared: &Shared, items_on: Items<'_>) {
        let config = shared.proxy.config.load_full();
        let views = Vec::from_iter(config.pools.iter().filter(|view| is_modelled(shared, view)));
        let (tapped, tap_level) = shared.proxy.registry.tap.take();
        if !self.has_pools(&views) {
            self.begin(shared, &views);
        } else if !tapped.is_empty() {
            let is_over_limit = self.spend(tapped.len() as f64);
            let mut by_pool: BTreeMap<String, Vec<Request>> = BTreeMap::new();
            if let [only] = &config.pools[..] {
                let requests = tapped.into_iter().map(|(_, request)| request);
                by_pool.insert(only.pool.name.clone(), requests.collect());
            } else {
                let mut place = places::finder(&config);
                for (key, request) in tapped {
                    by_pool.entry(place(&key).pool).or_default().push(request);
                }
            }
            let counted = reads::counted(shared);
            for view in &views {
                let name = &view.pool.name;
                let Some(pool) = self.pools.get_mut(name) else {
                    continue;
                };
                let reads = counted.get(name);
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "saturating"
                )]
                let since = |before: &mut f64, now: f64| (now - std::mem::replace(before, now)) as u64;
                let new_gets = since(&mut pool.gets, reads.map_or(0.0, reads::Reads::gets));
                let new_misses = since(&mut pool.misses, reads.map_or(0.0, |reads| reads.misses));
                pool.log.count(new_gets, new_misses, clock::micros() / 1000);
                let requests = by_pool.get(name).map_or(&[][..], Vec::as_slice);
                pool.log.raise_to(tap_level + u32::from(is_over_limit));
                pool.log.add(requests, new_gets, level_max(items_on, view));
            }
        }
        if clock::since(self.period.1) >= GROWTH_PERIOD {
            self.end_period(items_on, &views);
        }
        for pool in self.pools.values_mut() {
            pool.log.expire(clock::micros() / 1000);
        }
        let level = self.pools.values().map(|pool| pool.log.level()).min();
        shared.proxy.registry.tap.set_level(level);
    }

    fn has_pools(&self, views: &[&PoolView]) -> bool {
        views.len() == self.pools.len() && views.iter().all(|view| self.pools.contains_key(&view.pool.name))
    }

    /// Divides the memory among other pools.
    fn begin(&mut self, shared: &Shared, views: &[&PoolView]) {
        let counted = reads::counted(shared);
        let pools = views.iter().map(|view| {
            let pool = OfPool {
                log: Log::new(REQUESTS_MAX / views.len()),
                gets: counted.get(&view.pool.name).map_or(0.0, reads::Reads::gets),
                misses: counted.get(&view.pool.name).map_or(0.0, |reads| reads.misses),
            };
            (view.pool.name.clone(), pool)
        });
        self.pools = pools.collect();
    }

    /// Counts sampled requests. Returns whether they exceed the limit.
    fn spend(&mut self, requests: f64) -> bool {
        let (credit, at) = self.credit;
        let left = (credit + clock::since(at).as_secs_f64() * PER_SECOND_MAX).min(BURST_MAX) - requests;
        self.credit = (left.max(0.0), clock::now());
        self.period.0 += requests;
        left < 0.0
    }

    fn end_period(&mut self, items_on: Items<'_>, views: &[&PoolView]) {
        let (requests, began) = std::mem::replace(&mut self.period, (0.0, clock::now()));
        let per_second = requests / clock::since(began).as_secs_f64();
        if per_second * f64::from(2 << GROWTH_LEVELS) > PER_SECOND_MAX {
            return;
        }
        for view in views {
            if let Some(pool) = self.pools.get_mut(&view.pool.name)
                && view
                    .pool
                    .servers
                    .iter()
                    .all(|server| items_on(&server.name).is_some())
                && pool.log.level() >= level_max(items_on, view) + GROWTH_LEVELS
            {
                pool.log.restart_at(pool.log.level() - GROWTH_LEVELS);
            }
        }
    }

    /// The newest requests of a pool, at most `requests_max`.
    pub(super) fn excerpt(&self, pool: &str, requests_max: usize) -> Excerpt {
        let log = self.pools.get(pool).map(|pool| &pool.log);
        log.map(|log| log.excerpt(requests_max, clock::micros() / 1000))
            .unwrap_or_default()
    }
}

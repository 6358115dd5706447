//! The most that a loss of items can cost a site of which only a dashboard's numbers are known.
//!
//! After `t` seconds, a lost item is missed only by a hit whose key had rested for longer than `t`. Each resting key
//! takes an item's place, and so does each item that leaves unread. So there are at most `items / t - leaving` such hits
//! a second. Readers that do not follow a clock reach at most `1 / e` of that, however popular their keys are.

use std::f64::consts::E;

use crate::workload::long_run::BACK;

/// A site with fewer misses would have no end to its recovery.
const MISS_RATE_MIN: f64 = 1e-4;
/// A step of several servers takes at most this share of the database's spare capacity. The rest is for earlier steps.
const STEP_SHARE: f64 = 0.9;

/// All rates are per second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Dashboard {
    pub(crate) items: f64,
    pub(crate) reads: f64,
    pub(crate) hit_rate: f64,
    pub(crate) ttl_seconds: Option<f64>,
    pub(crate) sets: Option<f64>,
    pub(crate) evictions: Option<f64>,
    /// The share of the reads that the busiest server gets.
    pub(crate) busiest: Option<f64>,
}

/// A way to make a cold change within the database's capacity.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub(crate) struct Steps {
    pub(crate) servers: u64,
    pub(crate) pause_seconds: f64,
}

impl Dashboard {
    fn hits(&self) -> f64 {
        self.reads * self.hit_rate
    }

    fn misses(&self) -> f64 {
        self.reads - self.hits()
    }

    /// The share of the hits that goes with this share of the keys, which `some` of `all` servers cause. Each of them
    /// is taken to be as far above the mean as the busiest server, all of whose reads may be hits.
    pub(crate) fn lost_hits(&self, keys: f64, some: u64, all: u64) -> f64 {
        let busiest = match self.busiest {
            Some(busiest) if keys > 0.0 => busiest,
            _ => return keys,
        };
        let above_mean = (busiest / self.hit_rate - 1.0 / all as f64).max(0.0);
        (keys + some as f64 * above_mean).min(1.0)
    }

    /// The same if `some` new servers take the keys from all others. Even servers do not show how popular the hottest
    /// keys are, and these may move together. One key can have all the reads of the busiest server, and chance adds up
    /// over several servers as a square root.
    pub(crate) fn lost_to_new_servers(&self, keys: f64, some: u64, all: u64) -> f64 {
        let busiest = if keys > 0.0 { self.busiest } else { None };
        let hot = busiest.map_or(0.0, |busiest| {
            (busiest / self.hit_rate * (some as f64).sqrt()).min(1.0)
        });
        (hot + (1.0 - hot) * keys).max(self.lost_hits(keys, some, all))
    }

    /// The share of the hits that goes with one of `all` full servers, because the key's other replicas were evicted.
    /// That is most if servers evict regardless of each other, and if every miss is due to evictions.
    pub(crate) fn lost_with_last_replicas(&self, replicas: u64, all: u64) -> f64 {
        let replicas = replicas as f64;
        let all = all as f64;
        let misses = (1.0 - self.hit_rate).max(10.0 * MISS_RATE_MIN);
        let only_here = misses.powf((replicas - 1.0) / replicas) - misses;
        (replicas * only_here / self.hit_rate.max(f64::EPSILON)).min(1.0) / all
    }

    /// Whether lost items come back so fast that they expire in a wave.
    pub(crate) fn has_waves(&self) -> bool {
        self.ttl_seconds.is_some_and(|ttl| self.hits() * ttl > self.items)
    }

    /// The items that are known to be evicted or to expire. Misses alone prove none, because they may store nothing.
    fn leaving(&self) -> f64 {
        let expiring = self
            .sets
            .zip(self.ttl_seconds)
            .map_or(0.0, |(sets, ttl)| sets.min(self.items / ttl));
        expiring.max(self.evictions.unwrap_or(0.0)).min(self.misses())
    }

    /// No loss outlasts the items.
    fn within_ttl(&self, seconds: f64) -> f64 {
        self.ttl_seconds.map_or(seconds, |ttl| seconds.min(ttl))
    }

    /// The most seconds until the hit rate is back, after this share of the items was lost.
    pub(crate) fn back_seconds(&self, lost: f64) -> f64 {
        let allowed = BACK * self.misses().max(MISS_RATE_MIN * self.reads);
        if lost * self.hits() <= allowed {
            return 0.0;
        }
        // A loop over all items follows a clock, and needs one round.
        self.within_ttl(self.items / ((E * allowed / lost).min(self.hits()) + self.leaving()))
    }

    /// The most extra database reads. Keys of equal popularity reach them.
    pub(crate) fn extra_reads(&self, lost: f64) -> f64 {
        let hits_per_item = self.hits() / self.leaving().max(1e-9);
        let read_again = if hits_per_item > 0.0 {
            1.0 - hits_per_item.ln_1p() / hits_per_item
        } else {
            0.0
        };
        lost * (self.items * read_again).min(self.hits() * self.within_ttl(f64::MAX))
    }

    /// The highest hit rate with this multiple of the memory. Each further hit needs an eviction less.
    pub(crate) fn best_hit_rate(&self, memory_factor: f64) -> f64 {
        let evictions = self.evictions.or(self.sets).unwrap_or(f64::INFINITY);
        (self.hits()
            + (self.hits() * (memory_factor - 1.0))
                .min(evictions)
                .min(self.misses()))
            / self.reads
    }

    /// The largest steps in which `servers` can change cold. `lost` gives the most that a step of so many loses, and
    /// `spare` is what the database can take beside its usual reads. `None` if one server is too much.
    pub(crate) fn steps(&self, servers: u64, spare: f64, lost: impl Fn(u64) -> f64) -> Option<Steps> {
        let extra = |step: u64| lost(step) * self.hits();
        if extra(servers) <= spare {
            return Some(Steps {
                servers,
                pause_seconds: 0.0,
            });
        }
        let mut step = 1;
        let mut too_large = servers;
        while too_large - step > 1 {
            let middle = step.midpoint(too_large);
            *(if extra(middle) <= STEP_SHARE * spare {
                &mut step
            } else {
                &mut too_large
            }) = middle;
        }
        // The step `n` pauses ago still causes `lost * items / (e * n * pause)` reads. All of them together cannot
        // miss more items in a pause than one step loses.
        let earlier: f64 = (1..servers.div_ceil(step).min(10))
            .map(|n| 1.0 / (E * n as f64))
            .sum();
        // The reads of a database at its very limit vary by more than what is left.
        let left = (spare - extra(step)).max(0.01 * spare).max(f64::MIN_POSITIVE);
        (extra(step) <= spare).then(|| Steps {
            servers: step,
            pause_seconds: self.within_ttl(lost(step) * self.items * earlier.min(1.0) / left),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use rand::RngExt as _;

    use super::{BACK, Dashboard};
    use crate::workload::long_run::pause;
    use crate::workload::seed::{Random, stream};

    const RATE: u32 = 200;
    const CHANGE: u32 = 300;
    /// The cache evicts an item that has rested for this long, as one with LRU does.
    const IDLE: u32 = 100;

    /// Gives the key of a read in this second, or `None` for a miss that stores nothing.
    type Reader = fn(f64, &mut Random) -> Option<f64>;

    /// What the dashboard shows before all items are lost, and the extra misses of each second after that.
    fn observe(reader: Reader) -> (Dashboard, Vec<f64>) {
        let mut random = stream(1, "site", 0);
        let mut last_read = HashMap::new();
        let mut hits = 0.0;
        let mut sets = 0.0;
        let mut items = 0;
        let mut extra = vec![0.0; IDLE as usize];
        for second in 0..CHANGE + IDLE {
            if second == CHANGE {
                items = last_read.values().filter(|last| *last + IDLE >= second).count();
            }
            for key in (0..RATE).filter_map(|_| reader(second.into(), &mut random)) {
                let last = last_read
                    .insert(key.floor().to_bits(), second)
                    .filter(|last| last + IDLE >= second);
                if (CHANGE - IDLE..CHANGE).contains(&second) {
                    *(if last.is_some() { &mut hits } else { &mut sets }) += 1.0 / f64::from(IDLE);
                } else if second >= CHANGE && last.is_some_and(|last| last < CHANGE) {
                    extra[(second - CHANGE) as usize] += 1.0;
                }
            }
        }
        let reads = f64::from(RATE);
        (
            Dashboard {
                items: items as f64,
                reads,
                hit_rate: hits / reads,
                ttl_seconds: None,
                sets: Some(sets),
                evictions: Some(sets),
                busiest: None,
            },
            extra,
        )
    }

    #[test]
    fn the_limits_hold_for_visits_decaying_content_and_misses_that_store_nothing() {
        let sites: [(&str, Reader, f64); 5] = [
            (
                "visits of ten seconds",
                |now, random| Some(20.0 * (now - 10.0 * random.random::<f64>())),
                25.0,
            ),
            (
                "news that decays",
                |now, random| Some(20.0 * (now - pause(0.02, random))),
                4.0,
            ),
            ("Zipf", |_, random| Some(50_000_f64.powf(random.random())), 4.0),
            (
                "equal keys",
                |_, random| Some(8_000.0 * random.random::<f64>()),
                5.0,
            ),
            (
                "absent rows",
                |_, random| random.random_bool(0.8).then(|| 4_000.0 * random.random::<f64>()),
                5.0,
            ),
        ];
        for (name, reader, width) in sites {
            let (site, extra) = observe(reader);
            for lost in [0.2, 1.0] {
                let back = extra
                    .iter()
                    .filter(|extra| lost * **extra > BACK * site.misses())
                    .count() as f64;
                let reads = lost * extra.iter().sum::<f64>();
                for (truth, limit) in [(back, site.back_seconds(lost)), (reads, site.extra_reads(lost))] {
                    assert!(
                        (0.97..width).contains(&(limit / truth)),
                        "{name}, {lost}: {truth} and {limit}"
                    );
                }
            }
        }
    }
}

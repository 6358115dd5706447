//! The hit rate of a pool's clients with other memory, machines or replicas. The dashboard and `hearth forecast` share it.
//!
//! The present hit rate is counted. The servers' samples of keys tell how many misses an LRU cache of another size would
//! have. A client's miss is a miss at two servers, and replicas are evicted one by one, so those misses must be converted.
//! The constants for that are fitted to simulated members with the real store. `tests/bench/full-members` checks them.

use admin_api::forecast::{Change, Layout};

use crate::admin::forecast::{Curve, Lately};
use crate::admin::reads::Reads;

/// The clients' misses for each miss of the LRU cache: if some keys are far more popular than others, and if all are
/// equally popular.
const PER_LRU_MISS: (f64, f64) = (0.65, 0.9);
/// Popularity counts as skewed if the gets per byte of reuse distance fall to this share from one stretch to the next.
const SKEWED_BELOW: f64 = 0.8;
/// More memory also keeps more second replicas, so its gain per LRU miss falls with this power of its multiple.
const FADING: f64 = -0.4;
/// A hit at the second server shows a key with one replica. A machine that stops costs this many hits for each of them.
const LOST_PER_LATER_HIT: f64 = 0.75;
/// With fewer sampled misses, they cannot be scaled to those that the clients have counted.
const SAMPLED_MIN: f64 = 100.0;

/// All misses are shares of the clients' reads.
#[derive(Debug, Clone)]
pub(super) struct Model {
    machines: usize,
    replicas: usize,
    misses: f64,
    /// The misses that enough memory would avoid.
    avoidable: f64,
    lru: Curve,
    /// The hits that go with one machine.
    lost_with_machine: f64,
}

impl Model {
    /// `servers` has the sample of each server of the pool.
    #[expect(clippy::cast_precision_loss, reason = "a few servers")]
    pub(super) fn new(replicas: usize, reads: &Reads, servers: &[&Lately]) -> Self {
        let sum = |of: &dyn Fn(&Lately) -> f64| servers.iter().map(|server| of(server)).sum::<f64>();
        let (asked, misses) = (replicas.min(2) as f64, 1.0 - reads.hit_rate());
        let (all, unavoidable) = (sum(&|one| one.all), sum(&|one| one.unavoidable));
        // Without evictions, later hits come from slow or restarted servers.
        let later_hits = match all > unavoidable {
            true => reads.later_hits / reads.gets(),
            false => 0.0,
        };
        // The samples have other keys and another period than the clients' counts.
        let scale = match sum(&|one| one.sampled) >= SAMPLED_MIN {
            true => (asked * misses + later_hits) / all,
            false => 1.0 / reads.gets(),
        };
        let factors = servers.first().into_iter().flat_map(|first| &first.of_lru.0);
        let lru = factors.map(|(factor, _)| (*factor, scale * sum(&|one| one.of_lru.at(*factor))));
        let avoidable = (misses - scale * unavoidable / asked).min(scale * (all - unavoidable) / asked);
        Self {
            machines: servers.len(),
            replicas,
            misses,
            avoidable: avoidable.clamp(0.0, misses),
            lru: Curve(lru.collect()),
            lost_with_machine: match replicas {
                1 => reads.hit_rate() * reads.busiest(),
                _ => LOST_PER_LATER_HIT * later_hits / (replicas - 1) as f64,
            },
        }
    }

    /// The clients' misses for each LRU miss around the multiples `[from, middle, to]` of the memory.
    fn per_lru_miss(&self, [from, middle, to]: [f64; 3]) -> f64 {
        let density = |from: f64, to: f64| (self.lru.at(from) - self.lru.at(to)) / (to - from);
        let kept = density(middle, to) / density(from, middle).max(f64::EPSILON);
        let evenness = ((kept - SKEWED_BELOW) / (1.0 - SKEWED_BELOW)).clamp(0.0, 1.0);
        PER_LRU_MISS.0 + (PER_LRU_MISS.1 - PER_LRU_MISS.0) * evenness
    }

    /// The hit rate with this multiple of the memory.
    pub(super) fn with_memory(&self, factor: f64) -> f64 {
        let (today, then) = (self.lru.at(1.0), self.lru.at(factor));
        // The store may evict items that an LRU cache would keep, or keep most of them.
        let is_like_lru = today > self.avoidable / 2.0 && self.avoidable > today / 4.0;
        let avoidable = if factor < 1.0 {
            let per_lru_miss = match self.replicas {
                1 if is_like_lru => (self.avoidable / today).clamp(PER_LRU_MISS.0, 1.0),
                _ => self.per_lru_miss([0.25, 0.5, 1.0]),
            };
            self.avoidable + per_lru_miss * (then - today)
        } else if today <= self.avoidable / 2.0 {
            self.avoidable / (factor * factor)
        } else if self.replicas == 1 || !is_like_lru {
            self.avoidable * then / today
        } else {
            let gained = self.per_lru_miss([0.5, 1.0, 1.5]) * factor.powf(FADING) * (today - then);
            (self.avoidable - gained).clamp(0.0, self.avoidable * then / today)
        };
        (1.0 - self.misses + self.avoidable - avoidable).clamp(0.0, 1.0)
    }

    /// `None` if the pool cannot change in this way.
    #[expect(clippy::cast_precision_loss, reason = "a few servers")]
    pub(super) fn after(&self, change: Change) -> Option<f64> {
        let Layout {
            machines,
            memory,
            replicas,
            ..
        } = change.layout(self.machines, self.replicas)?;
        if change == Change::MachineDown {
            return Some((1.0 - self.misses - self.lost_with_machine).max(0.0));
        }
        // Keep-alives let a key that is in use keep all its replicas, also on full servers.
        let factor = (machines * self.replicas) as f64 / (self.machines * replicas) as f64;
        Some(self.with_memory(memory * factor))
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Curve, Lately, Model, Reads};

    /// Three servers with two replicas, whose clients read 1,000 keys a second.
    fn model([misses, later_hits, unavoidable]: [f64; 3], lru: [f64; 5]) -> Model {
        let reads = Reads {
            hits: 1e3 - misses,
            misses,
            later_hits,
            ..Reads::default()
        };
        let server = Lately {
            sampled: 1e3,
            all: (2.0 * misses + later_hits) / 3.0,
            unavoidable: 2.0 * unavoidable / 3.0,
            of_lru: Curve(Vec::from_iter(
                [0.25, 0.5, 1.0, 1.5, 2.0]
                    .into_iter()
                    .zip(lru.map(|all| all / 3.0)),
            )),
        };
        Model::new(2, &reads, &[&server; 3])
    }

    #[test]
    fn each_row_is_within_three_points_of_simulated_members() {
        let uniform = model([407.0, 105.0, 0.0], [1377.0, 1214.0, 871.0, 481.0, 52.0]);
        let zipf = model([303.0, 34.0, 22.0], [922.0, 805.0, 661.0, 551.0, 454.0]);
        for (model, simulated) in [
            (uniform, [0.599, 0.535, 0.389, 0.825, 0.298, 1.0, 0.973, 0.373]),
            (zipf, [0.699, 0.672, 0.639, 0.744, 0.607, 0.803, 0.777, 0.633]),
        ] {
            for (change, simulated) in Change::ALL.into_iter().zip(simulated) {
                let said = model.after(change).unwrap();
                assert!(
                    (said - simulated).abs() < 0.03,
                    "{change:?}: {said}, not {simulated}"
                );
            }
        }
    }

    #[test]
    fn a_miss_at_both_replicas_counts_once_and_new_keys_miss_in_any_layout() {
        let roomy = model([100.0, 0.0, 100.0], [0.0; 5]);
        for change in Change::ALL {
            assert!((roomy.after(change).unwrap() - 0.9).abs() < 1e-9, "{change:?}");
        }
    }
}

//! TTL jitter: how the node computes the expiry of an item from the exptime of a request. Callers pass the random number
//! and the time.

use protocol::{Expiry, Exptime, UnixSeconds};

/// The direction in which jitter changes a TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JitterMode {
    /// Jitter makes a TTL shorter or longer with equal probability.
    Symmetric,
    /// Jitter only shortens a TTL, so no item lives longer than the client requested.
    #[default]
    Early,
}

/// How TTLs change at random, so that items that were stored together do not expire together.
///
/// Only relative exptimes change (1 second to 30 days). Zero (never), negative numbers (immediately) and Unix times stay
/// as the client sent them. TTLs that are too short for a change of one second also stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Jitter {
    /// The largest change of a TTL, in thousandths of that TTL (at most 1000).
    pub permille: u32,
    /// Whether jitter may also lengthen a TTL or only shorten it.
    pub mode: JitterMode,
}

impl Jitter {
    /// Jitter that leaves every TTL unchanged.
    pub const NONE: Self = Self {
        permille: 0,
        mode: JitterMode::Symmetric,
    };

    /// Applies jitter to `exptime` and returns the item's expiry as of `now`. `draw` is a uniformly random
    /// number for this request.
    #[inline]
    #[must_use]
    pub fn expiry(self, exptime: Exptime, now: UnixSeconds, draw: u32) -> Expiry {
        self.apply(exptime, draw).expiry(now)
    }

    /// Applies jitter to an exptime. The random number `draw` picks uniformly among the whole seconds of the
    /// jitter range, both ends included.
    #[inline]
    #[must_use]
    pub fn apply(self, exptime: Exptime, draw: u32) -> Exptime {
        let ttl = exptime.0;
        if self.permille == 0 || !(1..=Exptime::RELATIVE_MAX).contains(&ttl) {
            return exptime;
        }
        let reach = ttl * i64::from(self.permille.min(1000)) / 1000;
        if reach == 0 {
            return exptime;
        }
        let choices = match self.mode {
            JitterMode::Symmetric => 2 * reach + 1,
            JitterMode::Early => reach + 1,
        };
        // Map 32 random bits onto the possible TTLs without a division. The bias is below `choices / 2^32`.
        let pick = (i64::from(draw) * choices) >> 32;
        // Keep the TTL at one second or more, and below the range where an exptime means a Unix time.
        Exptime((ttl - reach + pick).clamp(1, Exptime::RELATIVE_MAX))
    }

    /// Moves a Unix time closer to `now`. The client has named a deadline, so the mode does not matter.
    pub(crate) fn advance(self, unix_time: Exptime, now: UnixSeconds, draw: u32) -> Exptime {
        // The limit of 68 years keeps the products below within 64 bits.
        let left = unix_time
            .0
            .saturating_sub_unsigned(now.0)
            .clamp(0, i32::MAX.into());
        let reach = left * i64::from(self.permille.min(1000)) / 1000;
        Exptime(unix_time.0 - ((i64::from(draw) * (reach + 1)) >> 32))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, RngExt as _, SeedableRng as _};

    use super::*;

    const DRAWS: usize = 50_000;

    /// The Kolmogorov-Smirnov statistic: the largest distance between the distribution of `ttls` and a
    /// uniform one over `first..=last`.
    fn distance_from_uniform(ttls: &[i64], first: i64, last: i64) -> f64 {
        let mut sorted = ttls.to_vec();
        sorted.sort_unstable();
        assert!(
            sorted[0] >= first && sorted[sorted.len() - 1] <= last,
            "within reach"
        );
        let count = |n: usize| f64::from(u32::try_from(n).unwrap());
        let seconds = f64::from(i32::try_from(last - first + 1).unwrap());
        (first..=last)
            .map(|ttl| {
                let seen = count(sorted.partition_point(|&other| other <= ttl)) / count(sorted.len());
                let wanted = f64::from(i32::try_from(ttl - first + 1).unwrap()) / seconds;
                (seen - wanted).abs()
            })
            .fold(0.0, f64::max)
    }

    /// The critical value that a uniform distribution exceeds with probability 0.001.
    fn bound(draws: usize) -> f64 {
        1.95 / f64::from(u32::try_from(draws).unwrap()).sqrt()
    }

    fn drawn(jitter: Jitter, ttl: i64, seed: u64) -> Vec<i64> {
        let mut rng = SmallRng::seed_from_u64(seed);
        (0..DRAWS)
            .map(|_| jitter.apply(Exptime(ttl), rng.next_u32()).0)
            .collect()
    }

    #[test]
    fn jittered_ttls_are_uniform_over_the_whole_range() {
        for (seed, ttl) in (0..).zip([20, 60, 300, 3600, 86_400, 1_000_000]) {
            for (permille, mode) in [
                (100, JitterMode::Symmetric),
                (100, JitterMode::Early),
                (500, JitterMode::Symmetric),
            ] {
                let reach = ttl * i64::from(permille) / 1000;
                let last = if mode == JitterMode::Early {
                    ttl
                } else {
                    ttl + reach
                };
                let ttls = drawn(Jitter { permille, mode }, ttl, seed);
                let distance = distance_from_uniform(&ttls, ttl - reach, last);
                assert!(
                    distance < bound(DRAWS),
                    "{ttl} s by {permille} permille, {mode:?}: {distance}"
                );
            }
        }
    }

    #[test]
    fn the_uniformity_check_rejects_a_skewed_distribution() {
        let jitter = Jitter {
            permille: 100,
            mode: JitterMode::Symmetric,
        };
        // The mean of two random TTLs has the same range, but clusters in the middle.
        let (one, two) = (drawn(jitter, 3600, 1), drawn(jitter, 3600, 2));
        let middling: Vec<i64> = one.iter().zip(&two).map(|(one, two)| (one + two) / 2).collect();
        assert!(distance_from_uniform(&middling, 3240, 3960) > 10.0 * bound(DRAWS));
        // The check must also reject TTLs that never reach the top 5 % of the range.
        let tilted: Vec<i64> = one.iter().map(|ttl| ttl - (ttl - 3240) / 20).collect();
        assert!(distance_from_uniform(&tilted, 3240, 3960) > bound(DRAWS));
    }

    /// Returns the peak misses per second. `keys` keys are stored at once with this TTL. Each is read at
    /// random times, `rate` times per second, and the first read after its expiry is a miss.
    fn herd(jitter: Jitter, keys: u32, ttl: i64, rate: f64) -> f64 {
        let mut rng = SmallRng::seed_from_u64(u64::from(jitter.permille));
        let mut misses = vec![0_u32; 1000];
        for _key in 0..keys {
            let expiry = u32::try_from(jitter.apply(Exptime(ttl), rng.next_u32()).0).unwrap();
            let asked = f64::from(expiry) - (1.0 - rng.random::<f64>()).ln() / rate;
            if let Some(second) = misses
                .iter_mut()
                .zip(1..)
                .find(|(_, end)| asked < f64::from(*end))
            {
                *second.0 += 1;
            }
        }
        f64::from(misses.into_iter().max().unwrap_or(0))
    }

    #[test]
    fn jitter_lowers_the_peak_miss_rate_as_theory_predicts() {
        let keys = 200_000;
        let ttl = 60;
        let rate = 0.5_f64;
        let n = f64::from(keys);
        for permille in [0, 50, 100, 200] {
            let jitter = Jitter {
                permille,
                mode: JitterMode::Symmetric,
            };
            // With N keys, each read at rate r, the peak miss rate is N/W (1 - exp(-rW)) if expiries spread
            // over W seconds. Without jitter it is N (1 - exp(-r)).
            let width = 2.0 * f64::from(permille) / 1000.0 * 60.0;
            let theory = if permille == 0 {
                n * (1.0 - (-rate).exp())
            } else {
                n / width * (1.0 - (-rate * width).exp())
            };
            let peak = herd(jitter, keys, ttl, rate);
            assert!(
                (peak - theory).abs() < 0.15 * theory,
                "{permille} permille: {peak} misses a second, not {theory}"
            );
        }
    }
}

//! Invents a workload that has the figures of a dashboard, for an example run.

use super::long_run::{Life, NEVER, Rates, Traffic, solve};
use super::popularity::Popularity;

/// The exponent of the Zipf distribution. It is common among Twitter's clusters (Yang, Yue and Rashmi, OSDI 2020).
pub(crate) const ALPHA: f64 = 0.9;
/// A workload has at most this many keys for each item, and this many in all. Further misses are of new keys.
const KEYS_MAX: (f64, f64) = (8.0, 1e9);
/// The most sets for each read. Items that they do not explain are never read.
const SETS_MAX: f64 = 0.5;
/// With at least this share of the items that the misses store, the others were deleted, and not evicted.
const DELETED: f64 = 0.75;
/// A workload with fewer misses has no end to its recovery.
const MISS_RATE_MIN: f64 = 1e-4;

/// What a dashboard shows of a cache.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Numbers {
    pub(crate) items: f64,
    /// The keys that are read in a second.
    pub(crate) reads: f64,
    pub(crate) miss_rate: f64,
    /// The mean seconds for which an item lives, if it expires.
    pub(crate) life: Option<f64>,
    /// Whether the servers evict, if that is known.
    pub(crate) is_full: Option<bool>,
}

/// Why the cache holds another number of items than its misses store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Sets,
    Deletes,
    Evictions,
}

/// A workload with the given numbers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fit {
    numbers: Numbers,
    pub(crate) cause: Cause,

    pub(crate) keys: u64,
    /// The share of the reads whose key never comes again.
    pub(crate) lone: f64,
    /// The sets or deletes for each read.
    pub(crate) writes: f64,
}

impl Numbers {
    /// The items that the misses store within one life. `None` if items do not expire.
    pub(crate) fn stored_by_misses(&self) -> Option<f64> {
        Some(self.reads * self.miss_rate.max(MISS_RATE_MIN) * self.life?)
    }

    fn cause(&self) -> Cause {
        let stored = self.stored_by_misses().unwrap_or(f64::INFINITY);
        let is_full = self
            .is_full
            .unwrap_or(self.items < DELETED * stored && self.miss_rate > MISS_RATE_MIN);
        match () {
            () if self.items >= stored => Cause::Sets,
            () if is_full => Cause::Evictions,
            () => Cause::Deletes,
        }
    }

    /// The workload that a run gets. Its servers are calculated to miss this share of the reads.
    pub(crate) fn fit(&self, miss_rate: f64) -> Fit {
        Fit::new(Self { miss_rate, ..*self }, self.cause())
    }
}

impl Fit {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "at most a billion"
    )]
    fn new(numbers: Numbers, cause: Cause) -> Self {
        let misses = numbers.miss_rate.clamp(MISS_RATE_MIN, 1.0);
        let keys_max = (KEYS_MAX.0 * numbers.items).min(KEYS_MAX.1);
        let plain = Self {
            numbers,
            cause,
            keys: keys_max as u64,
            lone: 0.0,
            writes: 0.0,
        };
        // The deletes for each read with which they cause all other misses.
        let deletes_max = misses / (1.0 - misses).max(0.01);
        if cause == Cause::Deletes && numbers.life.is_none() {
            let keys = (numbers.items * (1.0 + deletes_max)).min(KEYS_MAX.1) as u64;
            return Self {
                keys,
                writes: deletes_max,
                ..plain
            };
        }
        // More keys miss more often. If the most keys do not miss often enough, new keys make up for it.
        let with_misses = |writes: f64| {
            let most = Self { writes, ..plain };
            let is_enough = |fit: Self| fit.miss_rate() >= misses;
            match is_enough(most) {
                true => Self {
                    keys: solve(1.0, keys_max, |keys| {
                        is_enough(Self {
                            keys: keys as u64,
                            ..most
                        })
                    }) as u64,
                    ..most
                },
                false => Self {
                    lone: solve(1e-6, 1.0, |lone| is_enough(Self { lone, ..most })),
                    ..most
                },
            }
        };
        with_misses(match cause {
            Cause::Evictions => 0.0,
            Cause::Sets => solve(1e-4, SETS_MAX, |sets| with_misses(sets).items() >= numbers.items),
            // Near that most, a few more deletes leave far fewer items. So this looks for the distance from it.
            Cause::Deletes => {
                let deletes = |distance: f64| deletes_max * (1.0 - distance);
                deletes(solve(1e-9, 1.0, |distance| {
                    with_misses(deletes(distance)).items() >= numbers.items
                }))
            }
        })
    }

    fn traffic(&self) -> Traffic {
        let Numbers { reads, life, .. } = self.numbers;
        let writes = |cause| f64::from(self.cause == cause) * self.writes * reads;
        let rates = Rates {
            reads,
            sets: writes(Cause::Sets),
            deletes: writes(Cause::Deletes),
        };
        let popularity = Popularity::zipf(self.keys, ALPHA, 0).expect("the exponent is positive");
        let mut traffic = Traffic::new(&popularity.bands(), rates, self.lone, 1);
        traffic.lives = vec![Life {
            seconds: life.unwrap_or(NEVER),
            share: 1.0,
        }];
        traffic
    }

    fn idle_limit(&self, traffic: &Traffic) -> f64 {
        match self.cause {
            Cause::Evictions => traffic.idle_limit(self.numbers.items),
            Cause::Sets | Cause::Deletes => NEVER,
        }
    }

    fn miss_rate(&self) -> f64 {
        let traffic = self.traffic();
        traffic.miss_rate(self.idle_limit(&traffic))
    }

    /// The items of the workload. With many sets, the cache has further ones that nobody reads.
    pub(crate) fn items(&self) -> f64 {
        match (self.cause, self.numbers.life) {
            (Cause::Evictions, _) | (_, None) => self.numbers.items,
            _ => self.traffic().items(NEVER),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, Numbers};

    const SITE: Numbers = Numbers {
        items: 3.5e6,
        reads: 20_000.0,
        miss_rate: 0.05,
        life: Some(3_420.0),
        is_full: None,
    };

    #[test]
    fn any_possible_numbers_get_a_workload_with_their_hit_rate_and_their_items() {
        for (numbers, cause) in [
            (SITE, Cause::Sets),
            (Numbers { items: 3e6, ..SITE }, Cause::Deletes),
            (Numbers { items: 1e5, ..SITE }, Cause::Evictions),
            (
                Numbers {
                    items: 1e5,
                    is_full: Some(false),
                    ..SITE
                },
                Cause::Deletes,
            ),
            (Numbers { life: None, ..SITE }, Cause::Evictions),
            (
                Numbers {
                    life: None,
                    is_full: Some(false),
                    ..SITE
                },
                Cause::Deletes,
            ),
            (
                Numbers {
                    life: None,
                    miss_rate: 0.7,
                    ..SITE
                },
                Cause::Evictions,
            ),
            (
                Numbers {
                    life: None,
                    miss_rate: 0.0,
                    ..SITE
                },
                Cause::Deletes,
            ),
            (
                Numbers {
                    life: None,
                    items: 1e9,
                    ..SITE
                },
                Cause::Evictions,
            ),
        ] {
            let fit = numbers.fit(numbers.miss_rate);
            assert_eq!(fit.cause, cause, "{fit:?}");
            assert!((fit.miss_rate() - numbers.miss_rate).abs() < 0.001, "{fit:?}");
            assert!((fit.items() / numbers.items - 1.0).abs() < 0.01, "{fit:?}");
        }
    }

    #[test]
    fn items_that_sets_of_read_keys_cannot_explain_are_never_read() {
        let fit = Numbers { items: 1e8, ..SITE }.fit(0.05);
        assert!(
            fit.items() < 1e7 && (fit.miss_rate() - 0.05).abs() < 0.001,
            "{fit:?}"
        );
    }
}

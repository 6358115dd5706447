//! Finds a workload that has the figures of a dashboard, and calculates how it recovers from a cold change.
//!
//! The figures do not say how popular the keys are. So several shapes of popularity are fitted, and what depends on
//! the shape is a range.

use std::ops::RangeInclusive;

use super::long_run::{BACK, Life, NEVER, Rates, Traffic, solve};
use super::popularity::Popularity;

/// The exponent of the Zipf distribution that a run gets, and those of a range. Most of Twitter's clusters lie
/// between these (Yang, Yue and Rashmi, OSDI 2020), or recover faster.
pub(crate) const ALPHA: f64 = 0.9;
const ALPHAS: [f64; 3] = [0.6, ALPHA, 1.2];
/// The shares of the misses that ask for a key which never comes again.
const LONE_PARTS: [f64; 2] = [0.0, 0.5];
/// A workload has at most this many keys for each item, and this many in all. Further misses are of new keys.
const KEYS_MAX: (f64, f64) = (8.0, 1e9);
/// The most sets for each read. Items that they do not explain are never read.
const SETS_MAX: f64 = 0.5;
/// With at least this share of the items that the misses store, the others were deleted, and not evicted.
const DELETED: f64 = 0.75;
/// Servers are full if the items take this share of their memory.
pub(crate) const FULL: f64 = 0.75;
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
    /// The items for which the servers have room, if that is known.
    pub(crate) room: Option<f64>,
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
    alpha: f64,
    pub(crate) keys: u64,
    /// The share of the reads whose key never comes again.
    pub(crate) lone: f64,
    /// The sets or deletes for each read.
    pub(crate) writes: f64,
}

/// What follows a cold change, for all shapes of popularity.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outlook {
    /// The seconds until the hit rate is back, and the extra misses until then.
    Back {
        seconds: RangeInclusive<f64>,
        extra_misses: RangeInclusive<f64>,
    },
    /// The servers lack memory, and the hit rate stays at this level.
    Lower { hit_rate: RangeInclusive<f64> },
}

impl Numbers {
    /// The items that the misses store within one life. `None` if items do not expire.
    pub(crate) fn stored_by_misses(&self) -> Option<f64> {
        Some(self.reads * self.miss_rate.max(MISS_RATE_MIN) * self.life?)
    }

    fn cause(&self) -> Cause {
        let stored = self.stored_by_misses().unwrap_or(f64::INFINITY);
        let is_full = match self.room {
            Some(room) => self.items >= FULL * room,
            None => self.items < DELETED * stored && self.miss_rate > MISS_RATE_MIN,
        };
        match () {
            () if self.items >= stored => Cause::Sets,
            () if is_full => Cause::Evictions,
            () => Cause::Deletes,
        }
    }

    /// The workload that a run gets. Its servers are calculated to miss this share of the reads.
    pub(crate) fn fit(&self, miss_rate: f64) -> Fit {
        Fit::new(Self { miss_rate, ..*self }, self.cause(), ALPHA, 0.0)
    }

    /// What follows if this share of the items is lost, and the servers get this multiple of their memory.
    pub(crate) fn outlook(&self, lost: f64, memory_factor: f64) -> Outlook {
        let shapes = ALPHAS
            .into_iter()
            .flat_map(|alpha| LONE_PARTS.map(|lone| (alpha, lone)));
        let fits = shapes.map(|(alpha, lone)| Fit::new(*self, self.cause(), alpha, lone));
        let courses: Vec<[f64; 3]> = fits.map(|fit| fit.after(lost, memory_factor)).collect();
        let range = |place: usize| {
            let figures = courses.iter().map(|course| course[place]);
            figures.clone().fold(f64::INFINITY, f64::min)..=figures.fold(0.0, f64::max)
        };
        match *range(0).end() < NEVER {
            true => Outlook::Back {
                seconds: range(0),
                extra_misses: range(1),
            },
            false => Outlook::Lower { hit_rate: range(2) },
        }
    }
}

impl Fit {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "at most a billion"
    )]
    fn new(numbers: Numbers, cause: Cause, alpha: f64, lone_part: f64) -> Self {
        let misses = numbers.miss_rate.clamp(MISS_RATE_MIN, 1.0);
        let keys_max = (KEYS_MAX.0 * numbers.items).min(KEYS_MAX.1);
        let plain = Self {
            numbers,
            cause,
            alpha,
            keys: keys_max as u64,
            lone: lone_part * misses,
            writes: 0.0,
        };
        // The deletes for each read with which they cause all other misses.
        let deletes_max = (misses - plain.lone) / (1.0 - misses).max(0.01) * (1.0 - plain.lone);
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
        let popularity = Popularity::zipf(self.keys, self.alpha, 0).expect("the exponents are positive");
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

    /// The seconds until the hit rate is back, the extra misses until then, and the hit rate in the end.
    fn after(&self, lost: f64, memory_factor: f64) -> [f64; 3] {
        const STEPS: u32 = 200;
        let traffic = self.traffic();
        let before = self.idle_limit(&traffic);
        let after = match (self.cause, self.numbers.room) {
            (Cause::Evictions, _) => traffic.idle_limit(self.numbers.items * memory_factor),
            (_, Some(room)) if room * memory_factor < self.items() => {
                traffic.idle_limit(room * memory_factor)
            }
            _ => NEVER,
        };
        let (usual, last) = (traffic.miss_rate(before), traffic.miss_rate(after));
        // The lost keys start from nothing. The others gain as new memory fills.
        let misses = |seconds: f64| {
            let kept = traffic.miss_rate(after.min(before + seconds));
            lost * traffic.cold_miss_rate(seconds).max(last) + (1.0 - lost) * kept
        };
        let back = solve(1e-3, NEVER, |seconds| misses(seconds) <= (1.0 + BACK) * usual);
        // The steps grow with the time, as the misses change fastest at first.
        let time = |step: f64| back * (step / f64::from(STEPS)).powi(3);
        let of_step = |step: f64| (misses(time(step + 0.5)) - usual) * (time(step + 1.0) - time(step));
        let extra: f64 = (0..STEPS).map(f64::from).map(of_step).sum();
        [back, extra.max(0.0) * self.numbers.reads, 1.0 - last]
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, Numbers, Outlook};

    const SITE: Numbers = Numbers {
        items: 3.5e6,
        reads: 20_000.0,
        miss_rate: 0.05,
        life: Some(3_420.0),
        room: None,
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
                    room: Some(1e6),
                    ..SITE
                },
                Cause::Deletes,
            ),
            (Numbers { life: None, ..SITE }, Cause::Evictions),
            (
                Numbers {
                    life: None,
                    room: Some(1e7),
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

    /// Five million keys with Zipf 0.9 have these numbers, and are back 14 minutes after losing a fifth.
    #[test]
    fn the_range_has_the_recovery_of_a_known_site() {
        let site = Numbers {
            items: 3.8e6,
            miss_rate: 0.0555,
            ..SITE
        };
        let Outlook::Back { seconds, .. } = site.outlook(0.2, 1.25) else {
            panic!("a site with room recovers");
        };
        assert!(
            seconds.contains(&840.0) && *seconds.end() < 3_420.0,
            "{seconds:?}"
        );
    }

    #[test]
    fn fewer_full_servers_hit_less_for_good() {
        let Outlook::Lower { hit_rate } = (Numbers { life: None, ..SITE }).outlook(0.5, 0.5) else {
            panic!("half of the memory is gone");
        };
        assert!(*hit_rate.end() < 0.95 && *hit_rate.start() > 0.5, "{hit_rate:?}");
    }
}

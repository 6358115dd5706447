//! Analyzes the windows after an event: lowest hit rate, recovery time, extra misses and final hit rate.
//!
//! Recovery is defined by misses, because they are the database's load. A hit rate at 95 % of a 99 % baseline
//! is about six times the misses.

use super::outcome::{After, Recovery, ratio};
use crate::workload::long_run::BACK;

/// The allowance for random noise, in standard deviations.
const CHANCE: f64 = 2.0;
/// Number of consecutive recovered windows required.
const HOLD: usize = 3;
/// Together, the windows from there on must be recovered for this many usual misses, so that no lucky ones decide.
const HOLD_MISSES: f64 = 2_000.0;
/// The fraction of the baseline hit rate that must be reached for `recovery_95`.
const NEARLY: f64 = 0.95;
/// Minimum number of windows needed to judge a hit rate as steady.
const LEVEL_WINDOWS_MIN: usize = 3;

/// The hits and misses of one window. `gets` and `seconds` give the window's end, counted from the event.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct Point {
    pub hits: u64,
    pub misses: u64,
    pub gets: u64,
    pub seconds: f64,
}

impl Point {
    fn hit_rate(&self) -> Option<f64> {
        ratio(self.hits, self.hits + self.misses)
    }

    /// The misses that this window would have at the baseline hit rate.
    fn expected(&self, baseline: f64) -> f64 {
        (1.0 - baseline) * (self.hits + self.misses) as f64
    }
}

/// The hits and misses of several windows.
fn together(points: &[Point]) -> Point {
    Point {
        hits: points.iter().map(|point| point.hits).sum(),
        misses: points.iter().map(|point| point.misses).sum(),
        ..Point::default()
    }
}

/// Compares the windows after an event with the baseline hit rate.
///
/// Near the end of the series, fewer than `HOLD` recovered windows suffice. Recovery cannot happen before
/// `felt_after_seconds`, because the hit rate may not have fallen yet.
#[must_use]
pub(crate) fn after(points: &[Point], baseline: Option<f64>, felt_after_seconds: f64) -> After {
    let end = &points[points.len() - points.len() / 3..];
    let level = is_steady(end);
    let baseline = match baseline {
        Some(baseline) if !points.is_empty() => baseline,
        _ => {
            return After {
                level,
                ..After::default()
            };
        }
    };
    let back = |point: &Point| {
        let expected = point.expected(baseline);
        point.misses as f64 <= (1.0 + BACK) * expected + CHANCE * (expected + 1.0).sqrt()
    };
    let nearly = |point: &Point| point.hit_rate().is_none_or(|rate| rate >= NEARLY * baseline);
    let enough = |from: &[Point]| {
        let mut usual = 0.0;
        let needed = from.iter().take_while(|point| {
            usual += point.expected(baseline);
            usual < HOLD_MISSES
        });
        together(&from[..from.len().min(needed.count() + 1)])
    };
    let holds_from = |is_back: &dyn Fn(&Point) -> bool| {
        (0..points.len())
            .filter(|at| points[*at].seconds > felt_after_seconds)
            .find(|at| points[*at..].iter().take(HOLD).all(is_back) && is_back(&enough(&points[*at..])))
    };
    let recovery = |first: Option<usize>| {
        first.map_or(Recovery::Never, |at| Recovery::After {
            seconds: points[at].seconds,
            gets: points[at].gets,
        })
    };
    // The noise of a single window can hide a lasting loss that many windows show together.
    let stays_lower = level.is_some() && !back(&together(end));
    let first = if stays_lower { None } else { holds_from(&back) };
    let until = &points[..first.map_or(points.len(), |at| at + 1)];
    let excess = until
        .iter()
        .map(|point| point.misses as f64 - point.expected(baseline));
    // If no window exceeds the noise allowance, the hit rate did not fall and the excess is noise.
    let fell = stays_lower || until.iter().any(|point| !back(point));
    let excess = excess.sum::<f64>().max(0.0);
    After {
        // A lucky first window must not make the lowest hit rate higher than the mean.
        minimum: until
            .iter()
            .chain([&together(points)])
            .filter_map(Point::hit_rate)
            .reduce(f64::min),
        recovery: recovery(first),
        recovery_95: recovery(holds_from(&nearly)),
        excess_misses: Some(excess),
        fell,
        extra_reads: Some(if fell { excess } else { 0.0 }),
        extra_reads_within: if fell { recovery(first) } else { Recovery::Unknown },
        level,
        ..After::default()
    }
}

/// Extra database reads count as finished once this fraction of them has occurred, because a few keys are
/// only read again hours later.
const MOST: f64 = 0.9;
/// If the hit rate did not recover, extra database reads count as never ending when 90 % of them take more than
/// this fraction of the gets until the next event.
const STOPPED: f64 = 0.85;

/// Replaces the estimated number of extra database reads with the exact count, unless the estimate is higher.
/// `caused` contains only the misses that server changes caused.
#[must_use]
pub(crate) fn with_caused(mut after: After, caused: &[Point]) -> After {
    let all = caused.iter().map(|point| point.misses).sum::<u64>() as f64;
    if all == 0.0 || after.extra_reads.is_some_and(|estimate| estimate > all) {
        return after;
    }
    let mut so_far = 0.0;
    let most = caused.iter().find(|point| {
        so_far += point.misses as f64;
        so_far >= MOST * all
    });
    let end = caused.last().map_or(0, |point| point.gets);
    after.extra_reads = Some(all);
    after.extra_reads_within = match most {
        Some(point) if after.recovery != Recovery::Never || point.gets as f64 <= STOPPED * end as f64 => {
            Recovery::After {
                seconds: point.seconds,
                gets: point.gets,
            }
        }
        _ => Recovery::Never,
    };
    after
}

/// Maximum drift of a steady hit rate from the first to the last window: half a percentage point.
const STEADY_DRIFT: f64 = 0.005;

/// Returns the mean hit rate if it is steady: a fitted line drifts by at most half a point plus two standard
/// errors. Returns `None` otherwise, or with fewer than three windows.
#[must_use]
pub(crate) fn is_steady(points: &[Point]) -> Option<f64> {
    let rates: Vec<f64> = points.iter().filter_map(Point::hit_rate).collect();
    if rates.len() < LEVEL_WINDOWS_MIN {
        return None;
    }
    let (hits, misses) = points
        .iter()
        .fold((0, 0), |sum, point| (sum.0 + point.hits, sum.1 + point.misses));
    let n = rates.len() as f64;
    let level = ratio(hits, hits + misses)?;
    let middle = (n - 1.0) / 2.0;
    let spread = n * (n * n - 1.0) / 12.0;
    let slope = rates
        .iter()
        .zip(0_u32..)
        .map(|(rate, at)| (f64::from(at) - middle) * rate)
        .sum::<f64>()
        / spread;
    // The slope's standard error, from the binomial variance of each window.
    let variance = level * (1.0 - level) / ((hits + misses) as f64 / n);
    let error = (variance / spread).sqrt();
    ((slope.abs() - CHANCE * error) * (n - 1.0) <= STEADY_DRIFT).then_some(level)
}

/// A hit rate that stands still must be known to this share of the rarer of hits and misses, within these bounds.
const STILL: f64 = 0.06;
const STILL_BOUNDS: (f64, f64) = (0.002, STEADY_DRIFT);

/// Whether the hit rate of a phase has stopped changing. A cache fills ever more slowly, so a few seconds show no
/// drift. This compares the second half of the whole phase with the quarter before it, once both have enough reads.
pub(crate) fn stands_still(points: &[Point]) -> bool {
    let quarter = points.len() / 4;
    let half = points.len() / 2;
    let [earlier, later] = [&points[quarter..half], &points[half..]].map(together);
    let (Some(before), Some(now)) = (earlier.hit_rate(), later.hit_rate()) else {
        return false;
    };
    let [earlier, later] = [earlier, later].map(|part| (part.hits + part.misses) as f64);
    let rare = now.min(1.0 - now).max(1.0 / later);
    let error = (rare * (1.0 - rare) * (1.0 / earlier + 1.0 / later)).sqrt();
    (now - before).abs() <= error && error <= (STILL * rare).clamp(STILL_BOUNDS.0, STILL_BOUNDS.1)
}

#[cfg(test)]
mod tests {
    use super::{Point, after, is_steady, stands_still, with_caused};
    use crate::measure::outcome::{After, Recovery};

    /// Builds one-second windows of 1,000 gets each, with the given miss counts.
    fn points(misses: &[u64]) -> Vec<Point> {
        (1..)
            .zip(misses)
            .map(|(n, misses)| Point {
                hits: 1000 - misses,
                misses: *misses,
                gets: n * 1000,
                seconds: n as f64,
            })
            .collect()
    }

    fn back_after(seconds: u32) -> Recovery {
        Recovery::After {
            seconds: f64::from(seconds),
            gets: u64::from(seconds) * 1000,
        }
    }

    #[test]
    fn recovery_is_judged_by_misses_not_by_hit_rate() {
        // Reaching 95 % of a 99 % hit rate would still allow 60 misses, six times the baseline.
        for (misses, expected) in [
            (&[300, 60, 40, 20, 14, 9, 11][..], back_after(5)),
            (&[300, 12, 60, 12, 12, 12][..], back_after(4)),
            (&[300, 60, 60, 60][..], Recovery::Never),
            (&[10, 9, 12][..], back_after(1)),
            (&[][..], Recovery::Unknown),
        ] {
            assert_eq!(
                after(&points(misses), Some(0.99), 0.0).recovery,
                expected,
                "{misses:?}"
            );
        }
        assert_eq!(after(&points(&[1, 2, 3]), None, 0.0).recovery, Recovery::Unknown);
    }

    #[test]
    fn excess_misses_end_at_recovery_and_the_final_level_is_reported() {
        let told = after(
            &points(&[400, 300, 210, 200, 190, 205, 200, 195, 200]),
            Some(0.8),
            0.0,
        );
        assert_eq!((told.minimum, told.recovery), (Some(0.6), back_after(3)));
        assert!((told.excess_misses.unwrap() - 310.0).abs() < 1e-6, "{told:?}");
        // The hit rate drops permanently, so there is a new steady level but no recovery.
        let shrunk = after(
            &points(&[500, 440, 420, 425, 415, 422, 419, 421, 420]),
            Some(0.8),
            0.0,
        );
        assert_eq!(shrunk.recovery, Recovery::Never);
        assert!((shrunk.level.unwrap() - 0.58).abs() < 0.001, "{shrunk:?}");
    }

    #[test]
    fn extra_reads_are_those_that_the_servers_caused_or_else_those_above_the_usual_number() {
        let extra = |after: &After| (after.extra_reads.map(f64::round), after.extra_reads_within);
        // When keys expire, no miss is caused by a server change, so the estimate is kept.
        let expired = after(&points(&[400, 300, 210, 200, 190]), Some(0.8), 0.0);
        assert_eq!(
            extra(&with_caused(expired, &points(&[0, 0]))),
            (Some(310.0), back_after(3))
        );
        // The exact count includes misses that occur after the hit rate has recovered.
        let moved = with_caused(expired, &points(&[250, 200, 46, 4, 0]));
        assert_eq!(extra(&moved), (Some(500.0), back_after(2)));
        let low = after(&points(&[450, 450, 450, 450]), Some(0.8), 0.0);
        let endless = with_caused(low, &points(&[250, 250, 250, 250]));
        assert_eq!(extra(&endless), (Some(1000.0), Recovery::Never));
        let quiet = after(&points(&[205, 190, 210, 200]), Some(0.8), 0.0);
        assert_eq!(extra(&with_caused(quiet, &[])), (Some(0.0), Recovery::Unknown));
    }

    #[test]
    fn recovery_cannot_precede_a_delayed_effect() {
        let later = after(&points(&[200, 200, 200, 700, 500, 210, 200, 200]), Some(0.8), 3.0);
        assert_eq!((later.minimum, later.recovery), (Some(0.3), back_after(6)));
    }

    #[test]
    fn a_steady_hit_rate_varies_only_by_noise() {
        assert!(is_steady(&points(&[200, 230, 190, 215, 180, 210])).is_some());
        assert_eq!(is_steady(&points(&[400, 350, 300, 250, 200, 150])), None);
        assert_eq!(is_steady(&points(&[200, 200])), None);
    }

    #[test]
    fn a_cache_that_fills_ever_more_slowly_does_not_stand_still() {
        let filling = points(&Vec::from_iter(
            (1..=600_u64).map(|second| 600 - 55 * u64::from(second.ilog2())),
        ));
        assert!((10..=600).all(|seconds| !stands_still(&filling[..seconds])));
        let still = points(&[50; 60]);
        assert!(
            stands_still(&still) && !stands_still(&still[..10]),
            "ten seconds have too few reads"
        );
    }

    #[test]
    fn a_hit_rate_that_settles_lower_is_not_back() {
        let window = |second: u64| Point {
            hits: 2_480,
            misses: 1_520,
            gets: second * 4_000,
            seconds: second as f64,
        };
        let points: Vec<Point> = (1..=24).map(window).collect();
        assert_eq!(after(&points, Some(0.665), 0.0).recovery, Recovery::Never);
        assert_ne!(after(&points, Some(0.63), 0.0).recovery, Recovery::Never);
    }
}

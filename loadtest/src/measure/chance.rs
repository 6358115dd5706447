//! Finds the worst moment of a site from the windows of its sample.
//!
//! A second of a sample has far fewer reads than a second of the site, so chance moves it more. The worst of a
//! thousand such windows lies three standard deviations from the truth, although nothing has happened there.

use std::ops::Range;

/// A stretch of windows is compared with surroundings of this many times its length.
const SURROUNDINGS: usize = 16;
/// A stretch stands out from this many standard deviations on. Chance reaches that once in 300,000 stretches.
const DEVIATIONS: f64 = 4.5;
/// The same for a stretch that begins with the first window. It follows the event, and was not picked among many.
const FIRST_DEVIATIONS: f64 = 2.5;

/// What a window has counted: `part` of `all`, such as the misses of its gets.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) part: u64,
    pub(super) all: u64,
}

impl Share {
    fn value(self) -> f64 {
        self.part as f64 / self.all as f64
    }

    /// After the arcsine transformation, a binomial share has the variance `1 / (4 all)`, also near 0 and 1.
    fn deviations_above(self, around: Self) -> f64 {
        let angle = |share: Self| share.value().min(1.0).sqrt().asin();
        (angle(self) - angle(around)) * 2.0 * (self.all as f64).sqrt()
    }
}

/// The highest share of any stretch of windows that chance does not explain, and at least that of all windows.
/// A stretch counts only if `may_begin` holds for the index of its first window.
pub(super) fn highest(windows: &[Share], may_begin: impl Fn(usize) -> bool) -> Option<f64> {
    let mut sums = vec![Share::default()];
    sums.extend(windows.iter().scan(Share::default(), |sum, window| {
        sum.part += window.part;
        sum.all += window.all;
        Some(*sum)
    }));
    let of = |stretch: Range<usize>| Share {
        part: sums[stretch.end].part - sums[stretch.start].part,
        all: sums[stretch.end].all - sums[stretch.start].all,
    };
    let count = windows.len();
    let mut highest = Some(of(0..count)).filter(|whole| whole.all > 0)?.value();
    for length in (0..count.ilog2()).map(|power| 1 << power) {
        let wide = (SURROUNDINGS * length).min(count);
        for first in (0..=count - length).filter(|first| may_begin(*first)) {
            let from = (first + length / 2).saturating_sub(wide / 2).min(count - wide);
            let stretch = of(first..first + length);
            let needed = if first == 0 { FIRST_DEVIATIONS } else { DEVIATIONS };
            if stretch.deviations_above(of(from..from + wide)) > needed {
                highest = highest.max(stretch.value());
            }
        }
    }
    Some(highest)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::{Share, highest};
    use crate::workload::seed::Random;

    /// The chance that a get misses, by its second.
    type MissRate = fn(f64) -> f64;

    /// Ten minutes, in windows of 1,000 gets.
    fn windows(seed: u64, miss_rate: MissRate) -> Vec<Share> {
        let mut random = Random::seed_from_u64(seed);
        let window = |second: u32| Share {
            part: (0..1_000)
                .map(|_| u64::from(random.random_bool(miss_rate(f64::from(second)))))
                .sum(),
            all: 1_000,
        };
        (0..600).map(window).collect()
    }

    #[test]
    fn the_worst_moment_is_that_of_the_site_and_not_the_unluckiest_window() {
        let courses: [(MissRate, f64, f64); 5] = [
            (|_| 0.135, 0.135, 0.003),
            (|_| 0.002, 0.002, 0.0005),
            (|second| 0.08 - second / 20_000.0, 0.08, 0.008),
            (|second| 0.05 + 0.3 / (1.0 + second).sqrt(), 0.35, 0.045),
            (
                |second| 0.05 + 0.2 * f64::from((300.0..301.0).contains(&second)),
                0.25,
                0.04,
            ),
        ];
        for (number, (miss_rate, worst, error)) in courses.into_iter().enumerate() {
            for seed in 0..3 {
                let found = highest(&windows(seed, miss_rate), |_| true).unwrap();
                assert!(
                    (found - worst).abs() < error,
                    "course {number}, seed {seed}: {found}"
                );
            }
        }
    }

    #[test]
    fn the_steep_start_of_a_dip_is_not_averaged_away() {
        let misses = [295, 251].into_iter().chain([235; 30]);
        let windows = Vec::from_iter(misses.map(|part| Share { part, all: 1_000 }));
        assert_eq!(highest(&windows, |_| true), Some(0.295));
    }

    #[test]
    fn a_stretch_that_may_not_begin_counts_only_in_the_mean() {
        let windows = [10, 10, 10, 970].map(|part| Share { part, all: 1_000 });
        assert_eq!(highest(&windows, |_| true), Some(0.97));
        assert_eq!(highest(&windows, |first| first == 0), Some(0.25));
        assert_eq!(highest(&[], |_| true), None);
    }
}

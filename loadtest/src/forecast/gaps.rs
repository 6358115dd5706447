//! Estimates the gaps between accesses to the same key, from a recording that is shorter than the cache's
//! retention time.
//!
//! Time is counted in accesses, not seconds, so the result does not depend on the request rate.

/// The growth factor of the bins in the histogram of gaps between accesses to the same key.
const BIN_GROWTH: f64 = 1.12;
/// The measured distribution of key reuse times ends at the first histogram bin with fewer samples than this.
const GAPS_MIN: f64 = 500.0;
/// Lower bound for the fractions in the distribution of key reuse times. It keeps their logarithms finite.
const SHARE_MIN: f64 = 1e-9;
/// Limits of `bend`, the rate at which the tail of the key reuse time distribution steepens. No mix of
/// per-key request rates gives more than 1.
const BENDS: (f64, f64) = (-1.0, 1.0);
/// A small slope added to the tail of the key reuse time distribution, so that even a flat tail can be
/// steepened.
const SLOPE_MIN: f64 = 0.02;
/// The tail slope is estimated from two segments of the curve, each spanning this factor in time.
const STRETCH: f64 = 4.0;
/// A range of key reuse times counts as a peak if its fraction of all reuses exceeds that of both neighboring
/// ranges together by this much.
const PEAK_MIN: f64 = 0.02;

/// Returns the lower edges of the gap histogram's bins, measured in accesses.
fn edges(end: f64) -> impl Iterator<Item = f64> {
    std::iter::successors(Some(1.0_f64), |edge| {
        Some((edge * BIN_GROWTH).floor().max(edge + 1.0))
    })
    .take_while(move |edge| *edge < end)
}

/// The survival function of the gaps between accesses to the same key.
#[derive(Debug, Clone)]
pub(super) struct Gaps {
    /// Pairs of gap length and the fraction of gaps at least that long, which decreases.
    curve: Vec<(f64, f64)>,
    /// How steeply the distribution of key reuse times falls at its end: the negated slope on a log-log scale.
    slope: f64,
    /// How fast the tail of the reuse time distribution steepens: the change in the logarithm of its slope per
    /// unit of log time.
    bend: f64,
}

impl Gaps {
    /// Builds the Kaplan-Meier estimate from the times and keys of accesses, in a recording of `length`
    /// accesses. Each key's last gap is censored by the end of the recording. Returns `None` if there are too
    /// few accesses.
    pub(super) fn of(touches: impl Iterator<Item = (usize, u32)>, length: usize) -> Option<Self> {
        let edges: Vec<f64> = edges(length as f64).collect();
        let bin = |gap: usize| {
            edges
                .partition_point(|edge| *edge <= gap as f64)
                .saturating_sub(1)
        };
        let mut last = ahash::AHashMap::new();
        let mut ended = vec![0.0_f64; edges.len().max(1)];
        let mut unseen = ended.clone();
        let mut reached = 0.0;
        for (at, key) in touches {
            reached += 1.0;
            if let Some(before) = last.insert(key, at) {
                ended[bin(at - before)] += 1.0;
            }
        }
        for at in last.values() {
            unseen[bin(length - at)] += 1.0;
        }
        let mut curve = vec![(1.0, 1.0)];
        let mut share = 1.0;
        for ((ended, unseen), edge) in ended.iter().zip(&unseen).zip(edges.iter().skip(1)) {
            let could_end = reached - unseen / 2.0;
            if could_end < GAPS_MIN {
                break;
            }
            share = f64::max(share * (1.0 - ended / could_end), SHARE_MIN);
            reached -= ended + unseen;
            curve.push((*edge, share));
        }
        let before = |point: (f64, f64)| curve.iter().copied().rfind(|(time, _)| time * STRETCH <= point.0);
        let slope = |from: (f64, f64), to: (f64, f64)| (from.1 / to.1).ln() / (to.0 / from.0).ln();
        let end = *curve.last()?;
        let middle = before(end)?;
        let earlier = slope(before(middle)?, middle);
        let later = slope(middle, end);
        let bend = if earlier > 0.0 {
            (later / earlier).ln() / STRETCH.ln()
        } else {
            0.0
        };
        let bend = bend.clamp(BENDS.0, BENDS.1);
        Some(Self {
            // Extrapolate the slope from the middle of the last segment to its end.
            slope: later * STRETCH.powf(bend / 2.0),
            bend,
            curve,
        })
    }

    /// Returns the longest time between accesses to one key that the recording can measure, counted in
    /// accesses.
    pub(super) fn observed(&self) -> f64 {
        self.curve.last().map_or(1.0, |(time, _)| *time)
    }

    /// Returns the distribution of key reuse times, extrapolated up to `horizon` with its last slope and
    /// bend.
    ///
    /// A positive `steepness` adds to the bend, so that keys come back sooner. Any part of it that exceeds
    /// the limits of the bend changes the slope instead.
    pub(super) fn until(&self, horizon: f64, steepness: f64) -> Survival {
        let (end, at_end) = *self.curve.last().expect("it begins with one touch");
        let bend = (self.bend + steepness).clamp(BENDS.0, BENDS.1);
        let excess = self.bend + steepness - bend;
        let slope = (self.slope + SLOPE_MIN * excess.max(0.0)) * STRETCH.powf(excess);
        let beyond = edges(horizon).filter(|edge| *edge > end).map(|time| {
            let further = (time / end).ln();
            let fallen = if bend.abs() < 1e-6 {
                further
            } else {
                (bend * further).exp_m1() / bend
            };
            (time, at_end * (-slope * fallen).exp())
        });
        Survival(self.curve.iter().copied().chain(beyond).collect())
    }
}

/// A distribution of key reuse times: pairs of a time and the fraction of reuses that take at least that
/// long.
#[derive(Debug, Clone)]
pub(super) struct Survival(Vec<(f64, f64)>);

impl Survival {
    /// Returns the weighted sum of several reuse time distributions, which must cover the same times.
    pub(super) fn mixed<'a>(curves: impl Iterator<Item = (&'a Self, f64)>) -> Self {
        let mut sum: Vec<(f64, f64)> = Vec::new();
        for (Self(curve), weight) in curves {
            sum.resize(curve.len(), (0.0, 0.0));
            for (sum, (time, share)) in sum.iter_mut().zip(curve) {
                *sum = (*time, sum.1 + weight * share);
            }
        }
        Self(sum)
    }

    pub(super) fn at(&self, time: f64) -> f64 {
        let next = self.0.partition_point(|point| point.0 <= time);
        let (from, before) = self.0[next.saturating_sub(1)];
        match self.0.get(next) {
            Some(&(to, after)) if next > 0 => before + (after - before) * (time - from) / (to - from),
            _ => before,
        }
    }

    /// Returns the reuse time that only the fraction `share` of requests exceeds, or `None` if more always
    /// do.
    pub(super) fn time_of(&self, share: f64) -> Option<f64> {
        let next = self.0.partition_point(|point| point.1 >= share).checked_sub(1)?;
        let (from, before) = self.0[next];
        let &(to, after) = self.0.get(next + 1)?;
        Some(from + (to - from) * (before - share) / (before - after))
    }

    /// Returns the unusually frequent key reuse times, each with its fraction of all reuses. A peak spans two
    /// histogram bins, because it may lie on their boundary.
    pub(super) fn peaks(&self) -> impl Iterator<Item = (f64, f64)> {
        self.0.windows(7).filter_map(|points| {
            let ended = |from: usize| points[from].1 - points[from + 2].1;
            let mean = |bin: usize| {
                f64::midpoint(points[bin].0, points[bin + 1].0) * (points[bin].1 - points[bin + 1].1)
            };
            (ended(2) > ended(0) + ended(4) + PEAK_MIN).then(|| ((mean(2) + mean(3)) / ended(2), ended(2)))
        })
    }

    /// Integrates the reuse time distribution up to `time`, which gives the distinct keys used in that time.
    pub(super) fn area_until(&self, time: f64) -> f64 {
        let slices = self.0.windows(2).take_while(|pair| pair[0].0 < time);
        slices
            .map(|pair| (pair[1].0.min(time) - pair[0].0) * f64::midpoint(pair[0].1, pair[1].1))
            .sum()
    }

    /// Returns the time in which `area` distinct keys are used, or the distribution's last time if that is
    /// too few.
    pub(super) fn time_of_area(&self, mut area: f64) -> f64 {
        for pair in self.0.windows(2) {
            let height = f64::midpoint(pair[0].1, pair[1].1);
            let slice = (pair[1].0 - pair[0].0) * height;
            if slice > area {
                return pair[0].0 + area / height;
            }
            area -= slice;
        }
        self.0.last().map_or(1.0, |(time, _)| *time)
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::Gaps;
    use crate::workload::seed::stream;

    fn of(touched: &[u32]) -> Option<Gaps> {
        Gaps::of(touched.iter().copied().enumerate(), touched.len())
    }

    #[test]
    fn gaps_that_the_end_cut_off_are_not_taken_for_short_ones() {
        // Each of 2,000 keys is accessed every 2,000 accesses on average. A third of the gaps exceed 2,197.
        let mut random = stream(1, "gaps", 0);
        let touched: Vec<u32> = (0..10_000).map(|_| random.random_range(0..2_000)).collect();
        let gaps = of(&touched).unwrap();
        for (time, share) in gaps.until(5_000.0, 0.0).0 {
            let expected = (-(time - 1.0) / 2_000.0).exp();
            assert!((share - expected).abs() < 0.03, "{time}: {share}, not {expected}");
        }
    }

    #[test]
    fn beyond_what_was_observed_a_bend_decides() {
        let touched: Vec<u32> = (0..50_000_u32)
            .map(|n| if n % 2 == 0 { n } else { n % 5_000 })
            .collect();
        let gaps = of(&touched).unwrap();
        let at_end = |bend| gaps.until(1e7, bend).at(1e7);
        assert!(at_end(1.0) <= at_end(0.0) && at_end(0.0) <= at_end(-1.0));
        assert!(of(&touched[..100]).is_none(), "a hundred touches say nothing");
    }
}

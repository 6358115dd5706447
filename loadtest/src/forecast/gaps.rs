//! Estimates the gaps between accesses to the same key, from a recording that is shorter than the cache's
//! retention time.
//!
//! Time is counted in accesses, not seconds, so the result does not depend on the request rate.

/// The growth factor of the bins in the histogram of gaps between accesses to the same key.
const BIN_GROWTH: f64 = 1.12;
/// The distribution of gaps between accesses to a key is cut off at the first histogram bin with fewer samples
/// than this.
const GAPS_MIN: f64 = 1_000.0;
/// The tail slope of the distribution of key reuse times is estimated from two stretches of its curve. Each
/// spans this factor in time.
const STRETCH: f64 = 4.0;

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
    /// Builds the Kaplan-Meier estimate from keys in access order. Each key's last gap is censored by the end
    /// of the recording. Returns `None` if the recording is too short.
    pub(super) fn of(touched: &[u32]) -> Option<Self> {
        let edges: Vec<f64> = edges(touched.len() as f64).collect();
        let bin = |gap: usize| edges.partition_point(|edge| *edge <= gap as f64) - 1;
        let mut last = ahash::AHashMap::new();
        let mut ended = vec![0.0_f64; edges.len()];
        let mut unseen = vec![0.0_f64; edges.len()];
        for (at, key) in touched.iter().enumerate() {
            if let Some(before) = last.insert(*key, at) {
                ended[bin(at - before)] += 1.0;
            }
        }
        for at in last.values() {
            unseen[bin((touched.len() - at).min(touched.len() - 1))] += 1.0;
        }
        let mut curve = vec![(1.0, 1.0)];
        let mut reached = touched.len() as f64;
        let mut share = 1.0;
        for ((ended, unseen), edge) in ended.iter().zip(&unseen).zip(edges.iter().skip(1)) {
            let could_end = reached - unseen / 2.0;
            if could_end < GAPS_MIN {
                break;
            }
            share *= 1.0 - ended / could_end;
            reached -= ended + unseen;
            curve.push((*edge, share));
        }
        let before = |point: (f64, f64)| curve.iter().copied().rfind(|(time, _)| time * STRETCH <= point.0);
        let slope = |from: (f64, f64), to: (f64, f64)| (from.1 / to.1).ln() / (to.0 / from.0).ln();
        let end = *curve.last()?;
        let middle = before(end)?;
        let (earlier, later) = (slope(before(middle)?, middle), slope(middle, end));
        let bend = if earlier > 0.0 {
            (later / earlier).ln() / STRETCH.ln()
        } else {
            0.0
        };
        let bend = bend.clamp(-1.0, 1.0);
        Some(Self {
            // Extrapolate the slope from the middle of the last segment to its end.
            slope: later * STRETCH.powf(bend / 2.0),
            bend,
            curve,
        })
    }

    /// Returns the longest gap that the recording covers, measured in accesses.
    pub(super) fn observed(&self) -> f64 {
        self.curve.last().map_or(1.0, |(time, _)| *time)
    }

    /// Returns the observed curvature of the tail of the reuse time distribution. By default it is used to
    /// extrapolate beyond the recording.
    pub(super) fn bend(&self) -> f64 {
        self.bend
    }

    /// Returns the survival curve of key reuse times up to `horizon`, extrapolated from its last observed
    /// slope. A positive `bend` makes the tail steeper, and a negative one flatter.
    pub(super) fn until(&self, horizon: f64, bend: f64) -> Vec<(f64, f64)> {
        let (end, at_end) = *self.curve.last().expect("it begins with one touch");
        let beyond = edges(horizon * BIN_GROWTH)
            .filter(|edge| *edge > end)
            .map(|time| {
                let further = (time / end).ln();
                let fallen = if bend.abs() < 1e-6 {
                    further
                } else {
                    (bend * further).exp_m1() / bend
                };
                (time, at_end * (-self.slope * fallen).exp())
            });
        let observed = self.curve.iter().copied().filter(|(time, _)| *time <= horizon);
        observed.chain(beyond).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::Gaps;
    use crate::workload::seed::stream;

    #[test]
    fn gaps_that_the_end_cut_off_are_not_taken_for_short_ones() {
        // Each of 2,000 keys is accessed every 2,000 accesses on average. A third of the gaps exceed 2,197.
        let mut random = stream(1, "gaps", 0);
        let touched: Vec<u32> = (0..10_000).map(|_| random.random_range(0..2_000)).collect();
        let gaps = Gaps::of(&touched).unwrap();
        for (time, share) in gaps.until(5_000.0, 0.0) {
            let expected = (-(time - 1.0) / 2_000.0).exp();
            assert!((share - expected).abs() < 0.03, "{time}: {share}, not {expected}");
        }
    }

    #[test]
    fn beyond_what_was_observed_a_bend_decides() {
        let touched: Vec<u32> = (0..50_000_u32)
            .map(|n| if n % 2 == 0 { n } else { n % 5_000 })
            .collect();
        let gaps = Gaps::of(&touched).unwrap();
        let at_end = |bend| gaps.until(1e7, bend).last().unwrap().1;
        assert!(at_end(1.0) <= at_end(0.0) && at_end(0.0) <= at_end(-1.0));
        assert!(
            Gaps::of(&touched[..100]).is_none(),
            "a hundred touches say nothing"
        );
    }
}

//! Measures what a cluster change cost, by comparing the gets after it with the same gets in a run without
//! changes.
//!
//! The reason of a miss does not tell what a change cost. On full servers, a key that moved may have been
//! evicted long before, and a new server also prevents evictions.

use std::ops::Range;

use super::outcome::{After, Effect, Recovery};
use crate::workload::long_run;

/// The noise limit for a difference in hits between two runs, as a multiple of the square root of the misses
/// from evictions and expiry.
const CHANCE: f64 = 1.5;
/// The two runs are compared over this many gets before the first change, to find the simulation's error.
const BEFORE_GETS: u64 = 20_000;
/// A loss of hits counts as lasting if it is at least this fraction of the gets.
///
/// In the last third of the gets, the loss must also be at least `LASTING_KEPT` of its size in the middle
/// third.
const LASTING_MIN: f64 = 0.005;
const LASTING_KEPT: f64 = 0.7;
/// A burst of misses counts even if later gains make up for it, as when items that were lost would soon have
/// expired. It must exceed the other run's misses by this fraction, and by this many standard deviations.
const BURST: (f64, f64) = (0.2, 4.0);
/// The extra database reads after a change count as over once this fraction of them has occurred.
const MOST: f64 = 0.9;
/// The hit rate is back once the extra misses are at most this share of the usual ones, or this share of the gets.
const BACK: (f64, f64) = (long_run::BACK, 0.0005);
/// To show that, the run must go on for this many gets, and for this share of the gets until then.
const STAYS_BACK: (u64, f64) = (2_000, 0.15);
/// With fewer answers, a group of gets has no hit rate of its own.
const ANSWERED_MIN: u64 = 100;

/// Up to 1,000 consecutive gets of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Stretch {
    pub first_get: u64,
    pub gets: u64,
    pub hits: u64,
    pub failed: u64,
    pub backend_reads: u64,
    /// Misses of keys that had moved, or whose server was empty or away.
    pub of_changes: u64,
    /// Misses of evicted and expired items. They differ between two runs of the same requests.
    pub by_chance: u64,
    /// When the last of these gets ended, in seconds since the start of the run.
    pub end_seconds: f64,
}

impl Stretch {
    /// These gets in a run without changes. This is exact only if no item was evicted or expired.
    #[must_use]
    pub(crate) fn without_changes(&self) -> Self {
        Self {
            hits: self.hits + self.of_changes,
            backend_reads: self.backend_reads.saturating_sub(self.of_changes),
            of_changes: 0,
            ..*self
        }
    }

    /// These gets of a run without changes, with the misses that changes cause in the same gets of `other`.
    #[must_use]
    pub(crate) fn with_changes_of(&self, other: &[Self]) -> Self {
        let gets = self.first_get..self.first_get + self.gets;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a part of a count"
        )]
        let misses = (sum(other, &gets, |one| one.of_changes).round() as u64).min(self.hits);
        let reads_database = other.iter().any(|one| one.backend_reads > 0);
        Self {
            hits: self.hits - misses,
            backend_reads: self.backend_reads + if reads_database { misses } else { 0 },
            of_changes: misses,
            ..*self
        }
    }
}

/// The same gets if none had failed. A failed get hits as often as the answered gets of its time.
pub(crate) fn answered(run: &[Stretch]) -> Vec<Stretch> {
    let reads_database = run.iter().any(|stretch| stretch.backend_reads > 0);
    let mut hit_rate = 1.0;
    let answered = |stretch: &Stretch| {
        if stretch.gets - stretch.failed >= ANSWERED_MIN {
            hit_rate = stretch.hits as f64 / (stretch.gets - stretch.failed) as f64;
        }
        if stretch.failed == 0 {
            return *stretch;
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a part of a count"
        )]
        let hits = stretch.hits + (stretch.failed as f64 * hit_rate).round() as u64;
        Stretch {
            hits,
            failed: 0,
            backend_reads: if reads_database { stretch.gets - hits } else { 0 },
            ..*stretch
        }
    };
    run.iter().map(answered).collect()
}

/// Sums the counter `of` over a range of get numbers. A group of gets that is partly in the range counts in
/// proportion.
pub(crate) fn sum(run: &[Stretch], gets: &Range<u64>, of: fn(&Stretch) -> u64) -> f64 {
    let first = run.partition_point(|stretch| stretch.first_get + stretch.gets <= gets.start);
    let inside = run[first..]
        .iter()
        .take_while(|stretch| stretch.first_get < gets.end);
    let part = |stretch: &Stretch| {
        let end = gets.end.min(stretch.first_get + stretch.gets);
        end.saturating_sub(gets.start.max(stretch.first_get)) as f64 / stretch.gets.max(1) as f64
    };
    inside.map(|stretch| of(stretch) as f64 * part(stretch)).sum()
}

/// Which difference from the run without changes has a cause that lasts. Any other passes, however slowly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lasting {
    Nothing,
    Loss,
    Gain,
}

/// The gets of two runs with the same requests: one with the cluster changes and one without.
#[derive(Debug)]
pub(crate) struct Pair<'a> {
    with: &'a [Stretch],
    without: &'a [Stretch],
    /// The simulation's error: how much higher the hit rate of the run without changes is even before the
    /// first change.
    bias: f64,
}

impl<'a> Pair<'a> {
    #[must_use]
    pub(crate) fn new(with: &'a [Stretch], without: &'a [Stretch], first_change: u64) -> Self {
        let mut pair = Self::between(with, without);
        let before = first_change.saturating_sub(BEFORE_GETS)..first_change;
        if sum(without, &before, |stretch| stretch.by_chance) > 0.0 {
            // Failed gets say nothing about the simulation.
            let answered = answered(with);
            pair.bias =
                Pair::between(&answered, without).clearly_lost(&before) / (before.end - before.start) as f64;
        }
        pair
    }

    /// A pair without a correction for the simulation's error.
    pub(crate) fn between(with: &'a [Stretch], without: &'a [Stretch]) -> Self {
        Self {
            with,
            without,
            bias: 0.0,
        }
    }

    fn lost(&self, gets: &Range<u64>) -> f64 {
        let hits = |run| sum(run, gets, |stretch| stretch.hits);
        hits(self.without) - hits(self.with) - self.bias * (gets.end - gets.start) as f64
    }

    /// The hits that the cluster changes cost in this range of gets, or 0 if the difference is within the
    /// noise.
    fn clearly_lost(&self, gets: &Range<u64>) -> f64 {
        // If the range starts or ends inside a group of gets, that group's misses are split only roughly.
        // Count them as extra noise.
        let is_cut = |stretch: &&Stretch| {
            let inside = stretch.first_get + 1..stretch.first_get + stretch.gets;
            inside.contains(&gets.start) || inside.contains(&gets.end)
        };
        let cut: u64 = self
            .without
            .iter()
            .filter(is_cut)
            .map(|one| one.gets - one.hits)
            .sum();
        let chance =
            CHANCE * (sum(self.without, gets, |stretch| stretch.by_chance) + cut as f64 / 2.0).sqrt();
        Some(self.lost(gets))
            .filter(|lost| lost.abs() > chance)
            .unwrap_or(0.0)
    }

    /// How many of the hits lost in this range of gets did not read the database.
    fn spared(&self, gets: &Range<u64>) -> f64 {
        let spared =
            |run| sum(run, gets, |one| one.gets - one.hits) - sum(run, gets, |one| one.backend_reads);
        spared(self.with) - spared(self.without)
    }

    /// The hits lost in the largest burst of misses within this range of gets, or 0 if there is none.
    fn burst(&self, gets: &Range<u64>) -> f64 {
        self.largest_burst(gets).map_or(0.0, |burst| self.lost(&burst))
    }

    fn largest_burst(&self, gets: &Range<u64>) -> Option<Range<u64>> {
        let misses = |gets: &Range<u64>| sum(self.without, gets, |one| one.gets - one.hits);
        // Kadane's algorithm finds the consecutive stretches with the largest excess.
        let mut largest = (0.0, 0..0);
        let mut start = gets.start;
        let mut excess = 0.0;
        for stretch in self.with.iter().filter(|one| gets.contains(&one.first_get)) {
            let own = stretch.first_get..gets.end.min(stretch.first_get + stretch.gets);
            excess += self.lost(&own) - BURST.0 * misses(&own);
            if excess <= 0.0 {
                start = own.end;
                excess = 0.0;
            } else if excess > largest.0 {
                largest = (excess, start..own.end);
            }
        }
        let (excess, burst) = largest;
        (excess > BURST.1 * (misses(&burst) + self.lost(&burst)).sqrt()).then_some(burst)
    }

    /// The hit rates of both runs in this range of gets, if they differ. Failed gets do not count.
    fn hit_rates(&self, gets: &Range<u64>) -> Option<[f64; 2]> {
        let rate = |run| sum(run, gets, |one| one.hits) / sum(run, gets, |one| one.gets - one.failed);
        let with = rate(self.with);
        let without = rate(self.without) - self.bias;
        ((with - without).abs() >= LASTING_MIN / 2.0).then_some([with, without.clamp(0.0, 1.0)])
    }

    /// The part of `gets` that both runs have.
    fn common(&self, gets: &Range<u64>) -> (u64, u64) {
        let end_of = |run: &[Stretch]| run.last().map_or(0, |last| last.first_get + last.gets);
        (
            gets.start,
            gets.end.min(end_of(self.with)).min(end_of(self.without)),
        )
    }

    /// Sets in `after` when the hit rate was back at that of the run without changes.
    ///
    /// The extra misses beyond those that [`BACK`] allows are added up from the event on. The sum rises until the hit
    /// rate is back, and falls from then on. Its maximum depends on all gets, so no lucky window decides. If the
    /// misses come later, as when items expire together, the sum begins with them.
    pub(crate) fn judge_back(&self, gets: Range<u64>, at_seconds: f64, after: &mut After) {
        let (start, end) = self.common(&gets);
        let from = self
            .largest_burst(&(start..end))
            .map_or(start, |burst| burst.start);
        let inside = self
            .with
            .iter()
            .filter(|one| (from..end).contains(&one.first_get));
        let mut excess = 0.0;
        let sums = inside.map(|stretch| {
            let own = stretch.first_get..end.min(stretch.first_get + stretch.gets);
            let usual = sum(self.without, &own, |one| one.gets - one.hits);
            excess += self.lost(&own) - (BACK.0 * usual).max(BACK.1 * (own.end - own.start) as f64);
            (excess, own.end, stretch.end_seconds)
        });
        let sums: Vec<(f64, u64, f64)> = sums.collect();
        let highest = sums.iter().max_by(|one, other| one.0.total_cmp(&other.0));
        let Some((first, highest)) = sums.first().zip(highest) else {
            return;
        };
        let has_fallen = highest.0 > 0.0 && self.clearly_lost(&(from..highest.1)) > 0.0;
        let (_, until, seconds) = if has_fallen { *highest } else { *first };
        let needed = (STAYS_BACK.0.min((end - start) / 3) as f64).max(STAYS_BACK.1 * (until - from) as f64);
        let is_back = !has_fallen || (end - until) as f64 >= needed;
        after.fell |= has_fallen;
        after.excess_misses = Some(self.lost(&(from..if is_back { until } else { end })).max(0.0));
        after.recovery = match is_back {
            true => Recovery::After {
                seconds: (seconds - at_seconds).max(0.0),
                gets: until - start,
            },
            false => Recovery::Never,
        };
    }

    /// Sets an event's extra reads and lost hits in `after` by comparing the two runs over `gets`, which
    /// begin at `at_seconds`.
    pub(crate) fn judge_cost(&self, gets: Range<u64>, at_seconds: f64, can_last: Lasting, after: &mut After) {
        let (start, end) = self.common(&gets);
        let third = end.saturating_sub(start) / 3;
        if third == 0 {
            return;
        }
        let middle = end - 2 * third..end - third;
        let last = end - third..end;
        let rate = self.clearly_lost(&last) / third as f64;
        let earlier_rate = self.lost(&middle) / third as f64;
        let gains = rate <= -LASTING_MIN;
        let loses = rate >= LASTING_MIN && earlier_rate > 0.0 && rate >= LASTING_KEPT * earlier_rate;
        let is_lasting = match can_last {
            Lasting::Nothing => false,
            Lasting::Loss => loses,
            Lasting::Gain => gains,
        };
        let lasting_loss = if is_lasting { rate.max(0.0) } else { 0.0 };
        // After each group of gets, compute the hits lost so far, not counting a permanent drop in hit rate.
        let inside = self
            .with
            .iter()
            .filter(|stretch| (start..end).contains(&stretch.first_get));
        let so_far = inside.scan(0.0, |lost, stretch| {
            let until = end.min(stretch.first_get + stretch.gets);
            *lost +=
                self.lost(&(stretch.first_get..until)) - lasting_loss * (until - stretch.first_get) as f64;
            Some((*lost, until, stretch.end_seconds))
        });
        let so_far: Vec<(f64, u64, f64)> = so_far.collect();
        let lost = self.clearly_lost(&(start..end));
        let peak = so_far.iter().max_by(|one, other| one.0.total_cmp(&other.0));
        let passing = match peak {
            _ if !is_lasting && lost > 0.0 => lost.max(self.burst(&(start..end))),
            Some(&(peak, until, _)) if is_lasting && self.clearly_lost(&(start..until)) > 0.0 => {
                peak.max(0.0)
            }
            _ if lasting_loss == 0.0 => self.burst(&(start..end)),
            _ => 0.0,
        };
        let most = so_far
            .iter()
            .find(|point| passing > 0.0 && point.0 >= MOST * passing);
        let spared = if lost == 0.0 {
            0.0
        } else {
            self.spared(&(start..end))
        };
        after.extra_reads = Some(lost - spared);
        after.extra_reads_within = match most {
            _ if lasting_loss > 0.0 || (loses && after.recovery == Recovery::Never) => Recovery::Never,
            Some(&(_, until, seconds)) => Recovery::After {
                seconds: (seconds - at_seconds).max(0.0),
                gets: until - start,
            },
            None => Recovery::Unknown,
        };
        after.effect = Some(Effect {
            lost,
            spared,
            passing,
            lasting: if is_lasting { self.hit_rates(&last) } else { None },
        });
    }

    /// Adds to an event's cost in `after` what it costs from the get `from` on, where the next change begins. Neither run
    /// of this pair has that change.
    pub(crate) fn add_rest(&self, from: u64, can_last: Lasting, after: &mut After) {
        let (start, end) = self.common(&(from..u64::MAX));
        let lost = if start < end {
            self.clearly_lost(&(start..end))
        } else {
            0.0
        };
        let Some(effect) = after.effect.as_mut().filter(|_| lost != 0.0) else {
            return;
        };
        effect.lost += lost;
        effect.spared += self.spared(&(start..end));
        if can_last == Lasting::Nothing {
            effect.passing = effect.passing.max(effect.lost);
        }
        after.extra_reads = Some(effect.lost - effect.spared);
        if effect.lost > 0.0 && lost > (1.0 - MOST) * effect.lost {
            after.extra_reads_within = Recovery::Never;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{After, Effect, Lasting, Pair, Recovery, Stretch};

    /// Builds a test run from the number of misses in each 1,000 gets. All misses count as evictions.
    fn run(misses: impl IntoIterator<Item = u64>) -> Vec<Stretch> {
        let stretch = |(number, misses): (u64, u64)| Stretch {
            first_get: number * 1_000,
            gets: 1_000,
            hits: 1_000 - misses,
            by_chance: misses,
            backend_reads: misses,
            end_seconds: (number + 1) as f64,
            ..Stretch::default()
        };
        (0..).zip(misses).map(stretch).collect()
    }

    #[test]
    fn the_passing_cost_of_a_change_is_told_from_its_lasting_effect() {
        let without = run([200; 12]);
        for (what, misses, (lost, passing, lasting)) in [
            (
                "nothing",
                [200, 200, 200, 205, 195, 210, 200, 190, 200, 205, 200, 200],
                (0, 0, None),
            ),
            (
                "a dip",
                [200, 200, 200, 600, 400, 200, 200, 200, 200, 200, 200, 200],
                (600, 600, None),
            ),
            (
                "a gain",
                [200, 200, 200, 100, 100, 100, 100, 100, 100, 100, 100, 100],
                (-900, 0, Some(90)),
            ),
            (
                "a dip, then a gain",
                [200, 200, 200, 500, 100, 100, 100, 100, 100, 100, 100, 100],
                (-500, 300, Some(90)),
            ),
            (
                "a dip and a loss",
                [200, 200, 200, 700, 300, 300, 300, 300, 300, 300, 300, 300],
                (1_300, 400, Some(70)),
            ),
            (
                "a dip that a gain makes up for",
                [200, 200, 200, 800, 0, 0, 0, 200, 200, 200, 200, 200],
                (0, 600, None),
            ),
            (
                "misses that come later",
                [200, 200, 200, 200, 200, 200, 0, 0, 0, 800, 200, 200],
                (0, 600, None),
            ),
            ("a simulation that is off", [250; 12], (0, 0, None)),
        ] {
            let with = run(misses);
            let mut after = After::default();
            let can_last = if lost < 0 { Lasting::Gain } else { Lasting::Loss };
            Pair::new(&with, &without, 3_000).judge_cost(3_000..u64::MAX, 3.0, can_last, &mut after);
            let effect: Effect = after.effect.unwrap();
            assert_eq!(
                (
                    effect.lost.round(),
                    effect.passing.round(),
                    effect.lasting.map(|rates| (rates[0] * 100.0).round())
                ),
                (f64::from(lost), f64::from(passing), lasting.map(f64::from)),
                "{what}"
            );
            assert_eq!(after.extra_reads, Some(effect.lost), "{what}");
        }
    }

    #[test]
    fn the_hit_rate_is_back_when_the_extra_misses_stay_small() {
        let slowly = |second: u64| 200 + 300 / (1 + second / 2);
        let lucky = |second: u64| {
            if (3..6).contains(&second) {
                200
            } else {
                slowly(second)
            }
        };
        let late = |second: u64| [150, 150, 600, 200, 200][usize::try_from(second / 12).unwrap()];
        for (what, misses, seconds) in [
            ("slowly", &slowly as &dyn Fn(u64) -> u64, Some(30.0)),
            ("three lucky windows", &lucky, Some(30.0)),
            ("a late wave", &late, Some(36.0)),
            ("never", &|_| 230, None),
            ("no fall", &|second| 190 + 20 * (second % 2), Some(1.0)),
        ] {
            let with = run((0..60).map(misses));
            let without = run([200; 60]);
            let mut after = After::default();
            Pair::new(&with, &without, 0).judge_back(0..u64::MAX, 0.0, &mut after);
            let back = match after.recovery {
                Recovery::After { seconds, .. } => Some(seconds),
                Recovery::Never | Recovery::Unknown => None,
            };
            assert_eq!(back, seconds, "{what}");
        }
    }

    #[test]
    fn refused_gets_are_lost_hits_but_neither_misses_nor_database_reads() {
        let without = run([200; 6]);
        let mut with = run([200; 6]);
        let mut after = After::default();
        for stretch in &mut with[3..] {
            (stretch.hits, stretch.failed, stretch.backend_reads) = (400, 500, 100);
        }
        Pair::new(&with, &without, 3_000).judge_cost(3_000..u64::MAX, 3.0, Lasting::Loss, &mut after);
        let effect = after.effect.unwrap();
        assert_eq!(
            (effect.lost, effect.lasting, after.extra_reads),
            (1_200.0, None, Some(-300.0))
        );
    }
}

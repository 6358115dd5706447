//! The schedule of request start times. It is independent of actual sending, so the generator's lag can be
//! measured against it.

mod traced;

use std::sync::Arc;

use rand_distr::{Distribution as _, Exp1};
use serde::Deserialize;

use self::traced::Traced;
use super::seed::Random;
use super::trace::Row;

/// Nanoseconds since the start of the run.
pub(crate) type Nanos = u64;

/// How request start times are spaced: randomly (Poisson) or evenly.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Arrival {
    #[default]
    Poisson,
    Constant,
}

/// The distribution of gaps between scheduled starts.
#[derive(Debug, Clone, PartialEq)]
enum Gaps {
    Arrival(Arrival),
    /// The gaps between requests come from a trace's timestamps.
    Traced(Traced),
}

/// An endless, ascending sequence of scheduled request start times.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    gaps: Gaps,
    random: Random,
    /// The next start time in nanoseconds. It is a float, because rounding would cause drift at high rates.
    next: f64,
    mean_gap: f64,
}

impl Schedule {
    /// Creates a schedule of `rate` (above zero) requests per second from `start` on. A Poisson schedule
    /// begins after a random gap, and a constant one begins at once.
    #[must_use]
    pub(crate) fn new(arrival: Arrival, rate: f64, start: Nanos, random: Random) -> Self {
        let mut schedule = Self {
            gaps: Gaps::Arrival(arrival),
            random,
            next: start as f64,
            mean_gap: 1e9 / rate,
        };
        if arrival == Arrival::Poisson {
            schedule.next += schedule.gap();
        }
        schedule
    }

    /// Creates a schedule from a trace's timestamps, starting at 0 and sped up by `speed`. Returns `None` if
    /// the trace has no usable timestamps.
    #[must_use]
    pub(crate) fn traced(rows: Arc<[Row]>, speed: f64, random: Random) -> Option<Self> {
        let traced = Traced::new(rows)?;
        Some(Self {
            mean_gap: traced.mean_ms() * 1e6 / speed,
            gaps: Gaps::Traced(traced),
            random,
            next: 0.0,
        })
    }

    /// Shifts the schedule later by `start`.
    #[must_use]
    pub(crate) fn starting_at(mut self, start: Nanos) -> Self {
        self.next += start as f64;
        self
    }

    /// Returns the next scheduled start time without advancing.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "584 years fit"
    )]
    pub(crate) fn peek(&self) -> Nanos {
        self.next as Nanos
    }

    /// Advances to the next scheduled start.
    pub(crate) fn advance(&mut self) {
        self.next += self.gap();
    }

    /// Changes the rate from `now` on, and rescales the rest of the current gap.
    pub(crate) fn set_rate(&mut self, rate: f64, now: Nanos) {
        let gap = 1e9 / rate;
        let left = (self.next - now as f64).max(0.0);
        self.next += left * (gap / self.mean_gap - 1.0);
        self.mean_gap = gap;
    }

    #[must_use]
    pub(crate) fn rate(&self) -> f64 {
        1e9 / self.mean_gap
    }

    fn gap(&mut self) -> f64 {
        match &mut self.gaps {
            Gaps::Arrival(Arrival::Constant) => self.mean_gap,
            Gaps::Arrival(Arrival::Poisson) => {
                let unit: f64 = Exp1.sample(&mut self.random);
                self.mean_gap * unit
            }
            Gaps::Traced(traced) => self.mean_gap * traced.next_gap(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arrival, Schedule};
    use crate::workload::seed::stream;

    #[test]
    fn poisson_gaps_are_exponential() {
        for (seed, rate) in [(1, 5_000.0), (2, 250_000.0)] {
            let mut schedule = Schedule::new(Arrival::Poisson, rate, 0, stream(seed, "arrival", 0));
            let mut last = 0;
            let mut gaps: Vec<f64> = (0..20_000)
                .map(|_| {
                    let at = schedule.peek();
                    schedule.advance();
                    let gap = (at - std::mem::replace(&mut last, at)) as f64;
                    gap / 1e9 * rate
                })
                .collect();
            gaps.sort_by(f64::total_cmp);
            // Kolmogorov–Smirnov test: 1.95/√n is the critical value at the 0.1 % significance level.
            let n = gaps.len() as f64;
            let distance = gaps
                .iter()
                .enumerate()
                .map(|(i, gap)| {
                    let cdf = 1.0 - (-gap).exp();
                    (cdf - i as f64 / n).abs().max(((i + 1) as f64 / n - cdf).abs())
                })
                .fold(0.0, f64::max);
            assert!(distance < 1.95 / n.sqrt(), "seed {seed}: distance {distance}");
        }
    }

    #[test]
    fn a_constant_schedule_keeps_its_rate_without_drift() {
        let mut schedule = Schedule::new(Arrival::Constant, 3_000.0, 1_000, stream(1, "arrival", 0));
        assert_eq!(schedule.peek(), 1_000);
        for _ in 0..3_000_000 {
            schedule.advance();
        }
        assert!(
            schedule.peek().abs_diff(1_000_000_001_000) <= 1_000,
            "{}",
            schedule.peek()
        );
    }
}

//! Figures of the recent past, as mcrouter defines them: moving averages of durations, and rates.

use std::collections::VecDeque;
use std::time::Duration;

use service::counter::Counter;

/// An exponential moving average in which the newest sample has the weight 1/`SAMPLES`. One thread writes.
#[derive(Debug, Default)]
pub struct Average<const SAMPLES: u64> {
    /// The average times `SAMPLES`, or 0 before the first sample.
    scaled: Counter,
}

impl<const SAMPLES: u64> Average<SAMPLES> {
    #[inline]
    pub(crate) fn record(&self, sample: u64) {
        self.scaled.set(match self.scaled.get() {
            0 => sample.wrapping_mul(SAMPLES),
            scaled => (scaled - scaled / SAMPLES).wrapping_add(sample),
        });
    }

    /// The mean of those averages that have a sample, or 0.
    pub(crate) fn mean<'a>(averages: impl Iterator<Item = &'a Self>) -> u64 {
        let values = averages.map(|average| average.scaled.get());
        let (sum, count) = values.fold((0, 0), |(sum, count), scaled| {
            (sum + scaled / SAMPLES, count + u64::from(scaled > 0))
        });
        sum.checked_div(count).unwrap_or(0)
    }
}

/// The time that a rate covers, and the time between two samples.
const WINDOW: Duration = Duration::from_mins(4);
pub const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// A counter, and how fast it has grown in the last `WINDOW`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rated {
    pub count: u64,
    pub per_second: f64,
}

/// The past of a fixed list of counters that began at zero.
#[derive(Debug, Default)]
pub struct Rates {
    /// Oldest first. Only the first is older than [`WINDOW`].
    samples: VecDeque<(Duration, Vec<u64>)>,
    /// Some counts are differences of counters that a worker changes one after the other. They must not fall.
    highest: Vec<u64>,
}

impl Rates {
    /// Notes the counts at the time `uptime`, and returns them with their rates.
    #[expect(clippy::cast_precision_loss, reason = "a rate")]
    pub(crate) fn note(&mut self, uptime: Duration, counts: impl Iterator<Item = u64>) -> Vec<Rated> {
        let before = self.highest.iter().copied().chain(std::iter::repeat(0));
        self.highest = counts.zip(before).map(|(now, before)| now.max(before)).collect();
        if self.samples.is_empty() {
            self.samples
                .push_back((Duration::ZERO, vec![0; self.highest.len()]));
        }
        if self
            .samples
            .back()
            .is_some_and(|(at, _)| uptime >= *at + SAMPLE_EVERY)
        {
            self.samples.push_back((uptime, self.highest.clone()));
        }
        while self.samples.get(1).is_some_and(|(at, _)| uptime >= *at + WINDOW) {
            self.samples.pop_front();
        }
        let (since, first) = &self.samples[0];
        let seconds = uptime.saturating_sub(*since).max(SAMPLE_EVERY).as_secs_f64();
        let rated = |(&count, first): (&u64, &u64)| Rated {
            count,
            per_second: (count - first) as f64 / seconds,
        };
        self.highest.iter().zip(first).map(rated).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Average, Rates};

    #[test]
    fn an_average_forgets_a_million_fast_requests_after_a_few_slow_ones_and_back() {
        let (average, idle) = (Average::<64>::default(), Average::<64>::default());
        let after = |samples: u32, micros: u64| {
            (0..samples).for_each(|_| average.record(micros));
            Average::mean([&average, &idle].into_iter())
        };
        assert_eq!(after(0, 0), 0);
        assert_eq!(after(1, 100), 100);
        assert_eq!(after(1_000_000, 100), 100);
        assert!((630_000..640_000).contains(&after(64, 1_000_000)));
        assert!((100..=101).contains(&after(1000, 100)));
    }

    #[test]
    fn a_rate_covers_the_last_four_minutes() {
        let mut rates = Rates::default();
        let mut count = 0;
        let mut second = 0;
        let mut after = |seconds: u64, per_second: u64| {
            let each = (0..seconds).map(|_| {
                second += 1;
                count += per_second;
                rates.note(Duration::from_secs(second), [count].into_iter())[0].per_second
            });
            format!("{:.1}", each.fold(0.0, |_, last| last))
        };
        assert_eq!(after(10, 7), "7.0", "a shorter life counts whole");
        assert_eq!(after(86_400, 0), "0.0");
        assert_eq!(after(60, 1000), "250.0");
        assert_eq!(after(180, 1000), "1000.0");
        assert_eq!(after(240, 0), "0.0");
        assert_eq!(rates.samples.len(), 241);
    }

    #[test]
    fn a_count_that_was_read_too_high_does_not_fall_back() {
        let mut rates = Rates::default();
        let counts = [5, 4, 6].map(|count| rates.note(Duration::from_secs(1), [count].into_iter())[0].count);
        assert_eq!(counts, [5, 5, 6]);
    }
}

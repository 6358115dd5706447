//! The hits and misses of each second of the last minute, for the cluster's hit rate.
//!
//! That rate begins at the start of the youngest router, or a minute ago, and [`Gets::sum`] spreads the gets evenly between
//! the two counts around that time. The charts' steps of ten seconds would mix a burst with the gets before it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use admin_api::gets::Gets;

const WINDOW: Duration = Duration::from_secs(60);

/// The hits and misses of a router since its start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Count {
    pub at: Instant,
    pub hits: u64,
    pub misses: u64,
}

/// The counts of the last minute and the one before them, oldest first.
#[derive(Debug, Default)]
pub(super) struct Counts(VecDeque<Count>);

impl Counts {
    pub(super) fn add(&mut self, count: Count) {
        self.0.push_back(count);
        while self.0.get(1).is_some_and(|next| next.at + WINDOW <= count.at) {
            self.0.pop_front();
        }
    }

    /// The gets between each count and `now`, the shortest span first.
    #[expect(clippy::cast_precision_loss, reason = "for a share")]
    pub(super) fn spans(&self, now: Count) -> Vec<Gets> {
        let since = |before: &Count| Gets {
            seconds: (now.at - before.at).as_secs_f64(),
            hits: now.hits.saturating_sub(before.hits) as f64,
            misses: now.misses.saturating_sub(before.misses) as f64,
        };
        self.0.iter().rev().map(since).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Count, Counts, Duration, Gets};

    /// The spans of a router that has run from `first` to `last`, and has had these bursts of hits and misses.
    fn spans(first: u64, last: u64, bursts: &[(u64, u64, u64)]) -> Vec<Gets> {
        let start = servers::clock::now();
        let count = |second: u64| {
            let past = bursts.iter().filter(|(at, ..)| *at < second);
            Count {
                at: start + Duration::from_secs(second),
                hits: past.clone().map(|(_, hits, _)| hits).sum(),
                misses: past.map(|(.., misses)| misses).sum(),
            }
        };
        let mut counts = Counts::default();
        (first..=last).for_each(|second| counts.add(count(second)));
        counts.spans(count(last))
    }

    #[test]
    fn a_burst_after_a_restart_is_not_mixed_with_the_gets_before_it() {
        let running = spans(0, 112, &[(101, 1000, 0), (106, 100, 500), (111, 255, 145)]);
        let sum = Gets::sum(&[running, spans(104, 112, &[])]);
        assert_eq!((sum.seconds, sum.hits, sum.misses), (8.0, 355.0, 645.0));
    }

    #[test]
    fn a_burst_counts_in_full_for_a_whole_minute_and_then_not_at_all() {
        for now in 112..=175 {
            let sum = Gets::sum(&[spans(0, now, &[(111, 355, 645)])]);
            let expected = if now <= 171 { Some(0.355) } else { None };
            assert_eq!((sum.seconds, sum.hit_rate()), (60.0, expected), "{now}");
        }
    }
}

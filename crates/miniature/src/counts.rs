//! The gets and misses of all keys, sampled or not, over the time of a log. They give the hit rate of exactly the span in
//! which a replay measures its differences.

use std::ops::Add;

/// The present hit rate covers at least this time and this many gets.
const RECENT_MILLIS: u32 = 25_000;
const RECENT_GETS: f64 = 1000.0;
/// Hit rates that differ by no more than chance and this are those of the same traffic.
const DRIFT_MAX: f64 = 0.01;
/// A range has this many standard errors on each side, for a confidence of 95 %.
pub(crate) const STANDARD_ERRORS: f64 = 2.0;

/// The gets and the misses between the count before and a time. In an excerpt, that time is an age.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Count {
    pub millis: u32,
    pub gets: u32,
    pub misses: u32,
}

/// A sum of counts.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Reads {
    pub gets: f64,
    pub misses: f64,
}

impl Add<&Count> for Reads {
    type Output = Self;

    fn add(self, count: &Count) -> Self {
        Self {
            gets: self.gets + f64::from(count.gets),
            misses: self.misses + f64::from(count.misses.min(count.gets)),
        }
    }
}

impl Reads {
    pub(crate) fn hit_rate(self) -> f64 {
        1.0 - self.misses / self.gets.max(1.0)
    }

    /// By how much the same traffic can give another hit rate.
    pub(crate) fn chance(self) -> f64 {
        let rate = self.hit_rate();
        STANDARD_ERRORS * (rate * (1.0 - rate) / self.gets.max(1.0)).sqrt()
    }
}

/// The counts of all routers, newest first.
#[derive(Debug)]
pub(crate) struct Counts(Vec<Count>);

impl Counts {
    pub(crate) fn new(counts: impl Iterator<Item = Count>) -> Self {
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|count| count.millis);
        Self(counts)
    }

    /// The reads up to this age.
    pub(crate) fn within(&self, age_millis: u32) -> Reads {
        let newer = self.0.iter().take_while(|count| count.millis <= age_millis);
        newer.fold(Reads::default(), Reads::add)
    }

    /// The age up to which the traffic has had its present hit rate, at most `longest_millis`.
    pub(crate) fn steady_millis(&self, longest_millis: u32) -> u32 {
        let newest = self.0.first().map_or(0, |count| count.millis);
        let mut gets = 0.0;
        let enough = self.0.iter().find(|count| {
            gets += f64::from(count.gets);
            gets >= RECENT_GETS && count.millis - newest >= RECENT_MILLIS
        });
        let Some(shortest) = enough.map(|count| count.millis) else {
            return longest_millis;
        };
        let recent = self.within(shortest);
        let mut span = longest_millis;
        while span > shortest {
            if (self.within(span).hit_rate() - recent.hit_rate()).abs() <= recent.chance() + DRIFT_MAX {
                break;
            }
            span = shortest.max(newest + (span - newest) / 2);
        }
        span
    }
}

//! Decides when a change has moved enough of the keys of a server without a key list. Such keys move when clients
//! read them. This module does no I/O.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The share of the hits that counts as small.
const SHARE_MAX: f64 = 0.01;
/// The figures are those of the last quarter of the change, and of at least this time and this many hits.
const WINDOW_PART: u32 = 4;
const WINDOW_MIN: Duration = Duration::from_secs(10);
const HITS_MIN: u64 = 2000;
/// Popular keys make the share small while many other keys still move. So the window must also have brought at most
/// one in this many of all moved keys, unless the change has lasted for `DECLINE_TIMEOUT`.
const DECLINE: u64 = 50;
const DECLINE_TIMEOUT: Duration = Duration::from_secs(600);
/// If the old servers give no hit for this long, their keys are idle.
const IDLE: Duration = Duration::from_secs(60);
/// The most readings that are kept. With more, every second one is dropped.
const READINGS_MAX: usize = 1024;

/// The hits on moving keys at their old and at their new servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Hits {
    pub old: u64,
    pub new: u64,
}

impl Hits {
    pub(super) const fn since(self, earlier: Self) -> Self {
        Self {
            old: self.old.saturating_sub(earlier.old),
            new: self.new.saturating_sub(earlier.new),
        }
    }

    pub(crate) const fn all(self) -> u64 {
        self.old + self.new
    }

    /// The share of the old servers. `None` without hits.
    #[expect(clippy::cast_precision_loss, reason = "a share")]
    pub(crate) fn old_share(self) -> Option<f64> {
        (self.all() > 0).then(|| self.old as f64 / self.all() as f64)
    }
}

/// What the readings say at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Verdict {
    pub recent: Hits,
    /// From 0 to 1, for a progress bar.
    pub done: f64,
    pub is_over: bool,
}

#[derive(Debug)]
pub(super) struct OnDemand {
    first: (Instant, Hits),
    /// The readings from the start of the window on, oldest first.
    readings: VecDeque<(Instant, Hits)>,
    last_old_hit: Instant,
}

impl OnDemand {
    /// Begins with the counters `hits`, which never fall.
    pub(super) fn new(hits: Hits, now: Instant) -> Self {
        Self {
            first: (now, hits),
            readings: VecDeque::from([(now, hits)]),
            last_old_hit: now,
        }
    }

    pub(super) fn on_reading(&mut self, hits: Hits, now: Instant) -> Verdict {
        if self.readings.back().is_some_and(|(_, last)| hits.old > last.old) {
            self.last_old_hit = now;
        }
        if self.readings.len() >= READINGS_MAX {
            self.readings = self.readings.iter().copied().step_by(2).collect();
        }
        self.readings.push_back((now, hits));
        let lasted = now - self.first.0;
        let is_enough = |(at, then): &(Instant, Hits)| {
            now - *at >= WINDOW_MIN.max(lasted / WINDOW_PART) && hits.since(*then).all() >= HITS_MIN
        };
        while self.readings.get(1).is_some_and(is_enough) {
            self.readings.pop_front();
        }
        let recent = hits.since(self.readings[0].1);
        let is_small = is_enough(&self.readings[0]) && recent.old_share() <= Some(SHARE_MAX);
        let has_declined = recent.old * DECLINE <= hits.since(self.first.1).old || lasted >= DECLINE_TIMEOUT;
        let idle = (now - self.last_old_hit).div_duration_f64(IDLE);
        let by_share = if recent.all() >= HITS_MIN {
            recent.old_share()
        } else {
            None
        };
        Verdict {
            recent,
            done: by_share.map_or(0.0, |share| 1.0 - share).max(idle).min(1.0),
            is_over: is_small && has_declined || idle >= 1.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Hits, OnDemand, READINGS_MAX};

    /// The second in which a change ends, if `traffic` gives the hits at the old and the new servers in each second.
    fn end(traffic: fn(u64) -> (u64, u64)) -> Option<u64> {
        let began = servers::clock::now();
        let mut hits = Hits { old: 77, new: 5 };
        let mut on_demand = OnDemand::new(hits, began);
        (1..20_000).find(|second| {
            let (old, new) = traffic(*second);
            hits.old += old;
            hits.new += new;
            assert!(on_demand.readings.len() <= READINGS_MAX);
            let verdict = on_demand.on_reading(hits, began + Duration::from_secs(*second));
            verdict.is_over
        })
    }

    #[test]
    fn a_change_ends_when_the_old_servers_give_few_of_enough_hits() {
        type Traffic = fn(u64) -> (u64, u64);
        let cases: [(&str, Traffic, Option<u64>); 7] = [
            ("no reads", |_| (0, 0), Some(60)),
            (
                "all keys move at once",
                |at| (1000 * u64::from(at == 1), 1000),
                Some(11),
            ),
            ("too few reads", |at| (u64::from(at <= 100), 5), Some(160)),
            (
                "keys move for an hour",
                |at| (100 * u64::from(at <= 3600), 900),
                Some(3660),
            ),
            (
                "a popular key hides the others",
                |at| (10 * u64::from(at <= 120), 100_000),
                Some(158),
            ),
            ("a long tail", |_| (5, 1000), Some(600)),
            ("a large share", |_| (20, 1000), None),
        ];
        for (what, traffic, expected) in cases {
            assert_eq!(end(traffic), expected, "{what}");
        }
    }
}

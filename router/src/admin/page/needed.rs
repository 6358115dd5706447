//! Decides how many servers a sharded pool needs, for the metric `router_pool_servers_needed`.
//!
//! The margin is measured from twice the pool's memory, not from today's misses. Otherwise each step of an
//! autoscaler would add another margin, and the pool would never grow.

use std::collections::VecDeque;

use super::forecast::{Answer, Estimate};

/// The pool may have this multiple of the misses that `REFERENCE` times its memory would have.
const MARGIN: f64 = 1.05;
const REFERENCE: u32 = 2;
/// Misses below this share of the gets are always within the margin. The estimate cannot resolve them.
const NEGLIGIBLE: f64 = 0.001;
/// After a change of servers, the estimates show the change itself for this many seconds, and are not used.
const SETTLE_SECONDS: u64 = 90;
/// The figure is withdrawn when the servers have given no estimate for this many seconds.
const SILENCE_MAX_SECONDS: u64 = 300;

/// The fewest servers within the margin, from the last minute. `None` if most servers have no estimate.
pub(super) fn fewest(servers: &[(u64, Answer)]) -> Option<u32> {
    let known = servers.iter().filter_map(|(_, answer)| match answer {
        Answer::Estimate(estimate) => Some(estimate).filter(|known| !known.recent_misses.0.is_empty()),
        Answer::NotYet | Answer::Unknown => None,
    });
    let known: Vec<&Estimate> = known.collect();
    if known.is_empty() || 2 * known.len() < servers.len() {
        return None;
    }
    let today = u32::try_from(servers.len()).ok()?;
    let misses = |count: u32| -> f64 {
        let memory = f64::from(count) / f64::from(today);
        known.iter().map(|server| server.recent_misses.at(memory)).sum()
    };
    let gets: f64 = known.iter().map(|server| server.recent_gets_per_second).sum();
    let least = misses(REFERENCE * today);
    let allowed = (MARGIN * least).max(least + NEGLIGIBLE * gets);
    // The servers say nothing about less memory than their curves begin with.
    let smallest = known
        .iter()
        .map(|server| server.recent_misses.0[0].0)
        .fold(0.0, f64::max);
    (1..=REFERENCE * today)
        .filter(|count| f64::from(*count) >= smallest * f64::from(today))
        .find(|count| misses(*count) <= allowed)
}

/// The published figure of one pool: the highest need of the last minutes.
#[derive(Debug, Clone, Default)]
pub(super) struct Needed {
    /// Needs and their times. Each is higher than the later ones, so there is at most one for each number of
    /// servers.
    peaks: VecDeque<(u64, u32)>,
    /// The number of servers, and the time from which their estimates count.
    servers: Option<(u32, u64)>,
}

impl Needed {
    /// Takes the newest result of [`fewest`]. A need counts for `hold` seconds. So do the pool's `servers` at
    /// the start, because their earlier need is not known.
    pub(super) fn update(&mut self, fewest: Option<u32>, servers: u32, now: u64, hold: u64) {
        let (known, settled_at) = self.servers.get_or_insert((servers, now));
        if *known != servers {
            (*known, *settled_at) = (servers, now + SETTLE_SECONDS);
        }
        if now < *settled_at {
            return;
        }
        let Some(fewest) = fewest else {
            let is_old = |(at, _): &(u64, u32)| now > at + SILENCE_MAX_SECONDS;
            if self.peaks.back().is_some_and(is_old) {
                self.peaks.clear();
            }
            return;
        };
        if self.peaks.is_empty() {
            self.peaks.push_back((now, servers));
        }
        self.peaks
            .retain(|(at, need)| *need > fewest && now < at.saturating_add(hold));
        self.peaks.push_back((now, fewest));
    }

    pub(super) fn servers(&self) -> Option<u32> {
        self.peaks.front().map(|(_, need)| *need)
    }
}

#[cfg(test)]
mod tests {
    use super::{Answer, Needed, fewest};

    /// A server with 1,000 gets a second, and these misses with a quarter to twice its memory.
    fn server(misses: [u32; 4]) -> (u64, Answer) {
        let curve = ["0.25", "0.5", "1", "2"].into_iter().zip(misses);
        let curve = curve.map(|(memory, misses)| (format!("recent_misses_per_second:{memory}"), misses));
        let gets = ["gets_per_second", "recent_gets_per_second"].map(|name| (name.to_owned(), 1_000));
        let stats = curve.chain(gets).map(|(name, value)| (name, value.to_string()));
        (1 << 30, Answer::read(&stats.collect()))
    }

    #[test]
    fn a_pool_needs_the_fewest_servers_that_twice_its_memory_does_not_beat_by_the_margin() {
        for (misses, needed) in [
            ([300, 104, 100, 100], 4),
            ([300, 200, 100, 100], 8),
            ([400, 300, 200, 100], 16),
            ([1, 0, 0, 0], 2),
        ] {
            assert_eq!(fewest(&vec![server(misses); 8]), Some(needed), "{misses:?}");
        }
    }

    #[test]
    fn there_is_no_figure_unless_half_of_the_servers_have_an_estimate() {
        let (known, new) = (server([300, 200, 100, 100]), (0, Answer::NotYet));
        assert_eq!(fewest(&[known.clone(), new.clone()]), Some(2));
        assert_eq!(fewest(&[known, new, (0, Answer::Unknown)]), None);
        assert_eq!(fewest(&[]), None);
    }

    #[test]
    fn the_misses_of_a_change_do_not_cause_the_next_change() {
        let mut needed = Needed::default();
        for (now, fewest, servers, published) in [(0, 5, 4, 5), (30, 9, 5, 5), (90, 9, 5, 5), (120, 6, 5, 6)]
        {
            needed.update(Some(fewest), servers, now, 600);
            assert_eq!(needed.servers(), Some(published), "at {now}");
        }
    }

    #[test]
    fn the_figure_rises_at_once_and_falls_after_the_hold_time() {
        let mut needed = Needed::default();
        for (now, fewest, published) in [
            (0, None, None),
            (30, Some(2), Some(4)),
            (630, Some(2), Some(2)),
            (660, Some(7), Some(7)),
            (690, Some(5), Some(7)),
            (1_260, Some(3), Some(5)),
            (1_290, Some(3), Some(3)),
            (1_320, None, Some(3)),
            (1_600, None, None),
        ] {
            needed.update(fewest, 4, now, 600);
            assert_eq!(needed.servers(), published, "at {now}");
        }
    }
}

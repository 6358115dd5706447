//! Decides how many servers a sharded pool needs, for the metric `router_pool_servers_needed`.
//!
//! A pool is large enough if its misses are within a margin of those that twice its memory would have. The
//! margin is not measured from today's misses: each step of an autoscaler would then add another margin, and
//! the pool would never grow.
//!
//! A single estimate is noisy, describes the last minute, and is useless after a change of servers. So the figure is
//! the median of the last estimates, each scaled to the present traffic.
//!
//! Gets can fall because clients use fewer keys, or because they are slower and need as much memory as before.
//! The rate of gets cannot show which. So the number of servers never falls below the servers' newest estimate.

use std::collections::VecDeque;

use crate::forecast::{Answer, Estimate};

/// A pool is large enough if it has at most this multiple of the misses that it would have with `REFERENCE`
/// times its memory.
const MARGIN: f64 = 1.05;
const REFERENCE: u32 = 2;
/// Extra misses below this share of the gets never justify more servers, because the estimate is not that
/// precise.
const NEGLIGIBLE: f64 = 0.001;
/// Miss estimates are ignored for this many seconds after the number of servers changes, because the change
/// itself distorts them.
const SETTLE_SECONDS: u64 = 90;
/// The number of needed servers becomes unknown when the servers have given no miss estimate for this many
/// seconds.
const SILENCE_MAX_SECONDS: u64 = 300;
/// The number of needed servers is the median of this many recent estimates.
const ESTIMATES: usize = 9;
/// A pool is clearly too small if it has this multiple of the misses that twice its memory would have.
/// Earlier estimates are then discarded.
const SHORTAGE: f64 = 2.0;
/// The number of steps in the binary search for the fewest servers that suffice.
const SEARCH_STEPS: u32 = 16;
/// The number of needed servers is multiplied by this, to allow for traffic growth until an autoscaler has
/// reacted.
const RESERVE: f64 = 1.02;

/// How many servers a pool needs, according to one poll of its servers' miss estimates.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Need {
    /// The fewest servers that keep the pool's misses acceptable, not rounded.
    servers: f64,
    is_shortage: bool,
}

/// A pool's gets and misses per second, as its servers count them.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Traffic {
    pub(super) gets: f64,
    pub(super) misses: f64,
}

impl Traffic {
    /// The factor by which the number of needed servers may have changed since the traffic was `then`.
    ///
    /// More gets count only as far as the misses have risen too, because more gets of the same keys need no
    /// memory.
    fn since(self, then: Self) -> f64 {
        (self.gets / then.gets).min((self.misses / then.misses).max(1.0))
    }
}

/// Computes the fewest servers that keep the misses acceptable, from the last minute's traffic. `None` if
/// most servers have no miss estimate.
pub(super) fn fewest(servers: &[(u64, Answer)]) -> Option<Need> {
    let known = servers.iter().filter_map(|(_, answer)| match answer {
        Answer::Estimate(estimate) => Some(estimate).filter(|known| !known.recent_misses.0.is_empty()),
        Answer::NotYet | Answer::Unknown => None,
    });
    let known: Vec<&Estimate> = known.collect();
    if known.is_empty() || 2 * known.len() < servers.len() {
        return None;
    }
    let misses = |memory: f64| -> f64 { known.iter().map(|server| server.recent_misses.at(memory)).sum() };
    let gets: f64 = known.iter().map(|server| server.recent_gets_per_second).sum();
    let least = misses(f64::from(REFERENCE));
    let allowed = (MARGIN * least).max(least + NEGLIGIBLE * gets);
    // Start the search at the smallest memory size for which every server has a miss estimate.
    let smallest = known.iter().map(|server| server.recent_misses.0[0].0);
    let mut too_small = smallest.fold(0.0, f64::max);
    let mut enough = f64::from(REFERENCE);
    for _ in 0..SEARCH_STEPS {
        let middle = f64::midpoint(too_small, enough);
        if misses(middle) <= allowed {
            enough = middle;
        } else {
            too_small = middle;
        }
    }
    Some(Need {
        servers: too_small * f64::from(u32::try_from(servers.len()).ok()?),
        is_shortage: misses(1.0) > (SHORTAGE * least).max(allowed),
    })
}

/// Tracks how many servers one pool needs. The published number is the highest of the last minutes.
#[derive(Debug, Clone, Default)]
pub(super) struct Needed {
    /// The latest estimates of how many servers are needed, each with the traffic at its time.
    estimates: VecDeque<(f64, Traffic)>,
    /// When the servers last had an estimate.
    heard_at: u64,
    /// Recent peaks of the number of needed servers, as (time, servers). Each is higher than all later ones,
    /// so no number appears twice.
    peaks: VecDeque<(u64, u32)>,
    /// The pool's current number of servers, and the time from which their miss estimates are trusted.
    servers: Option<(u32, u64)>,
}

impl Needed {
    /// Updates the number of needed servers with the newest result of [`fewest`]. The published number falls
    /// only after `hold` seconds.
    ///
    /// It starts no lower than the pool's current `servers`, because the earlier need is not known.
    pub(super) fn update(
        &mut self,
        fewest: Option<Need>,
        traffic: Traffic,
        servers: u32,
        now: u64,
        hold: u64,
    ) {
        let (known, settled_at) = self.servers.get_or_insert((servers, now));
        if *known != servers {
            *known = servers;
            *settled_at = now + SETTLE_SECONDS;
        }
        let is_settled = now >= *settled_at;
        let fewest = match fewest {
            Some(fewest) if traffic.gets > 0.0 => fewest,
            _ => {
                if now > self.heard_at + SILENCE_MAX_SECONDS {
                    self.estimates.clear();
                    self.peaks.clear();
                }
                return;
            }
        };
        self.heard_at = now;
        if is_settled {
            self.note(fewest, traffic);
        }
        let Some(need) = self.with(traffic, servers) else {
            return;
        };
        if self.peaks.is_empty() {
            self.peaks.push_back((now, servers));
        }
        self.peaks
            .retain(|(at, peak)| *peak > need && now < at.saturating_add(hold));
        self.peaks.push_back((now, need));
    }

    fn note(&mut self, fewest: Need, traffic: Traffic) {
        if fewest.is_shortage {
            self.estimates.clear();
        }
        if self.estimates.len() == ESTIMATES {
            self.estimates.pop_front();
        }
        self.estimates.push_back((fewest.servers, traffic));
    }

    /// Returns how many whole servers `traffic` needs: the median of the recent estimates, each scaled to
    /// that traffic, but not scaled below the newest one.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "saturates, and is then limited"
    )]
    fn with(&self, traffic: Traffic, servers: u32) -> Option<u32> {
        let (newest, _) = *self.estimates.back()?;
        let needs = self
            .estimates
            .iter()
            .map(|(need, then)| (need * traffic.since(*then)).max(need.min(newest)));
        let mut needs: Vec<f64> = needs.collect();
        needs.sort_unstable_by(f64::total_cmp);
        let median = needs[(needs.len() - 1) / 2];
        Some(((median * RESERVE).ceil() as u32).min(REFERENCE * servers).max(1))
    }

    pub(super) fn servers(&self) -> Option<u32> {
        self.peaks.front().map(|(_, need)| *need)
    }
}

#[cfg(test)]
mod tests {
    use super::{Answer, Need, Needed, Traffic, fewest};

    const USUAL: Traffic = Traffic {
        gets: 1_000.0,
        misses: 100.0,
    };

    /// Builds a server's estimate: 1,000 gets a second, and `misses` per second at 0.25, 0.5, 1 and 2 times
    /// its memory.
    fn server(misses: [u32; 4]) -> (u64, Answer) {
        let curve = ["0.25", "0.5", "1", "2"].into_iter().zip(misses);
        let curve = curve.map(|(memory, misses)| (format!("recent_misses_per_second:{memory}"), misses));
        let gets = ["gets_per_second", "recent_gets_per_second"].map(|name| (name.to_owned(), 1_000));
        let stats = curve.chain(gets).map(|(name, value)| (name, value.to_string()));
        (1 << 30, Answer::read(&stats.collect()))
    }

    fn need(servers: f64) -> Need {
        Need {
            servers,
            is_shortage: false,
        }
    }

    /// Builds the state of a pool of four servers whose estimated need was 3.5 servers for the first 300
    /// seconds.
    fn steady(hold: u64) -> Needed {
        let mut needed = Needed::default();
        for now in (0..=300).step_by(30) {
            needed.update(Some(need(3.5)), USUAL, 4, now, hold);
        }
        needed
    }

    #[test]
    fn a_pool_needs_the_fewest_servers_that_twice_its_memory_does_not_beat_by_the_margin() {
        for (misses, needed, is_shortage) in [
            ([300, 104, 100, 100], 4.0, false),
            ([300, 200, 100, 100], 7.8, false),
            ([500, 400, 300, 100], 15.8, true),
            ([1, 0, 0, 0], 2.0, false),
        ] {
            let found = fewest(&vec![server(misses); 8]).unwrap();
            assert!((found.servers - needed).abs() < 0.02, "{misses:?}: {found:?}");
            assert_eq!(found.is_shortage, is_shortage, "{misses:?}");
        }
    }

    #[test]
    fn there_is_no_figure_unless_half_of_the_servers_have_an_estimate() {
        let known = server([300, 200, 100, 100]);
        let new = (0, Answer::NotYet);
        assert!(fewest(&[known.clone(), new.clone()]).is_some());
        assert_eq!(fewest(&[known, new, (0, Answer::Unknown)]), None);
        assert_eq!(fewest(&[]), None);
    }

    #[test]
    fn the_misses_of_a_change_do_not_cause_the_next_change() {
        let mut needed = steady(600);
        let shortage = Need {
            servers: 8.5,
            is_shortage: true,
        };
        for (now, published) in [(330, 4), (390, 4), (420, 9)] {
            needed.update(Some(shortage), USUAL, 5, now, 600);
            assert_eq!(needed.servers(), Some(published), "at {now}");
        }
    }

    #[test]
    fn the_figure_rises_with_the_traffic_also_right_after_a_change() {
        for (what, gets, misses, published) in [
            ("more clients", 1_600.0, 170.0, 6),
            ("a hot key", 5_000.0, 100.0, 4),
            ("a flush", 1_000.0, 900.0, 4),
            ("far more clients", 50_000.0, 5_000.0, 10),
        ] {
            let mut needed = steady(600);
            needed.update(Some(need(3.5)), Traffic { gets, misses }, 5, 330, 600);
            assert_eq!(needed.servers(), Some(published), "{what}");
        }
    }

    #[test]
    fn the_figure_stays_when_clients_slow_down_but_use_the_same_keys() {
        for (what, gets, misses, servers) in [
            ("busy clients", 500.0, 50.0, 4),
            ("clients that wait for the database", 300.0, 200.0, 4),
            ("a slowdown right after a change", 500.0, 50.0, 5),
        ] {
            let mut needed = steady(30);
            for now in (330..=900).step_by(30) {
                needed.update(Some(need(3.5)), Traffic { gets, misses }, servers, now, 30);
                assert_eq!(needed.servers(), Some(4), "{what}, at {now}");
            }
        }
    }

    #[test]
    fn one_low_estimate_lowers_the_figure_only_if_the_gets_fell_too() {
        for (gets, misses, published) in [(1_000.0, 100.0, 4), (500.0, 50.0, 2)] {
            let mut needed = steady(30);
            needed.update(Some(need(1.8)), Traffic { gets, misses }, 4, 330, 30);
            assert_eq!(needed.servers(), Some(published), "{gets} gets");
        }
    }

    #[test]
    fn a_small_excess_of_misses_counts_only_if_it_lasts() {
        let mut needed = steady(600);
        let published = [330, 360, 390, 420, 450].map(|now| {
            needed.update(Some(need(4.5)), USUAL, 4, now, 600);
            needed.servers().unwrap()
        });
        assert_eq!(published, [4, 4, 4, 4, 5]);
    }

    #[test]
    fn the_figure_falls_after_the_hold_time_and_ends_with_the_estimates() {
        let mut needed = Needed::default();
        for (now, fewest, published) in [
            (0, None, None),
            (30, Some(1.5), Some(4)),
            (600, Some(1.5), Some(4)),
            (630, Some(1.5), Some(2)),
            (660, None, Some(2)),
            (960, None, None),
        ] {
            needed.update(fewest.map(need), USUAL, 4, now, 600);
            assert_eq!(needed.servers(), published, "at {now}");
        }
    }
}

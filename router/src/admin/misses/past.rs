//! What the charts of the router's last run show of its servers. A router that starts learns from this which servers
//! have restarted meanwhile.

use std::collections::HashMap;

use service::history::{History, Kind, Measure, Point};

/// The usual share of misses is that of this many steps with gets.
const USUAL_STEPS: usize = 60;
/// A server's start is known to a second.
const SLACK_SECONDS: u64 = 1;
/// How long after a restart the router allows for items that were lost in it.
pub(super) const LOST_SECONDS: u32 = 3600;

#[derive(Debug, Default)]
pub(in crate::admin) struct Past {
    /// The first and the last time at which each server is known to have answered.
    answered: HashMap<String, (u64, u64)>,
    /// The share of the gets that missed.
    pub(super) usual_share: f64,
}

impl Past {
    pub(in crate::admin) fn of(history: &History) -> Self {
        let mut past = Self::default();
        for (subject, points) in history.last_hour() {
            if subject.kind == Kind::All {
                let gets = |point: &Point| point.get(Measure::Hits).zip(point.get(Measure::Misses));
                let steps = points.iter().rev().filter_map(|(_, point)| gets(point));
                let steps = steps
                    .filter(|(hits, misses)| hits + misses > 0.0)
                    .take(USUAL_STEPS);
                let mut shares = Vec::from_iter(steps.map(|(hits, misses)| misses / (hits + misses)));
                shares.sort_by(f64::total_cmp);
                past.usual_share = shares
                    .get(shares.len().saturating_sub(1) / 2)
                    .copied()
                    .unwrap_or(0.0);
            } else if subject.kind == Kind::Server {
                let answers = points
                    .iter()
                    .filter(|(_, point)| point.get(Measure::Memory).is_some());
                let times = answers
                    .map(|(at, _)| (*at, *at))
                    .reduce(|first, last| (first.0, last.1));
                past.answered
                    .extend(times.map(|times| (subject.name.clone(), times)));
            }
        }
        past
    }

    /// Whether a server has restarted since the last run used it, and that is news or still matters. Only the first call
    /// for a server can return true.
    pub(super) fn has_restarted(&mut self, server: &str, uptime_seconds: u64, now_unix: u64) -> bool {
        let started = now_unix.saturating_sub(uptime_seconds);
        self.answered.remove(server).is_some_and(|(first, last)| {
            started > first + SLACK_SECONDS && (started > last || uptime_seconds < LOST_SECONDS.into())
        })
    }
}

#[cfg(test)]
mod tests {
    use service::history::Subject;

    use super::{History, Kind, Measure, Past, Point};

    #[test]
    fn only_a_server_that_has_answered_before_its_start_has_restarted() {
        let mut history = History::default();
        for now in [10_000, 10_010, 10_020] {
            let point = Point::default()
                .with(Measure::Hits, 9.0)
                .with(Measure::Misses, 1.0);
            let server = |name, point| (Subject::new(Kind::Server, name), point);
            let all = (Subject::new(Kind::All, ""), point);
            history.record(
                now,
                [
                    all,
                    server("a", point.with(Measure::Memory, 1e6)),
                    server("silent", point),
                ],
            );
        }
        assert!((Past::of(&history).usual_share - 0.1).abs() < 1e-3);
        for (server, started, now, expected) in [
            ("a", 9000, 10_030, false),
            ("a", 10_025, 10_030, true),
            ("a", 10_025, 90_000, true),
            ("a", 10_005, 10_030, true),
            ("a", 10_005, 90_000, false),
            ("silent", 10_025, 10_030, false),
            ("new", 10_025, 10_030, false),
        ] {
            let has_restarted = Past::of(&history).has_restarted(server, now - started, now);
            assert_eq!(has_restarted, expected, "{server} {started} {now}");
        }
    }
}

//! What the charts of the router's last run show of its servers. A router that starts learns from this which servers
//! have restarted meanwhile, and which outages it takes over.

use std::collections::{BTreeSet, HashMap};

use service::history::{History, Kind, Mark, MarkId, Measure, Point};

use super::events::{BACK, BLIP, DOWN, STOPPED, UP};

/// The usual share of misses is that of this many steps with gets.
const USUAL_STEPS: usize = 60;
/// A server's start is known to a second.
const SLACK_SECONDS: u64 = 1;
/// How long after a restart the router allows for items that were lost in it.
pub(super) const LOST_SECONDS: u32 = 3600;
/// After a longer time without a record, the router does not know how long an outage has lasted, and takes none over.
const GAP_SECONDS_MAX: u64 = 900;

/// An outage whose cost the last run has not logged.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OpenOutage {
    pub mark: MarkId,
    pub server: String,
    pub began_unix: u64,
    pub ended_unix: Option<u64>,
    /// Whether it is an orderly stop.
    pub is_planned: bool,
}

/// The open outages of one server, oldest first. Only the last one can still last.
fn open_outages(history: &History, server: &str) -> Vec<OpenOutage> {
    let is = |mark: &Mark, what| mark.text == format!("{server} {what}");
    let mut open: Vec<OpenOutage> = Vec::new();
    for (id, (mark, cost)) in history.mark_ids().zip(history.marks_with_costs()) {
        if !mark.text.starts_with(server)
            || ![DOWN, BLIP, UP, STOPPED, BACK]
                .into_iter()
                .any(|what| is(mark, what))
        {
            continue;
        }
        if let Some(last) = open.last_mut() {
            last.ended_unix.get_or_insert(mark.at);
        }
        // An entry that stands for several events has the time of only the first.
        if mark.times == 1 && cost.is_some_and(|cost| cost.normal_after_seconds.is_none()) {
            open.push(OpenOutage {
                mark: id,
                server: server.to_owned(),
                began_unix: mark.at,
                ended_unix: is(mark, BLIP).then_some(mark.at + 1),
                is_planned: is(mark, STOPPED),
            });
        }
    }
    open
}

#[derive(Debug, Default)]
pub(crate) struct Past {
    /// The first and the last time at which each server is known to have answered.
    answered: HashMap<String, (u64, u64)>,
    /// The share of the gets that missed, if there were any.
    pub(super) usual_share: Option<f64>,
    pub(crate) outages: Vec<OpenOutage>,
}

impl Past {
    pub(crate) fn of<'s>(
        history: &History,
        servers: impl IntoIterator<Item = &'s str>,
        now_unix: u64,
    ) -> Self {
        let mut past = Self::default();
        let last_step = history
            .last_hour()
            .next()
            .and_then(|(_, points)| Some(points.last()?.0));
        if last_step.is_some_and(|at| now_unix <= at + GAP_SECONDS_MAX) {
            let servers = BTreeSet::from_iter(servers).into_iter();
            past.outages = servers.flat_map(|server| open_outages(history, server)).collect();
        }
        let calm_until = past.outages.iter().map(|outage| outage.began_unix).min();
        for (subject, points) in history.last_hour() {
            if subject.kind == Kind::All {
                let gets = |point: &Point| point.get(Measure::Hits).zip(point.get(Measure::Misses));
                let steps = points
                    .iter()
                    .rev()
                    .filter(|(at, _)| calm_until.is_none_or(|until| *at <= until));
                let steps = steps
                    .filter_map(|(_, point)| gets(point))
                    .filter(|(hits, misses)| hits + misses > 0.0)
                    .take(USUAL_STEPS);
                let mut shares = Vec::from_iter(steps.map(|(hits, misses)| misses / (hits + misses)));
                shares.sort_by(f64::total_cmp);
                past.usual_share = shares.get(shares.len().saturating_sub(1) / 2).copied();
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
    use service::history::{Subject, Tone};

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
        assert!((Past::of(&history, [], 0).usual_share.unwrap() - 0.1).abs() < 1e-3);
        for (server, started, now, expected) in [
            ("a", 9000, 10_030, false),
            ("a", 10_025, 10_030, true),
            ("a", 10_025, 90_000, true),
            ("a", 10_005, 10_030, true),
            ("a", 10_005, 90_000, false),
            ("silent", 10_025, 10_030, false),
            ("new", 10_025, 10_030, false),
        ] {
            let has_restarted = Past::of(&history, [], 0).has_restarted(server, now - started, now);
            assert_eq!(has_restarted, expected, "{server} {started} {now}");
        }
    }

    #[test]
    fn outages_without_a_final_cost_are_taken_over_unless_the_router_was_off_for_long() {
        let mut history = History::default();
        history.record(10_000, [(Subject::new(Kind::All, ""), Point::default())]);
        let [paid, ..] = ["a", "b", "c", "removed"]
            .map(|server| history.mark_with_cost(9990, Tone::Bad, format!("{server} is down"), "outage"));
        history.cost_mut(paid).unwrap().1.normal_after_seconds = Some(1);
        history.mark(9995, Tone::Good, "b is up again");
        let open = |now| {
            let outages = Past::of(&history, ["a", "b", "c"], now).outages.into_iter();
            Vec::from_iter(outages.map(|outage| (outage.server, outage.ended_unix)))
        };
        assert_eq!(
            open(10_030),
            [("b".to_owned(), Some(9995)), ("c".to_owned(), None)]
        );
        assert_eq!(open(20_000), []);
    }
}

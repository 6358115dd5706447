//! Finds the causes of the misses on a cluster that the run did not start.
//!
//! The client knows which keys it has stored, and when it last found each. If such a key misses, something has
//! happened since then. The cause is an event of that time, or an eviction if a server has counted one. Without
//! either, the reason stays unknown.

use super::label::Label;
use super::miss_reason::Reason;
use super::outcome::EventSummary;

/// An event is taken to have removed items if this many misses can have no other cause.
const PROOF: usize = 10;
/// Evictions may explain this multiple of their usual share of the gets, and a burst of this many gets.
const USUAL_SLACK: (f64, f64) = (1.1, 2_000.0);

/// A get that should have hit, as far as the client knows. Times are seconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Loss {
    pub(crate) get: u64,
    /// When the get was sent, and when its reply came.
    pub(crate) sent: f64,
    pub(crate) ended: f64,
    /// When the client last found the key, or tried to store it.
    pub(crate) since: f64,
    /// Whether the get failed, instead of missing.
    pub(crate) has_failed: bool,
    /// Whether the key has been in the cache. Otherwise the client's attempt to store it has failed.
    pub(crate) was_stored: bool,
}

/// How an event can cost hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A server or the router does not answer. It may come back with its items, or without them.
    Outage,
    /// An outage that began before the run. Its server has none of the keys that the run has stored.
    Absence,
    Restart,
    Flush,
    DeleteByPrefix,
    /// Keys move to other servers, with their values or without them.
    Change,
    /// A command of the user, whose effect is not known.
    Command,
}

impl Kind {
    const fn reason(self) -> Option<Reason> {
        match self {
            Self::Outage | Self::Absence | Self::Restart | Self::Flush => Some(Reason::NodeCold),
            Self::DeleteByPrefix => Some(Reason::Invalidated),
            Self::Change => Some(Reason::Remapped),
            Self::Command => None,
        }
    }
}

/// Something that has happened to the cluster.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Notice {
    /// `None` for an event that costs nothing, such as a server's return.
    pub(crate) kind: Option<Kind>,
    /// The action and the label of the event in a report.
    pub(crate) action: &'static str,
    pub(crate) label: Label,
    /// When the event was noticed. It may have begun up to `lead` seconds earlier.
    pub(crate) at: f64,
    pub(crate) lead: f64,
    /// The event cannot have removed an item that was there at this time. Infinite while an outage lasts.
    pub(crate) until: f64,
}

impl Notice {
    /// The event of a report, without figures.
    pub(crate) fn summary(&self) -> EventSummary {
        EventSummary {
            action: self.action.to_owned(),
            label: self.label.to_string(),
            at_seconds: self.at,
            ..EventSummary::default()
        }
    }
}

/// A time in which a server or a router has counted something that explains misses.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Clue {
    pub(crate) reason: Reason,
    pub(crate) from: f64,
    pub(crate) until: f64,
}

/// What a run has seen of its cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observations {
    pub(crate) notices: Vec<Notice>,
    pub(crate) clues: Vec<Clue>,
    /// Whether the run gets the routers' events, or the statistics of every server.
    pub(crate) is_complete: bool,
}

/// The cause of one loss.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cause {
    /// The index of its notice.
    pub(crate) notice: Option<usize>,
    pub(crate) reason: Option<Reason>,
}

#[derive(Debug)]
pub(crate) struct Findings {
    /// For each notice, the time at which its event began.
    pub(crate) onsets: Vec<f64>,
    /// One for each loss.
    pub(crate) causes: Vec<Cause>,
}

/// The times in which there is a clue for one reason. They are sorted, and do not overlap.
struct Times(Vec<(f64, f64)>);

impl Times {
    fn of(clues: &[Clue], reason: Reason) -> Self {
        let clues = clues.iter().filter(|clue| clue.reason == reason);
        let mut times: Vec<_> = clues.map(|clue| (clue.from, clue.until)).collect();
        times.sort_by(|a, b| a.0.total_cmp(&b.0));
        times.dedup_by(|next, last| {
            let overlaps = next.0 <= last.1;
            if overlaps {
                last.1 = last.1.max(next.1);
            }
            overlaps
        });
        Self(times)
    }

    fn touch(&self, from: f64, until: f64) -> bool {
        let first = self.0.partition_point(|time| time.1 < from);
        self.0.get(first).is_some_and(|time| time.0 <= until)
    }
}

/// Finds the cause of each loss. `losses` are in the order of their gets, and `notices` in that of their times.
pub(crate) fn explain(losses: &[Loss], notices: &[Notice], clues: &[Clue]) -> Findings {
    let evictions = Times::of(clues, Reason::Evicted);
    let may_be_evicted =
        |loss: &Loss| !loss.has_failed && loss.was_stored && evictions.touch(loss.since, loss.ended);
    let onsets = onsets(losses, notices, may_be_evicted);
    let first = notices
        .iter()
        .zip(&onsets)
        .filter(|(notice, _)| notice.kind.is_some_and(|kind| kind != Kind::Absence));
    let first = first.map(|(_, onset)| *onset).fold(f64::INFINITY, f64::min);
    let usual = usual_share(losses, first, may_be_evicted);
    // Misses are evictions first, at their usual rate.
    let mut credit = 0.0;
    let mut last_get = 0;
    let is_usual = losses.iter().map(|loss| {
        credit = f64::min(
            credit + usual * USUAL_SLACK.0 * (loss.get - last_get) as f64,
            1.0 + usual * USUAL_SLACK.1,
        );
        last_get = loss.get;
        let is_usual = may_be_evicted(loss) && (credit >= 1.0 || loss.ended < first);
        credit = f64::max(0.0, credit - f64::from(is_usual));
        is_usual
    });
    let is_usual: Vec<bool> = is_usual.collect();
    let events = Events {
        notices,
        onsets: &onsets,
    };
    let mut proof = vec![0; notices.len()];
    for (loss, _) in losses
        .iter()
        .zip(&is_usual)
        .filter(|(loss, is_usual)| !**is_usual && events.during(loss).is_none())
    {
        let mut candidates = events.since(loss);
        if let (Some(only), None) = (candidates.next(), candidates.next()) {
            proof[only] += usize::from(loss.since < onsets[only]);
        }
    }
    let removes = |notice: &usize| {
        let kind = notices[*notice].kind;
        proof[*notice] >= PROOF || matches!(kind, Some(Kind::Restart | Kind::Flush | Kind::DeleteByPrefix))
    };
    let others = [Reason::NodeCold, Reason::Remapped].map(|reason| (reason, Times::of(clues, reason)));
    let by = |notice: usize| Cause {
        notice: Some(notice),
        reason: notices[notice].kind.and_then(Kind::reason),
    };
    let without_event = |reason| Cause { notice: None, reason };
    let cause = |(loss, is_usual): (&Loss, &bool)| {
        // After a flush, later events have nothing to remove.
        let flush = || {
            events
                .since(loss)
                .find(|notice| notices[*notice].kind == Some(Kind::Flush))
        };
        let removing = || flush().or_else(|| events.since(loss).rfind(removes));
        match events.during(loss) {
            _ if *is_usual => without_event(Some(Reason::Evicted)),
            Some(notice) => by(notice),
            None if loss.has_failed => without_event(None),
            None => match (removing(), events.since(loss).next_back()) {
                (Some(notice), _) => by(notice),
                _ if may_be_evicted(loss) => without_event(Some(Reason::Evicted)),
                (None, Some(notice)) => by(notice),
                (None, None) => without_event(
                    others
                        .iter()
                        .find(|(_, times)| times.touch(loss.sent, loss.ended))
                        .map(|(reason, _)| *reason),
                ),
            },
        }
    };
    let causes = losses.iter().zip(&is_usual).map(cause).collect();
    Findings { onsets, causes }
}

/// The notices, with the times at which their events began.
struct Events<'a> {
    notices: &'a [Notice],
    onsets: &'a [f64],
}

impl Events<'_> {
    /// The events between the last sight of a key and its miss.
    fn since(&self, loss: &Loss) -> impl DoubleEndedIterator<Item = usize> {
        let is_between = |number: &usize| {
            let notice = &self.notices[*number];
            let can_hit = notice
                .kind
                .is_some_and(|kind| kind != Kind::Absence || !loss.was_stored);
            can_hit && self.onsets[*number] <= loss.ended && loss.since < notice.until
        };
        (0..self.onsets.len()).filter(is_between)
    }

    /// The event that was going on, and kept this get from its item.
    fn during(&self, loss: &Loss) -> Option<usize> {
        self.since(loss).rfind(|number| {
            let notice = &self.notices[*number];
            loss.sent <= notice.until
                && (loss.has_failed || matches!(notice.kind, Some(Kind::Outage | Kind::Absence)))
        })
    }
}

/// An event began with the first loss shortly before its notice that nothing else explains.
fn onsets(losses: &[Loss], notices: &[Notice], may_be_evicted: impl Fn(&Loss) -> bool) -> Vec<f64> {
    let mut onsets = Vec::new();
    for notice in notices {
        let earlier = Events {
            notices,
            onsets: &onsets,
        };
        let is_new = |loss: &&Loss| match loss.has_failed {
            true => earlier.during(loss).is_none(),
            false => earlier.since(loss).next().is_none() && !may_be_evicted(loss),
        };
        let from = losses.partition_point(|loss| loss.sent < notice.at - notice.lead);
        let first = losses[from..]
            .iter()
            .take_while(|loss| loss.sent < notice.at)
            .find(is_new);
        onsets.push(match first {
            Some(loss) if notice.kind.is_some() => loss.sent,
            _ => notice.at,
        });
    }
    onsets
}

/// The share of the gets that missed for evictions, in the last third of the gets before the time `end`.
fn usual_share(losses: &[Loss], end: f64, may_be_evicted: impl Fn(&Loss) -> bool) -> f64 {
    let before = &losses[..losses.partition_point(|loss| loss.sent < end)];
    let gets = before.last().map_or(0, |loss| loss.get / 3);
    let recent = before
        .iter()
        .filter(|loss| loss.get > 2 * gets && may_be_evicted(loss));
    recent.count() as f64 / gets.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::{Clue, Kind, Loss, Notice, explain};
    use crate::measure::miss_reason::Reason;

    /// Misses of 50 keys within a second, at 1,000 gets a second.
    fn misses(second: u32, since: f64) -> impl Iterator<Item = Loss> {
        (0..50).map(move |number| {
            let get = second * 1_000 + number * 20;
            Loss {
                get: get.into(),
                sent: f64::from(get) / 1e3,
                ended: f64::from(get) / 1e3,
                since,
                has_failed: false,
                was_stored: true,
            }
        })
    }

    fn notice(kind: Kind, at: f64, until: f64) -> Notice {
        Notice {
            kind: Some(kind),
            action: "",
            label: super::Label::Text(String::new()),
            at,
            lead: 3.0,
            until,
        }
    }

    /// The cause of each group of 50 misses, if all of the group have the same.
    fn causes(
        groups: &[(u32, f64)],
        notices: &[Notice],
        clues: &[Clue],
    ) -> Vec<(Option<usize>, Option<Reason>)> {
        let losses: Vec<Loss> = groups
            .iter()
            .flat_map(|&(second, since)| misses(second, since))
            .collect();
        let causes = explain(&losses, notices, clues).causes;
        assert!(
            causes
                .chunks(50)
                .all(|group| group.iter().all(|cause| *cause == group[0])),
            "{causes:?}"
        );
        causes
            .chunks(50)
            .map(|group| (group[0].notice, group[0].reason))
            .collect()
    }

    #[test]
    fn an_eviction_needs_evidence_from_the_time_since_the_key_was_seen() {
        let clue = Clue {
            reason: Reason::Evicted,
            from: 5.0,
            until: 6.0,
        };
        assert_eq!(causes(&[(8, 4.0)], &[], &[]), [(None, None)]);
        assert_eq!(
            causes(&[(8, 4.0), (9, 7.0)], &[], &[clue]),
            [(None, Some(Reason::Evicted)), (None, None)]
        );
    }

    #[test]
    fn a_warm_change_is_not_blamed_for_the_misses_of_an_earlier_event() {
        for kind in [Kind::Flush, Kind::Change, Kind::Outage] {
            let notices = [notice(kind, 10.0, 10.5), notice(Kind::Change, 20.0, 25.0)];
            let found = causes(&[(12, 9.0), (21, 9.0)], &notices, &[]);
            assert_eq!([found[0].0, found[1].0], [Some(0); 2], "{kind:?}");
        }
    }

    #[test]
    fn a_stall_is_not_blamed_for_the_misses_of_a_later_change() {
        let notices = [notice(Kind::Outage, 10.0, 12.0), notice(Kind::Change, 20.0, 25.0)];
        let expected = [
            (Some(0), Some(Reason::NodeCold)),
            (Some(1), Some(Reason::Remapped)),
            (Some(1), Some(Reason::Remapped)),
        ];
        assert_eq!(
            causes(&[(10, 9.0), (21, 9.0), (22, 15.0)], &notices, &[]),
            expected
        );
    }

    #[test]
    fn a_server_that_was_down_from_the_start_hides_no_later_event() {
        let notices = [
            notice(Kind::Absence, 0.0, f64::INFINITY),
            notice(Kind::Flush, 10.0, 10.0),
        ];
        let refused = misses(12, 9.0).map(|loss| Loss {
            was_stored: false,
            ..loss
        });
        let losses: Vec<Loss> = misses(11, 9.0).chain(refused).collect();
        let causes = explain(&losses, &notices, &[]).causes;
        assert_eq!([causes[0].notice, causes[50].notice], [Some(1), Some(0)]);
    }

    #[test]
    fn an_event_that_is_noticed_late_begins_with_its_first_miss() {
        let losses: Vec<Loss> = misses(2, 1.0).chain(misses(8, 7.0)).collect();
        let findings = explain(&losses, &[notice(Kind::Flush, 10.0, 10.0)], &[]);
        assert_eq!(findings.onsets, [8.0]);
        assert_eq!(
            [findings.causes[0].notice, findings.causes[50].notice],
            [None, Some(0)]
        );
    }
}

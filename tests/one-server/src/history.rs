//! The requests and replies of one key, and the search for an order that explains them.

use std::fmt::Write;

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History as Actions};
use todc_utils::specifications::Specification;

use crate::command::{Command, Mode, Outcome};
use crate::model::{Allowances, Faults, Operation, Servers, State};

/// How many requests before the one that does not fit are shown.
const SHOWN_MAX: usize = 24;

/// A position in the order of all requests and replies, and the time that the caller has given it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    pub order: u64,
    pub time: std::time::Duration,
}

#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub command: Command,
    /// The request as it was sent, for messages.
    pub text: String,
    pub connection: usize,
    pub sent: Moment,
    pub answer: Option<(Moment, Outcome)>,
}

impl Record {
    /// The reply, if it had come at `now` and says what has happened. After a fault, a router reports some errors of
    /// gets as misses.
    fn certain(&self, now: u64, faults: Faults) -> Option<&(Moment, Outcome)> {
        let is_get = matches!(
            self.command,
            Command::GetAndTouch(_) | Command::Lease | Command::Touch(_)
        );
        self.answer.as_ref().filter(|(at, outcome)| match outcome {
            Outcome::Error(_) => false,
            Outcome::Absent if is_get && faults != Faults::None && !self.text.starts_with("touch") => false,
            _ => at.order <= now,
        })
    }

    /// Whether this `set` failed while it waited for other writes of its key, or its stage was in doubt. The router later
    /// deletes the key, so that no stale value stays. That can also remove a newer value that another router has stored.
    fn is_refused_set(&self) -> bool {
        let is_late = |text: &str| text.contains("take too long") || text.contains("has taken too long");
        let is_refused = matches!(&self.answer, Some((_, Outcome::Error(text))) if is_late(text));
        is_refused && matches!(self.command, Command::Store(Mode::Set, _))
    }

    pub(crate) fn is_uncertain_write(&self) -> bool {
        self.command != Command::Get && self.certain(u64::MAX, Faults::LoseItems).is_none()
    }
}

struct OneServer;

impl Specification for OneServer {
    type State = State;
    type Operation = Operation;

    fn init() -> State {
        State::default()
    }

    fn apply(operation: &Operation, state: &State) -> (bool, State) {
        operation
            .after(state)
            .map_or((false, State::default()), |after| (true, after))
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub records: Vec<Record>,
}

impl History {
    /// Whether the replies up to `now` fit one server.
    fn fits(&self, now: u64, mut allowances: Allowances, servers: Servers) -> bool {
        if servers == Servers::Mirrors {
            allowances.faults = Faults::LoseItems;
        }
        let end = |record: &Record| {
            record
                .certain(now, allowances.faults)
                .map_or(u64::MAX, |(at, _)| at.order)
        };
        // A write that got an error may happen later, but excuses only what overlaps the wait for its reply.
        let answered = |record: &Record| record.answer.as_ref().map_or(u64::MAX, |(at, _)| at.order);
        let mut actions = Vec::new();
        for (number, record) in self.records.iter().enumerate() {
            let outcome = record
                .certain(now, allowances.faults)
                .map(|(_, outcome)| outcome.clone());
            if record.sent.order > now || outcome.is_none() && record.command == Command::Get {
                continue;
            }
            let overlaps = |is_meant: fn(&Command) -> bool| {
                let mut others = self.records.iter().filter(|other| is_meant(&other.command));
                others.any(|other| {
                    let is_pipelined = other.connection == record.connection;
                    !is_pipelined
                        && other.sent.order < answered(record)
                        && record.sent.order < answered(other)
                })
            };
            let earlier = self.records[..number].iter().rposition(|earlier| {
                let is_open = (record.sent.order..u64::MAX).contains(&end(earlier));
                earlier.connection == record.connection && is_open
            });
            // A `gat` changes the time to live at only one of the mirrors.
            let is_gat = |earlier: &Record| matches!(earlier.command, Command::GetAndTouch(_));
            let follows_gat = servers == Servers::Mirrors && self.records[..number].iter().any(is_gat);
            let operation = Operation {
                number,
                command: record.command.clone(),
                outcome,
                connection: record.connection,
                follows: earlier,
                overlaps_write: overlaps(|command| *command != Command::Get),
                overlaps_touch: follows_gat
                    || overlaps(|command| matches!(command, Command::Touch(_) | Command::GetAndTouch(_))),
                allowances,
                servers,
            };
            // A request without a reply may have created the item again, after it had vanished.
            let creates = matches!(
                record.command,
                Command::Lease | Command::Count { initial: Some(_), .. }
            );
            let may_be_lost =
                creates && operation.outcome.is_none() && allowances.faults == Faults::LoseItems;
            if may_be_lost || record.is_refused_set() && allowances.faults != Faults::None {
                let number = self.records.len() + number;
                let loss = Operation {
                    number,
                    command: Command::Delete(None),
                    ..operation.clone()
                };
                actions.push((record.sent.order, number, Action::Call(loss.clone())));
                actions.push((u64::MAX, number, Action::Response(loss)));
            }
            actions.push((record.sent.order, number, Action::Call(operation.clone())));
            actions.push((end(record), number, Action::Response(operation)));
        }
        actions.sort_by_key(|(order, ..)| *order);
        let actions = Vec::from_iter(actions.into_iter().map(|(_, number, action)| (number, action)));
        actions.is_empty() || WGLChecker::<OneServer>::is_linearizable(Actions::from_actions(actions))
    }

    /// Whether two writes that were sent before `now` were under way at once. Those of one connection take turns.
    pub(crate) fn has_overlapping_writes(&self, now: Moment) -> bool {
        let writes = self
            .records
            .iter()
            .filter(|record| record.sent < now && record.command != Command::Get);
        let writes = Vec::from_iter(writes);
        writes.iter().enumerate().any(|(place, later)| {
            let is_open = |earlier: &&Record| earlier.answer.as_ref().is_none_or(|(at, _)| *at > later.sent);
            (writes[..place].iter()).any(|earlier| earlier.connection != later.connection && is_open(earlier))
        })
    }

    /// Returns the first reply that one server could not have given.
    pub(crate) fn first_wrong(&self, allowances: Allowances, servers: Servers) -> Option<(Moment, usize)> {
        let answers = self.records.iter().enumerate();
        let mut answers =
            Vec::from_iter(answers.filter_map(|(number, record)| Some((record.answer.as_ref()?.0, number))));
        answers.sort();
        let is_error = |(_, number): &&(Moment, usize)| {
            matches!(self.records[*number].answer, Some((_, Outcome::Error(_))))
        };
        if let Some(error) = answers.iter().find(is_error)
            && allowances.faults == Faults::None
        {
            return Some(*error);
        }
        if self.fits(u64::MAX - 1, allowances, servers) {
            return None;
        }
        let fitting = answers.partition_point(|(at, _)| self.fits(at.order, allowances, servers));
        answers.get(fitting).or(answers.last()).copied()
    }

    /// Lists the requests that lead up to a wrong reply.
    pub(crate) fn tell(&self, (now, wrong): (Moment, usize)) -> String {
        let mut story = String::new();
        let records = self.records.iter().enumerate();
        for (number, record) in records.take_while(|(_, record)| record.sent <= now) {
            let is_open = record.is_uncertain_write();
            if number + SHOWN_MAX < wrong && !is_open {
                continue;
            }
            let Record {
                text,
                connection,
                sent,
                ..
            } = record;
            let mark = if number == wrong { "=>" } else { "  " };
            let _ = write!(
                story,
                "\n    {mark} {:.4?} #{} connection {connection}: {text} ",
                sent.time, sent.order
            );
            let _ = match &record.answer {
                Some((at, outcome)) => write!(story, "-> {:.4?} #{} {outcome:?}", at.time, at.order),
                None => write!(story, "-> no reply"),
            };
        }
        story
    }
}

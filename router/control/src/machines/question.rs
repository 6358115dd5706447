//! Decides which machine a server's host name stands for. This module does no I/O and reads no clock.
//!
//! The answers of DNS expire at another moment in each router, and can be wrong. So a router keeps the machine that it
//! uses, and a new answer only raises a question.
//!
//! ```text
//! the machine in use    the new machine                 step
//! is gone               is empty, or has our items      switch at once
//! is gone               is a memcached that we left     switch at once, and empty it
//! runs                  is the same server              switch at once
//! runs                  is empty, or was ours           after 10 s, a planned replacement
//! any                   has items that are not ours     ask the operator
//! any                   does not answer                 stay
//! ```

use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a name must keep its new answer before a running machine is replaced.
const SETTLE: Duration = Duration::from_secs(10);

/// What a probe of both machines has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Comparison {
    pub old_runs: bool,
    pub new: Candidate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidate {
    Silent,
    /// The machine in use at another IP address, or a program that does not say what it holds.
    Alike,
    Empty,
    /// It has items that this router has used.
    Own,
    /// A memcached with items, on a machine that this router has left or uses for another server. Two memcached that
    /// started together can have the same `stats`, so the router goes by the IP address.
    Left,
    /// It has items, and was started after this router last saw the machine in use.
    New,
    Foreign,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Stay,
    /// Change the machine in the entry. `empties` deletes the items that the new machine has.
    Switch {
        empties: bool,
    },
    /// Copy the items in a change of servers. `empties` deletes those that the new machine has.
    Replace {
        empties: bool,
    },
    Ask,
}

/// A name whose answer differs from the machine in use.
#[derive(Debug)]
pub(super) struct Question {
    pub used: Vec<IpAddr>,
    pub answer: Vec<IpAddr>,
    since: Instant,
    pub comparison: Option<Comparison>,
    /// Whether the replacement has begun, or was cancelled before. It is not repeated after an abort.
    pub has_begun: bool,
}

impl Question {
    pub(super) const fn new(used: Vec<IpAddr>, answer: Vec<IpAddr>, now: Instant) -> Self {
        Self {
            used,
            answer,
            since: now,
            comparison: None,
            has_begun: false,
        }
    }

    pub(super) fn is_settled(&self, now: Instant) -> bool {
        now >= self.since + SETTLE
    }

    pub(super) fn step(&self, now: Instant) -> Step {
        let Some(Comparison { old_runs, new }) = self.comparison else {
            return Step::Stay;
        };
        match new {
            Candidate::Silent => Step::Stay,
            Candidate::Alike => Step::Switch { empties: false },
            Candidate::Left if !old_runs => Step::Switch { empties: true },
            Candidate::Empty | Candidate::Own | Candidate::New if !old_runs => {
                Step::Switch { empties: false }
            }
            Candidate::Foreign | Candidate::New => Step::Ask,
            _ if !self.is_settled(now) => Step::Stay,
            Candidate::Empty | Candidate::Own | Candidate::Left if !self.has_begun => Step::Replace {
                empties: new != Candidate::Empty,
            },
            _ => Step::Ask,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Candidate::{Alike, Empty, Foreign, Left, New, Own, Silent};
    use super::Step::{Ask, Replace, Stay};
    use super::{Comparison, Question, SETTLE, Step};

    const KEEP: Step = Step::Switch { empties: false };
    const EMPTY: Step = Step::Switch { empties: true };

    #[test]
    fn a_running_machine_is_left_only_by_a_change_and_foreign_items_are_never_touched() {
        let ip = [10, 0, 0, 2].into();
        let now = servers::clock::now();
        for (old_runs, new, at_once, later) in [
            (false, Empty, KEEP, KEEP),
            (false, Own, KEEP, KEEP),
            (false, New, KEEP, KEEP),
            (false, Foreign, Ask, Ask),
            (false, Silent, Stay, Stay),
            (true, Alike, KEEP, KEEP),
            (true, Empty, Stay, Replace { empties: false }),
            (true, Own, Stay, Replace { empties: true }),
            (true, New, Ask, Ask),
            (true, Foreign, Ask, Ask),
            (true, Left, Stay, Replace { empties: true }),
            (false, Left, EMPTY, EMPTY),
        ] {
            let mut question = Question::new(Vec::new(), vec![ip], now);
            question.comparison = Some(Comparison { old_runs, new });
            let steps = [now, now + SETTLE].map(|now| question.step(now));
            assert_eq!(steps, [at_once, later], "{old_runs} {new:?}");
        }
    }
}

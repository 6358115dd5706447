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

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a name must keep its new answer before a running machine is replaced.
const SETTLE: Duration = Duration::from_secs(10);

/// The name of a server without requests is looked up this often, whatever its time to live.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// The IP addresses in use for each `HOST:PORT`.
pub(super) type Machines = BTreeMap<String, Vec<IpAddr>>;

/// How many machines that it has left a router remembers for a name.
const LEFT_MAX: usize = 16;

/// Adds to `left` the machines that `before` has and `now` lacks, and removes those that are in use again.
pub(super) fn note_left(left: &mut Machines, before: &Machines, now: &Machines) {
    left.retain(|address, _| before.contains_key(address) || now.contains_key(address));
    for (address, ips) in before
        .iter()
        .filter(|(address, ips)| now.get(*address) != Some(ips))
    {
        let known = left.entry(address.clone()).or_default();
        known.retain(|ip| !ips.contains(ip));
        known.extend(ips);
        known.drain(..known.len().saturating_sub(LEFT_MAX));
    }
    for (address, known) in left.iter_mut() {
        known.retain(|ip| now.get(address).is_none_or(|ips| !ips.contains(ip)));
    }
    left.retain(|_, known| !known.is_empty());
}

/// When the machine of each name has last answered a request.
#[derive(Debug, Default)]
pub(super) struct Answered(BTreeMap<String, Replies>);

#[derive(Debug, Clone, Copy)]
struct Replies {
    count: u64,
    counted_at: Instant,
    /// A time before the last reply.
    last_after: Option<Instant>,
    /// When the server last answered, or its name was looked up for lack of answers.
    idle_since: Instant,
}

impl Answered {
    /// Takes the number of replies so far for each address in use. Returns the addresses to look up again because
    /// they get no requests. No connection would fail if their names moved.
    pub(super) fn count(&mut self, counts: impl Iterator<Item = (String, u64)>, now: Instant) -> Vec<String> {
        let (before, mut idle) = (std::mem::take(&mut self.0), Vec::new());
        for (address, count) in counts {
            let mut replies = Replies {
                count,
                counted_at: now,
                last_after: None,
                idle_since: now,
            };
            match before.get(&address) {
                Some(known) if count > known.count => replies.last_after = Some(known.counted_at),
                Some(known) if now < known.idle_since + IDLE_MAX => {
                    (replies.last_after, replies.idle_since) = (known.last_after, known.idle_since);
                }
                Some(known) => {
                    replies.last_after = known.last_after;
                    idle.push(address.clone());
                }
                None => {}
            }
            self.0.insert(address, replies);
        }
        idle
    }

    /// The machine at `address` has answered within this time.
    pub(super) fn within(&self, address: &str, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.0.get(address)?.last_after?))
    }
}

/// What a look at both machines has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Look {
    pub old_runs: bool,
    pub new: Candidate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Candidate {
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
    pub look: Option<Look>,
    /// Whether the replacement has begun, or was cancelled before. It is not repeated after an abort.
    pub has_begun: bool,
}

impl Question {
    pub(super) const fn new(used: Vec<IpAddr>, answer: Vec<IpAddr>, now: Instant) -> Self {
        Self {
            used,
            answer,
            since: now,
            look: None,
            has_begun: false,
        }
    }

    pub(super) fn is_settled(&self, now: Instant) -> bool {
        now >= self.since + SETTLE
    }

    pub(super) fn step(&self, now: Instant) -> Step {
        let Some(Look { old_runs, new }) = self.look else {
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
    use super::{Look, Question, SETTLE, Step};

    const KEEP: Step = Step::Switch { empties: false };
    const EMPTY: Step = Step::Switch { empties: true };

    #[test]
    fn an_idle_name_is_looked_up_again_and_the_last_reply_is_remembered() {
        let (mut answered, start) = (super::Answered::default(), servers::clock::now());
        let at = |second| start + std::time::Duration::from_secs(second);
        let mut is_idle = |second: u64| {
            let counts = [("a:1".to_owned(), second.min(5))].into_iter();
            !answered.count(counts, at(second)).is_empty()
        };
        assert_eq!(
            Vec::from_iter((0..50).filter(|second| is_idle(*second))),
            [25, 45]
        );
        assert_eq!(answered.within("a:1", at(50)), Some(at(50) - at(4)));
        assert_eq!(answered.within("b:1", at(50)), None);
    }

    #[test]
    fn a_running_machine_is_left_only_by_a_change_and_foreign_items_are_never_touched() {
        let (ip, now) = ([10, 0, 0, 2].into(), servers::clock::now());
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
            question.look = Some(Look { old_runs, new });
            let steps = [now, now + SETTLE].map(|now| question.step(now));
            assert_eq!(steps, [at_once, later], "{old_runs} {new:?}");
        }
    }
}

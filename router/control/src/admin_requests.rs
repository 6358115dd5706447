//! Keeps the admin requests that wait for a change, and decides when they get their answers. This module does no I/O and
//! reads no clock.

use std::collections::BTreeSet;

use decisions::{Job, Observed, Offer};
use placement::transition::Phase;

use super::command::Answer;
use super::job_table::has_failed;
use super::layout::Placement;

/// A request that waits until a pool's new server list is in use.
struct Waiter {
    pool: String,
    /// The requested hash and servers. `None` if the pool has no record, and so changes with a switch of routes.
    placement: Option<Placement>,
    answer: Answer<bool>,
}

/// What the answers depend on, beside [`Observed`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation {
    /// Requests that began under an earlier configuration may still be in flight.
    pub is_confirming: bool,
    /// Something holds up the change, such as a server that does not answer. Admin requests then stop waiting for it.
    pub is_delayed: bool,
}

impl Waiter {
    fn is_in_use(&self, seen: &Observed, situation: Situation) -> bool {
        let Some(placement) = &self.placement else {
            let mut awaited = seen.doubts.iter().filter(|cleaning| cleaning.is_awaited);
            let is_cleaning = awaited.any(|cleaning| !has_failed(seen, &Job::Clean(cleaning.clone())));
            return seen.offer.is_none() && !situation.is_confirming && !is_cleaning;
        };
        let record = seen.followed.get(&self.pool);
        !seen.wants.contains_key(&self.pool)
            && record
                .is_some_and(|record| record.phase != Phase::Fence && Placement::after(record) == *placement)
    }
}

#[derive(Default)]
pub(super) struct AdminRequests {
    waiters: Vec<Waiter>,
    /// What operators have said about the switch of routes that waits.
    switch: Offer,
    /// The warnings about the last change.
    notes: BTreeSet<String>,
}

impl AdminRequests {
    pub(super) fn wait(&mut self, pool: String, placement: Option<Placement>, answer: Answer<bool>) {
        self.waiters.push(Waiter {
            pool,
            placement,
            answer,
        });
    }

    /// Takes the requests that get their answer now, each with whether its list is in use. Forgets those whose callers
    /// have given up.
    pub(super) fn take_answered(
        &mut self,
        seen: &Observed,
        situation: Situation,
    ) -> Vec<(Answer<bool>, bool)> {
        let mut answered = Vec::new();
        for waiter in std::mem::take(&mut self.waiters) {
            let is_in_use = waiter.is_in_use(seen, situation);
            // A request that is not stored yet cannot be the one that is delayed.
            if is_in_use || situation.is_delayed && !seen.wants.contains_key(&waiter.pool) {
                answered.push((waiter.answer, is_in_use));
            } else if !waiter.answer.is_closed() {
                self.waiters.push(waiter);
            }
        }
        answered
    }

    /// Whether the waiting switch of routes is forced, and which servers asked to leave with it.
    pub(super) const fn switch(&self) -> &Offer {
        &self.switch
    }

    pub(super) const fn set_switch_forced(&mut self, is_forced: bool) {
        self.switch.force = is_forced;
    }

    pub(super) fn set_leaving_with_switch(&mut self, addresses: &BTreeSet<String>) {
        self.switch.leaving.clone_from(addresses);
    }

    /// The switch has happened, or other routes are offered. An operator's `force` does not pass on to those.
    pub(super) fn forget_switch(&mut self) {
        self.switch = Offer::default();
    }

    pub(super) const fn notes(&self) -> &BTreeSet<String> {
        &self.notes
    }

    /// Returns whether the warning is new.
    pub(super) fn add_note(&mut self, note: &str) -> bool {
        self.notes.insert(note.to_owned())
    }

    pub(super) fn forget_notes(&mut self) {
        self.notes.clear();
    }
}

#[cfg(test)]
mod tests {
    use coordination::records::{DesiredState, PoolRecord};
    use decisions::{Cleaning, Items, Outcome};
    use placement::transition::{ResizeRecord, Server};
    use tokio::sync::oneshot;

    use super::*;

    const CALM: Situation = Situation {
        is_confirming: false,
        is_delayed: false,
    };

    fn record(address: &str, phase: Phase) -> PoolRecord {
        let name = "a".to_owned();
        let address = address.to_owned();
        let weight = placement::Weight::default();
        let server = Server {
            name,
            address,
            weight,
        };
        let mut ring = ResizeRecord::first(1, "ch3".to_owned(), vec![server], String::new());
        ring.phase = phase;
        ring.into()
    }

    fn answer_to(placement: Option<Placement>, seen: &Observed, situation: Situation) -> Option<bool> {
        let mut requests = AdminRequests::default();
        let (answer, _caller) = oneshot::channel();
        requests.wait("p".to_owned(), placement, answer);
        let answered = requests.take_answered(seen, situation).pop();
        assert_eq!(requests.waiters.len(), usize::from(answered.is_none()));
        answered.map(|(_, is_in_use)| is_in_use)
    }

    #[test]
    fn a_request_for_a_list_is_answered_when_routers_read_by_it_or_it_is_delayed() {
        for (address, phase, is_unstored, is_delayed, expected) in [
            ("old:1", Phase::Steady, false, false, None),
            ("new:1", Phase::Fence, false, false, None),
            ("new:1", Phase::Pull, false, false, Some(true)),
            ("new:1", Phase::Steady, false, true, Some(true)),
            ("new:1", Phase::Steady, true, false, None),
            ("old:1", Phase::Steady, false, true, Some(false)),
            ("old:1", Phase::Steady, true, true, None),
        ] {
            let mut seen = Observed::default();
            seen.followed.insert("p".to_owned(), record(address, phase));
            let unstored =
                is_unstored.then(|| ("p".to_owned(), DesiredState::nothing_but(Vec::new(), "test")));
            seen.wants.extend(unstored);
            let placement = Placement::after(&record("new:1", Phase::Steady));
            let answer = answer_to(Some(placement), &seen, Situation { is_delayed, ..CALM });
            assert_eq!(answer, expected, "{address} {phase:?} {is_unstored} {is_delayed}");
        }
    }

    #[test]
    fn a_request_for_a_pool_without_a_record_waits_for_the_switch_and_its_clean_ups() {
        let failed = Some(Outcome::Failed(String::new()));
        for (is_offered, is_confirming, clean_up, expected) in [
            (false, false, None, Some(true)),
            (true, false, None, None),
            (false, true, None, None),
            (false, false, Some((true, None)), None),
            (false, false, Some((false, None)), Some(true)),
            (false, false, Some((true, failed)), Some(true)),
        ] {
            let mut seen = Observed {
                offer: is_offered.then(Offer::default),
                ..Observed::default()
            };
            if let Some((is_awaited, outcome)) = clean_up {
                let cleaning = Cleaning {
                    pool: String::new(),
                    address: "a:1".to_owned(),
                    epoch: 1,
                    of: Items::Doubted,
                    is_awaited,
                };
                let ended =
                    outcome.map(|outcome| (Job::Clean(cleaning.clone()), (outcome, servers::clock::now())));
                seen.outcomes.extend(ended);
                seen.doubts.push(cleaning);
            }
            let answer = answer_to(
                None,
                &seen,
                Situation {
                    is_confirming,
                    ..CALM
                },
            );
            assert_eq!(answer, expected, "{seen:?} {is_confirming}");
        }
    }

    #[test]
    fn a_request_is_forgotten_when_its_caller_gives_up() {
        let mut requests = AdminRequests::default();
        let (answer, _) = oneshot::channel();
        requests.wait(
            "p".to_owned(),
            Some(Placement::after(&record("a:1", Phase::Steady))),
            answer,
        );
        assert!(requests.take_answered(&Observed::default(), CALM).is_empty() && requests.waiters.is_empty());
    }
}

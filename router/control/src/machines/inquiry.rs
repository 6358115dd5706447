//! The host names whose answers differ from the machines in use, and the machines that the router proposes for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use servers::server::{Server, unpinned};

use super::answered::Answered;
use super::facts::{Facts, has_name, members, share_port, successor};
use super::in_use::InUse;
use super::question::{Comparison, Question, Step};
use super::replacement::{self, NewAddresses};
use super::several::Several;
use crate::change_status::MovedName;
use crate::entries::Machine;
use crate::layout::Records;

/// The least time between two lookups of a name that is in question, and between two comparisons of its machines.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// What the router knows of two machines without asking them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Past {
    /// Whether it has used the new machine before.
    pub was_left: bool,
    /// Whether another server's name now leads to the old machine.
    pub is_old_taken: bool,
    /// The old machine has answered a request within this time.
    pub answered_within: Option<Duration>,
}

/// An order to compare the machine of `server` with the one at `answer`.
pub(crate) struct Compare {
    pub server: Arc<Server>,
    pub answer: Vec<IpAddr>,
    pub past: Past,
}

/// The result of a [`Compare`]: the server's address, the answer, and what was found.
pub(crate) type Compared = (String, Vec<IpAddr>, Comparison);

#[derive(Debug, Default)]
pub(crate) struct Inquiry {
    questions: BTreeMap<String, Question>,
    /// When the last comparison for each address has ended. `None` while one runs.
    compared_at: BTreeMap<String, Option<Instant>>,
    asked_at: Option<Instant>,
    answers: Answered,
    /// The machines that should take the place of those in the entries.
    switches: BTreeMap<String, Machine>,
    undecided: Vec<MovedName>,
    pub several: Several,
}

impl Inquiry {
    /// The addresses whose answers differ from the machines in use.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.questions.keys()
    }

    /// The names about which an operator must decide.
    pub(crate) fn undecided(&self) -> &[MovedName] {
        &self.undecided
    }

    pub(crate) fn learn(&mut self, (address, answer, found): Compared, now: Instant) {
        if let Some(question) = self
            .questions
            .get_mut(&address)
            .filter(|question| question.answer == answer)
        {
            question.comparison = Some(found);
        }
        self.compared_at.insert(address, Some(now));
    }

    /// Returns the addresses that have long had no request, or `None` if it is too early to ask DNS again. `replies`
    /// counts the replies of each address so far.
    pub(crate) fn idle(
        &mut self,
        replies: impl Iterator<Item = (String, u64)>,
        now: Instant,
    ) -> Option<Vec<String>> {
        self.asked_at.is_none_or(|at| now >= at + ASK_AGAIN).then(|| {
            self.asked_at = Some(now);
            self.answers.count(replies, now)
        })
    }

    /// Raises a question for each name whose answer no longer has the machine in use.
    pub(crate) fn raise(&mut self, facts: &Facts<'_>, in_use: &InUse, now: Instant) {
        let records = &facts.seen.followed;
        let mut earlier = std::mem::take(&mut self.questions);
        let is_replaced = |address: &String| successor(records, address).is_some();
        // An operator's abort must not be undone by the same answer.
        self.questions = earlier
            .extract_if(.., |address, _| is_replaced(address))
            .collect();
        for (address, used) in in_use
            .machines()
            .iter()
            .filter(|(address, _)| !is_replaced(address))
        {
            let answer = facts.answer_for(address);
            let differs = !answer.is_empty() && !answer.iter().any(|ip| used.contains(ip));
            if differs && facts.recorded(address) == Some(used) {
                let known = earlier
                    .remove(address)
                    .filter(|known| known.answer == answer && known.used == *used);
                let question = known.unwrap_or_else(|| Question::new(used.clone(), answer, now));
                self.questions.insert(address.clone(), question);
            }
        }
        let mut wants = records.keys().filter_map(|pool| facts.open_request(pool));
        let is_aborted = wants.any(|desired| desired.from == decisions::requests::ABORT);
        for (address, question) in &mut self.questions {
            question.has_begun |= is_replaced(address) || is_aborted && question.is_settled(now);
        }
    }

    /// Takes the next step for each question. `servers` has the server in use for their addresses. Returns the
    /// comparisons to start, and the replacements to request.
    pub(crate) fn answer(
        &mut self,
        facts: &Facts<'_>,
        in_use: &InUse,
        servers: &BTreeMap<String, Arc<Server>>,
        now: Instant,
    ) -> (Vec<Compare>, Vec<NewAddresses>) {
        let is_changing = !facts.seen.wants.is_empty() || !facts.view.wants.is_empty();
        let mut comparisons = Vec::new();
        let mut replaced = BTreeMap::new();
        self.compared_at
            .retain(|_, at| at.is_none_or(|at| now < at + ASK_AGAIN));
        self.undecided.clear();
        self.switches.clear();
        for (address, question) in &self.questions {
            let Some(server) = servers.get(address) else {
                continue;
            };
            // A server that wants to join at the machine in use waits for this answer.
            let blocks_change = !question.has_begun && is_taken(facts, address, &question.used);
            match question.step(now) {
                Step::Replace { empties } if facts.is_replaceable(address, &facts.seen.followed) => {
                    replaced.insert(address.clone(), (question.answer[0], empties));
                }
                Step::Switch { empties } | Step::Replace { empties } => {
                    let ips = question.answer.clone();
                    let is_unclean = empties;
                    self.switches.insert(address.clone(), Machine { ips, is_unclean });
                }
                Step::Ask if !is_changing || blocks_change => self.undecided.push(MovedName {
                    server: server.name.clone(),
                    address: address.clone(),
                    found: question.answer[0],
                    is_aborted: question.has_begun,
                }),
                Step::Ask | Step::Stay => {}
            }
            // The workers may not have the machine in use yet.
            let is_used = server.at.iter().any(|at| question.used.contains(&at.ip()));
            if is_used && !self.compared_at.contains_key(address) {
                self.compared_at.insert(address.clone(), None);
                let left = in_use.left().get(address);
                let past = Past {
                    was_left: left.is_some_and(|left| question.answer.iter().any(|ip| left.contains(ip))),
                    is_old_taken: is_taken(facts, address, &question.used),
                    answered_within: self.answers.within(address, now),
                };
                let server = Arc::clone(server);
                let answer = question.answer.clone();
                comparisons.push(Compare { server, answer, past });
            }
        }
        self.hold_back_switches(facts, in_use, now);
        proxy::invariant!(
            self.switches
                .keys()
                .all(|address| !replaced.contains_key(address))
        );
        (comparisons, replacement::requests(facts, &replaced))
    }

    fn hold_back_switches(&mut self, facts: &Facts<'_>, in_use: &InUse, now: Instant) {
        // A switch waits for a router that serves without the coordinator. If this router left the old machines
        // meanwhile, it would miss the pending deletes that the other one announces there.
        if !facts.seen.out_of_touch.is_empty() {
            self.switches.clear();
        }
        // Names that swap their machines switch together. Otherwise two servers would be one for a while.
        let moving = BTreeSet::from_iter(self.switches.keys().cloned());
        self.switches.retain(|address, machine| {
            let mut staying = in_use
                .machines()
                .iter()
                .filter(|(other, _)| !moving.contains(*other));
            self.questions[address].is_settled(now)
                || !staying.any(|(other, ips)| share_port(other, address) && *ips == machine.ips)
        });
    }

    /// The machines that this router wants the entries to have.
    pub(crate) fn proposals(&self, facts: &Facts<'_>) -> BTreeMap<String, Machine> {
        let rings = facts.view.rings.iter();
        let records: Records = rings
            .map(|(pool, ring)| (pool.clone(), ring.record.clone()))
            .collect();
        let kept = facts.kept_addresses(&records);
        let members = members(&records);
        let clean = |ips| Machine {
            ips,
            is_unclean: false,
        };
        let named = facts
            .listed_addresses()
            .into_iter()
            .filter(|address| has_name(address));
        let proposals = named.filter_map(|address| {
            let answer = facts.answer_for(&address);
            let machine = match (successor(&records, &address), facts.recorded(&address)) {
                (Some(ip), _) if !members.contains(&address) => facts.leads().then(|| clean(vec![ip])),
                (Some(_), Some(_)) => None,
                (_, None) if kept.contains(&address) => Some(clean(answer)),
                // The leader checks a server that joins, so its answer counts.
                _ if !kept.contains(&address) => facts.leads().then(|| clean(answer)),
                (_, recorded) => self.switches.get(&address).cloned().or_else(|| {
                    let ips = self.several.narrowed(&address, recorded?)?;
                    Some(Machine {
                        ips,
                        ..facts.entries.machine(&address)?.clone()
                    })
                }),
            };
            Some((address, machine.filter(|machine| !machine.ips.is_empty())?))
        });
        proposals.collect()
    }
}

/// Whether the name of another server leads to `used`. The IP address of a pod that has ended may already belong to
/// another one.
fn is_taken(facts: &Facts<'_>, address: &str, used: &[IpAddr]) -> bool {
    let mut others = facts.listed_addresses().into_iter();
    others.any(|other| {
        other != address
            && share_port(&other, address)
            && unpinned(&other).is_none()
            && facts.answer_for(&other) == used
    })
}

//! The lease of one server, with clocks. It must have ended once a view without that server is settled.
//!
//! The server asks all voters, and a majority of grants is a lease. The leader commits a view, and settles it when a
//! majority of the previous view's voters has confirmed it.

use crate::explorer::{Fault, Findings, Label, Model, Step};
use crate::mask::{bit, contains, mask, members, Mask};

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Rule {
    /// A lease needs the grants of a majority.
    MajorityGrants,
    /// It counts from the sending of the request.
    CountsFromRequest,
    /// A voter grants only if its applied view has the server in service.
    GrantsStop,
    /// It grants only if the request names the voters of that view, and since when the server is in service.
    GrantsNameTheirView,
    /// It confirms a view when the grants that this view ends have run out.
    GrantsAreWaitedOut,
    /// A view is settled by a majority of confirmations.
    MajorityConfirms,
    /// They come from the voters of the previous view.
    FormerVotersConfirm,
    /// A voter that starts confirms nothing for the length of a lease.
    RestartWaits,
    /// It grants nothing until it has caught up with the log.
    RestartCatchesUp,
}

pub const RULES: [Rule; 9] = [
    Rule::MajorityGrants,
    Rule::CountsFromRequest,
    Rule::GrantsStop,
    Rule::GrantsNameTheirView,
    Rule::GrantsAreWaitedOut,
    Rule::MajorityConfirms,
    Rule::FormerVotersConfirm,
    Rule::RestartWaits,
    Rule::RestartCatchesUp,
];

#[derive(Clone, Copy, PartialEq)]
pub enum ServerClock {
    Runs,
    /// As in a virtual machine that is suspended.
    MayStop,
}

const LEASE_TICKS: u8 = 2;
const VOTERS: usize = 4;
/// Only the first views have grants that a later view ends.
const LEASED_VIEWS: usize = 2;

/// Each view ends the grants for the earlier ones.
#[derive(Clone, Copy, Debug)]
struct View {
    voters: Mask,
    has_server: bool,
}

const fn with_server(voters: Mask) -> View {
    View {
        voters,
        has_server: true,
    }
}

const fn without_server(voters: Mask) -> View {
    View {
        voters,
        has_server: false,
    }
}

const MOVED_VOTE: &[View] = &[with_server(0b01), with_server(0b10), without_server(0b10)];
const RETURN: &[View] = &[with_server(0b111), without_server(0b111), with_server(0b111)];
const NEW_VOTER: &[View] = &[with_server(0b0111), with_server(0b1110), without_server(0b1110)];

/// Checks a vote that moves, a server that returns, and a voter that is replaced.
pub fn check(without: Option<Rule>, clock: ServerClock) -> Findings {
    let mut findings = Findings::default();
    for (name, views, restarts) in [
        ("a moved vote", MOVED_VOTE, 2),
        ("a return", RETURN, 2),
        ("a new voter", NEW_VOTER, 0),
    ] {
        if findings.explore(&mut Leases {
            without,
            views,
            restarts,
            clock,
        }) {
            findings.note = name.to_owned();
            break;
        }
    }
    findings
}

#[derive(Clone, Copy, Hash, Default)]
struct Voter {
    applied: usize,
    /// The ticks that are left of its grant, by view.
    granted: [u8; LEASED_VIEWS],
    /// After a restart: the view that it must apply before it grants.
    must_reach: usize,
}

/// The server's latest request for a lease.
#[derive(Clone, Copy, Hash, Default)]
struct Request {
    view: usize,
    age_ticks: u8,
    /// The voters that have not got it yet.
    asked: Mask,
    /// The grants that are under way.
    replies: Mask,
}

#[derive(Clone, Copy, Hash, Default)]
struct State {
    committed: usize,
    settled: usize,
    confirmed: Mask,
    voters: [Voter; VOTERS],
    restarts: u8,
    request: Request,
    /// The ticks that are left of each grant by the server's clock, by view and voter.
    left: [[u8; VOTERS]; LEASED_VIEWS],
}

impl State {
    fn tick_voters(&mut self) {
        for left in self.voters.iter_mut().flat_map(|voter| &mut voter.granted) {
            *left = left.saturating_sub(1);
        }
    }

    fn tick_server(&mut self) {
        for left in self.left.iter_mut().flatten() {
            *left = left.saturating_sub(1);
        }
        self.request.age_ticks = LEASE_TICKS.min(self.request.age_ticks + 1);
    }
}

/// Offers a step, as its label and its change of the state.
type Offer<'a> = dyn FnMut(Label, &dyn Fn(&mut State)) + 'a;

struct Leases {
    without: Option<Rule>,
    views: &'static [View],
    restarts: u8,
    clock: ServerClock,
}

impl Leases {
    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Whether `some` are a majority of the view's voters. Without `rule`, one is enough.
    fn suffice(&self, some: Mask, view: usize, rule: Rule) -> bool {
        let voters = self.views[view].voters;
        let count = (some & voters).count_ones();
        2 * count > voters.count_ones() || !self.keeps(rule) && count > 0
    }

    fn fault(&self, state: &State) -> Option<Fault> {
        let is_leased = |view: usize| {
            let grants = mask((0..VOTERS).filter(|voter| state.left[view][*voter] > 0));
            self.suffice(grants, view, Rule::MajorityGrants)
        };
        let outlasts = |view: usize| !self.views[view].has_server && (0..view).any(is_leased);
        (1..=state.settled).any(outlasts).then_some(Fault::Lease)
    }

    fn leader_steps(&self, state: &State, offer: &mut Offer<'_>) {
        if state.committed == state.settled && state.committed + 1 < self.views.len() {
            offer(("the log gets view", state.committed + 1, 0), &|next| {
                next.committed += 1
            });
        }
        let judges = if self.keeps(Rule::FormerVotersConfirm) {
            state.settled
        } else {
            state.committed
        };
        if state.committed > state.settled && self.suffice(state.confirmed, judges, Rule::MajorityConfirms) {
            offer(("the log settles view", state.committed, 0), &|next| {
                next.settled = next.committed;
                next.confirmed = 0;
            });
        }
    }

    fn grants(&self, voter: Voter, request: Request) -> bool {
        let has_server = self.views[voter.applied].has_server;
        let is_as_named = if has_server {
            voter.applied == request.view || !self.keeps(Rule::GrantsNameTheirView)
        } else {
            !self.keeps(Rule::GrantsStop)
        };
        is_as_named && voter.applied >= voter.must_reach
    }

    fn voter_steps(&self, state: &State, at: usize, offer: &mut Offer<'_>) {
        let voter = state.voters[at];
        let request = state.request;
        if voter.applied < state.committed {
            offer(("a voter applies the log", at, 0), &|next| {
                next.voters[at].applied += 1
            });
        }
        if contains(request.asked, at) && self.grants(voter, request) {
            offer(("a voter grants", at, 0), &|next| {
                next.voters[at].granted[request.view] = LEASE_TICKS;
                next.request.asked &= !bit(at);
                next.request.replies |= bit(at);
            });
        }
        if contains(request.replies, at) {
            let used = if self.keeps(Rule::CountsFromRequest) {
                request.age_ticks
            } else {
                0
            };
            offer(("the server gets the grant of", at, 0), &|next| {
                let left = &mut next.left[request.view][at];
                *left = (LEASE_TICKS - used).max(*left);
                next.request.replies &= !bit(at);
            });
        }
        let has_waited = voter.granted.iter().take(state.committed).all(|left| *left == 0);
        if state.committed > state.settled
            && voter.applied == state.committed
            && (has_waited || !self.keeps(Rule::GrantsAreWaitedOut))
        {
            offer(("a voter confirms", at, 0), &|next| next.confirmed |= bit(at));
        }
        if state.restarts < self.restarts {
            let restarted = Voter {
                applied: 0,
                granted: [if self.keeps(Rule::RestartWaits) {
                    LEASE_TICKS
                } else {
                    0
                }; LEASED_VIEWS],
                must_reach: if self.keeps(Rule::RestartCatchesUp) {
                    state.committed
                } else {
                    0
                },
            };
            offer(("a voter restarts", at, 0), &|next| {
                next.voters[at] = restarted;
                next.restarts += 1;
            });
        }
    }
}

impl Model for Leases {
    type State = State;

    fn start(&mut self) -> State {
        State::default()
    }

    fn steps(&mut self, state: &State, steps: &mut Vec<Step<State>>) {
        let offer: &mut Offer<'_> = &mut |label, change| {
            let mut next = *state;
            change(&mut next);
            let is_answered = next.request.asked | next.request.replies == 0;
            if is_answered || next.request.age_ticks >= LEASE_TICKS && self.keeps(Rule::CountsFromRequest) {
                next.request = Request::default();
            }
            steps.push((next, label, self.fault(&next)));
        };
        offer(("time passes", 0, 0), &|next| {
            next.tick_voters();
            next.tick_server();
        });
        if self.clock == ServerClock::MayStop {
            offer(("time passes, except at the server", 0, 0), &State::tick_voters);
        }
        self.leader_steps(state, offer);
        for view in (0..=state.committed).take_while(|view| self.views[*view].has_server) {
            let request = Request {
                view,
                asked: self.views[view].voters,
                ..Request::default()
            };
            offer(("the server asks for a lease in view", view, 0), &|next| {
                next.request = request
            });
        }
        for at in members(self.views.iter().fold(0, |all, view| all | view.voters)) {
            self.voter_steps(state, at, offer);
        }
    }
}

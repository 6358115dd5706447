//! Decides whether a router may send requests to servers: not by outdated records, and not during a switch of routes.
//!
//! ```text
//!                    follows the records                     a switch of routes
//!  Starting ───────────────────────────────────▶ InTouch ◀──────────────────────▶ Paused
//!     │                                           │   ▲
//!     │ has saved records      loses its session  │   │ follows the records again, from any state
//!     └─────────────────────▶ Checking ◀──────────┘
//!                              │    ▲ ▲
//!   no server shows newer ones │    │ └──── the network returns ──── CutOff
//!                              ▼    │ was suspended                    ▲
//!                        WithoutCoordinator ─── reaches no server ─────┘
//!
//!  Outdated: from any state, while another router shows newer records or routes
//!  Refusing: without a session, by `--on-partition miss` or in the middle of a switch
//! ```
//! A router without a coordinator is always `InTouch` or `Paused`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coordination::records::{OnPartition, PoolRecord, View};
use coordination::store::{MARGIN, Revision, SESSION_TTL};

use crate::deployment::{Deployment, Mode};
use crate::observed::{Observed, Settings};

/// How long a router checks the cache servers for signs of a newer server list, before it serves without its
/// coordinator. It does so after its start, after a suspension, and when its network returns.
const LOOK_AGAIN: Duration = Duration::from_millis(2500);

/// What the workers do with the requests of clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    Open,
    OpenUntil(Instant),
    /// Requests wait, because routing is expected to resume within milliseconds.
    Paused,
    /// No requests go to servers: gets return misses, and writes fail.
    Closed,
}

/// A time in a state is the time until which the router may serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Starting,
    InTouch(Option<Instant>),
    Paused,
    Checking(Option<Instant>),
    WithoutCoordinator(Instant),
    CutOff(Option<Instant>),
    Outdated,
    Refusing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    StoreAnswered,
    StoreFailed,
    /// The coordinator does not list this router, so the others may have changed the servers without it.
    Unlisted,
    /// The router knows its cluster's lists of servers, from the coordinator or from its state directory.
    GotRecords,
    LostRecords,
    /// The router reaches neither a server nor its coordinator.
    NetworkLost,
    NetworkWorks,
}

/// What a router knows of the others, mostly from their items on the cache servers.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Others {
    /// Whether the servers were asked since the coordinator went away.
    pub are_known: bool,
    /// Whether a router uses records that are more than one phase ahead, and whether that router lacks a session.
    pub one_is_ahead: bool,
    pub absent_one_is_ahead: bool,
    /// Whether a router has left the routes that this one uses.
    pub one_has_left_routes: bool,
    /// Whether a router already uses a pool as the kind that this one only offers.
    pub one_uses_offer: bool,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Serving {
    state: State,
    is_reachable: bool,
    has_records: bool,
    was_unlisted: bool,
    /// The store revision of the switch of routes for which the router pauses.
    pausing: Option<Revision>,
    /// Whether another router has used the routes that this one still offers. It serves again after its own switch.
    is_overtaken: bool,
    /// The earliest time at which the router may serve without its coordinator.
    looks_until: Option<Instant>,
    cut_off_at: Option<Instant>,
    /// The records that the router used while it had no coordinator.
    served_blind: Option<BTreeMap<String, PoolRecord>>,
}

/// When the router's session expires. Until then, the others wait for it before they change servers.
pub fn in_touch_until(seen: &Observed, now: Instant) -> Option<Instant> {
    let (_, ends) = seen.session?;
    (!seen.is_joining() && now < ends).then_some(ends)
}

impl Serving {
    pub fn new(mode: Mode, now: Instant) -> Self {
        Self {
            state: State::Starting,
            is_reachable: false,
            has_records: !Deployment::of(mode).has_coordinator,
            was_unlisted: true,
            pausing: None,
            is_overtaken: false,
            looks_until: Some(now + LOOK_AGAIN),
            cut_off_at: None,
            served_blind: None,
        }
    }

    /// Notes an event. Returns whether the gate must be decided again at once.
    pub fn on(&mut self, event: Event, now: Instant) -> bool {
        match event {
            Event::StoreAnswered | Event::StoreFailed => self.is_reachable = event == Event::StoreAnswered,
            Event::GotRecords | Event::LostRecords => self.has_records = event == Event::GotRecords,
            Event::Unlisted => self.was_unlisted = true,
            Event::NetworkLost => self.cut_off_at = self.cut_off_at.or(Some(now)),
            // The others may have changed the servers or the routes during the outage.
            Event::NetworkWorks if self.cut_off_at.take().is_some() => {
                self.state = State::Checking(Some(now));
                return true;
            }
            Event::NetworkWorks => {}
        }
        false
    }

    /// Notes that the router follows the coordinator's records. Returns those that it used before, if the others
    /// may have changed the servers without it.
    pub fn followed(&mut self) -> Option<BTreeMap<String, PoolRecord>> {
        let served = self.served_blind.take();
        if std::mem::take(&mut self.was_unlisted) {
            served
        } else {
            None
        }
    }

    /// Begins or ends the pause in which routers with the same routes decide on a switch. Returns whether it did.
    pub fn follow_switch(&mut self, view: &View, seen: &Observed) -> bool {
        let routes = &seen.routes;
        let pausing = view.switches.get(&routes.switch_name()).and_then(|switch| {
            if switch.record.is_decided {
                (routes.offers.is_some()).then(|| self.pausing.unwrap_or(switch.revision))
            } else {
                (routes.goal() == Some(&switch.record.to)).then_some(switch.revision)
            }
        });
        std::mem::replace(&mut self.pausing, pausing) != pausing
    }

    pub fn decide(&mut self, settings: &Settings, seen: &Observed, others: Others, now: Instant) {
        let in_touch_until = in_touch_until(seen, now);
        self.is_overtaken |= in_touch_until.is_some() && self.pausing.is_none() && others.one_uses_offer;
        self.is_overtaken &= seen.offer.is_some();
        let has_all_records = seen.pools.keys().all(|pool| seen.followed.contains_key(pool));
        // The other routers change servers without this one only after its session has expired and
        // `--router-dead-after` has passed. During a complete network outage, the deadline no longer moves.
        let horizon = self.cut_off_at.unwrap_or(now + SESSION_TTL) + settings.lost_router_after / 2;
        self.state = match in_touch_until {
            _ if !Deployment::of(settings.mode).has_coordinator => {
                self.pausing.map_or(State::InTouch(None), |_| State::Paused)
            }
            Some(until) => {
                self.looks_until = None;
                match settings.on_partition {
                    _ if self.is_overtaken || others.absent_one_is_ahead => State::Outdated,
                    _ if self.pausing.is_some() || !has_all_records => State::Paused,
                    OnPartition::Serve => State::InTouch(Some(horizon)),
                    OnPartition::Miss => State::InTouch(Some(until - MARGIN)),
                }
            }
            None if host::without(host::Rule::ServeOnlyByTheRecord) => State::InTouch(None),
            None => self.without_session(settings, has_all_records, others, (now, horizon)),
        };
        if matches!(self.state, State::WithoutCoordinator(_)) {
            self.served_blind.get_or_insert_with(|| seen.followed.clone());
        }
        assert!(
            !host::checks_invariants()
                || self.pausing.is_none()
                || matches!(self.gate(), Gate::Paused | Gate::Closed)
                || host::without(host::Rule::ServeOnlyByTheRecord),
            "a router that has paused for a switch serves: {self:?}"
        );
    }

    fn without_session(
        &mut self,
        settings: &Settings,
        has_all_records: bool,
        others: Others,
        (now, horizon): (Instant, Instant),
    ) -> State {
        let open_until = match self.gate() {
            Gate::OpenUntil(until) => Some(until),
            _ => None,
        };
        // The signs of newer records vanish when the coordinator returns, which is before this router follows it.
        if open_until.is_some_and(|until| until <= now) || self.state == State::Outdated {
            self.looks_until = Some(now + LOOK_AGAIN);
        }
        // The other routers switch routes without a router that is stopped, suspended or cut off.
        let was_away = self.was_unlisted || self.looks_until.is_some();
        let rest = open_until
            .map(|until| until.min(horizon))
            .filter(|until| now < *until);
        let is_looking = !others.are_known || self.looks_until.is_some_and(|until| now < until);
        if others.one_is_ahead || was_away && others.one_has_left_routes {
            State::Outdated
        } else if !self.has_records || !has_all_records {
            State::Starting
        } else if settings.on_partition == OnPartition::Miss || self.pausing.is_some() {
            State::Refusing
        } else if self.cut_off_at.is_some() {
            State::CutOff(rest)
        } else if self.is_reachable || is_looking {
            // If the coordinator answers, current records arrive soon.
            State::Checking(rest)
        } else {
            State::WithoutCoordinator(horizon)
        }
    }

    pub const fn gate(&self) -> Gate {
        match self.state {
            State::InTouch(None) => Gate::Open,
            State::InTouch(Some(until))
            | State::Checking(Some(until))
            | State::CutOff(Some(until))
            | State::WithoutCoordinator(until) => Gate::OpenUntil(until),
            State::Paused => Gate::Paused,
            State::Starting
            | State::Checking(None)
            | State::CutOff(None)
            | State::Outdated
            | State::Refusing => Gate::Closed,
        }
    }

    /// Whether the router has saved records, and is still checking that it may serve by them.
    pub const fn is_checking(&self) -> bool {
        matches!(self.state, State::Checking(None))
    }

    /// When the decision may change without an event.
    pub const fn wake(&self) -> Option<Instant> {
        self.looks_until
    }

    pub const fn is_reachable(&self) -> bool {
        self.is_reachable
    }

    pub const fn has_records(&self) -> bool {
        self.has_records
    }

    pub const fn was_unlisted(&self) -> bool {
        self.was_unlisted
    }

    pub const fn pausing(&self) -> Option<Revision> {
        self.pausing
    }
}

//! Collects the state of the other routers for [`Serving`](decisions::serving::Serving), and applies its decision to
//! the workers' gate.

use std::time::Instant;

use decisions::membership::Reach;
use decisions::serving::{Event, Gate, Others};
use invalidation::{InForce, Peers};
use servers::clock;

use super::state::Driver;
use proxy::route::state::gate::{PAUSE_MAX, START_MAX};

impl Driver {
    /// Pauses client requests while the routers with the same key placement decide whether to switch to new
    /// routes together.
    pub(super) fn pause_for_switch(&mut self) {
        if self.serving.follow_switch(&self.view, &self.seen) {
            self.seen.routes.paused = 0;
            self.set_gate();
            // Force a rebuild of the routes. The router can only wait for in-flight requests whose route tree
            // has been replaced.
            self.is_stale |= self.serving.pausing().is_some();
        }
    }

    /// Whether the router's own configuration must stay as it is. The others may switch at any moment, because this
    /// router has paused. If its own switch has just failed, an operator must be able to repair the configuration.
    pub(super) fn is_bound_to_offer(&self) -> bool {
        self.serving.pausing().is_some() && self.rests_until.is_none_or(|rest| rest <= clock::now())
    }

    /// Stores what the ledger knows of the other routers.
    pub(super) fn learn_peers(&mut self, peers: Peers) {
        self.peers = peers;
        let event = if self.is_cut_off() {
            Event::NetworkLost
        } else {
            Event::NetworkWorks
        };
        if self.serving.on(event, clock::now()) {
            self.set_gate();
        }
    }

    /// Whether the other routers may change the servers without this one.
    pub(super) fn is_cut_off(&self) -> bool {
        self.peers.is_cut_off || *self.shared.reach.borrow() == Reach::Minority
    }

    pub(super) fn set_gate(&mut self) {
        let lacks_records = self.serving.was_unlisted() && !self.serving.is_reachable();
        self.shared.proxy.invalidations.set_lacks_records(lacks_records);
        let others = self.others();
        self.serving
            .decide(&self.place.settings, &self.seen, others, clock::now());
        let gate = &self.shared.proxy.gate;
        let reach = *self.shared.reach.borrow();
        gate.set(match (self.serving.gate(), reach) {
            _ if self.awaits_first_notices() || self.may_lack_records() => Gate::Closed,
            (_, Reach::Minority) | (Gate::Closed, _) => Gate::Closed,
            (_, Reach::Unknown) => Gate::Paused,
            (gate, Reach::Enough) => gate,
        });
        self.has_served |= gate.is_open();
        gate.set_start_end(self.start_end());
    }

    /// Whether a starting router could serve, but would answer with misses because it has not yet read the pending
    /// deletes of the others.
    pub(super) fn awaits_first_notices(&self) -> bool {
        matches!(self.serving.gate(), Gate::Open | Gate::OpenUntil(_)) && self.awaits_first_poll()
    }

    pub(super) fn awaits_first_poll(&self) -> bool {
        !self.has_served
            && clock::now() < self.started + START_MAX
            && !self.shared.proxy.invalidations.is_informed()
    }

    /// Until when requests wait for a router that has not served yet. They wait longer while it runs a check that ends by
    /// itself, and not at all if only the coordinator's return can help.
    pub(super) fn start_end(&self) -> Option<Instant> {
        let is_asking = self.shared.role.as_ref().is_some_and(|role| role.is_starting());
        let is_busy = is_asking || self.serving.is_checking() || self.awaits_first_notices();
        match (self.has_served, self.has_store_failed) {
            (true, _) => None,
            _ if *self.shared.reach.borrow() == Reach::Minority => None,
            _ if is_busy && !host::without(host::Rule::StartingRoutersWait) => Some(self.started + START_MAX),
            (false, true) => None,
            (false, false) => Some(self.started + PAUSE_MAX),
        }
    }

    fn others(&self) -> Others {
        let is_ahead = |other: &InForce| {
            let mut epochs = other.epochs.iter();
            epochs.any(|(pool, epoch)| {
                self.seen
                    .followed
                    .get(pool)
                    .is_some_and(|own| *epoch > own.epoch + 1)
            })
        };
        let is_other_kind =
            |(pool, kind): (&String, &String)| self.layout.kind_of(pool).is_some_and(|own| own != kind);
        let has_left = |other: &InForce| {
            other.kinds.iter().any(is_other_kind) || other.abandoned.contains(&self.layout.identity())
        };
        Others {
            are_known: self.peers.has_looked,
            one_is_ahead: self.peers.in_force.iter().any(is_ahead),
            absent_one_is_ahead: self.peers.out_of_touch_in_force.iter().any(is_ahead),
            one_has_left_routes: self.peers.in_force.iter().any(has_left),
            one_uses_offer: self.seen.offer.is_some() && self.has_other_switched(),
        }
    }

    /// Whether another router already uses a pool as the kind that this one only offers.
    fn has_other_switched(&self) -> bool {
        let is_offered = |(pool, kind): (&String, &String)| {
            let [used, own] = [&self.layout, &self.own.layout].map(|layout| layout.kind_of(pool));
            used.is_some_and(|used| used != kind) && own == Some(kind)
        };
        let pools = self
            .other_routers()
            .routes_in_use()
            .filter(|routes| routes.paused == 0)
            .flat_map(|routes| &routes.shape.0);
        let absent = self
            .peers
            .out_of_touch_in_force
            .iter()
            .flat_map(|other| &other.kinds);
        pools
            .map(|(pool, shape)| (pool, &shape.kind))
            .chain(absent)
            .any(is_offered)
    }
}

//! Decides whether the workers may send requests to servers: not by outdated records, and not during a switch of routes.

use std::time::Duration;

use coordination::records::OnPartition;
use coordination::store::{MARGIN, SESSION_TTL};
use invalidation::{InForce, Peers};
use servers::clock;

use super::state::Driver;
use crate::route::state::gate::GateState;

/// How long a router checks the cache servers for signs of a newer server list, before it serves without its
/// coordinator. It does so after its start, after a suspension, and when its network returns.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(2500);

impl Driver {
    /// Pauses client requests while the routers with the same key placement decide whether to switch to new
    /// routes together.
    pub(super) fn pause_for_switch(&mut self) {
        let routes = &self.seen.routes;
        let switch = self.view.switches.get(&routes.switch_name());
        let pausing = switch.and_then(|switch| match switch.record.is_decided {
            true => (routes.offers.is_some()).then(|| self.pausing.unwrap_or(switch.revision)),
            false => (routes.goal() == Some(&switch.record.to)).then_some(switch.revision),
        });
        if pausing != self.pausing {
            (self.pausing, self.seen.routes.paused) = (pausing, 0);
            self.set_gate();
            // Force a rebuild of the routes. The router can only wait for in-flight requests whose route tree
            // has been replaced.
            self.is_stale |= pausing.is_some();
        }
    }

    /// Whether the router's own configuration must stay as it is. The others may switch at any moment, because this
    /// router has paused. If its own switch has just failed, an operator must be able to repair the configuration.
    pub(super) fn is_bound_to_offer(&self) -> bool {
        self.pausing.is_some() && self.rests_until.is_none_or(|rest| rest <= clock::now())
    }

    /// Stores what the ledger knows of the other routers, and notes when a complete network outage begins and ends.
    ///
    /// After an outage, this router must check its list of servers and its routes again, because the other routers
    /// may have changed them.
    pub(super) fn hear_peers(&mut self, peers: Peers) {
        self.peers = peers;
        if self.peers.is_cut_off {
            self.cut_off_at.get_or_insert_with(clock::now);
        } else if self.cut_off_at.take().is_some() {
            self.open_until = Some(clock::now());
            self.set_gate();
        }
    }

    pub(super) fn set_gate(&mut self) {
        let may_be_overtaken = self.seen.offer.is_some() && self.in_touch_until().is_some();
        self.is_overtaken &= self.seen.offer.is_some();
        self.is_overtaken |= may_be_overtaken && self.pausing.is_none() && self.has_other_switched();
        let state = self.gate_state();
        self.open_until = match state {
            GateState::OpenUntil(until) => Some(until),
            GateState::Open | GateState::Paused | GateState::Closed => None,
        };
        self.shared.gate.set(state);
    }

    /// Whether another router already uses a pool as the kind that this one only offers.
    fn has_other_switched(&self) -> bool {
        let is_offered = |(pool, kind): (&String, &String)| {
            let [used, own] = [&self.layout, &self.own.layout].map(|layout| layout.kind_of(pool));
            used.is_some_and(|used| used != kind) && own == Some(kind)
        };
        let pools = self
            .serving()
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

    fn gate_state(&mut self) -> GateState {
        if self.is_alone() {
            return self.pausing.map_or(GateState::Open, |_| GateState::Paused);
        }
        let (now, terms) = (clock::now(), &self.place.terms);
        let lacks_record = self
            .seen
            .pools
            .keys()
            .any(|pool| !self.seen.followed.contains_key(pool));
        // The other routers change servers without this one only after its session has expired and
        // `--router-dead-after` has passed. During a complete network outage, the deadline no longer moves.
        let horizon = self.cut_off_at.unwrap_or(now + SESSION_TTL) + terms.lost_router_after / 2;
        let is_behind = |(pool, epoch): (&String, &u64)| {
            self.seen
                .followed
                .get(pool)
                .is_some_and(|record| *epoch > record.epoch + 1)
        };
        if let Some(until) = self.in_touch_until() {
            self.looks_until = None;
            // The coordinator has returned with older records than another router still uses.
            let mut absent = self.peers.out_of_touch_in_force.iter();
            let is_outdated = self.is_overtaken || absent.any(|other| other.epochs.iter().any(is_behind));
            return match terms.on_partition {
                _ if is_outdated => GateState::Closed,
                _ if self.pausing.is_some() || lacks_record => GateState::Paused,
                OnPartition::Serve => GateState::OpenUntil(horizon),
                OnPartition::Miss => GateState::OpenUntil(until - MARGIN),
            };
        }
        if host::without("serve only by the record") {
            return GateState::Open;
        }
        if self.open_until.is_some_and(|until| until <= now) {
            self.looks_until = Some(now + LOOK_AGAIN);
        }
        // The other routers switch routes without a router that is stopped, suspended or cut off.
        let was_away = self.was_unlisted || self.looks_until.is_some();
        let is_other_kind =
            |(pool, kind): (&String, &String)| self.layout.kind_of(pool).is_some_and(|own| own != kind);
        let identity = self.layout.identity();
        let has_switched =
            |other: &InForce| other.kinds.iter().any(is_other_kind) || other.abandoned.contains(&identity);
        let mut in_force = self.peers.in_force.iter();
        let is_outdated =
            in_force.any(|other| other.epochs.iter().any(is_behind) || was_away && has_switched(other));
        let may_serve = terms.on_partition == OnPartition::Serve && self.has_records && !lacks_record;
        if !may_serve || is_outdated || self.pausing.is_some() {
            return GateState::Closed;
        }
        // If the coordinator is reachable, current pool records will arrive soon, so do not start serving by
        // the old ones.
        let is_looking = !self.peers.has_looked || self.looks_until.is_some_and(|until| now < until);
        if self.is_reachable || is_looking || self.peers.is_cut_off {
            let open = self
                .open_until
                .map(|until| until.min(horizon))
                .filter(|until| now < *until);
            return open.map_or(GateState::Closed, GateState::OpenUntil);
        }
        self.served_blind
            .get_or_insert_with(|| self.seen.followed.clone());
        GateState::OpenUntil(horizon)
    }
}

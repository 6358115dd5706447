//! Which servers hold a key, also while the servers or the number of replicas change.
//!
//! | phase | first owner | written and read | only cleared by writes |
//! |---|---|---|---|
//! | fence | old | the old owners | the new owners |
//! | pull | new | the new and the old owners | |
//! | settle | new | the new owners | the old owners |
//!
//! Routers are at most one phase apart. So every write reaches each server that any router reads.

use std::sync::Arc;

use invalidation::{Ledger, MARKER_SUFFIX};
use placement::PerReplica;
use placement::transition::Phase;
use servers::server::Address;

use super::replica::Replica;
use crate::route::engine::WorkerContext;
use crate::route::pool::hash::ring::KeyRing;
use crate::wire::request::RequestRef;

/// One list of servers.
struct Side {
    ring: Arc<KeyRing>,
    /// For each server of the ring, its position among the servers.
    servers: Box<[usize]>,
    /// The positions in the ring of the servers in this router's zone.
    near: Box<[usize]>,
}

impl Side {
    fn new(ring: &Arc<KeyRing>, servers: &[Replica], zone: Option<&str>) -> Self {
        let place = |address: &Address| {
            servers
                .iter()
                .position(|replica| replica.account.address == *address)
        };
        let places = ring
            .addresses()
            .map(|address| place(address).expect("each server has a route"));
        Self {
            ring: Arc::clone(ring),
            servers: places.collect(),
            near: zone.map(|zone| ring.in_zone(zone)).unwrap_or_default().into(),
        }
    }

    fn owners(&self, key: &[u8], hashed: &[u8]) -> impl Iterator<Item = usize> {
        let owners = self.ring.owners(key, hashed).into_iter();
        owners.map(|place| self.servers[place])
    }

    #[inline]
    fn leader(&self, key: &[u8], hashed: &[u8]) -> usize {
        self.servers[self.ring.leader(key, hashed)]
    }
}

/// The finalizer of SplitMix64.
const fn mix(mut number: u64) -> u64 {
    number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

/// The servers of one key.
pub(super) struct Team<'m> {
    /// The servers that get its value, the leader first.
    pub holders: PerReplica<&'m Replica>,
    /// The servers that other routers may read, although this one does not.
    pub cleared: Vec<&'m Replica>,
}

impl<'m> Team<'m> {
    pub(super) fn everyone(&self) -> Vec<&'m Replica> {
        [&self.holders[..], &self.cleared].concat()
    }
}

pub(super) struct Owners {
    pub servers: Box<[Replica]>,
    /// Whether the servers are those of `hearth serve`, so that a network outage can separate this router and one replica
    /// from the rest.
    pub are_members: bool,
    phase: Phase,
    /// The list whose first owner leads, and the other list of a change.
    leading: Side,
    other: Option<Side>,
}

impl Owners {
    /// `servers` has the servers of `ring`, and those of the ring `before` the change that is in progress.
    pub(super) fn new(
        servers: Box<[Replica]>,
        ring: &Arc<KeyRing>,
        before: Option<(Phase, &Arc<KeyRing>)>,
        zone: Option<&str>,
        worker: &WorkerContext,
    ) -> Self {
        let side = |ring| Side::new(ring, &servers, zone);
        let (phase, leading, other) = match before {
            None => (Phase::Steady, side(ring), None),
            Some((Phase::Fence, before)) => (Phase::Fence, side(before), Some(side(ring))),
            Some((phase, before)) => (phase, side(ring), Some(side(before))),
        };
        Self {
            are_members: servers.iter().all(|replica| worker.holds_first(&replica.server)),
            servers,
            phase,
            leading,
            other,
        }
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.servers[0].ledger
    }

    /// Whether a get that finds a placeholder asks again, because a write may hide all replicas at once.
    pub(super) fn await_placeholders(&self) -> bool {
        self.are_members || self.servers.iter().any(Replica::has_stages)
    }

    pub(super) const fn is_changing(&self) -> bool {
        self.other.is_some()
    }

    /// The servers of a key, in an order that depends only on the lists.
    pub(super) fn in_order(&self, key: &[u8], hashed: &[u8]) -> Team<'_> {
        let leading = self.leading.owners(key, hashed);
        let mut holders: PerReplica<&Replica> = leading.map(|place| &self.servers[place]).collect();
        let others = self.other.iter().flat_map(|other| other.owners(key, hashed));
        let others = others.filter(|place| holders.iter().all(|holder| holder.place != *place));
        let mut cleared: Vec<&Replica> = others.map(|place| &self.servers[place]).collect();
        if self.phase == Phase::Pull {
            holders.extend(std::mem::take(&mut cleared));
        }
        if host::without(host::Rule::ChangesClearOtherOwners) {
            cleared.clear();
        }
        Team { holders, cleared }
    }

    /// The servers of a key. Those with a pending delete for it come last.
    pub(super) fn of(&self, key: &[u8], hashed: &[u8]) -> Team<'_> {
        let mut team = self.in_order(key, hashed);
        if !team.holders.iter().all(|replica| replica.may_read(key)) {
            team.holders.sort_by_cached_key(|replica| !replica.may_read(key));
        }
        team
    }

    /// Orders the replicas by their claim to lead a write. A member's own comes last, because the followers lose their
    /// items in step 2, so its crash would otherwise take the only one with it. Markers keep their first owner.
    pub(super) fn by_leadership<'m>(
        &self,
        holders: &[&'m Replica],
        request: &RequestRef<'_>,
    ) -> Vec<&'m Replica> {
        let mut holders = holders.to_vec();
        if self.are_members
            && !request.key.ends_with(MARKER_SUFFIX)
            && !host::without(host::Rule::LeaderIsRemote)
            && let Some(near) = self.near(request)
        {
            holders.sort_by_key(|holder| holder.is(near));
        }
        holders
    }

    /// The key's first owner, which leads its writes while it is well and has the item.
    pub(super) fn leader(&self, request: &RequestRef<'_>) -> &Replica {
        &self.servers[self.leading.leader(request.key, request.hashed)]
    }

    /// What a server's [cas uniques](super::uniques) for this key are combined with.
    #[inline]
    pub(super) fn tag(&self, replica: &Replica, key: &[u8], hashed: &[u8]) -> u64 {
        match self.leading.leader(key, hashed) == replica.place {
            true => 0,
            false => replica.tag,
        }
    }

    /// The list whose servers have the items. New owners have them when `pull` is over.
    #[inline]
    fn warm(&self) -> &Side {
        match &self.other {
            Some(old) if self.phase == Phase::Pull => old,
            _ => &self.leading,
        }
    }

    #[inline]
    pub(super) fn has_near_owners(&self) -> bool {
        !self.warm().near.is_empty()
    }

    /// The owner of the key in this router's zone.
    #[inline]
    pub(super) fn near(&self, request: &RequestRef<'_>) -> Option<&Replica> {
        let side = Some(self.warm()).filter(|side| !side.near.is_empty())?;
        let place = side.ring.owner_among(request.key, request.hashed, &side.near)?;
        Some(&self.servers[side.servers[place]])
    }

    /// The first owner among those that have the items.
    #[inline]
    pub(super) fn first_warm(&self, request: &RequestRef<'_>) -> &Replica {
        &self.servers[self.warm().leader(request.key, request.hashed)]
    }

    /// All owners that have the items, in order.
    pub(super) fn all_warm(&self, request: &RequestRef<'_>) -> Vec<&Replica> {
        let places = self.warm().owners(request.key, request.hashed);
        places.map(|place| &self.servers[place]).collect()
    }

    /// The owner that the `multiget` with this number prefers, among those that have the items and can be read. Each
    /// multiget ranks the servers in its own random order, so its keys go to few of them, and the load stays even.
    pub(super) fn first_for_multiget(&self, request: &RequestRef<'_>, multiget: u64) -> Option<&Replica> {
        let places = self.warm().owners(request.key, request.hashed);
        places
            .map(|place| &self.servers[place])
            .filter(|owner| !owner.is_filling() && owner.may_read(request.key))
            .min_by_key(|owner| mix(multiget << 16 | owner.place as u64))
    }

    /// How many owners with the items each key has.
    #[inline]
    pub(super) fn replicas(&self) -> usize {
        self.warm().ring.replicas()
    }
}

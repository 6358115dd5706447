//! Finds the pools that share servers, without comparing each pool with all others.

use std::collections::BTreeSet;

use ahash::AHashMap;
use servers::server::Address;

use crate::route::pool::checked::PoolView;

pub(super) struct Neighbours<'c> {
    pools: &'c [PoolView],
    /// The places in `pools` of the pools that have each server.
    places: AHashMap<&'c Address, Vec<usize>>,
}

impl<'c> Neighbours<'c> {
    pub(super) fn new(pools: &'c [PoolView]) -> Self {
        let mut places = AHashMap::<_, Vec<_>>::new();
        for (place, view) in pools.iter().enumerate() {
            for server in view.pool.servers.iter() {
                places.entry(&server.address).or_default().push(place);
            }
        }
        Self { pools, places }
    }

    /// The pools that have a server of `view`, in their order. `view` is among them.
    pub(super) fn of(&self, view: &PoolView) -> impl Iterator<Item = &'c PoolView> + use<'c> {
        let servers = view.pool.servers.iter();
        let places = servers.filter_map(|server| self.places.get(&server.address));
        let places = BTreeSet::from_iter(places.flatten().copied());
        let pools = self.pools;
        places.into_iter().map(move |place| &pools[place])
    }
}

//! Applies the router's rules for replicas to simulated servers, for the simulations of scenarios and of recordings.

use miniature::{Found, Replicas, get, protect_others};
use rand::RngExt as _;

use super::cache::Cache;
use crate::workload::seed::Random;

/// An item as a read repair would store it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) name: &'a [u8],
    /// Bytes of key and value.
    pub(crate) size: u32,
    pub(crate) seconds_left: Option<u32>,
    pub(crate) now: f64,
}

/// The replicas of one item.
struct OnServers<'a> {
    item: Wanted<'a>,
    caches: &'a mut [Cache],
    /// The key's servers that are up, in their order.
    owners: &'a [usize],
}

impl Replicas for OnServers<'_> {
    fn count(&self) -> usize {
        self.owners.len()
    }

    fn is_on_full_server(&self, replica: usize) -> bool {
        self.caches[self.owners[replica]].is_full_node()
    }

    fn read(&mut self, replica: usize) -> Found {
        self.caches[self.owners[replica]].read(self.item.name, self.item.now)
    }

    fn copy(&mut self, _from: usize, to: usize) {
        let item = self.item;
        self.caches[self.owners[to]].set(item.name, item.size, item.seconds_left, item.now);
    }
}

impl<'a> Wanted<'a> {
    fn on(self, caches: &'a mut [Cache], owners: &'a [usize]) -> OnServers<'a> {
        OnServers {
            item: self,
            caches,
            owners,
        }
    }

    /// The keep-alive after a hit at the first of `owners`.
    pub(crate) fn protect_followers(self, caches: &mut [Cache], owners: &[usize]) {
        protect_others(&mut self.on(caches, owners), 0);
    }

    /// Reads the key, and returns whether the client gets it. `owners` are the key's servers that are up, in their
    /// order. `machine` is the server on the client's machine, if it has one.
    pub(crate) fn read(
        self,
        caches: &mut [Cache],
        owners: &[usize],
        machine: Option<usize>,
        random: &mut Random,
    ) -> bool {
        let local = owners.iter().position(|owner| Some(*owner) == machine);
        get(&mut self.on(caches, owners), local, || random.random())
    }
}

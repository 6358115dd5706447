//! What a get does to the replicas of its key. The simulations of scenarios and of recordings share these rules, which
//! are those of the router.
//!
//! Full servers evict on their own, so each read and each repair counts: a replica that is read stays in memory, and
//! takes the room of another key.

use rand::RngExt as _;

use super::cache::{Cache, Found};
use crate::workload::seed::Random;

/// The share of gets that go to another replica than the first, if none is on the client's machine.
const READ_OTHERS: f64 = 0.03;
/// The share of gets of a local replica that also read the others twice, to keep them in memory.
const KEEP_ALIVE: f64 = 0.03;

/// An item as a read repair would store it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) name: &'a [u8],
    /// Bytes of key and value.
    pub(crate) size: u32,
    pub(crate) seconds_left: Option<u32>,
    pub(crate) now: f64,
}

impl Wanted<'_> {
    fn is_read_at(self, cache: &mut Cache) -> bool {
        cache.get(self.name, self.now)
    }

    fn is_read_twice_at(self, cache: &mut Cache) -> bool {
        self.is_read_at(cache);
        self.is_read_at(cache)
    }

    fn repair(self, caches: &mut [Cache], from: usize, to: usize) {
        if self.is_read_at(&mut caches[from]) {
            caches[to].set(self.name, self.size, self.seconds_left, self.now);
        }
    }

    /// The keep-alive after a hit at `hit`: in a full pool, reads the other replicas twice, and repairs those that are missing.
    pub(crate) fn protect_others(self, caches: &mut [Cache], owners: &[usize], hit: usize) {
        if owners.len() < 2 || !owners.iter().any(|owner| caches[*owner].is_full_node()) {
            return;
        }
        for other in owners.iter().copied().filter(|owner| *owner != hit) {
            if !self.is_read_twice_at(&mut caches[other]) {
                self.repair(caches, hit, other);
                self.is_read_twice_at(&mut caches[other]);
            }
        }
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
        let local = machine.filter(|machine| owners.contains(machine));
        let first = match (local, owners) {
            (Some(local), _) => local,
            (None, []) => return false,
            (None, [_, _, ..]) if random.random_bool(READ_OTHERS) => {
                owners[random.random_range(1..owners.len())]
            }
            (None, [first, ..]) => *first,
        };
        let mut others = owners.iter().copied().filter(|owner| *owner != first);
        let found = caches[first].read(self.name, self.now);
        if found != Found::Nothing {
            if local.is_some() && random.random_bool(KEEP_ALIVE) {
                for other in others {
                    if !self.is_read_twice_at(&mut caches[other]) {
                        self.repair(caches, first, other);
                    }
                }
            }
            if found == Found::FirstHit {
                self.protect_others(caches, owners, first);
            }
            return true;
        }
        // The second miss is final.
        let second = others
            .next()
            .filter(|second| self.is_read_at(&mut caches[*second]));
        let Some(second) = second else { return false };
        self.repair(caches, second, first);
        self.protect_others(caches, owners, second);
        true
    }
}

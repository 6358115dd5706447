//! What a get does to the replicas of its key. The simulations of scenarios and of recordings share these rules, which
//! are those of the router.
//!
//! Full servers evict on their own, so each read and each repair counts: a replica that is read stays in memory, and
//! takes the room of another key.

use rand::RngExt as _;

use super::cache::Cache;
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

    fn repair(self, caches: &mut [Cache], from: usize, to: usize) {
        if self.is_read_at(&mut caches[from]) {
            caches[to].set(self.name, self.size, self.seconds_left, self.now);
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
        if self.is_read_at(&mut caches[first]) {
            if local.is_some() && random.random_bool(KEEP_ALIVE) {
                for other in others {
                    self.is_read_at(&mut caches[other]);
                    if !self.is_read_at(&mut caches[other]) {
                        self.repair(caches, first, other);
                    }
                }
            }
            return true;
        }
        // The second miss is final.
        let second = others
            .next()
            .filter(|second| self.is_read_at(&mut caches[*second]));
        second
            .inspect(|second| self.repair(caches, *second, first))
            .is_some()
    }
}

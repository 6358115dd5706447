//! Remembers for which keys other routers want the [lease](super::lease) too. Only these keys need the
//! [line](super::line). This module does no I/O.

use parking_lot::Mutex;

/// A key counts as contested for this many microseconds after the last sign of another router.
const CONTESTED_US: u64 = 1_000_000;
/// A write that follows another one within this many microseconds could keep other routers from the lease.
const REPEATED_US: u64 = 100_000;
/// How many keys are remembered. A key that is forgotten loses only its fair order, until the next sign.
const SLOTS: usize = 1024;

/// What a router knows of a key when it begins a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    Rare,
    /// This router has just written the key. It cannot know whether another one is waiting.
    Repeated,
    Contested,
}

#[derive(Default)]
struct Slot {
    hash: u64,
    repeated_until_us: u64,
    contested_until_us: u64,
}

pub(super) struct Rivals(Box<[Mutex<Slot>]>);

impl Default for Rivals {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| Mutex::default()).collect())
    }
}

impl Rivals {
    fn slot(&self, hash: u64) -> parking_lot::MutexGuard<'_, Slot> {
        self.0[usize::try_from(hash % SLOTS as u64).unwrap_or(0)].lock()
    }

    /// The demand for the key with this hash.
    pub(super) fn demand(&self, hash: u64, now_us: u64) -> Demand {
        match &*self.slot(hash) {
            slot if slot.hash != hash => Demand::Rare,
            slot if now_us < slot.contested_until_us => Demand::Contested,
            slot if now_us < slot.repeated_until_us => Demand::Repeated,
            _ => Demand::Rare,
        }
    }

    /// Notes the end of a lease. A contested key keeps its slot against other keys.
    pub(super) fn note_lease(&self, hash: u64, now_us: u64) {
        let mut slot = self.slot(hash);
        if slot.hash == hash || now_us >= slot.contested_until_us {
            slot.hash = hash;
            slot.repeated_until_us = now_us + REPEATED_US;
        }
    }

    pub(super) fn note_rival(&self, hash: u64, now_us: u64) {
        let mut slot = self.slot(hash);
        slot.hash = hash;
        slot.contested_until_us = now_us + CONTESTED_US;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contested_key_is_remembered_for_a_while_whatever_else_is_written() {
        let rivals = Rivals::default();
        let neighbour = 7 + SLOTS as u64;
        rivals.note_lease(7, 0);
        assert_eq!(
            [
                rivals.demand(7, 1),
                rivals.demand(7, REPEATED_US),
                rivals.demand(neighbour, 1)
            ],
            [Demand::Repeated, Demand::Rare, Demand::Rare]
        );
        rivals.note_rival(7, 1);
        rivals.note_lease(neighbour, 2);
        assert_eq!(
            [rivals.demand(7, CONTESTED_US), rivals.demand(7, CONTESTED_US + 1)],
            [Demand::Contested, Demand::Rare]
        );
    }
}

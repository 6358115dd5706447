//! Remembers the gets that the router has shed, because their clients gave up. This module does no I/O.
//!
//! Many clients take a timeout for a miss, and store the key. The item is usually still there, so the store would only
//! displace another get. It comes on another connection, so all workers share these notes.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

/// For this many microseconds a shed get waits for its store, and the router counts as overloaded.
const LASTS_US: u64 = 3_000_000;
/// How many keys are remembered. The store of a key that was forgotten is treated like any other.
const SLOTS: usize = 1 << 17;

/// Gets of one key that are shed closer together than this many microseconds belong to clients that wait side by side,
/// and each of these will store. Others do not add up.
const SIDE_BY_SIDE_US: u64 = 600_000;
const SIDE_BY_SIDE_MAX: u32 = 64;

/// The shed gets of one key from one client address that have had no store yet.
#[derive(Default)]
struct Slot {
    hash: u64,
    until_us: u64,
    count: u32,
}

#[derive(Default)]
pub(crate) struct ShedGets {
    /// Until when the router counts as overloaded, or 0.
    until_us: AtomicU64,
    /// They take 4 MiB, which a router that is never overloaded does not need.
    slots: OnceLock<Box<[Mutex<Slot>]>>,
}

fn locate<'s>(slots: &'s [Mutex<Slot>], from: u64, key: u64) -> (parking_lot::MutexGuard<'s, Slot>, u64) {
    let hash = key ^ from;
    (
        slots[usize::try_from(hash % SLOTS as u64).unwrap_or(0)].lock(),
        hash,
    )
}

impl ShedGets {
    /// False if no get has been shed lately. This is all that a store costs on a good day.
    #[inline]
    pub(crate) fn may_have_any(&self) -> bool {
        self.until_us.load(Relaxed) != 0
    }

    fn is_overloaded(&self, now_us: u64) -> bool {
        let until_us = self.until_us.load(Relaxed);
        if (1..=now_us).contains(&until_us) {
            let _ = self.until_us.compare_exchange(until_us, 0, Relaxed, Relaxed);
        }
        now_us < until_us
    }

    /// Notes that the client at the address `from` got no answer for the key with the hash `key`.
    pub(crate) fn note(&self, from: u64, key: u64, now_us: u64) {
        let until_us = now_us + LASTS_US;
        self.until_us.store(until_us, Relaxed);
        let slots = self
            .slots
            .get_or_init(|| (0..SLOTS).map(|_| Mutex::default()).collect());
        let (mut slot, hash) = locate(slots, from, key);
        let is_beside = slot.hash == hash && until_us < slot.until_us + SIDE_BY_SIDE_US;
        let count = if is_beside { slot.count + 1 } else { 1 };
        slot.hash = hash;
        slot.until_us = until_us;
        slot.count = count.min(SIDE_BY_SIDE_MAX);
    }

    /// Whether a store follows a shed get. Each get counts for at most one store.
    pub(crate) fn take(&self, from: u64, key: u64, now_us: u64) -> bool {
        if !self.is_overloaded(now_us) {
            return false;
        }
        let Some(slots) = self.slots.get() else {
            return false;
        };
        let (mut slot, hash) = locate(slots, from, key);
        let follows = slot.hash == hash && now_us < slot.until_us && slot.count > 0;
        slot.count -= u32::from(follows);
        follows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: u64 = 0x100;
    const OTHER: u64 = 0x200;

    #[test]
    fn each_shed_get_counts_for_one_store_of_its_key_from_its_address() {
        let shed = ShedGets::default();
        (0..2).for_each(|_| shed.note(7, KEY, 3));
        assert!(!shed.take(8, KEY, 4) && !shed.take(7, OTHER, 4));
        assert_eq!([(); 3].map(|()| shed.take(7, KEY, 4)), [true, true, false]);
    }

    #[test]
    fn gets_that_are_shed_one_after_the_other_do_not_add_up() {
        let shed = ShedGets::default();
        let end = 4 * SIDE_BY_SIDE_US;
        (0..=4).for_each(|number| shed.note(7, KEY, number * SIDE_BY_SIDE_US));
        assert_eq!([(); 2].map(|()| shed.take(7, KEY, end)), [true, false]);
    }

    #[test]
    fn a_shed_get_is_forgotten_after_a_few_seconds() {
        let shed = ShedGets::default();
        shed.note(7, KEY, 0);
        shed.note(7, OTHER, LASTS_US - 1);
        assert!(!shed.take(7, KEY, LASTS_US) && shed.may_have_any());
        assert!(!shed.take(7, KEY, 2 * LASTS_US) && !shed.may_have_any());
    }
}

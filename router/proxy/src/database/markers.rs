//! What the handles that drop late stores share: the rules that select keys, the deletes that no
//! [marker](super::marker) has recorded, and the backups of markers.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use changes::Rules;
use parking_lot::Mutex;

use super::backups::Backups;
use super::marker::{Millis, Terms};

/// The number of slots for deletes that could not be marked. Keys that share a slot only lose a few stores.
const SLOTS: usize = 65_536;
/// Longer times are cut to this one, so that the time to live of a marker is never read as a date.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Default)]
pub struct Markers {
    /// The current invalidation rules, if the router has any.
    pub rules: ArcSwapOption<Rules>,
    /// The last count of flushes and deletes by pattern that was seen, and when it was first seen.
    flushed: Mutex<(u64, Millis)>,
    /// By the hash of a key, the time of the last delete that its marker has missed.
    unmarked: OnceLock<Box<[AtomicU64]>>,
    pub backups: Mutex<Backups>,
    /// How often the key of a changed row was deleted again, because clients were filling it.
    pub second_deletes: AtomicU64,
}

impl fmt::Debug for Markers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Markers").finish_non_exhaustive()
    }
}

/// The terms for a key that matches a rule.
pub(crate) fn terms(store_within: Duration, refill_after: Duration) -> Terms {
    let millis = |time: Duration| u64::try_from(time.min(TIME_MAX).as_millis()).unwrap_or(0);
    Terms {
        store_within: millis(store_within),
        refill_after: millis(refill_after),
        has_rule: true,
    }
}

fn slot(key: &[u8]) -> usize {
    usize::try_from(placement::spooky64(key) % SLOTS as u64).unwrap_or(0)
}

impl Markers {
    /// Remembers that the router failed to record a delete in the marker `key`, so that it can do so later.
    pub(crate) fn miss_delete(&self, key: &[u8], now: Millis) {
        let slots = self
            .unmarked
            .get_or_init(|| (0..SLOTS).map(|_| AtomicU64::new(0)).collect());
        slots[slot(key)].fetch_max(now + 1, Ordering::Relaxed);
    }

    /// The last time at which a key may have been deleted without a change of its marker `key`. `flushes` is the
    /// router's count of flushes and deletes by pattern.
    pub(crate) fn missed_delete(&self, key: &[u8], flushes: u64, now: Millis) -> Millis {
        let mut flushed = self.flushed.lock();
        if flushes > flushed.0 {
            *flushed = (flushes, now);
        }
        let slots = self.unmarked.get();
        flushed
            .1
            .max(slots.map_or(0, |slots| slots[slot(key)].load(Ordering::Relaxed)))
    }
}

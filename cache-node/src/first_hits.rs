//! The keys whose items a hit has just protected from eviction. A get reads only one replica, so routers fetch these
//! keys with `stats first_hits`, and protect the other replicas too.
//!
//! A hit is a *first hit* if the item's read count was 0. That happens once after the item was stored, and again each time
//! that the eviction policy has used up its count. Each key goes to one router.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use parking_lot::Mutex;

use crate::store::{Item, Seconds};

/// The size of the list. While it is full, as on a node that no router asks, further hits are not listed and cost nothing.
const LIST_BYTES_MAX: usize = 128 << 10;

#[derive(Default)]
pub(crate) struct FirstHits {
    /// Each key follows a byte with its length. The oldest comes first.
    list: Mutex<VecDeque<u8>>,
    is_full: AtomicBool,
    was_asked: AtomicBool,
    /// If not 0, the first hit of an item in each period of this many seconds is listed too. Routers ask for that if the
    /// other servers evict much sooner than this one, whose read counts then fall too seldom.
    period_seconds: AtomicU32,
}

impl FirstHits {
    /// Whether a hit on `item` belongs on the list, and there is room for it.
    #[inline(always)]
    pub(crate) fn wants(&self, item: &Item<'_>, now: Seconds) -> bool {
        if self.is_full.load(Relaxed) {
            return false;
        }
        let period = self.period_seconds.load(Relaxed);
        let is_first = item.reads() == 0 || period > 0 && item.last_access.0 / period != now.0 / period;
        is_first && item.flags != protocol::CLAIM_FLAGS
    }

    #[inline(never)]
    pub(crate) fn add(&self, key: &[u8]) {
        let Ok(len) = u8::try_from(key.len()) else { return };
        let mut list = self.list.lock();
        if list.len() + 1 + key.len() > LIST_BYTES_MAX {
            self.is_full.store(true, Relaxed);
            return;
        }
        list.push_back(len);
        list.extend(key);
    }

    /// Whether routers keep replicas alive on this node.
    pub(crate) fn was_asked(&self) -> bool {
        self.was_asked.load(Relaxed)
    }

    /// Removes the oldest keys, at most `keys_max`, and returns them.
    pub(crate) fn take(&self, keys_max: usize, period_seconds: u32) -> Vec<Vec<u8>> {
        self.period_seconds.store(period_seconds, Relaxed);
        self.was_asked.store(true, Relaxed);
        let mut list = self.list.lock();
        let mut keys = Vec::new();
        while keys.len() < keys_max
            && let Some(len) = list.pop_front()
        {
            keys.push(list.drain(..usize::from(len)).collect());
        }
        self.is_full.store(false, Relaxed);
        keys
    }
}

//! The state of a pool whose servers are changing, shared by all workers: the old ring, and the writes that
//! old owners missed.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bytes::Bytes;
use cluster::transition::{LEASE, Phase};
use parking_lot::Mutex;
use servers::clock;
use servers::server::Server;

use crate::route::pool::checked::PoolView;
use crate::route::pool::hash::ring::KeyRing;

/// Maximum number of tracked keys whose delete failed at the old owner. Beyond it, such writes return an
/// error.
const MISSED_MAX: usize = 100_000;

/// The pools whose servers are changing, by name, with their current phase.
pub(crate) type Transitions = BTreeMap<String, (Phase, Arc<Moving>)>;

/// Counters for reads and copies of moving keys since the router started.
#[derive(Debug, Default)]
pub(crate) struct MovingCounters {
    /// Reads that hit at the new owner, at the old owner, and at neither.
    pub new: AtomicU64,
    pub old: AtomicU64,
    pub nobody: AtomicU64,
    /// Copies that were stored, that lost to a concurrent write, and that failed.
    pub stored: AtomicU64,
    pub refused: AtomicU64,
    pub failed: AtomicU64,
    /// Items that were not copied because a full server would not have kept them.
    pub cold: AtomicU64,
    pub copied_bytes: AtomicU64,
}

/// The state of a pool during a change of its servers.
pub(crate) struct Moving {
    pub before: Arc<KeyRing>,
    /// The servers of the old hash ring `before`, in the ring's order.
    pub servers: Vec<Arc<Server>>,
    pub counters: Arc<MovingCounters>,
    /// Keys that were written during the change, but whose stale values may still be on their old owner.
    missed: Mutex<HashSet<Bytes>>,
    missed_max: usize,
    /// When a claim was last possibly left behind on a server.
    claim_lost: Mutex<Option<Instant>>,
}

impl fmt::Debug for Moving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moving")
            .field("servers", &self.servers)
            .finish_non_exhaustive()
    }
}

impl Moving {
    /// Captures the pool's ring before the change. Returns `None` if the pool has no single ring.
    pub(crate) fn new(view: &PoolView, counters: &Arc<MovingCounters>) -> Option<Arc<Self>> {
        Self::remembering(view, counters, MISSED_MAX)
    }

    /// Like `new`, for one of several routers. The others cannot see which writes an old owner missed, so no
    /// missed write is tolerated.
    pub(crate) fn among_others(view: &PoolView, counters: &Arc<MovingCounters>) -> Option<Arc<Self>> {
        Self::remembering(view, counters, 0)
    }

    fn remembering(view: &PoolView, counters: &Arc<MovingCounters>, missed_max: usize) -> Option<Arc<Self>> {
        let before = Arc::clone(view.ring()?);
        Some(Arc::new(Self {
            servers: before.servers_of(&view.pool.servers)?,
            before,
            counters: Arc::clone(counters),
            missed: Mutex::default(),
            missed_max,
            claim_lost: Mutex::default(),
        }))
    }

    /// The index of a key's old owner, if the key has a different owner in `after`.
    pub(crate) fn old_owner(&self, key: &[u8], after: &KeyRing) -> Option<usize> {
        let place = self.before.placing().owner(key);
        (self.servers[place].address != *after.owner(key)).then_some(place)
    }

    /// Records that a delete failed at the old owner, so that the key is no longer read there. Returns false
    /// if the limit is reached.
    pub(crate) fn miss(&self, key: &Bytes) -> bool {
        let mut missed = self.missed.lock();
        let has_room = missed.len() < self.missed_max;
        if has_room {
            missed.insert(key.clone());
        }
        has_room
    }

    /// Whether the old owner has missed no write of this key.
    pub(crate) fn is_up_to_date(&self, key: &[u8]) -> bool {
        !self.missed.lock().contains(key)
    }

    /// The old owners that have missed a write.
    pub(crate) fn behind(&self) -> Vec<Arc<Server>> {
        let places: HashSet<usize> = self
            .missed
            .lock()
            .iter()
            .map(|key| self.before.placing().owner(key))
            .collect();
        places
            .into_iter()
            .map(|place| Arc::clone(&self.servers[place]))
            .collect()
    }

    /// Records a failed copy, whose claim may remain until it expires.
    pub(crate) fn lose_claim(&self) {
        self.expect_claims();
        self.counters.failed.fetch_add(1, Relaxed);
    }

    /// Records that abandoned claims may exist as of now.
    pub(crate) fn expect_claims(&self) {
        *self.claim_lost.lock() = Some(clock::now());
    }

    /// Whether all abandoned claims have expired.
    pub(crate) fn claims_are_over(&self) -> bool {
        self.claim_lost
            .lock()
            .is_none_or(|lost| clock::now() > lost + LEASE)
    }
}

//! What all workers know of a pool whose servers change: who owned its keys before, and what these may have missed.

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

/// Keys remembered that an old owner could not be told to forget. Beyond that, writes that miss it are errors, as they are
/// while nothing changes.
const MISSED_MAX: usize = 100_000;

/// Pools whose servers change, by name, and how far they are.
pub(crate) type Transitions = BTreeMap<String, (Phase, Arc<Moving>)>;

/// What became of requests for keys that move, and of copies, since the router started.
#[derive(Debug, Default)]
pub(crate) struct MovingCounters {
    /// Reads that the new owner answered, that the old one did, and that neither did.
    pub new: AtomicU64,
    pub old: AtomicU64,
    pub nobody: AtomicU64,
    /// Copies that were stored, that were refused as somebody had written meanwhile, and that a server did not answer.
    pub stored: AtomicU64,
    pub refused: AtomicU64,
    pub failed: AtomicU64,
    /// Not copied, as a full server would not have kept them.
    pub cold: AtomicU64,
    pub copied_bytes: AtomicU64,
}

/// A pool whose servers change.
pub(crate) struct Moving {
    pub before: Arc<KeyRing>,
    /// The servers of `before`, in its order.
    pub servers: Vec<Arc<Server>>,
    pub counters: Arc<MovingCounters>,
    /// Keys that the old owner may still have although they were written since.
    missed: Mutex<HashSet<Bytes>>,
    missed_max: usize,
    /// When somebody last failed to give back a claim.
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
    /// The pool as it was, if it can be said whose its keys were.
    pub(crate) fn new(view: &PoolView, counters: &Arc<MovingCounters>) -> Option<Arc<Self>> {
        Self::remembering(view, counters, MISSED_MAX)
    }

    /// The same for one of several routers: as the others cannot know what an old owner has missed, it may miss nothing.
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

    /// The place of a key's old owner, if it has another one in `after`.
    pub(crate) fn old_owner(&self, key: &[u8], after: &KeyRing) -> Option<usize> {
        let place = self.before.placing().owner(key);
        (self.servers[place].address != *after.owner(key)).then_some(place)
    }

    /// The old owner could not be told to forget a key: nobody asks it for that any more. False if too many are like that.
    pub(crate) fn miss(&self, key: &Bytes) -> bool {
        let mut missed = self.missed.lock();
        let has_room = missed.len() < self.missed_max;
        if has_room {
            missed.insert(key.clone());
        }
        has_room
    }

    /// Whether the old owner has nothing older than the last write.
    pub(crate) fn is_up_to_date(&self, key: &[u8]) -> bool {
        !self.missed.lock().contains(key)
    }

    /// The old owners that have missed something.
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

    /// A claim may stand until its time is over.
    pub(crate) fn lose_claim(&self) {
        self.expect_claims();
        self.counters.failed.fetch_add(1, Relaxed);
    }

    /// Somebody who is gone may have left claims.
    pub(crate) fn expect_claims(&self) {
        *self.claim_lost.lock() = Some(clock::now());
    }

    /// Whether no claim is left that nobody will give back.
    pub(crate) fn claims_are_over(&self) -> bool {
        self.claim_lost
            .lock()
            .is_none_or(|lost| clock::now() > lost + LEASE)
    }
}

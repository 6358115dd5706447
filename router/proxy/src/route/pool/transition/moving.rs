//! The state of a pool whose servers are changing, shared by all workers: the old ring, and whether
//! claims may be left.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

use parking_lot::Mutex;
use placement::transition::{CLAIM_TTL, Phase};
use servers::clock;
use servers::server::Server;

use crate::route::pool::checked::PoolView;
use crate::route::pool::hash::ring::KeyRing;

/// The pools whose servers are changing, by name, with their current phase.
pub type Transitions = BTreeMap<String, (Phase, Arc<Moving>)>;

/// Counters for reads and copies of moving keys since the router started.
#[derive(Debug, Default)]
pub struct MovingCounters {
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
pub struct Moving {
    pub before: Arc<KeyRing>,
    /// The servers of the old hash ring `before`, in the ring's order.
    pub servers: Vec<Arc<Server>>,
    pub counters: Arc<MovingCounters>,
    /// The last time at which a placeholder (the placeholder item of a copy) may have been abandoned on a server.
    placeholder_lost: Mutex<Option<Instant>>,
    /// The phase that the workers are in, and since when.
    phase: Mutex<Option<(Phase, Instant)>>,
    /// Set when the pool has returned to the servers of `before`.
    pub is_taken_back: AtomicBool,
    /// Set while the gets in a pool with replicas must move the items, because an old server has no key list.
    pub is_on_demand: AtomicBool,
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
    pub fn new(view: &PoolView, counters: &Arc<MovingCounters>) -> Option<Arc<Self>> {
        let before = Arc::clone(view.ring()?);
        Some(Arc::new(Self {
            servers: before.servers_of(&view.pool.servers)?,
            before,
            counters: Arc::clone(counters),
            placeholder_lost: Mutex::default(),
            phase: Mutex::default(),
            is_taken_back: AtomicBool::new(false),
            is_on_demand: AtomicBool::new(false),
        }))
    }

    /// Notes that a worker is in `phase`, and returns since when. A reload does not begin the phase again.
    pub(crate) fn enter(&self, phase: Phase) -> Instant {
        let mut known = self.phase.lock();
        known.take_if(|(known, _)| *known != phase);
        known.get_or_insert_with(|| (phase, clock::now())).1
    }

    /// The index of a key's old owner, if the key has a different owner in `after`.
    pub(crate) fn old_owner(&self, key: &[u8], after: &KeyRing) -> Option<usize> {
        let place = self.before.placing().owner(key);
        (self.servers[place].address != *after.owner(key)).then_some(place)
    }

    /// Records that copying an item failed. Its placeholder may stay on the new server until it
    /// expires.
    pub fn lose_placeholder(&self) {
        self.expect_placeholders();
        self.counters.failed.fetch_add(1, Relaxed);
    }

    /// Records that abandoned placeholders (placeholder items of unfinished copies) may exist on the servers as of
    /// now.
    pub fn expect_placeholders(&self) {
        *self.placeholder_lost.lock() = Some(clock::now());
    }

    /// Whether all placeholders (placeholder items) that unfinished copies may have left on the servers have
    /// expired.
    pub fn placeholders_are_over(&self) -> bool {
        self.placeholder_lost
            .lock()
            .is_none_or(|lost| clock::now() > lost + CLAIM_TTL)
    }
}

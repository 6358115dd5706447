//! Which pools with replicas are full, so that their gets need keep-alives. The observer
//! writes this, and the workers read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use servers::server::Address;

/// How the workers keep the replicas of a full pool alive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Whether the servers list their first hits. Otherwise a worker remembers the keys of its own gets.
    pub has_lists: bool,
    /// The time from a get to its keep-alive.
    pub pause: Duration,
    /// The servers that evict much later than others, and the period in seconds in which they list each key that is read.
    pub periods: Vec<(Address, u64)>,
}

/// The state of one pool. A get reads only the flags.
#[derive(Debug, Default)]
pub(super) struct Fullness {
    is_full: AtomicBool,
    has_lists: AtomicBool,
    plan: Mutex<Plan>,
}

impl Fullness {
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    pub(super) fn has_lists(&self) -> bool {
        self.has_lists.load(Relaxed)
    }

    pub(super) fn plan(&self) -> Plan {
        self.plan.lock().clone()
    }
}

/// The state of each pool with replicas, by its name.
#[derive(Debug, Clone, Default)]
pub struct FullPools {
    pools: Arc<Mutex<BTreeMap<String, Arc<Fullness>>>>,
}

impl FullPools {
    pub(super) fn of(&self, pool: &str) -> Arc<Fullness> {
        Arc::clone(self.pools.lock().entry(pool.to_owned()).or_default())
    }

    /// Gives each pool its plan, which is `None` if it is not full. Drops the pools that no route uses.
    pub fn update(&self, plan_of: impl Fn(&str) -> Option<Plan>) {
        let mut pools = self.pools.lock();
        pools.retain(|_, fullness| Arc::strong_count(fullness) > 1);
        for (pool, fullness) in &*pools {
            let plan = plan_of(pool);
            let is_full = plan.is_some();
            if let Some(plan) = plan {
                fullness.has_lists.store(plan.has_lists, Relaxed);
                *fullness.plan.lock() = plan;
            }
            fullness.is_full.store(is_full, Relaxed);
        }
    }
}

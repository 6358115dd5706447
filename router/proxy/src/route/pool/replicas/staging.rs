//! Which pools may stage their writes. The control task decides it, and the workers read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;

use crate::counters::write_paths::WritePath;

/// The best path that the writes of one pool may take. At first, it is [`WritePath::Routers`].
#[derive(Debug, Default)]
pub(super) struct Permit(AtomicUsize);

impl Permit {
    #[inline]
    pub(super) fn path(&self) -> WritePath {
        WritePath::ALL[self.0.load(Relaxed)]
    }
}

/// The permit of each pool with replicas, by its name.
#[derive(Debug, Clone, Default)]
pub struct Staging {
    permits: Arc<Mutex<BTreeMap<String, Arc<Permit>>>>,
    has_overdue: Arc<AtomicBool>,
}

impl Staging {
    pub(super) fn of(&self, pool: &str) -> Arc<Permit> {
        Arc::clone(self.permits.lock().entry(pool.to_owned()).or_default())
    }

    /// Gives each pool its path, and drops the pools that no route uses.
    pub fn update(&self, mut path_of: impl FnMut(&str) -> WritePath) {
        let mut permits = self.permits.lock();
        permits.retain(|_, permit| Arc::strong_count(permit) > 1);
        for (pool, permit) in &*permits {
            permit.0.store(path_of(pool) as usize, Relaxed);
        }
    }

    /// Notes that a server reports stages which no router has ended in time.
    pub fn note_overdue(&self) {
        self.has_overdue.store(true, Relaxed);
    }

    /// Whether a server has reported such stages since the last call.
    pub fn take_overdue(&self) -> bool {
        self.has_overdue.swap(false, Relaxed)
    }
}

//! The values of a NearCacheRoute, which all workers share.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use moka::sync::Cache;
use parking_lot::Mutex;

use super::write_versions::{WriteVersion, WriteVersions};

/// A reply to a plain get.
#[derive(Debug, Clone)]
pub(crate) struct Kept {
    pub(crate) reply: Bytes,
    pub(crate) stamp: WriteVersion,
    pub(crate) until: Instant,
}

/// What the workers share.
pub(crate) struct Store {
    pub(crate) cache: Cache<Arc<[u8]>, Kept>,
    pub(crate) stamps: WriteVersions,
    pub(crate) ttl: Duration,
    pub(crate) least_share: f64,
    pub(crate) max_bytes: u64,
}

/// The near caches of this process, to tell how full they are.
#[derive(Debug, Default)]
pub(crate) struct NearCaches(Mutex<Vec<Weak<Store>>>);

impl NearCaches {
    pub(crate) fn add(&self, store: &Arc<Store>) {
        let mut stores = self.0.lock();
        // Those of configurations that are no longer in use.
        stores.retain(|store| store.strong_count() > 0);
        stores.push(Arc::downgrade(store));
    }

    /// Bytes that are kept, and that may be.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let stores = self.0.lock();
        let sizes = stores.iter().filter_map(Weak::upgrade).map(|store| {
            store.cache.run_pending_tasks();
            (store.cache.weighted_size(), store.max_bytes)
        });
        sizes.fold((0, 0), |(kept, may), (more, limit)| {
            (kept + more, may.saturating_add(limit))
        })
    }
}

//! The values of a NearCacheRoute, which all workers share.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use moka::sync::Cache;
use parking_lot::Mutex;

use super::write_versions::{WriteVersion, WriteVersions};

/// A cached reply to a plain get.
#[derive(Debug, Clone)]
pub(crate) struct CachedReply {
    pub(crate) reply: Bytes,
    pub(crate) stamp: WriteVersion,
    pub(crate) until: Instant,
}

/// The cache and settings of one NearCacheRoute, shared by all workers.
pub(crate) struct Store {
    pub(crate) cache: Cache<Arc<[u8]>, CachedReply>,
    pub(crate) stamps: WriteVersions,
    pub(crate) ttl: Duration,
    pub(crate) least_share: f64,
    pub(crate) max_bytes: u64,
}

/// All near caches of this process, for reporting their memory use.
#[derive(Debug, Default)]
pub struct NearCaches(Mutex<Vec<Weak<Store>>>);

impl NearCaches {
    /// Registers a near cache, so that its memory use is reported. All workers register the same cache, and
    /// it counts once.
    pub(crate) fn add(&self, store: &Arc<Store>) {
        let mut stores = self.0.lock();
        // Forget the near caches of configurations that are no longer in use.
        stores.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(store));
        stores.push(Arc::downgrade(store));
    }

    /// Returns the bytes in use and the byte limit, summed over all near caches.
    pub fn bytes(&self) -> (u64, u64) {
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

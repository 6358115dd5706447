//! Per-key write counters, for routes that share one read result between clients. A result may be reused only
//! if no write of its key has started or ended since the read began.
//!
//! All workers share the counters. A write increments its key's counter before it is sent and again before
//! its reply is returned. A client that saw the reply, or pipelined a get behind the write, therefore never
//! gets an older value.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ahash::RandomState;
use host::random;

/// The number of counters over which keys are hashed to detect writes. If two keys share one, a write of one
/// also invalidates the other's shared result, which is harmless.
const STAMPS: usize = 4096;

/// The write counters of one route.
#[derive(Debug)]
pub struct WriteVersions {
    hash: RandomState,
    stamps: Box<[AtomicU64]>,
}

/// A key's write count plus the flush count. Both only grow, so the sum is unchanged only if both are.
pub(crate) type WriteVersion = u64;

impl Default for WriteVersions {
    fn default() -> Self {
        Self::new()
    }
}

impl WriteVersions {
    pub(crate) fn new() -> Self {
        Self {
            hash: RandomState::with_seeds(random::u64(), random::u64(), random::u64(), random::u64()),
            stamps: (0..STAMPS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    fn place(&self, key: &[u8]) -> &AtomicU64 {
        let hash = self.hash.hash_one(key) % STAMPS as u64;
        &self.stamps[usize::try_from(hash).unwrap_or(0)]
    }

    /// Returns the key's current version. `flushes` is the process-wide flush count.
    pub(crate) fn of(&self, key: &[u8], flushes: &Arc<AtomicU64>) -> WriteVersion {
        self.place(key).load(Ordering::Acquire) + flushes.load(Ordering::Acquire)
    }

    /// Increments the key's version. Call this when a write starts and when it ends.
    pub(crate) fn write(&self, key: &[u8]) {
        self.place(key).fetch_add(1, Ordering::AcqRel);
    }
}

//! The memory that the stages of all shards share. A limit for each shard would decline large values while others have room.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// It holds 32 of the largest stages, or 8,000 of a usual size.
const BYTES_MIN: usize = 2 << 20;
/// A store with more shards has more threads, and so more writes at a time.
const BYTES_PER_SHARD: usize = 256 << 10;

/// Threads that ask at the same moment can each exceed the limit by one stage.
#[derive(Debug, Default)]
pub(super) struct StageBudget {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
}

impl StageBudget {
    pub(super) fn of_shards(shards: usize) -> Self {
        Self {
            limit_bytes: BYTES_MIN.max(shards * BYTES_PER_SHARD),
            used_bytes: AtomicUsize::new(0),
        }
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.used_bytes.load(Relaxed) + bytes <= self.limit_bytes
    }

    pub(super) fn take(&self, bytes: usize) {
        self.used_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn give_back(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, Relaxed);
    }
}

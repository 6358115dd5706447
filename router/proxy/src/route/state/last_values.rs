//! `serve_stale`: the router keeps the last value that a server returned for a key. If the item expires or is
//! lost, one client reads the database, and the others get this value instead of waiting.
//!
//! A write, delete or flush through the handle removes the value when it starts and again when it ends.
//! Writes through other routers are not seen, so a value is served for at most `serve_stale` after a server
//! last returned it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ahash::RandomState;
use bytes::Bytes;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;
use refill::Micros;

use crate::wire::request::Op;

/// Memory limit for the stale values of one handle or pool, with LRU eviction.
const MEMORY_BYTES: u64 = 64 * 1024 * 1024;
/// The maximum size of a reply that is kept for `serve_stale`.
const REPLY_MAX_BYTES: usize = 64 * 1024;
/// Estimated memory per entry in addition to key and reply.
const OVERHEAD_BYTES: usize = 250;
/// The number of counters over which keys are hashed to detect concurrent writes. If two keys share one, the
/// only effect is that a value may not be saved for `serve_stale`.
const COUNTERS: usize = 4096;

/// A saved reply to a `get` or `gets`, which `serve_stale` may return later.
#[derive(Debug)]
struct LastValue {
    op: Op,
    reply: Bytes,
    /// The router's flush count when the value was read.
    flushes: u64,
    /// When a server last returned this value.
    seen: AtomicU64,
}

/// The current time and flush count.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub time: Micros,
    /// How often a `flush_all` has started or ended so far.
    pub flushes: u64,
}

#[derive(Debug)]
pub(crate) struct LastValues {
    values: Cache<Arc<[u8]>, Arc<LastValue>, RandomState>,
    /// Counters of write starts and ends. A value is inserted and removed under the lock of its key's
    /// counter.
    writes: Box<[Mutex<u64>]>,
    hasher: RandomState,
    /// Values that a server returned before this time are not served.
    valid_from: AtomicU64,
    /// The sequence number of the last configuration that used these saved values.
    epoch: AtomicU64,
}

impl LastValues {
    pub(crate) fn new() -> Self {
        let weight = |key: &Arc<[u8]>, kept: &Arc<LastValue>| {
            u32::try_from(key.len() + kept.reply.len() + OVERHEAD_BYTES).unwrap_or(u32::MAX)
        };
        let values = Cache::builder().max_capacity(MEMORY_BYTES).weigher(weight);
        Self {
            values: values
                .eviction_policy(EvictionPolicy::lru())
                .build_with_hasher(RandomState::new()),
            writes: (0..COUNTERS).map(|_| Mutex::new(0)).collect(),
            hasher: RandomState::new(),
            valid_from: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
        }
    }

    /// Records that configuration `epoch` uses these saved values. If the previous configuration did not,
    /// writes have bypassed them, so values from before `quiet` are not served.
    pub(crate) fn used_by(&self, epoch: u64, quiet: Micros) {
        if self.epoch.fetch_max(epoch, Relaxed) + 1 < epoch {
            self.distrust_until(quiet);
        }
    }

    /// Ensures that values which servers return before `time` are never served as stale values.
    pub(crate) fn distrust_until(&self, time: Micros) {
        self.valid_from.fetch_max(time, Relaxed);
    }

    fn counter(&self, key: &[u8]) -> &Mutex<u64> {
        let place = self.hasher.hash_one(key) % COUNTERS as u64;
        &self.writes[usize::try_from(place).unwrap_or(0)]
    }

    /// Returns a number that changes with each write of the key and each flush. A read takes it at its start,
    /// and passes it to [`Self::keep`].
    pub(crate) fn version(&self, key: &[u8], now: Now) -> u64 {
        *self.counter(key).lock() + now.flushes
    }

    /// Saves a read's reply for `serve_stale`, unless the key was written after the read started at
    /// `version`.
    pub(crate) fn keep(&self, key: &[u8], op: Op, reply: &[u8], version: u64, now: Now) {
        let writes = self.counter(key).lock();
        if *writes + now.flushes != version {
            return;
        }
        match self.values.get(key) {
            Some(kept) if kept.flushes == now.flushes && kept.reply == reply => {
                kept.seen.store(now.time, Relaxed)
            }
            Some(_) if reply.len() > REPLY_MAX_BYTES => self.values.invalidate(key),
            None if reply.len() > REPLY_MAX_BYTES => {}
            _ => {
                let kept = LastValue {
                    op,
                    reply: Bytes::copy_from_slice(reply),
                    flushes: now.flushes,
                    seen: AtomicU64::new(now.time),
                };
                self.values.insert(key.into(), Arc::new(kept));
            }
        }
    }

    /// Removes a key's value. Call this when a write or delete starts and when it ends.
    pub(crate) fn forget(&self, key: &[u8]) {
        let mut writes = self.counter(key).lock();
        *writes += 1;
        self.values.invalidate(key);
    }

    /// Returns the saved reply for this key and operation, if a server returned it no more than `age_max`
    /// ago.
    pub(crate) fn get(&self, key: &[u8], op: Op, age_max: Duration, now: Now) -> Option<Bytes> {
        let kept = self.values.get(key)?;
        let seen = kept.seen.load(Relaxed);
        let is_recent = Duration::from_micros(now.time.saturating_sub(seen)) <= age_max;
        let is_valid = kept.flushes == now.flushes && seen >= self.valid_from.load(Relaxed);
        (kept.op == op && is_recent && is_valid).then(|| kept.reply.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{LastValues, Now, REPLY_MAX_BYTES};
    use crate::wire::request::Op;

    const SECOND: u64 = 1_000_000;

    const fn at(second: u64) -> Now {
        Now {
            time: second * SECOND,
            flushes: 0,
        }
    }

    fn read(values: &LastValues, reply: &[u8], now: Now) {
        values.keep(b"k", Op::Get, reply, values.version(b"k", now), now);
    }

    fn is_given(values: &LastValues, now: Now) -> bool {
        values.get(b"k", Op::Get, Duration::from_secs(30), now).is_some()
    }

    #[test]
    fn a_value_is_given_out_for_its_time_after_the_last_hit() {
        let values = LastValues::new();
        read(&values, b"1", at(0));
        assert!(is_given(&values, at(30)) && !is_given(&values, at(31)));
        read(&values, b"1", at(20));
        assert!(is_given(&values, at(50)));
        assert_eq!(
            values.get(b"k", Op::Gets, Duration::MAX, at(20)),
            None,
            "it has no cas unique"
        );
        read(&values, &[0; REPLY_MAX_BYTES + 1], at(21));
        assert!(
            !is_given(&values, at(21)),
            "a newer value is too large to be kept"
        );
    }

    #[test]
    fn a_write_or_a_flush_ends_the_value_and_the_read_that_is_in_progress() {
        let flushed = Now { flushes: 1, ..at(0) };
        for (writes, after) in [(true, at(0)), (false, flushed)] {
            let values = LastValues::new();
            read(&values, b"1", at(0));
            let version = values.version(b"k", at(0));
            if writes {
                values.forget(b"k");
            }
            assert!(!is_given(&values, after));
            values.keep(b"k", Op::Get, b"1", version, after);
            assert!(!is_given(&values, after));
            read(&values, b"2", after);
            assert!(is_given(&values, after));
        }
    }

    #[test]
    fn values_outlive_a_configuration_only_if_the_next_one_sees_all_writes() {
        let values = LastValues::new();
        values.used_by(1, SECOND);
        read(&values, b"1", at(0));
        values.used_by(2, SECOND);
        assert!(is_given(&values, at(0)));
        values.used_by(4, SECOND);
        assert!(!is_given(&values, at(0)));
        read(&values, b"1", at(1));
        assert!(is_given(&values, at(1)));
    }
}

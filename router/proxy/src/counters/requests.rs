//! What the workers pass on for forecasts: all requests for a sample of the keys.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use miniature::{Kind, Request};
use miss_reason::KeyHash;
use parking_lot::Mutex;
use servers::clock;

/// The most requests that wait to be logged. Beyond it, the sample is halved.
const WAITING_MAX: usize = 4096;

/// A request with its key, which decides the pool.
pub(crate) type Tapped = (Box<[u8]>, Request);

/// Chooses keys by their hash, and collects their requests from all workers. It is off until it gets a level.
#[derive(Debug, Default)]
pub struct Tap {
    /// The largest hash of a sampled key, or 0.
    hash_max: AtomicU64,
    waiting: Mutex<Vec<Tapped>>,
}

impl Tap {
    #[inline(always)]
    pub(crate) fn wants(&self, key: &[u8]) -> bool {
        let hash_max = self.hash_max.load(Relaxed);
        hash_max != 0 && KeyHash::of(key).bits() <= hash_max
    }

    /// `bytes` is the length of key and value.
    pub(crate) fn add(&self, key: Box<[u8]>, kind: Kind, bytes: usize, ttl_seconds: Option<u32>) {
        let hash = KeyHash::of(&key).bits();
        let mut waiting = self.waiting.lock();
        if waiting.len() == WAITING_MAX {
            let hash_max = self.hash_max.load(Relaxed) / 2;
            self.hash_max.store(hash_max, Relaxed);
            waiting.retain(|(_, request)| request.is_in(hash_max.leading_zeros()));
        }
        if waiting.len() < WAITING_MAX && hash <= self.hash_max.load(Relaxed) {
            let request = Request::new(hash, kind, bytes, ttl_seconds, clock::micros() / 1000);
            waiting.push((key, request));
        }
    }

    /// Takes the requests since the last call, and the level for which they are complete.
    pub fn take(&self) -> (Vec<Tapped>, u32) {
        let mut waiting = self.waiting.lock();
        (
            std::mem::take(&mut waiting),
            self.hash_max.load(Relaxed).leading_zeros(),
        )
    }

    /// Samples one key in 2 to the power of `level`, or none.
    pub fn set_level(&self, level: Option<u32>) {
        self.hash_max
            .store(level.map_or(0, |level| u64::MAX >> level), Relaxed);
    }
}

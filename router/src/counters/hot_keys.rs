//! Finds a worker's most requested keys by sampling its recent requests.
//!
//! Uses the space-saving algorithm (Metwally et al., 2005). There is a fixed number of counters. A key
//! without one takes over the smallest and records the inherited count as its error. Counts are halved
//! periodically, so that formerly hot keys cool down.

use std::cell::Cell;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::Mutex;

/// On average, one in this many requests is sampled.
const SAMPLE_EVERY: u32 = 32;
/// On average, one in this many requests is also followed to its reply: every second sample.
pub(crate) const FOLLOW_EVERY: u64 = 2 * SAMPLE_EVERY as u64;
/// Number of counters. A key with more than `1 / COUNTERS` of the samples is certain to be found.
const COUNTERS: usize = 4096;
/// Number of sampled requests after which all hot key counts are halved.
const WINDOW: u64 = 16_384;
/// No key is reported as hot until this many requests have been sampled in total.
const SAMPLES_MIN: u64 = 64;
/// A key is reported as hot only if it has certainly been sampled this often.
const COUNT_MIN: u64 = 4;

/// The share of all requests above which a key is hot in a pool of `servers` servers: 3 % of one server's
/// load.
#[expect(clippy::cast_precision_loss, reason = "a few servers")]
#[inline]
pub(crate) fn share_of_load(servers: usize) -> f64 {
    0.03 / servers.max(1) as f64
}

/// A number below 256 that depends on the end of the key, where keys usually differ.
#[inline]
fn group(key: &[u8]) -> usize {
    let end = key.last_chunk().map_or(0, |end| u32::from_le_bytes(*end));
    usize::from(end.wrapping_mul(0x9E37_79B1).to_be_bytes()[0])
}

/// Samples one worker's requests to find hot keys. A request that is not sampled costs only a counter
/// decrement.
#[derive(Debug, Default)]
pub(crate) struct HotKeys {
    until_next: Cell<u32>,
    random: Cell<u32>,
    /// For each [`group`] of keys, the largest share that one of them has had since the counts were halved. Most
    /// keys are thus known not to be hot without a lookup.
    peaks: [[Cell<f64>; 16]; 16],
    top: Arc<Mutex<TopKeys>>,
}

impl HotKeys {
    /// Records a request for `key`. Returns true for one request in [`FOLLOW_EVERY`].
    #[inline]
    pub(crate) fn seen(&self, key: &[u8]) -> bool {
        match self.until_next.get() {
            0 => self.sample(key),
            left => {
                self.until_next.set(left - 1);
                false
            }
        }
    }

    #[cold]
    fn sample(&self, key: &[u8]) -> bool {
        // Draw a random number of requests to skip until the next sample (Marsaglia's xorshift), so that
        // periodic request patterns are sampled too.
        let mut random = self.random.get().max(1);
        random ^= random << 13;
        random ^= random >> 17;
        random ^= random << 5;
        self.random.set(random);
        self.until_next.set(random % (2 * SAMPLE_EVERY - 1));
        let mut top = self.top.lock();
        let total = top.total;
        top.count(key);
        if top.total <= total {
            self.peaks.as_flattened().iter().for_each(|peak| peak.set(0.0));
        }
        let peak = &self.peaks.as_flattened()[group(key)];
        peak.set(peak.get().max(top.share(key)));
        !total.is_multiple_of(2)
    }

    /// Whether at least `share` of the worker's requests are for `key`.
    #[inline]
    pub(crate) fn has_share(&self, key: &[u8], share: f64) -> bool {
        self.peaks.as_flattened()[group(key)].get() >= share && self.share(key) >= share
    }

    /// A lower bound on the share of the worker's requests that are for `key`. 0 for keys that are not hot.
    pub(crate) fn share(&self, key: &[u8]) -> f64 {
        self.top.lock().share(key)
    }

    /// Returns this worker's hot key counts, for reports that combine all workers.
    pub(crate) fn shared(&self) -> Arc<Mutex<TopKeys>> {
        Arc::clone(&self.top)
    }
}

#[derive(Debug, Clone)]
struct Counter {
    key: Box<[u8]>,
    count: u64,
    /// The possible overcount: the part of `count` inherited from the key that this counter tracked before.
    error: u64,
    /// The size of the last sampled write or hit.
    bytes: usize,
}

/// A bounded set of counters that tracks the most requested keys.
#[derive(Debug, Default)]
pub(crate) struct TopKeys {
    counters: Vec<Counter>,
    places: AHashMap<Box<[u8]>, usize>,
    total: u64,
    /// A lower bound on the counts of all tracked keys.
    floor: u64,
    /// The index at which the next search for the smallest counter starts.
    cursor: usize,
}

/// A key and its share of the requests.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HotKey {
    pub key: Box<[u8]>,
    /// The key's share of all sampled requests, from 0 to 1.
    pub share: f64,
    /// The size of a recent write or hit. 0 if none was sampled.
    pub bytes: usize,
}

impl TopKeys {
    fn count(&mut self, key: &[u8]) {
        self.total += 1;
        if let Some(&place) = self.places.get(key) {
            self.counters[place].count += 1;
        } else if self.counters.len() < COUNTERS {
            self.places.insert(key.into(), self.counters.len());
            self.counters.push(Counter {
                key: key.into(),
                count: 1,
                error: 0,
                bytes: 0,
            });
        } else {
            let place = self.smallest();
            let smallest = &mut self.counters[place];
            self.places.remove(&smallest.key);
            self.places.insert(key.into(), place);
            smallest.key = key.into();
            smallest.error = smallest.count;
            smallest.count += 1;
            smallest.bytes = 0;
        }
        if self.total >= WINDOW {
            self.total /= 2;
            self.floor /= 2;
            for counter in &mut self.counters {
                counter.count /= 2;
                counter.error /= 2;
            }
        }
    }

    /// Finds a tracked key with the lowest count, so that a new key can replace it. The search resumes where
    /// the last one ended, so it takes a step or two on average.
    fn smallest(&mut self) -> usize {
        for _ in 0..self.counters.len() {
            let place = self.cursor;
            self.cursor = (place + 1) % self.counters.len();
            if self.counters[place].count <= self.floor {
                return place;
            }
        }
        let (place, smallest) = self
            .counters
            .iter()
            .map(|counter| counter.count)
            .enumerate()
            .min_by_key(|&(_, count)| count)
            .unwrap_or_default();
        self.floor = smallest;
        self.cursor = (place + 1) % self.counters.len();
        place
    }

    fn share(&self, key: &[u8]) -> f64 {
        self.places
            .get(key)
            .map_or(0.0, |place| self.share_of(&self.counters[*place]))
    }

    #[expect(clippy::cast_precision_loss, reason = "a share")]
    fn share_of(&self, counter: &Counter) -> f64 {
        let certain = counter.count - counter.error;
        if self.total < SAMPLES_MIN || certain < COUNT_MIN {
            return 0.0;
        }
        certain as f64 / self.total as f64
    }

    pub(crate) fn note_size(&mut self, key: &[u8], bytes: usize) {
        if let Some(place) = self.places.get(key) {
            self.counters[*place].bytes = bytes;
        }
    }

    /// Clears all hot key counts.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}

/// The hottest keys of all workers, hottest first. Shares are relative to all workers' requests.
#[expect(clippy::cast_precision_loss, reason = "shares")]
pub(crate) fn hottest(workers: &[Arc<Mutex<TopKeys>>], most: usize) -> Vec<HotKey> {
    let mut counts: AHashMap<Box<[u8]>, (f64, usize)> = AHashMap::new();
    let mut total = 0.0;
    for top in workers {
        let top = top.lock();
        total += top.total as f64;
        for counter in &top.counters {
            let share = top.share_of(counter);
            if share > 0.0 {
                let (count, bytes) = counts.entry(counter.key.clone()).or_default();
                *count += share * top.total as f64;
                *bytes = counter.bytes.max(*bytes);
            }
        }
    }
    let mut found: Vec<HotKey> = counts
        .into_iter()
        .map(|(key, (count, bytes))| HotKey {
            key,
            bytes,
            share: count / total,
        })
        .collect();
    found.sort_by(|one, other| {
        other
            .share
            .total_cmp(&one.share)
            .then_with(|| one.key.cmp(&other.key))
    });
    found.truncate(most);
    found
}

#[cfg(test)]
mod tests {
    use super::{COUNTERS, HotKeys, hottest};

    #[test]
    fn hot_keys_are_found_among_many_with_their_share() {
        let hot = HotKeys::default();
        for request in 0_u32..400_000 {
            let key = match request % 100 {
                0..6 => "six".to_owned(),
                6..8 => "two".to_owned(),
                _ => format!("cold{}", request.wrapping_mul(2_654_435_761) % 100_000),
            };
            hot.seen(key.as_bytes());
        }
        let found = hottest(&[hot.shared()], 2);
        assert_eq!(
            (&*found[0].key, &*found[1].key),
            (&b"six"[..], &b"two"[..]),
            "{found:?}"
        );
        assert!((0.045..0.075).contains(&found[0].share), "{found:?}");
        assert!((0.045..0.075).contains(&hot.share(b"six")));
        assert!(hot.share(b"cold1") < 0.002 && hot.share(b"never seen") == 0.0);
        assert!(hot.shared().lock().counters.len() <= COUNTERS);
    }

    #[test]
    fn a_key_that_is_no_longer_asked_for_cools_down() {
        let hot = HotKeys::default();
        (0..200_000).for_each(|_| _ = hot.seen(b"old"));
        assert!(hot.share(b"old") > 0.9);
        (0..1_600_000_u32).for_each(|request| _ = hot.seen(format!("new{}", request % 7).as_bytes()));
        assert!(hot.share(b"old") < 0.2, "{}", hot.share(b"old"));
    }
}

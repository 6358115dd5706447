//! Estimates the hit rate with more or less memory, from the reuse distance of keys.
//!
//! Only keys with a small hash are sampled (SHARDS: Waldspurger and others, FAST 2015). Suppose one key in
//! 256 is sampled, and the sampled keys used since a key's last read take 1 MB. Then a cache of 256 MB would
//! still have had that key. When there are too many sampled keys, the sampling rate is halved, so memory use
//! is fixed.
//!
//! ```text
//! request ─▶ wants(hash)? ─ no, 255 of 256 ─▶ nothing
//!                 └ yes ─▶ note ─▶ reuse distance ─▶ curve of its prefix and of all keys ─▶ forecast
//! ```

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use crate::prefixes::group;

/// Maximum number of sampled keys. Each takes about 70 bytes, including its part of the tree.
const SAMPLES_MAX: usize = 8192;
/// Number of positions in the tree that orders sampled keys by last access. Each access takes a new position,
/// and when they run out the keys are renumbered.
const PLACES: usize = 2 * SAMPLES_MAX;
/// The initial sampling rate is one key in this many.
const FIRST_SHARE: u32 = 256;
/// Maximum number of key prefixes that get their own hit rate forecast. New prefixes replace rare ones.
const PREFIXES_MAX: usize = 16;
/// Maximum length in bytes of a key prefix that gets its own hit rate curve.
const PREFIX_LEN_MAX: usize = 64;
/// Number of buckets in a reuse distance histogram: eight per doubling of the distance, from 1 KiB to 1 EiB.
const BUCKETS: usize = 400;
const BUCKETS_PER_DOUBLING: f64 = 8.0;
const FIRST_DISTANCE: f64 = 1024.0;
/// The hit rate forecast stops tracking a key once a cache of this multiple of the current size would have
/// evicted it.
const HORIZON: f64 = 8.0;
/// Half-life of a sample's weight: a read from an hour ago counts a quarter.
const HALF_LIFE_SECONDS: u64 = 1800;
/// Minimum number of sampled gets for an estimate.
const GETS_MIN: f64 = 200.0;

/// Whether a request read or stored a sampled key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Touch {
    Get,
    Put,
}

/// The hash threshold below which a key is sampled. It has its own cache line, because all threads read it.
#[derive(Debug)]
#[repr(align(128))]
struct Bound(AtomicU32);

/// Tracks the reuse distances of a sample of keys, to forecast the hit rate at other memory limits.
#[derive(Debug)]
pub(crate) struct Reuse {
    bound: Bound,
    sampled: Mutex<Sampled>,
}

#[derive(Debug)]
struct Sampled {
    /// For each sampled key's hash: the position of its last access in `tree`, and its item's size.
    keys: HashMap<u64, (usize, u32), ahash::RandomState>,
    /// A binary indexed tree of item sizes, ordered by the time of each key's last access.
    tree: Vec<u64>,
    next: usize,
    /// The total size in bytes of the items that the store holds when it is full.
    capacity_bytes: f64,
    all: Curve,
    prefixes: Vec<(Box<[u8]>, Curve)>,
    /// The whole node's elapsed time, gets and hits. Old values fade with the same half-life as the sampled
    /// histograms.
    seconds: f64,
    gets: f64,
    hits: f64,
    refreshed_at: u64,
    decayed_at: u64,
}

/// A histogram of gets by reuse distance, weighted by the inverse sampling rate.
#[derive(Debug, Clone)]
struct Curve {
    gets: f64,
    hits: f64,
    /// The unweighted number of sampled gets.
    seen: f64,
    distances: Box<[f32]>,
}

/// Predicted hit and miss rates for other memory limits.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Forecast {
    pub(crate) gets_per_second: f64,
    /// The predicted hit rate for each requested multiple of the memory limit.
    pub(crate) hit_rates: Vec<f64>,
    /// The predicted misses per second for each multiple of the memory limit. `prefixes` has the same per key
    /// prefix.
    pub(crate) misses: Vec<f64>,
    pub(crate) prefixes: Vec<(Vec<u8>, Vec<f64>)>,
}

fn bucket(distance: f64) -> f64 {
    ((distance / FIRST_DISTANCE).max(1.0).log2() * BUCKETS_PER_DOUBLING).min(BUCKETS as f64 - 1.0)
}

impl Curve {
    fn new() -> Self {
        Self {
            gets: 0.0,
            hits: 0.0,
            seen: 0.0,
            distances: vec![0.0; BUCKETS].into(),
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small number"
    )]
    fn count(&mut self, weight: f64, is_hit: bool, distance: Option<f64>) {
        self.gets += weight;
        self.seen += 1.0;
        self.hits += if is_hit { weight } else { 0.0 };
        if let Some(distance) = distance {
            self.distances[bucket(distance) as usize] += weight as f32;
        }
    }

    /// The hits that an LRU cache of `capacity` bytes would have had.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small number"
    )]
    fn hits(&self, capacity: f64) -> f64 {
        let end = bucket(capacity);
        let whole: f32 = self.distances[..end as usize].iter().sum();
        f64::from(whole) + f64::from(self.distances[end as usize]) * end.fract()
    }

    fn halve(&mut self) {
        self.gets /= 2.0;
        self.hits /= 2.0;
        self.seen /= 2.0;
        self.distances.iter_mut().for_each(|count| *count /= 2.0);
    }

    /// The size of an LRU cache with the same hit rate as the store, which evicts better than LRU. The
    /// forecast assumes that this size ratio also holds for other memory limits.
    fn equal_capacity(&self, capacity: f64) -> f64 {
        let sizes = (0..=16).map(|step| capacity * 2_f64.powf(f64::from(step) / 8.0));
        let mut enough = sizes.skip_while(|size| self.hits(*size) < self.hits);
        enough.next().unwrap_or(capacity)
    }

    /// Predicts the additional hits if the memory limit were multiplied by each of the factors.
    fn gained(&self, capacity: f64, factors: &[f64]) -> Vec<f64> {
        let capacity = self.equal_capacity(capacity);
        let gained = |factor: &f64| self.hits(capacity * factor) - self.hits(capacity);
        let gained = factors.iter().map(gained);
        gained
            .map(|gained| gained.clamp(-self.hits, self.gets - self.hits))
            .collect()
    }
}

impl Reuse {
    /// Creates the key sampler for the hit rate forecast. It samples nothing unless `is_shown` says that a
    /// dashboard shows the result.
    pub(crate) fn new(is_shown: bool) -> Self {
        let bound = if is_shown { u32::MAX / FIRST_SHARE } else { 0 };
        Self {
            bound: Bound(AtomicU32::new(bound)),
            sampled: Mutex::new(Sampled {
                keys: HashMap::default(),
                tree: Vec::new(),
                next: 0,
                capacity_bytes: 0.0,
                all: Curve::new(),
                prefixes: Vec::new(),
                seconds: 0.0,
                gets: 0.0,
                hits: 0.0,
                refreshed_at: 0,
                decayed_at: 0,
            }),
        }
    }

    /// Whether the key with this hash is sampled.
    #[inline(always)]
    pub(crate) fn wants(&self, hash: u64) -> bool {
        hash >> 32 < u64::from(self.bound.0.load(Ordering::Relaxed))
    }

    /// Records a request for a sampled key. `bytes` is the size of its item, if it exists.
    pub(crate) fn note(&self, hash: u64, key: &[u8], delimiter: u8, touch: Touch, bytes: Option<u32>) {
        let mut sampled = self.sampled.lock();
        let share = f64::from(self.bound.0.load(Ordering::Relaxed).max(1)) / f64::from(u32::MAX);
        let known = sampled.keys.get(&hash).copied();
        if touch == Touch::Get {
            let distance = known.map(|(place, size)| sampled.since(place, size) / share);
            // A miss on a recently used key means that the item expired or was deleted. More memory would not
            // make it a hit.
            let distance =
                distance.filter(|distance| bytes.is_some() || *distance > sampled.capacity_bytes / 2.0);
            let prefix = group(key, delimiter);
            sampled.all.count(1.0 / share, bytes.is_some(), distance);
            if let Some(curve) = sampled.curve(prefix) {
                curve.count(1.0 / share, bytes.is_some(), distance);
            }
        }
        // A miss on an unknown key has no item size, so the key is only tracked once it is stored.
        if let Some(bytes) = bytes.or(known.map(|(_, bytes)| bytes)) {
            sampled.keep(hash, bytes);
        }
        if sampled.keys.len() > SAMPLES_MAX {
            sampled.renumber(share);
            if sampled.keys.len() > SAMPLES_MAX * 3 / 4 {
                let bound = self.bound.0.load(Ordering::Relaxed) / 2;
                self.bound.0.store(bound, Ordering::Relaxed);
                sampled.keys.retain(|hash, _| hash >> 32 < u64::from(bound));
                sampled.renumber(share / 2.0);
            }
        }
    }

    /// Updates the store's capacity in item bytes, and adds the gets and hits since the last call. Called
    /// periodically.
    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    pub(crate) fn refresh(&self, now: u64, capacity_bytes: f64, gets: u64, hits: u64) {
        let mut sampled = self.sampled.lock();
        sampled.capacity_bytes = capacity_bytes;
        if sampled.refreshed_at > 0 {
            sampled.seconds += now.saturating_sub(sampled.refreshed_at) as f64;
        } else {
            sampled.decayed_at = now;
        }
        sampled.gets += gets as f64;
        sampled.hits += hits as f64;
        sampled.refreshed_at = now;
        if now >= sampled.decayed_at + HALF_LIFE_SECONDS {
            sampled.decayed_at = now;
            sampled.seconds /= 2.0;
            sampled.gets /= 2.0;
            sampled.hits /= 2.0;
            sampled.all.halve();
            sampled.prefixes.iter_mut().for_each(|(_, curve)| curve.halve());
        }
    }

    /// Forecasts the effect of multiplying the memory by each factor. Returns `None` until enough gets were
    /// sampled.
    ///
    /// The sample cannot give the absolute hit rate, because a hot key is either in it or not. It does give
    /// the change in hits, which depends on the many rare keys.
    pub(crate) fn forecast(&self, factors: &[f64]) -> Option<Forecast> {
        let sampled = self.sampled.lock();
        let (all, capacity, seconds) = (&sampled.all, sampled.capacity_bytes, sampled.seconds.max(1.0));
        if all.seen < GETS_MIN || capacity <= 0.0 || sampled.gets < 1.0 {
            return None;
        }
        let hits = all
            .gained(capacity, factors)
            .into_iter()
            .map(|gained| (sampled.hits + gained).clamp(0.0, sampled.gets));
        let hits: Vec<f64> = hits.collect();
        let of_prefix = |(prefix, curve): &(Box<[u8]>, Curve)| {
            let misses = curve
                .gained(capacity, factors)
                .into_iter()
                .map(|gained| (curve.gets - curve.hits - gained) / seconds);
            (prefix.to_vec(), misses.collect::<Vec<f64>>())
        };
        let known = sampled
            .prefixes
            .iter()
            .filter(|(_, curve)| curve.seen >= GETS_MIN / 4.0);
        let mut prefixes: Vec<_> = known.map(of_prefix).collect();
        let most = |misses: &[f64]| misses.iter().copied().fold(0.0, f64::max);
        prefixes.sort_by(|(_, one), (_, two)| most(two).total_cmp(&most(one)));
        Some(Forecast {
            gets_per_second: sampled.gets / seconds,
            hit_rates: hits.iter().map(|hits| hits / sampled.gets).collect(),
            misses: hits.iter().map(|hits| (sampled.gets - hits) / seconds).collect(),
            prefixes,
        })
    }
}

impl Sampled {
    /// Returns the reuse distance histogram of a key prefix. When the table is full, a new prefix replaces
    /// the rarest one.
    fn curve(&mut self, prefix: &[u8]) -> Option<&mut Curve> {
        if prefix.is_empty() || prefix.len() > PREFIX_LEN_MAX {
            return None;
        }
        let known = self.prefixes.iter().position(|(known, _)| **known == *prefix);
        let index = match known {
            Some(index) => index,
            None if self.prefixes.len() < PREFIXES_MAX => {
                self.prefixes.push((prefix.into(), Curve::new()));
                self.prefixes.len() - 1
            }
            None => {
                let curves = self.prefixes.iter().enumerate();
                let (rarest, (_, curve)) =
                    curves.min_by(|(_, (_, one)), (_, (_, two))| one.seen.total_cmp(&two.seen))?;
                // A frequently seen prefix is not replaced at once: its counts are halved first.
                if curve.seen > 4.0 {
                    self.prefixes[rarest].1.halve();
                    return None;
                }
                self.prefixes[rarest] = (prefix.into(), Curve::new());
                rarest
            }
        };
        Some(&mut self.prefixes[index].1)
    }

    /// Returns a key's reuse distance in bytes: its own size plus that of all sampled keys used after
    /// position `place`.
    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    fn since(&self, place: usize, size: u32) -> f64 {
        let (mut before, mut at) = (0, place + 1);
        while at > 0 {
            before += self.tree[at];
            at &= at - 1;
        }
        let (mut all, mut at) = (0, PLACES);
        while at > 0 {
            all += self.tree[at];
            at &= at - 1;
        }
        (all - before + u64::from(size)) as f64
    }

    fn add(&mut self, place: usize, change: impl Fn(u64) -> u64) {
        let mut at = place + 1;
        while at <= PLACES {
            self.tree[at] = change(self.tree[at]);
            at += at & at.wrapping_neg();
        }
    }

    /// Marks the key with this hash as the most recently used.
    fn keep(&mut self, hash: u64, bytes: u32) {
        if self.tree.is_empty() {
            self.tree = vec![0; PLACES + 1];
        }
        if let Some((place, old)) = self.keys.remove(&hash) {
            self.add(place, |sum| sum - u64::from(old));
        }
        if self.next == PLACES {
            self.renumber(0.0);
        }
        let place = self.next;
        self.next += 1;
        self.add(place, |sum| sum + u64::from(bytes));
        self.keys.insert(hash, (place, bytes));
    }

    /// Renumbers the sampled keys in order of last access. Drops keys that even the largest forecast cache
    /// would have evicted, unless `share` is 0.
    fn renumber(&mut self, share: f64) {
        let mut keys: Vec<(u64, usize, u32)> = self
            .keys
            .iter()
            .map(|(hash, (place, bytes))| (*hash, *place, *bytes))
            .collect();
        keys.sort_unstable_by_key(|(_, place, _)| std::cmp::Reverse(*place));
        if share > 0.0 && self.capacity_bytes > 0.0 {
            let mut left = self.capacity_bytes * HORIZON * share;
            let within = keys.iter().take_while(|(_, _, bytes)| {
                left -= f64::from(*bytes);
                left > 0.0
            });
            let within = within.count();
            keys.truncate(within);
        }
        self.keys.clear();
        self.tree.fill(0);
        self.next = 0;
        for (hash, _, bytes) in keys.into_iter().rev() {
            let place = self.next;
            self.next += 1;
            self.add(place, |sum| sum + u64::from(bytes));
            self.keys.insert(hash, (place, bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use rand_distr::{Distribution as _, Zipf};

    use super::{FIRST_SHARE, Reuse, SAMPLES_MAX, Touch};
    use crate::store::{Change, NewItem, Read, Seconds, Store, StoreConfig};
    use protocol::UnixSeconds;

    /// Simulates clients that store a key after each miss. Returns the measured hit rate and the forecast for
    /// each memory factor.
    fn run(mebibytes: u64, factors: &[f64]) -> (f64, Vec<f64>) {
        let config = StoreConfig {
            memory_limit_bytes: mebibytes << 20,
            ..StoreConfig::default()
        };
        let store = Store::with_seeds(&config, UnixSeconds(1000), [1, 2, 3, 4]);
        // Sample one key in 8, because the store is small.
        let reuse = Reuse::new(true);
        reuse
            .bound
            .0
            .store(u32::MAX / 8, std::sync::atomic::Ordering::Relaxed);
        let mut rng = SmallRng::seed_from_u64(7);
        let (zipf, value) = (Zipf::new(100_000.0, 0.9).unwrap(), [0; 200]);
        let (mut gets, mut hits, mut reported) = (0_u32, 0_u32, (0, 0));
        for number in 1..=400_000_u64 {
            let group = ["a", "b"][usize::from(rng.random_bool(0.1))];
            let key = format!("{group}:{}", zipf.sample(&mut rng));
            let lookup = store.lookup(key.as_bytes());
            let size = store.get(lookup, Seconds(2), Read::Plain, |item| {
                item.map(|item| item.size_bytes())
            });
            reported = (reported.0 + 1, reported.1 + u64::from(size.is_some()));
            gets += 1;
            hits += u32::from(size.is_some());
            let wanted = reuse.wants(lookup.hash);
            if wanted {
                reuse.note(lookup.hash, lookup.key, b':', Touch::Get, size);
            }
            if size.is_none() {
                store
                    .update(lookup, Seconds(2), Read::Plain, &value, |_| {
                        (Change::Put(NewItem::new(&value)), ())
                    })
                    .unwrap();
                if wanted {
                    reuse.note(lookup.hash, lookup.key, b':', Touch::Put, Some(230));
                }
            }
            if number % 10_000 == 0 {
                let counters = store.counters();
                #[expect(clippy::cast_precision_loss, reason = "an estimate")]
                reuse.refresh(number / 1000, counters.item_bytes as f64, reported.0, reported.1);
                reported = (0, 0);
            }
        }
        let forecast = reuse.forecast(factors).unwrap();
        let (all, prefix) = (forecast.misses[0], &forecast.prefixes[0]);
        assert_eq!(prefix.0, b"a:", "{forecast:?}");
        // Prefix `a:` gets 90 % of the requests, but a smaller share of the misses: each `b:` key is
        // requested less often.
        assert!((0.7..0.95).contains(&(prefix.1[0] / all)), "{forecast:?}");
        (f64::from(hits) / f64::from(gets), forecast.hit_rates)
    }

    #[test]
    fn the_forecast_for_half_and_double_the_memory_is_within_three_points_of_the_store() {
        let ((small, _), (middle, forecast), (large, _)) =
            (run(2, &[1.0]), run(4, &[0.5, 1.0, 2.0]), run(8, &[1.0]));
        assert!(
            small + 0.05 < middle && middle + 0.05 < large,
            "{small} {middle} {large}"
        );
        for (forecast, measured) in forecast.iter().zip([small, middle, large]) {
            assert!((forecast - measured).abs() < 0.03, "{forecast} is not {measured}");
        }
    }

    #[test]
    fn the_key_sample_stays_bounded_however_many_keys_arrive() {
        let reuse = Reuse::new(true);
        reuse.refresh(0, 1e9, 0, 0);
        let mut rng = SmallRng::seed_from_u64(3);
        for _ in 0..30_000_000_u64 / u64::from(FIRST_SHARE) {
            let hash: u64 = rng.random::<u64>() >> 8;
            if reuse.wants(hash) {
                reuse.note(hash, &hash.to_le_bytes(), b':', Touch::Put, Some(1 << 20));
            }
        }
        let sampled = reuse.sampled.lock();
        assert!(sampled.keys.len() <= SAMPLES_MAX && sampled.next <= super::PLACES);
        assert!(!Reuse::new(false).wants(0));
    }
}

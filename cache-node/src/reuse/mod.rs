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

mod curve;
mod lately;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};

use key_kinds::Kinds;
use parking_lot::Mutex;

use self::curve::{Curve, Reread, Standing};
use self::lately::Lately;
pub(crate) use self::lately::Misses;
use crate::store::Seconds;

/// Maximum number of sampled keys. Each takes about 80 bytes, including its part of the tree.
const SAMPLES_MAX: usize = 8192;
/// Number of positions in the tree that orders sampled keys by last access. Each access takes a new position,
/// and when they run out the keys are renumbered.
const PLACES: usize = 2 * SAMPLES_MAX;
/// Bounds of the initial sampling rate of one key in N, where N is the memory limit divided by
/// `SAMPLE_BYTES`. A small store has few items, so it samples a larger share.
const SHARE_MIN: u32 = 16;
const SHARE_MAX: u32 = 256;
const SAMPLE_BYTES: u64 = 4 << 20;
/// A member begins with all keys, because a small or quiet cache has too few for a sample. Until it has reached the usual
/// rate, it halves the rate whenever so many requests were sampled between two refreshes.
const NOTES_PER_REFRESH_MAX: u32 = 30_000;
/// Maximum number of prefixes with their own curve. New prefixes replace rare ones.
const PREFIXES_MAX: usize = 16;
/// Maximum length in bytes of a key prefix that gets its own hit rate curve.
const PREFIX_LEN_MAX: usize = 64;
/// Keys are forgotten once a cache of this multiple of the current size would have evicted them.
const HORIZON: f64 = 8.0;
/// Half-life of a sample's weight: a read from an hour ago counts a quarter.
const HALF_LIFE_SECONDS: u64 = 1800;
/// The length of each of the two time windows on which the recent forecast for autoscalers is based.
///
/// On a quiet node, a window lasts until it has `RECENT_GETS` sampled gets. Older samples are dropped instead
/// of decayed, because the remainder of a traffic peak would keep a pool large.
const RECENT_SECONDS: f64 = 30.0;
const RECENT_GETS: f64 = 300.0;
/// Minimum number of sampled gets for an estimate.
const GETS_MIN: f64 = 200.0;

/// What a request did with a sampled key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Touch {
    Get,
    Put,
    Delete,
}

/// The item of a sampled key after a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Held {
    pub(crate) bytes: u32,
    pub(crate) expires: Option<Seconds>,
}

/// The period of past traffic on which a hit rate forecast is based.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Period {
    Hour,
    Minute,
}

/// The hash threshold below which a key is sampled. It has its own cache line, because all threads read it.
#[derive(Debug)]
#[repr(align(128))]
struct Bound(AtomicU32);

/// Tracks the reuse distances of a sample of keys, to forecast the hit rate at other memory limits.
#[derive(Debug)]
pub(crate) struct Reuse {
    bound: Bound,
    /// The threshold for a store of this size, at which sampling costs next to nothing.
    usual_bound: u32,
    sampled: Mutex<Sampled>,
}

#[derive(Debug)]
struct Sampled {
    keys: HashMap<u64, Tracked, ahash::RandomState>,
    /// A binary indexed tree of item sizes, ordered by the time of each key's last access.
    tree: Vec<u64>,
    next: usize,
    /// The total size in bytes of the items that the store holds when it is full.
    capacity_bytes: f64,
    /// The gets sampled since the last periodic refresh. The next refresh adds them to the statistics of the
    /// last hour and the last minute.
    pending: Curve,
    hour: Window,
    /// The sampled gets of about the last minute, in two time windows: the current one and the previous one.
    minute: [Window; 2],
    lately: Lately,
    /// The requests that were sampled at the present rate since the last refresh.
    notes: u32,
    kinds: Kinds,
    prefixes: Vec<(Box<[u8]>, Curve)>,
    refreshed_at: u64,
    decayed_at: u64,
}

/// A sampled key that a large enough store would hold.
#[derive(Debug, Clone, Copy)]
struct Tracked {
    /// The tree position of the key's last access.
    place: usize,
    used: Seconds,
    item: Held,
    standing: Standing,
    /// The key has missed, and no client has stored it since.
    is_missing: bool,
}

/// The sampled gets of a period, with the elapsed time and the gets and hits of the whole node.
#[derive(Debug, Clone)]
struct Window {
    curve: Curve,
    seconds: f64,
    gets: f64,
    hits: f64,
}

impl Window {
    fn new() -> Self {
        Self {
            curve: Curve::new(),
            seconds: 0.0,
            gets: 0.0,
            hits: 0.0,
        }
    }

    fn add(&mut self, other: &Self) {
        self.curve.add(&other.curve);
        self.seconds += other.seconds;
        self.gets += other.gets;
        self.hits += other.hits;
    }

    fn fade(&mut self, kept: f64) {
        self.curve.fade(kept);
        self.seconds *= kept;
        self.gets *= kept;
        self.hits *= kept;
    }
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

impl Reuse {
    /// Sampling is disabled unless a dashboard shows the result.
    pub(crate) fn new(is_shown: bool, memory_bytes: u64) -> Self {
        let share = u32::try_from(memory_bytes / SAMPLE_BYTES).unwrap_or(SHARE_MAX);
        let bound = u32::MAX / share.clamp(SHARE_MIN, SHARE_MAX);
        Self {
            bound: Bound(AtomicU32::new(if is_shown { bound } else { 0 })),
            usual_bound: bound,
            sampled: Mutex::new(Sampled {
                keys: HashMap::default(),
                tree: Vec::new(),
                next: 0,
                capacity_bytes: 0.0,
                pending: Curve::new(),
                hour: Window::new(),
                minute: [Window::new(), Window::new()],
                lately: Lately::default(),
                notes: 0,
                kinds: Kinds::new(b':'),
                prefixes: Vec::new(),
                refreshed_at: 0,
                decayed_at: 0,
            }),
        }
    }

    /// Sets the byte that ends a part of a key.
    pub(crate) fn with_delimiter(mut self, delimiter: u8) -> Self {
        self.sampled.get_mut().kinds = Kinds::new(delimiter);
        self
    }

    /// Turns sampling on, and begins with all keys.
    pub(crate) fn begin_with_all_keys(&mut self) {
        *self.bound.0.get_mut() = u32::MAX;
    }

    /// Forgets a key whose item `was_removed` since the time of its last use. More memory would not bring that back.
    pub(crate) fn forget_if(&self, hash: u64, was_removed: impl FnOnce(Seconds) -> bool) {
        let mut sampled = self.sampled.lock();
        if sampled
            .keys
            .get(&hash)
            .is_some_and(|known| was_removed(known.used))
        {
            sampled.forget(hash);
        }
    }

    /// Whether the key with this hash is sampled.
    #[inline(always)]
    pub(crate) fn wants(&self, hash: u64) -> bool {
        hash >> 32 < u64::from(self.bound.0.load(Ordering::Relaxed))
    }

    /// Records a request for a sampled key.
    pub(crate) fn note(&self, hash: u64, key: &[u8], touch: Touch, held: Option<Held>, now: Seconds) {
        let mut sampled = self.sampled.lock();
        let share = f64::from(self.bound.0.load(Ordering::Relaxed).max(1)) / f64::from(u32::MAX);
        // More memory would not bring back an item that has expired or was deleted.
        let is_alive = |known: &Tracked| known.item.expires.is_none_or(|at| at.0 > now.0);
        let known = sampled.keys.get(&hash).copied();
        let known = known.filter(|known| held.is_some() || (touch != Touch::Delete && is_alive(known)));
        if touch == Touch::Get {
            let reread = known.filter(|known| held.is_some() || !known.is_missing);
            let reread = reread.map(|known| Reread {
                distance: sampled.since(known.place, known.item.bytes) / share,
                standing: known.standing,
            });
            sampled.pending.count(1.0 / share, held.is_some(), reread);
            if let Some(curve) = sampled.curve(key) {
                curve.count(1.0 / share, held.is_some(), reread);
            }
        }
        sampled.forget(hash);
        // A miss on an unknown key has no item size, so the key is only tracked once it is stored.
        if let Some(item) = held.or(known.map(|known| known.item)) {
            let standing = match (known, touch) {
                (None, _) => Standing::New,
                (Some(_), Touch::Get) => Standing::Proven,
                (Some(known), Touch::Put | Touch::Delete) => known.standing,
            };
            let tracked = Tracked {
                place: 0,
                used: now,
                item,
                standing,
                is_missing: held.is_none(),
            };
            sampled.keep(hash, tracked);
        }
        sampled.notes = sampled.notes.saturating_add(1);
        let is_costly =
            sampled.notes > NOTES_PER_REFRESH_MAX && self.bound.0.load(Ordering::Relaxed) > self.usual_bound;
        if sampled.keys.len() > SAMPLES_MAX || is_costly {
            sampled.renumber(share);
            if sampled.keys.len() > SAMPLES_MAX * 3 / 4 || is_costly {
                sampled.notes = 0;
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
        if sampled.refreshed_at == 0 {
            sampled.refreshed_at = now;
            sampled.decayed_at = now;
        }
        let seconds = now.saturating_sub(sampled.refreshed_at) as f64;
        sampled.refreshed_at = now;
        let new = Window {
            curve: std::mem::replace(&mut sampled.pending, Curve::new()),
            seconds,
            gets: gets as f64,
            hits: hits as f64,
        };
        sampled.notes = 0;
        sampled.lately.add(&new.curve, seconds);
        sampled.hour.add(&new);
        let [current, before] = &mut sampled.minute;
        let is_complete = current.seconds >= RECENT_SECONDS && current.curve.seen >= RECENT_GETS;
        if is_complete || current.seconds >= HALF_LIFE_SECONDS as f64 {
            *before = std::mem::replace(current, Window::new());
        }
        current.add(&new);
        if now >= sampled.decayed_at + HALF_LIFE_SECONDS {
            sampled.decayed_at = now;
            sampled.hour.fade(0.5);
            sampled.prefixes.iter_mut().for_each(|(_, curve)| curve.fade(0.5));
        }
    }

    /// The misses of the last minutes, and those of an LRU cache with each multiple of the memory.
    pub(crate) fn lately(&self, factors: &[f64]) -> Option<Misses> {
        let sampled = self.sampled.lock();
        sampled.lately.misses(sampled.capacity_bytes, factors)
    }

    /// Forgets all sampled keys, because a client has emptied the store.
    pub(crate) fn flushed(&self) {
        let mut sampled = self.sampled.lock();
        sampled.keys.clear();
        sampled.renumber(0.0);
    }

    /// Forecasts the effect of multiplying the memory by each factor. Returns `None` until enough gets were
    /// sampled.
    ///
    /// The sample cannot give the absolute hit rate, because a hot key is either in it or not. It does give
    /// the change in hits, which depends on the many rare keys.
    pub(crate) fn forecast(&self, period: Period, factors: &[f64]) -> Option<Forecast> {
        let sampled = self.sampled.lock();
        let mut minute = sampled.minute[0].clone();
        minute.add(&sampled.minute[1]);
        let (all, prefixes) = match period {
            Period::Hour => (&sampled.hour, &sampled.prefixes[..]),
            Period::Minute => (&minute, &[][..]),
        };
        let capacity = sampled.capacity_bytes;
        let seconds = all.seconds.max(1.0);
        if all.curve.seen < GETS_MIN || capacity <= 0.0 || all.gets < 1.0 {
            return None;
        }
        let gained = all.curve.gained(capacity, factors).into_iter();
        let hits = gained.map(|gained| (all.hits + gained).clamp(0.0, all.gets));
        let hits: Vec<f64> = hits.collect();
        let of_prefix = |(prefix, curve): &(Box<[u8]>, Curve)| {
            let misses = curve
                .gained(capacity, factors)
                .into_iter()
                .map(|gained| (curve.gets - curve.hits - gained) / seconds);
            (prefix.to_vec(), misses.collect::<Vec<f64>>())
        };
        let known = prefixes.iter().filter(|(_, curve)| curve.seen >= GETS_MIN / 4.0);
        let mut prefixes: Vec<_> = known.map(of_prefix).collect();
        let most = |misses: &[f64]| misses.iter().copied().fold(0.0, f64::max);
        prefixes.sort_by(|(_, one), (_, two)| most(two).total_cmp(&most(one)));
        Some(Forecast {
            gets_per_second: all.gets / seconds,
            hit_rates: hits.iter().map(|hits| hits / all.gets).collect(),
            misses: hits.iter().map(|hits| (all.gets - hits) / seconds).collect(),
            prefixes,
        })
    }
}

impl Sampled {
    /// Returns the reuse distance histogram of a key's kind. When the table is full, a new prefix replaces
    /// the rarest one.
    fn curve(&mut self, key: &[u8]) -> Option<&mut Curve> {
        if self.kinds.note(key) {
            self.prefixes
                .retain(|(prefix, _)| !self.kinds.is_outdated(prefix));
        }
        let prefix = self.kinds.name(key);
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
                    self.prefixes[rarest].1.fade(0.5);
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
        let mut before = 0;
        let mut at = place + 1;
        while at > 0 {
            before += self.tree[at];
            at &= at - 1;
        }
        let mut all = 0;
        let mut at = PLACES;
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
            at += at.isolate_lowest_one();
        }
    }

    fn forget(&mut self, hash: u64) {
        if let Some(old) = self.keys.remove(&hash) {
            self.add(old.place, |sum| sum - u64::from(old.item.bytes));
        }
    }

    /// Adds a key as the most recently used.
    fn keep(&mut self, hash: u64, tracked: Tracked) {
        if self.tree.is_empty() {
            self.tree = vec![0; PLACES + 1];
        }
        if self.next == PLACES {
            self.renumber(0.0);
        }
        let place = self.next;
        self.next += 1;
        self.add(place, |sum| sum + u64::from(tracked.item.bytes));
        self.keys.insert(hash, Tracked { place, ..tracked });
    }

    /// Renumbers the sampled keys in order of last access. Drops keys that even the largest forecast cache
    /// would have evicted, unless `share` is 0.
    fn renumber(&mut self, share: f64) {
        let mut keys: Vec<(u64, Tracked)> = self.keys.drain().collect();
        keys.sort_unstable_by_key(|(_, tracked)| std::cmp::Reverse(tracked.place));
        if share > 0.0 && self.capacity_bytes > 0.0 {
            let mut left = self.capacity_bytes * HORIZON * share;
            let within = keys.iter().take_while(|(_, tracked)| {
                left -= f64::from(tracked.item.bytes);
                left > 0.0
            });
            let within = within.count();
            keys.truncate(within);
        }
        self.tree.fill(0);
        self.next = 0;
        for (hash, tracked) in keys.into_iter().rev() {
            self.keep(hash, tracked);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use rand_distr::{Distribution as _, Zipf};

    use super::{Held, Period, Reuse, SAMPLES_MAX, SHARE_MAX, Touch};
    use crate::store::{Change, NewItem, Read, Seconds, Store, StoreConfig};
    use protocol::UnixSeconds;

    const NOW: Seconds = Seconds(2);

    fn held(bytes: u32) -> Held {
        Held { bytes, expires: None }
    }

    /// Simulates clients that store a key after each miss. Returns the measured hit rate and the forecast for
    /// each memory factor.
    fn run(mebibytes: u64, factors: &[f64]) -> (f64, Vec<f64>) {
        let config = StoreConfig {
            memory_limit_bytes: mebibytes << 20,
            ..StoreConfig::default()
        };
        let store = Store::with_seeds(&config, UnixSeconds(1000), [1, 2, 3, 4]);
        // Sample one key in 8, because the store is small.
        let reuse = Reuse::new(true, 1 << 30);
        reuse
            .bound
            .0
            .store(u32::MAX / 8, std::sync::atomic::Ordering::Relaxed);
        let mut rng = SmallRng::seed_from_u64(7);
        let zipf = Zipf::new(100_000.0, 0.9).unwrap();
        let value = [0; 200];
        let mut gets = 0_u32;
        let mut hits = 0_u32;
        let mut reported = (0, 0);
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
                reuse.note(lookup.hash, lookup.key, Touch::Get, size.map(held), NOW);
            }
            if size.is_none() {
                store
                    .update(lookup, Seconds(2), Read::Plain, &value, |_| {
                        (Change::Put(NewItem::new(&value)), ())
                    })
                    .unwrap();
                if wanted {
                    reuse.note(lookup.hash, lookup.key, Touch::Put, Some(held(230)), NOW);
                }
            }
            if number % 10_000 == 0 {
                let counters = store.counters();
                #[expect(clippy::cast_precision_loss, reason = "an estimate")]
                reuse.refresh(number / 1000, counters.item_bytes as f64, reported.0, reported.1);
                reported = (0, 0);
            }
        }
        let forecast = reuse.forecast(Period::Hour, factors).unwrap();
        let all = forecast.misses[0];
        let prefix = &forecast.prefixes[0];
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
    fn more_memory_brings_back_evicted_items_and_no_others() {
        // Each key misses after 1 MB of other keys, in a store of 100 MB.
        let with_more_memory = |end: &dyn Fn(&Reuse, u64), expires| {
            let reuse = Reuse::new(true, 1 << 30);
            for key in 0..5_000 {
                let item = Held { bytes: 100, expires };
                reuse.note(key + 40, b"", Touch::Put, Some(item), Seconds(1));
                end(&reuse, key);
                reuse.note(key, b"", Touch::Get, None, NOW);
            }
            reuse.refresh(10, 1e8, 5_000 * u64::from(SHARE_MAX), 0);
            reuse.forecast(Period::Hour, &[4.0]).unwrap().hit_rates[0]
        };
        assert!(with_more_memory(&|_, _| {}, None) > 0.9, "evicted");
        assert!(with_more_memory(&|_, _| {}, Some(NOW)) < 0.01, "expired");
        let delete = |reuse: &Reuse, key| reuse.note(key, b"", Touch::Delete, None, NOW);
        assert!(with_more_memory(&delete, None) < 0.01, "deleted");
        let by_prefix = |reuse: &Reuse, key| reuse.forget_if(key, |used| used == Seconds(1));
        assert!(with_more_memory(&by_prefix, None) < 0.01, "deleted by prefix");
    }

    #[test]
    fn a_busy_member_returns_to_the_usual_sampling_rate() {
        let mut reuse = Reuse::new(false, 64 << 20);
        reuse.begin_with_all_keys();
        assert!(reuse.wants(u64::MAX / 4 * 3));
        for _ in 0..6 * super::NOTES_PER_REFRESH_MAX {
            reuse.note(0, b"", Touch::Get, None, NOW);
        }
        assert!(reuse.wants(u64::MAX / 17) && !reuse.wants(u64::MAX / 15));
    }

    #[test]
    fn the_key_sample_stays_bounded_however_many_keys_arrive() {
        let reuse = Reuse::new(true, 1 << 30);
        reuse.refresh(0, 1e9, 0, 0);
        let mut rng = SmallRng::seed_from_u64(3);
        for _ in 0..30_000_000_u64 / u64::from(SHARE_MAX) {
            let hash: u64 = rng.random::<u64>() >> 8;
            if reuse.wants(hash) {
                reuse.note(hash, b"", Touch::Put, Some(held(1 << 20)), NOW);
            }
        }
        let sampled = reuse.sampled.lock();
        assert!(sampled.keys.len() <= SAMPLES_MAX && sampled.next <= super::PLACES);
        assert!(!Reuse::new(false, 0).wants(0));
    }
}

//! Finds a worker's most requested keys by sampling its recent requests.
//!
//! Uses the space-saving algorithm (Metwally et al., 2005). There is a fixed number of counters. A key
//! without one takes over the smallest and records the inherited count as its error. Counts are halved
//! periodically, so that formerly hot keys cool down. That happens by requests, not by time, so each counter also
//! has its samples of the last minute.

use std::cell::Cell;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::Mutex;

/// On average, one in this many requests is sampled.
const SAMPLE_EVERY: u32 = 32;
/// On average, one in this many requests is also followed to its reply: every second sample.
pub const FOLLOW_EVERY: u64 = 2 * SAMPLE_EVERY as u64;
/// Number of counters. A key with more than `1 / COUNTERS` of the samples is certain to be found.
const COUNTERS: usize = 4096;
/// Number of sampled requests after which all hot key counts are halved.
const WINDOW: u64 = 16_384;
/// No key is reported as hot until this many requests have been sampled in total.
const SAMPLES_MIN: u64 = 64;
/// A key is reported as hot only if it has certainly been sampled this often.
const COUNT_MIN: u64 = 4;
/// The last minute consists of this many periods. The oldest is forgotten when a new one begins.
pub(super) const PERIODS: usize = 6;
pub(super) const PERIOD_MICROS: u64 = 10_000_000;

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
pub struct HotKeys {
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
        top.advance(servers::clock::micros());
        let total = top.total;
        let share = top.count(key);
        if top.total <= total {
            self.peaks.as_flattened().iter().for_each(|peak| peak.set(0.0));
        }
        let peak = &self.peaks.as_flattened()[group(key)];
        peak.set(peak.get().max(share));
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
    key: Arc<[u8]>,
    count: u64,
    /// The possible overcount: the part of `count` inherited from the key that this counter tracked before.
    error: u64,
    /// The size of the last sampled write or hit.
    bytes: usize,
    recent: Recent,
}

/// The number of samples in each period of the last minute, newest first.
type Recent = [u32; PERIODS];

fn sum(recent: &Recent) -> u64 {
    recent.iter().copied().map(u64::from).sum()
}

/// A bounded set of counters that tracks the most requested keys.
#[derive(Debug, Default)]
pub(crate) struct TopKeys {
    counters: Vec<Counter>,
    places: AHashMap<Arc<[u8]>, usize>,
    total: u64,
    /// The samples of all keys in the last minute, and the number of the newest period.
    recent: Recent,
    period: u64,
    /// A lower bound on the counts of all tracked keys.
    floor: u64,
    /// The index at which the next search for the smallest counter starts.
    cursor: usize,
}

/// A key and its share of the requests.
#[derive(Debug, Clone, PartialEq)]
pub struct HotKey {
    pub key: Box<[u8]>,
    /// The key's share of all sampled requests, from 0 to 1.
    pub share: f64,
    /// The size of a recent write or hit. 0 if none was sampled.
    pub bytes: usize,
}

impl TopKeys {
    /// Forgets the samples of the periods that are no longer part of the last minute.
    fn advance(&mut self, now_micros: u64) {
        let passed = (now_micros / PERIOD_MICROS).saturating_sub(self.period);
        if passed == 0 {
            return;
        }
        self.period += passed;
        let passed = usize::try_from(passed).map_or(PERIODS, |passed| passed.min(PERIODS));
        let of_keys = self.counters.iter_mut().map(|counter| &mut counter.recent);
        for recent in of_keys.chain([&mut self.recent]) {
            recent.rotate_right(passed);
            recent[..passed].fill(0);
        }
    }

    /// Gives `key` a free counter, or else the smallest. Returns its index.
    fn admit(&mut self, key: Arc<[u8]>) -> usize {
        let new = |count| Counter {
            key: Arc::clone(&key),
            count,
            error: count,
            bytes: 0,
            recent: Recent::default(),
        };
        let mut place = self.counters.len();
        if place < COUNTERS {
            self.counters.push(new(0));
        } else {
            place = self.smallest();
            let smallest = &mut self.counters[place];
            self.places.remove(&smallest.key);
            *smallest = new(smallest.count);
        }
        self.places.insert(key, place);
        place
    }

    /// Counts a sample of `key`, and returns the key's share.
    fn count(&mut self, key: &[u8]) -> f64 {
        let known = self.places.get(key).copied();
        let place = known.unwrap_or_else(|| self.admit(key.into()));
        let counter = &mut self.counters[place];
        counter.count += 1;
        counter.recent[0] += 1;
        self.total += 1;
        self.recent[0] += 1;
        if self.total >= WINDOW {
            self.total /= 2;
            self.floor /= 2;
            for counter in &mut self.counters {
                counter.count /= 2;
                counter.error /= 2;
            }
        }
        self.share_of(&self.counters[place])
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

/// The popular keys of the last minute, in no order. With little traffic, [`hottest`] looks back for hours.
#[expect(clippy::cast_precision_loss, reason = "shares")]
pub(crate) fn recent(workers: &[Arc<Mutex<TopKeys>>], now_micros: u64) -> Vec<HotKey> {
    let mut found: AHashMap<Arc<[u8]>, (u64, usize)> = AHashMap::new();
    let mut total = 0;
    for top in workers {
        // Copy the counters, so that the worker waits only briefly.
        let counters = {
            let mut top = top.lock();
            top.advance(now_micros);
            total += sum(&top.recent);
            top.counters.clone()
        };
        for counter in counters {
            let (samples, bytes) = found.entry(counter.key).or_default();
            *samples += sum(&counter.recent);
            *bytes = counter.bytes.max(*bytes);
        }
    }
    let popular = found
        .into_iter()
        .filter(|(_, (samples, _))| *samples >= COUNT_MIN);
    Vec::from_iter(popular.map(|(key, (samples, bytes))| HotKey {
        key: (*key).into(),
        share: samples as f64 / total as f64,
        bytes,
    }))
}

/// The hottest keys of all workers, hottest first. Shares are relative to all workers' requests.
#[expect(clippy::cast_precision_loss, reason = "shares")]
pub(crate) fn hottest(workers: &[Arc<Mutex<TopKeys>>], most: usize) -> Vec<HotKey> {
    let mut counts: AHashMap<Arc<[u8]>, (f64, usize)> = AHashMap::new();
    let mut total = 0.0;
    for top in workers {
        let top = top.lock();
        total += top.total as f64;
        for counter in &top.counters {
            let share = top.share_of(counter);
            if share > 0.0 {
                let (count, bytes) = counts.entry(Arc::clone(&counter.key)).or_default();
                *count += share * top.total as f64;
                *bytes = counter.bytes.max(*bytes);
            }
        }
    }
    let mut found: Vec<HotKey> = counts
        .into_iter()
        .map(|(key, (count, bytes))| HotKey {
            key: (*key).into(),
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
    use super::{COUNTERS, HotKeys, hottest, recent};

    #[test]
    fn the_shares_of_the_last_minute_add_up_over_workers_and_leave_out_older_requests() {
        let workers = [HotKeys::default().shared(), HotKeys::default().shared()];
        let sample = |worker: usize, second: u64, key: &str, times: usize| {
            let mut top = workers[worker].lock();
            top.advance(second * 1_000_000);
            (0..times).for_each(|_| _ = top.count(key.as_bytes()));
        };
        let shares = |second: u64| {
            let found = recent(&workers, second * 1_000_000).into_iter();
            let mut found = Vec::from_iter(found.map(|hot| (hot.key.into_vec(), hot.share)));
            found.sort_by(|one, other| one.0.cmp(&other.0));
            found
        };
        (0..2 * COUNTERS).for_each(|number| sample(0, 5, &number.to_string(), 1));
        sample(0, 5, "old", 1000);
        sample(0, 40, "both", 2);
        sample(1, 45, "both", 2);
        sample(1, 70, "new", 12);
        assert_eq!(shares(75), [(b"both".into(), 0.25), (b"new".into(), 0.75)]);
        assert_eq!(shares(105), [(b"new".into(), 1.0)]);
        assert_eq!(shares(10_000), []);
        assert_eq!(&*hottest(&workers, 1)[0].key, b"old");
    }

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

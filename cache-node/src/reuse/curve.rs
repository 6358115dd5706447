//! Gets and hits by reuse distance, and what they say about other memory limits.
//!
//! The store does not evict as an LRU cache does, so a distance alone does not tell whether a get hits. The
//! curve therefore learns from the store how often a get at each distance was a hit. With twice the memory, a
//! get hits as often as one at half its distance does today.

/// Number of distance buckets: eight per doubling of the distance, from 1 KiB to 1 PiB.
const BUCKETS: usize = 320;
const BUCKETS_PER_DOUBLING: f64 = 8.0;
const FIRST_DISTANCE: f64 = 1024.0;
/// Smooths the hit rate of reuse distance buckets with few samples: the previous bucket's rate is mixed in
/// with the weight of this many sampled gets.
const PRIOR_GETS: f64 = 2.0;
/// Minimum number of sampled gets with a reuse distance above the store's capacity. With fewer, the forecast
/// assumes that such gets miss.
const FAR_GETS_MIN: f64 = 10.0;

/// Whether a key is new or has already been read again. The store keeps keys that were read again for longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    New,
    Proven,
}

/// A get that would hit if the memory were large enough.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reread {
    /// Bytes of all keys that were used since the last use of this key.
    pub(super) distance: f64,
    pub(super) standing: Standing,
}

#[derive(Debug, Clone, Copy, Default)]
struct Bucket {
    gets: f32,
    hits: f32,
}

/// A histogram of gets by reuse distance, weighted by the inverse sampling rate.
#[derive(Debug, Clone)]
pub(super) struct Curve {
    pub(super) gets: f64,
    pub(super) hits: f64,
    /// The unweighted number of sampled gets.
    pub(super) seen: f64,
    /// The reuse distance histogram. It has `BUCKETS` buckets for each [`Standing`]: new keys, and keys that
    /// were read again.
    buckets: Box<[Bucket]>,
}

/// Converts a reuse distance in bytes to a fractional index into the histogram's buckets.
fn position(distance: f64) -> f64 {
    (distance / FIRST_DISTANCE).max(1.0).log2() * BUCKETS_PER_DOUBLING
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "saturates, and is then limited"
)]
fn index(position: f64) -> usize {
    (position as usize).min(BUCKETS - 1)
}

#[expect(clippy::cast_possible_truncation, reason = "an estimate")]
impl Curve {
    pub(super) fn new() -> Self {
        Self {
            gets: 0.0,
            hits: 0.0,
            seen: 0.0,
            buckets: vec![Bucket::default(); 2 * BUCKETS].into(),
        }
    }

    pub(super) fn count(&mut self, weight: f64, is_hit: bool, reread: Option<Reread>) {
        let hits = if is_hit { weight } else { 0.0 };
        self.gets += weight;
        self.hits += hits;
        self.seen += 1.0;
        if let Some(Reread { distance, standing }) = reread {
            let bucket = &mut self.buckets[standing as usize * BUCKETS + index(position(distance))];
            bucket.gets += weight as f32;
            bucket.hits += hits as f32;
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.gets += other.gets;
        self.hits += other.hits;
        self.seen += other.seen;
        for (bucket, other) in self.buckets.iter_mut().zip(&other.buckets) {
            bucket.gets += other.gets;
            bucket.hits += other.hits;
        }
    }

    /// The gets whose reuse distance exceeds this many bytes.
    pub(super) fn gets_beyond(&self, distance: f64) -> f64 {
        let edge = position(distance);
        let of_standing = |buckets: &[Bucket]| {
            let farther: f32 = buckets[index(edge) + 1..].iter().map(|bucket| bucket.gets).sum();
            f64::from(farther) + f64::from(buckets[index(edge)].gets) * (1.0 - edge.fract())
        };
        self.buckets.chunks(BUCKETS).map(of_standing).sum()
    }

    /// The misses that would have been hits with enough memory.
    pub(super) fn avoidable_misses(&self) -> f64 {
        let missed = self.buckets.iter().map(|bucket| bucket.gets - bucket.hits);
        missed.map(f64::from).sum()
    }

    /// Multiplies all counts by `kept`, so that old gets count less than new ones.
    pub(super) fn fade(&mut self, kept: f64) {
        self.gets *= kept;
        self.hits *= kept;
        self.seen *= kept;
        for bucket in &mut self.buckets {
            bucket.gets *= kept as f32;
            bucket.hits *= kept as f32;
        }
    }

    /// The additional hits with the memory multiplied by each factor. `capacity` is the size of all items in
    /// a full store.
    pub(super) fn gained(&self, capacity: f64, factors: &[f64]) -> Vec<f64> {
        let mut gained = vec![0.0; factors.len()];
        for buckets in self.buckets.chunks(BUCKETS) {
            let rates = self.hit_rates(buckets, capacity);
            for (gained, factor) in gained.iter_mut().zip(factors) {
                let shift = factor.log2() * BUCKETS_PER_DOUBLING;
                for ((bucket, today), at) in buckets.iter().zip(&rates).zip(0_u32..) {
                    let at = (f64::from(at) - shift).max(0.0);
                    let near = rates[index(at)];
                    let far = rates[index(at + 1.0)];
                    let change = near + (far - near) * at.fract() - today;
                    // A higher predicted hit rate turns some of the bucket's misses into hits, and a lower
                    // one turns some of its hits into misses.
                    *gained += match change {
                        ..0.0 => f64::from(bucket.hits) * change / today,
                        _ => f64::from(bucket.gets - bucket.hits) * change / (1.0 - today).max(1e-9),
                    };
                }
            }
        }
        // Noise must not let more memory lose hits, or less memory gain any.
        let possible = |(gained, factor): (f64, &f64)| match *factor < 1.0 {
            true => gained.min(0.0).max(-self.hits),
            false => gained.min(self.gets - self.hits).max(0.0),
        };
        gained.into_iter().zip(factors).map(possible).collect()
    }

    /// Estimates the hit rate for each reuse distance bucket. A bucket with few gets takes most of its rate
    /// from the previous bucket.
    fn hit_rates(&self, buckets: &[Bucket], capacity: f64) -> Vec<f64> {
        let weight = (self.gets / self.seen).max(1.0);
        let full = index(position(capacity).round());
        let far: f32 = buckets[full..].iter().map(|bucket| bucket.gets).sum();
        // Beyond the store's capacity, expect the hit rate to halve when the reuse distance doubles, as it
        // does if the store keeps a fixed part of a larger set of keys.
        let beyond = match f64::from(far) >= FAR_GETS_MIN * weight {
            true => (-1.0 / BUCKETS_PER_DOUBLING).exp2(),
            false => 0.0,
        };
        let prior = PRIOR_GETS * weight;
        let rates = buckets.iter().enumerate().scan(1.0, |rate, (at, bucket)| {
            let expected = if at < full { *rate } else { *rate * beyond };
            *rate = (f64::from(bucket.hits) + prior * expected) / (f64::from(bucket.gets) + prior);
            Some((*rate, f64::from(bucket.gets) + prior))
        });
        never_rising(rates)
    }
}

/// Replaces neighbours by their weighted mean wherever a rate rises (isotonic regression). Misses that do not
/// depend on the distance then do not look like a lack of memory.
fn never_rising(rates: impl Iterator<Item = (f64, f64)>) -> Vec<f64> {
    let mut pools: Vec<(f64, f64, usize)> = Vec::new();
    for (mut rate, mut weight) in rates {
        let mut count = 1;
        while let Some(before) = pools.pop_if(|before| before.0 < rate) {
            rate = (before.0 * before.1 + rate * weight) / (before.1 + weight);
            weight += before.1;
            count += before.2;
        }
        pools.push((rate, weight, count));
    }
    let rates = pools.into_iter();
    rates
        .flat_map(|(rate, _, count)| std::iter::repeat_n(rate, count))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Curve, Reread, Standing};

    const CAPACITY: f64 = 1e8;

    /// Simulates gets and returns the forecast hit rates at half, the same and twice the memory.
    ///
    /// `distances` are reuse distances in multiples of the store's capacity. `hits` says whether a get hits
    /// with the current memory.
    fn hit_rates(distances: std::ops::Range<f64>, hits: impl Fn(f64, u32) -> bool) -> Vec<f64> {
        let mut curve = Curve::new();
        for get in 0..10_000 {
            let distance = distances.start + (distances.end - distances.start) * f64::from(get) / 1e4;
            let reread = Reread {
                distance: distance * CAPACITY,
                standing: Standing::New,
            };
            curve.count(256.0, hits(distance, get), Some(reread));
        }
        let gained = curve.gained(CAPACITY, &[0.5, 1.0, 2.0]).into_iter();
        gained.map(|gained| (curve.hits + gained) / curve.gets).collect()
    }

    #[test]
    fn the_estimate_follows_what_the_store_does_at_each_distance() {
        for (store, estimate, expected) in [
            ("LRU", hit_rates(0.0..4.0, |at, _| at < 1.0), [0.125, 0.25, 0.5]),
            ("not full", hit_rates(0.0..0.75, |_, _| true), [0.67, 1.0, 1.0]),
            (
                "evicts new items early",
                hit_rates(0.11..0.19, |at, _| at < 0.1),
                [0.0, 0.0, 1.0],
            ),
            (
                "keeps half of a loop",
                hit_rates(1.5..1.6, |_, get| get % 2 == 0),
                [0.25, 0.5, 1.0],
            ),
        ] {
            for (estimate, expected) in estimate.iter().zip(expected) {
                assert!(
                    (estimate - expected).abs() < 0.03,
                    "{store}: {estimate}, not {expected}"
                );
            }
        }
    }
}

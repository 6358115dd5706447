//! Key popularity distributions: uniform, exact Zipf, Zipf by recency, or a histogram.
//!
//! Zipf ranks are drawn by rejection sampling, which is exact for any exponent ≥ 0, including 1.0. A
//! bijection then maps ranks to key numbers. Hashing the ranks instead, as YCSB's "scrambled" Zipf does,
//! merges ranks and is no longer Zipf.

use std::sync::Arc;

use rand::RngExt;
use rand::distr::Distribution;
use rand_distr::Zipf;

use super::seed::{Random, mix};

/// A change in which keys are popular, by rotating or reshuffling their popularity ranks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shift {
    /// Every key moves down by this many popularity ranks, and the least popular keys become the most popular.
    Rotate(u64),
    /// All keys get new, random popularity ranks.
    Reshuffle,
}

/// A popularity distribution that draws key numbers from `0..keys`.
#[derive(Debug, Clone)]
pub(crate) struct Popularity {
    keys: u64,
    ranks: Ranks,
    /// Without it, keys are numbered by their rank.
    shuffle: Option<Permutation>,
    /// The offset added to a rank before it is mapped to a key.
    rotation: u64,
    /// Whether keys are ranked by how recently they were written.
    recent: bool,
}

#[derive(Debug, Clone)]
enum Ranks {
    Uniform,
    Zipf { zipf: Zipf<f64>, alpha: f64 },
    Histogram(Arc<[Slice]>),
}

/// A range of equally popular ranks in a histogram.
#[derive(Debug, Clone, Copy)]
struct Slice {
    first: u64,
    keys: u64,
    /// The fraction of requests that go to this range of ranks. `up_to` also includes all earlier ranges.
    share: f64,
    up_to: f64,
}

/// Neighbouring ranks of about equal popularity, and the share of the requests that they get together.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Band {
    pub(crate) keys: u64,
    pub(crate) share: f64,
}

impl Band {
    pub(crate) fn share_of_key(&self) -> f64 {
        self.share / self.keys as f64
    }
}

/// A band of a Zipf distribution has one key for each this many ranks before it.
const BAND_RANKS: u64 = 50;

impl Popularity {
    /// All keys are equally popular.
    #[must_use]
    pub(crate) fn uniform(keys: u64, seed: u64) -> Self {
        Self {
            keys: keys.max(1),
            ranks: Ranks::Uniform,
            shuffle: Some(Permutation::new(keys, seed)),
            rotation: 0,
            recent: false,
        }
    }

    /// Creates a Zipf distribution, in which rank r (from 1) has the weight r^-alpha. Returns `None` if
    /// `alpha` is negative or NaN.
    #[must_use]
    pub(crate) fn zipf(keys: u64, alpha: f64, seed: u64) -> Option<Self> {
        let zipf = Zipf::new(keys.max(1) as f64, alpha).ok()?;
        Some(Self {
            keys: keys.max(1),
            ranks: Ranks::Zipf { zipf, alpha },
            shuffle: Some(Permutation::new(keys, seed)),
            rotation: 0,
            recent: false,
        })
    }

    /// Builds a histogram from pairs of key count and request share. Returns `None` if the shares do not have
    /// a positive, finite sum.
    #[must_use]
    pub(crate) fn histogram(buckets: &[(u64, f64)], seed: u64) -> Option<Self> {
        let sum: f64 = buckets.iter().map(|(_, share)| share).sum();
        let keys: u64 = buckets.iter().map(|(keys, _)| keys).sum();
        if !(sum > 0.0 && sum.is_finite()) {
            return None;
        }
        let mut buckets: Vec<(u64, f64)> = buckets.to_vec();
        let each = |(keys, share): &(u64, f64)| share / *keys as f64;
        buckets.sort_by(|a, b| each(b).total_cmp(&each(a)));
        let mut first = 0;
        let mut up_to = 0.0;
        let slice = |(keys, share): (u64, f64)| {
            up_to += share / sum;
            first += keys;
            Slice {
                first: first - keys,
                keys,
                share: share / sum,
                up_to,
            }
        };
        Some(Self {
            keys,
            ranks: Ranks::Histogram(buckets.into_iter().map(slice).collect()),
            shuffle: Some(Permutation::new(keys, seed)),
            rotation: 0,
            recent: false,
        })
    }

    /// Creates a Zipf distribution over recency, in which the most recently written key is the most popular.
    #[must_use]
    pub(crate) fn latest(keys: u64, alpha: f64, seed: u64) -> Option<Self> {
        Some(Self {
            recent: true,
            ..Self::zipf(keys, alpha, seed)?
        })
    }

    /// Draws the key for the next write. When ranking by recency, this is the oldest key, which then becomes
    /// the newest.
    pub(crate) fn draw_written(&mut self, random: &mut Random) -> u64 {
        if !self.recent {
            return self.draw(random);
        }
        self.shift(Shift::Rotate(1));
        self.key_of_rank(0)
    }

    /// Draws the key number for the next request.
    #[must_use]
    pub(crate) fn draw(&self, random: &mut Random) -> u64 {
        self.key_of_rank(self.draw_rank(random))
    }

    /// Draws a popularity rank, where 0 is the most popular.
    fn draw_rank(&self, random: &mut Random) -> u64 {
        match &self.ranks {
            Ranks::Uniform => random.random_range(0..self.keys),
            // The sampler returns whole numbers from 1 to `keys`. Clamp the result in case rounding pushes it
            // out of range.
            Ranks::Zipf { zipf, .. } => (whole(zipf.sample(random)).max(1) - 1).min(self.keys - 1),
            Ranks::Histogram(slices) => {
                let at: f64 = random.random();
                let place = slices.partition_point(|slice| slice.up_to <= at);
                // Clamp the index, because the cumulative shares may end slightly below 1 through rounding.
                let slice = slices[place.min(slices.len() - 1)];
                slice.first + random.random_range(0..slice.keys)
            }
        }
    }

    /// Returns the relative request weight of a rank (0 is the most popular). The weights are not normalized.
    #[cfg(test)]
    fn weight(&self, rank: u64) -> f64 {
        match &self.ranks {
            Ranks::Uniform => 1.0,
            Ranks::Zipf { alpha, .. } => ((rank + 1) as f64).powf(-alpha),
            Ranks::Histogram(slices) => {
                let place = slices.partition_point(|slice| slice.first <= rank);
                let slice = slices[place.saturating_sub(1)];
                slice.share / slice.keys as f64
            }
        }
    }

    /// All keys in bands, the most popular ones first.
    pub(crate) fn bands(&self) -> Vec<Band> {
        let band = |keys, share| Band { keys, share };
        let alpha = match &self.ranks {
            Ranks::Uniform => return vec![band(self.keys, 1.0)],
            Ranks::Histogram(slices) => return slices.iter().map(|one| band(one.keys, one.share)).collect(),
            Ranks::Zipf { alpha, .. } => *alpha,
        };
        let mut bands = Vec::new();
        let mut first = 0;
        while first < self.keys {
            let keys = (first / BAND_RANKS).clamp(1, self.keys - first);
            let middle = first as f64 + (keys + 1) as f64 / 2.0;
            bands.push(band(keys, keys as f64 * middle.powf(-alpha)));
            first += keys;
        }
        let sum: f64 = bands.iter().map(|band| band.share).sum();
        bands.iter_mut().for_each(|band| band.share /= sum);
        bands
    }

    /// The distribution of a sample in which each key stands for `one_in` keys of neighbouring ranks, and gets the
    /// share of them all. `one_in` is a whole number, or one divided by a whole number.
    ///
    /// A random sample would have far too many or too few requests, depending on whether it has the most popular keys.
    /// SHARDS-adj (Waldspurger et al., FAST 2015) corrects that afterwards. This sample has the right requests at every
    /// rank. Its first keys stand for fewer keys, so that no server gets much more than it does at the whole site.
    pub(crate) fn sample(&self, one_in: f64) -> Self {
        let mut ranks = vec![0.0];
        let mut shares = vec![0.0];
        for band in self.bands() {
            ranks.push(ranks[ranks.len() - 1] + band.keys as f64);
            shares.push(shares[shares.len() - 1] + band.share);
        }
        let share_before = |rank: f64| {
            let next = ranks.partition_point(|end| *end < rank).clamp(1, ranks.len() - 1);
            let part = (rank - ranks[next - 1]) / (ranks[next] - ranks[next - 1]);
            shares[next - 1] + part * (shares[next] - shares[next - 1])
        };
        let all = self.keys as f64;
        let head =
            std::iter::successors(Some(1.0), |rank| Some(rank * 2.0)).take_while(|rank| *rank < one_in);
        let rounded = ranks.iter().map(|rank| (rank / one_in).round() * one_in);
        let inner = head.chain(rounded.filter(|rank| *rank > 0.0));
        let mut ends: Vec<f64> = inner.filter(|rank| *rank + one_in.min(1.0) / 2.0 < all).collect();
        ends.insert(0, 0.0);
        ends.push(all);
        ends.dedup();
        let bucket = |ends: &[f64]| {
            let keys = whole(((ends[1] - ends[0]) / one_in).round()).max(1);
            (keys, share_before(ends[1]) - share_before(ends[0]))
        };
        let buckets: Vec<(u64, f64)> = ends.windows(2).map(bucket).collect();
        Self {
            recent: self.recent,
            // What a simulation keeps of the popular keys then lies close together, and stays in the CPU's cache.
            shuffle: None,
            ..Self::histogram(&buckets, 0).expect("the shares add up to 1")
        }
    }

    #[must_use]
    pub(crate) fn keys(&self) -> u64 {
        self.keys
    }

    /// Returns the number of the key that has this popularity rank.
    #[must_use]
    pub(crate) fn key_of_rank(&self, rank: u64) -> u64 {
        let place = (rank + self.rotation) % self.keys;
        self.shuffle
            .as_ref()
            .map_or(place, |shuffle| shuffle.apply(place))
    }

    /// Changes which keys are popular, by rotating or reshuffling the ranks.
    pub(crate) fn shift(&mut self, shift: Shift) {
        match shift {
            // The key that had rank `r` moves to rank `r + by`.
            Shift::Rotate(by) => self.rotation = (self.rotation + self.keys - by % self.keys) % self.keys,
            Shift::Reshuffle => {
                let shuffle = self
                    .shuffle
                    .take()
                    .unwrap_or_else(|| Permutation::new(self.keys, 0));
                self.shuffle = Some(shuffle.next());
            }
        }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "float to integer saturates"
)]
fn whole(x: f64) -> u64 {
    x as u64
}

/// A pseudo-random permutation of `0..n`. It applies a four-round Feistel network over the next even power of
/// two, repeatedly until the result is in range (cycle walking).
#[derive(Debug, Clone)]
pub(crate) struct Permutation {
    n: u64,
    half_bits: u32,
    keys: [u64; 4],
}

impl Permutation {
    #[must_use]
    pub(crate) fn new(n: u64, seed: u64) -> Self {
        let n = n.max(1);
        let bits = 64 - (n - 1).leading_zeros();
        let keys = std::array::from_fn(|round| mix(seed ^ mix(round as u64 + 1)));
        Self {
            n,
            half_bits: bits.div_ceil(2).max(1),
            keys,
        }
    }

    /// Maps `x`, which must be below `n`, to its permuted value. It takes fewer than four steps on average,
    /// because the Feistel domain is at most four times `n`.
    #[must_use]
    pub(crate) fn apply(&self, x: u64) -> u64 {
        let mut x = self.encrypt(x);
        while x >= self.n {
            x = self.encrypt(x);
        }
        x
    }

    /// Another permutation of the same range.
    #[must_use]
    fn next(&self) -> Self {
        Self {
            keys: self.keys.map(|key| mix(key ^ 1)),
            ..*self
        }
    }

    fn encrypt(&self, x: u64) -> u64 {
        let mask = (1_u64 << self.half_bits) - 1;
        let mut left = x >> self.half_bits;
        let mut right = x & mask;
        for key in self.keys {
            (left, right) = (right, left ^ (mix(right ^ key) & mask));
        }
        (left << self.half_bits) | right
    }
}

#[cfg(test)]
mod tests {
    use super::Shift;
    use super::{Permutation, Popularity};
    use crate::workload::seed::stream;

    #[test]
    fn the_permutation_reaches_every_number_once() {
        for n in [1, 2, 3, 5, 64, 65, 1000, 4097] {
            let shuffle = Permutation::new(n, 7);
            let mut seen = vec![false; usize::try_from(n).unwrap()];
            for x in 0..n {
                let y = usize::try_from(shuffle.apply(x)).unwrap();
                assert!(!seen[y], "n {n}: {y} twice");
                seen[y] = true;
            }
        }
    }

    /// Asserts that Pearson's χ² for the drawn ranks is below its mean plus 5 standard deviations. Tail ranks
    /// are merged until each cell expects 20 draws.
    fn chi_squared_holds(popularity: &Popularity, keys: u64, draws: u32, seed: u64) {
        let mut random = stream(seed, "test", 0);
        let mut counts = vec![0_u32; usize::try_from(keys).unwrap()];
        for _ in 0..draws {
            counts[usize::try_from(popularity.draw_rank(&mut random)).unwrap()] += 1;
        }
        let total: f64 = (0..keys).map(|rank| popularity.weight(rank)).sum();
        let mut chi = 0.0;
        let mut cells = 0_u32;
        let mut observed = 0.0;
        let mut expected = 0.0;
        for (rank, count) in (0..keys).zip(&counts) {
            observed += f64::from(*count);
            expected += f64::from(draws) * popularity.weight(rank) / total;
            if expected >= 20.0 {
                chi += (observed - expected).powi(2) / expected;
                cells += 1;
                (observed, expected) = (0.0, 0.0);
            }
        }
        let freedom = f64::from(cells) - 1.0;
        assert!(cells > 10, "{cells} cells decide nothing");
        assert!(
            chi < freedom + 5.0 * (2.0 * freedom).sqrt(),
            "seed {seed}: chi² {chi:.1} at {freedom} degrees"
        );
    }

    #[test]
    fn zipf_is_exact_for_any_exponent() {
        for alpha in [0.0, 0.5, 0.8, 0.99, 1.0, 1.2117, 2.1] {
            for seed in [1, 2] {
                chi_squared_holds(
                    &Popularity::zipf(5_000, alpha, seed).unwrap(),
                    5_000,
                    400_000,
                    seed,
                );
            }
        }
        assert!(Popularity::zipf(10, -0.1, 0).is_none());
        assert!(Popularity::zipf(10, f64::NAN, 0).is_none());
    }

    #[test]
    fn uniform_is_what_it_says() {
        chi_squared_holds(&Popularity::uniform(1_000, 3), 1_000, 200_000, 3);
    }

    #[test]
    fn a_shift_gives_ranks_other_keys_and_every_rank_one() {
        let before = Popularity::zipf(1_000, 0.99, 9).unwrap();
        let mut turned = before.clone();
        turned.shift(Shift::Rotate(10));
        assert_eq!(turned.key_of_rank(10), before.key_of_rank(0));
        assert_eq!(turned.key_of_rank(0), before.key_of_rank(990));
        let mut other = before.clone();
        other.shift(Shift::Reshuffle);
        let same = (0..1_000)
            .filter(|rank| other.key_of_rank(*rank) == before.key_of_rank(*rank))
            .count();
        assert!(same < 20, "{same} of 1,000 ranks kept their key");
        let keys: std::collections::HashSet<u64> = (0..1_000).map(|rank| other.key_of_rank(rank)).collect();
        assert_eq!(keys.len(), 1_000);
    }

    #[test]
    fn by_recency_what_was_written_last_is_asked_for_most() {
        let mut latest = Popularity::latest(100, 0.99, 4).unwrap();
        let mut random = stream(4, "test", 0);
        let order: Vec<u64> = (0..100).map(|_| latest.draw_written(&mut random)).collect();
        let distinct: std::collections::HashSet<&u64> = order.iter().collect();
        assert_eq!(
            distinct.len(),
            100,
            "every key is written once before any is again"
        );
        for (age, key) in (0..).zip(order.iter().rev()) {
            assert_eq!(latest.key_of_rank(age), *key);
        }
    }

    #[test]
    fn the_same_seed_draws_the_same_keys_in_another_order_than_ranks() {
        let popularity = Popularity::zipf(1_000, 0.99, 9).unwrap();
        let draw = |seed| {
            let mut random = stream(seed, "keys", 0);
            (0..100).map(|_| popularity.draw(&mut random)).collect::<Vec<_>>()
        };
        assert_eq!(draw(9), draw(9));
        assert_ne!(draw(9), draw(10));
        assert_ne!(popularity.key_of_rank(0), 0);
    }

    #[test]
    fn a_sample_has_the_requests_of_its_site_at_every_rank_and_no_key_that_is_much_more_popular() {
        let site = Popularity::zipf(1_000_000, 1.0, 1).unwrap();
        let beyond = |of: &Popularity, keys: u64| -> f64 {
            let all: f64 = (0..of.keys()).map(|rank| of.weight(rank)).sum();
            (of.keys() - keys..of.keys())
                .map(|rank| of.weight(rank) / all)
                .sum()
        };
        let sample = site.sample(100.0);
        assert!(sample.keys().abs_diff(10_000) <= 7, "{}", sample.keys());
        for keys in [1_000, 9_000, 9_990] {
            let (ours, theirs) = (beyond(&sample, keys), beyond(&site, keys * 100));
            assert!((ours / theirs - 1.0).abs() < 0.001, "{keys}: {ours}, {theirs}");
        }
        assert!(sample.bands()[0].share_of_key() <= 1.001 * site.bands()[0].share);
        assert_eq!(
            Popularity::zipf(700, 1.0, 1).unwrap().sample(1.0 / 3.0).keys(),
            2_100
        );
    }
}

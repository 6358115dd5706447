//! Derives independent random streams from a run's single seed. The generator is fixed to xoshiro256++
//! instead of `rand`'s default, so that a seed gives the same keys in later releases.

use rand::SeedableRng;
pub(crate) use rand::rngs::Xoshiro256PlusPlus as Random;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Derives an independent random stream from `seed`, `name` and `index`. Drawing from one stream does not
/// affect another.
#[must_use]
pub(crate) fn stream(seed: u64, name: &str, index: u64) -> Random {
    Random::seed_from_u64(mix(xxh3_64_with_seed(name.as_bytes(), seed) ^ mix(index)))
}

/// Scrambles a 64-bit value with the splitmix64 finaliser, which is a bijection.
#[must_use]
pub(crate) fn mix(mut x: u64) -> u64 {
    x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::stream;

    #[test]
    fn a_stream_is_the_same_every_time_and_unlike_its_neighbours() {
        let draw = |seed, name, index| stream(seed, name, index).random::<u64>();
        assert_eq!(draw(42, "keys", 0), draw(42, "keys", 0));
        // The value is pinned, because a seed must reproduce the same run in later releases.
        assert_eq!(draw(42, "keys", 0), 7_535_859_714_296_545_330);
        for other in [draw(43, "keys", 0), draw(42, "sizes", 0), draw(42, "keys", 1)] {
            assert_ne!(draw(42, "keys", 0), other);
        }
    }
}

//! Ch3, mcrouter's default hash: furc ("fast universal reducible consistent" hashing) over MurmurHash64A.
//! Also WeightedCh3, in which a server rejects a share of its keys.
//!
//! Buckets are list positions. Adding or removing servers at the end moves the minimum number of keys.
//! Removing a server from the middle shifts all later servers.

use super::murmur64a::{murmur64a, rehash};
use super::spooky::spooky32;
use crate::server::Server;

/// The Murmur seed mcrouter found by search for the best diffusion under rehashing.
const SEED: u32 = 4_193_360_111;
/// The distance in the pseudo-random bit stream between the bits that form one candidate bucket number.
const STRIDE: u32 = 23;
/// The number of candidate buckets to try before falling back to bucket 0.
const TRIES: usize = 32;

/// An endless string of pseudo-random bits made of a key: MurmurHash64A, then its rehashes, 64 bits each.
struct Bits {
    words: [u64; WORDS],
    ready: usize,
}

/// The number of hash words to cache, enough for two attempts. One attempt in the largest pool reads up to
/// bit 23 * 24, or nine words.
const WORDS: usize = 18;

impl Bits {
    fn of(key: &[u8]) -> Self {
        let mut words = [0; WORDS];
        words[0] = murmur64a(key, SEED);
        Self { words, ready: 1 }
    }

    fn bit(&mut self, index: u32) -> bool {
        let word = (index / 64) as usize;
        let bit = index % 64;
        (self.word(word) >> bit) & 1 == 1
    }

    fn word(&mut self, wanted: usize) -> u64 {
        let keep = wanted.min(WORDS - 1);
        while self.ready <= keep {
            self.words[self.ready] = rehash(self.words[self.ready - 1], SEED);
            self.ready += 1;
        }
        // Only one key in millions needs more hash words than are stored, so those are computed each time.
        (keep..wanted).fold(self.words[keep], |word, _| rehash(word, SEED))
    }
}

/// The maximum number of buckets that [`bucket`] supports.
pub const BUCKETS_MAX: u32 = 1 << STRIDE;

/// The bucket, below `servers` (at most [`BUCKETS_MAX`]), that owns `key` by mcrouter's Ch3.
pub fn bucket(key: &[u8], servers: u32) -> u32 {
    if servers <= 1 {
        return 0;
    }
    let mut bits = Bits::of(key);
    let mut depth = u32::BITS - (servers - 1).leading_zeros();
    let mut at = depth;
    for _ in 0..TRIES {
        while !bits.bit(at) {
            depth -= 1;
            if depth == 0 {
                return 0;
            }
            at = depth;
        }
        at += STRIDE;
        let mut drawn = 1;
        for _ in 1..depth {
            drawn = (drawn << 1) | u32::from(bits.bit(at));
            at += STRIDE;
        }
        if drawn < servers {
            return drawn;
        }
    }
    0
}

/// Ch3 in which a server accepts a key with a probability equal to its weight.
#[derive(Debug, Clone)]
pub(super) struct WeightedCh3 {
    /// `weight * (2^32 - 1)` for each server. The server accepts a key whose 32-bit hash is below this
    /// threshold.
    thresholds: Box<[u32]>,
}

/// The size of the stack buffer for a key plus up to two digits of salt.
const SALTED_MAX: usize = 512;

impl WeightedCh3 {
    /// Every server's weight must be from 0 to 1.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a weight is from 0 to 1"
    )]
    pub(super) fn new(servers: &[Server]) -> Self {
        let threshold = |server: &Server| (server.weight.get() * f64::from(u32::MAX)) as u32;
        Self {
            thresholds: servers.iter().map(threshold).collect(),
        }
    }

    pub(super) fn owner(&self, key: &[u8]) -> usize {
        const SPOOKY_SEED: u32 = 0xface_2014;
        let mut buffer = [0; SALTED_MAX];
        let mut long;
        let mut salted = key;
        let mut owner = 0;
        for salt in 0..TRIES {
            owner = self.bucket(salted);
            if spooky32(salted, SPOOKY_SEED) < self.thresholds[owner] {
                break;
            }
            // The decimal digits of the salt that is appended to the key, least significant first.
            let digits = [b'0' + low_digit(salt), b'0' + low_digit(salt / 10)];
            let digits = &digits[..if salt < 10 { 1 } else { 2 }];
            salted = if let Some(room) = buffer.get_mut(..key.len() + digits.len()) {
                room[..key.len()].copy_from_slice(key);
                room[key.len()..].copy_from_slice(digits);
                room
            } else {
                long = [key, digits].concat();
                &long
            };
        }
        owner
    }

    #[expect(clippy::cast_possible_truncation, reason = "a pool has at most 2^23 servers")]
    fn bucket(&self, key: &[u8]) -> usize {
        bucket(key, self.thresholds.len() as u32) as usize
    }
}

#[expect(clippy::cast_possible_truncation, reason = "a digit")]
fn low_digit(number: usize) -> u8 {
    (number % 10) as u8
}

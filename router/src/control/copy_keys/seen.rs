//! Remembers the keys that a pass over a key list has handled, in a fixed amount of memory.

/// The filter has this many bits for each item of the server, within the limits `BITS`. Above 4 million keys, it takes
/// more and more new keys for handled ones.
const BITS_PER_ITEM: u64 = 16;
const BITS: (u64, u64) = (1 << 16, 1 << 26);

/// A Bloom filter. A key that it wrongly takes for handled is not copied, which costs a miss.
pub(super) struct Seen(Vec<u64>);

impl Seen {
    pub(super) fn for_items(items: u64) -> Self {
        let bits = items.saturating_mul(BITS_PER_ITEM).clamp(BITS.0, BITS.1);
        Self(vec![0; usize::try_from(bits / 64).unwrap_or(1)])
    }

    /// Adds the key, and returns whether it is new. Its bits are in one word, so that it costs one access to memory.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        let hash = cluster::spooky64(key);
        let bits = (0..4).fold(0, |bits, part| bits | 1 << (hash >> (6 * part) & 63));
        let word = usize::try_from(hash >> 32).unwrap_or(0) % self.0.len();
        let before = self.0[word];
        self.0[word] |= bits;
        before & bits != bits
    }
}

#[cfg(test)]
mod tests {
    use super::Seen;

    #[test]
    fn no_key_is_new_twice_and_few_are_taken_for_others() {
        let mut seen = Seen::for_items(100_000);
        let mut pass = || {
            (0..100_000)
                .filter(|key| seen.insert(format!("key:{key}").as_bytes()))
                .count()
        };
        assert!(pass() > 99_500);
        assert_eq!(pass(), 0);
    }
}

//! Remembers the keys that a pass over a key list has handled, in a fixed amount of memory.

/// The filter has this many bits for each item of the server, within the limits `BITS`. So it holds up to 4 million
/// keys.
const BITS_PER_ITEM: u64 = 16;
const BITS: (u64, u64) = (1 << 16, 1 << 26);

/// A Bloom filter. A key that it wrongly takes for handled is not copied, which costs a miss.
pub(super) struct Seen {
    words: Vec<u64>,
    keys: u64,
}

impl Seen {
    pub(super) fn for_items(items: u64) -> Self {
        let bits = items.saturating_mul(BITS_PER_ITEM).clamp(BITS.0, BITS.1);
        Self {
            words: vec![0; usize::try_from(bits / 64).unwrap_or(1)],
            keys: 0,
        }
    }

    /// Whether it has so many keys that it would take more than one new key in a hundred for handled.
    pub(super) const fn is_overfull(&self) -> bool {
        self.keys * BITS_PER_ITEM > self.words.len() as u64 * 64 * 5 / 4
    }

    /// Adds the key, and returns whether it is new. Its bits are in one word, so that it costs one access to memory.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        let hash = placement::spooky64(key);
        let bits = (0..4).fold(0, |bits, part| bits | 1 << (hash >> (6 * part) & 63));
        let word = usize::try_from(hash >> 32).unwrap_or(0) % self.words.len();
        let is_new = self.words[word] & bits != bits;
        self.words[word] |= bits;
        self.keys += u64::from(is_new);
        is_new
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
        assert!(!seen.is_overfull());
        for key in 0..30_000 {
            seen.insert(format!("more:{key}").as_bytes());
        }
        assert!(seen.is_overfull());
    }
}

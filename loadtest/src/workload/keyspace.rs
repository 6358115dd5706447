//! Maps each key number of a run to its key string and value length. Both stay fixed for the whole run.

use std::io::Write;

use super::seed::stream;
use super::sizes::Distribution;
use super::sizes::draw_len;

/// Maximum length of a generated value. It stays below memcached's default item limit of 1 MiB, which
/// includes the item header.
pub(crate) const VALUE_LEN_MAX: u32 = 1_000_000;
pub(crate) const KEY_LEN_MAX: u32 = 250;
/// The length of a key in a recording.
const UNREAD_KEY_LEN: usize = 16;

/// The key strings and value lengths of the keys numbered `0..len`.
#[derive(Debug, Clone)]
pub(crate) struct KeySpace {
    /// The prefix of every key.
    prefix: Vec<u8>,
    texts: Texts,
    value_lens: Vec<u32>,
}

#[derive(Debug, Clone)]
enum Texts {
    /// Generated keys: `k` followed by the key's number, zero-padded to the key's length.
    Numbered { lens: Vec<u8> },
    /// Keys from a trace, concatenated in `bytes`. Key `i` ends at `ends[i]`.
    Listed { bytes: Vec<u8>, ends: Vec<u32> },
}

impl KeySpace {
    /// Generates `keys` keys, with key and value lengths drawn from the distributions. A key is longer than
    /// drawn if its number does not fit.
    #[must_use]
    pub(crate) fn numbered(keys: u32, key_size: &Distribution, value_size: &Distribution, seed: u64) -> Self {
        let mut random = stream(seed, "key sizes", 0);
        let lens = (0..keys)
            .map(|_| u8::try_from(draw_len(key_size, &mut random, 1, KEY_LEN_MAX)).expect("at most 250"))
            .collect();
        let mut random = stream(seed, "value sizes", 0);
        let value_lens = (0..keys)
            .map(|_| draw_len(value_size, &mut random, 0, VALUE_LEN_MAX))
            .collect();
        Self {
            prefix: Vec::new(),
            texts: Texts::Numbered { lens },
            value_lens,
        }
    }

    /// Creates a key space from existing key strings and value lengths, such as a trace's.
    #[must_use]
    pub(super) fn listed(bytes: Vec<u8>, ends: Vec<u32>, value_lens: Vec<u32>) -> Self {
        Self {
            prefix: Vec::new(),
            texts: Texts::Listed { bytes, ends },
            value_lens,
        }
    }

    /// Adds `count` keys that no request of a trace names.
    pub(crate) fn add_unread(&mut self, count: u32, value_len: u32) {
        let Texts::Listed { bytes, ends } = &mut self.texts else {
            return;
        };
        for number in 0..count {
            write_key(bytes, b"~unread", number.into(), UNREAD_KEY_LEN);
            let Ok(end) = u32::try_from(bytes.len()) else {
                return;
            };
            ends.push(end);
            self.value_lens.push(value_len);
        }
    }

    /// Gives each generated key the value length that `resize` returns for the lengths of its key and its value.
    pub(crate) fn resize_values(&mut self, resize: impl Fn(u32, u32) -> u32) {
        if let Texts::Numbered { lens } = &self.texts {
            for (value_len, key_len) in self.value_lens.iter_mut().zip(lens) {
                *value_len = resize(u32::from(*key_len), *value_len).min(VALUE_LEN_MAX);
            }
        }
    }

    /// Adds to the prefix of all keys. Returns `None` if a key would exceed 250 bytes.
    #[must_use]
    pub(crate) fn behind(mut self, prefix: &str) -> Option<Self> {
        if let Texts::Listed { ends, .. } = &self.texts {
            let starts = std::iter::once(&0).chain(ends);
            let longest = starts.zip(ends).map(|(start, end)| end - start).max();
            if longest.unwrap_or(0) as usize + self.prefix.len() + prefix.len() > KEY_LEN_MAX as usize {
                return None;
            }
        }
        self.prefix.extend_from_slice(prefix.as_bytes());
        Some(self)
    }

    pub(crate) fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    #[must_use]
    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.value_lens.len()).expect("keys are counted in 32 bits")
    }

    #[must_use]
    pub(crate) fn value_len(&self, key: u32) -> u32 {
        self.value_lens[key as usize]
    }

    /// Returns the key string for a key number. It is built in `scratch` if it is not stored as is.
    #[must_use]
    pub(crate) fn text<'a>(&'a self, key: u32, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        match &self.texts {
            Texts::Listed { bytes, ends } => {
                let start = if key == 0 {
                    0
                } else {
                    ends[key as usize - 1] as usize
                };
                let text = &bytes[start..ends[key as usize] as usize];
                if self.prefix.is_empty() {
                    return text;
                }
                scratch.clear();
                scratch.extend_from_slice(&self.prefix);
                scratch.extend_from_slice(text);
                scratch
            }
            Texts::Numbered { lens } => {
                scratch.clear();
                scratch.extend_from_slice(&self.prefix);
                let len = usize::from(lens[key as usize]).saturating_sub(self.prefix.len());
                write_key(scratch, b"k", u64::from(key), len);
                scratch
            }
        }
    }

    /// Returns the total size of all keys and their values, in bytes.
    #[must_use]
    pub(crate) fn footprint_bytes(&self) -> u64 {
        let mut scratch = Vec::new();
        (0..self.len())
            .map(|key| self.text(key, &mut scratch).len() as u64 + u64::from(self.value_len(key)))
            .sum()
    }
}

/// Appends a key made of `prefix` and `number`, zero-padded to `len` bytes. The key is longer if the number
/// does not fit.
pub(crate) fn write_key(out: &mut Vec<u8>, prefix: &[u8], number: u64, len: usize) {
    let mut digits = itoa::Buffer::new();
    let digits = digits.format(number).as_bytes();
    out.extend_from_slice(prefix);
    let zeros = len.saturating_sub(prefix.len() + digits.len());
    out.resize(out.len() + zeros, b'0');
    out.write_all(digits).expect("a Vec takes everything");
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::KeySpace;
    use crate::workload::sizes::Distribution;

    #[test]
    fn keys_are_distinct_and_as_long_as_asked() {
        let gev = Distribution::Gev {
            loc: 30.7984,
            scale: 8.20449,
            shape: 0.078_688,
        };
        let keys = KeySpace::numbered(5_000, &gev, &Distribution::Fixed(200.0), 1);
        let mut scratch = Vec::new();
        let mut seen = HashSet::new();
        for key in 0..keys.len() {
            let text = keys.text(key, &mut scratch).to_vec();
            assert!((2..=250).contains(&text.len()));
            assert!(seen.insert(text));
        }
        let short = KeySpace::numbered(1_001, &Distribution::Fixed(1.0), &Distribution::Fixed(0.0), 1);
        assert_eq!(short.text(1_000, &mut scratch), b"k1000");
        let padded = KeySpace::numbered(1_001, &Distribution::Fixed(8.0), &Distribution::Fixed(0.0), 1);
        assert_eq!(padded.text(42, &mut scratch), b"k0000042");
        assert_eq!(padded.footprint_bytes(), 8_008);
    }

    #[test]
    fn a_prefix_stands_before_every_key_and_leaves_no_key_too_long() {
        let mut scratch = Vec::new();
        let numbered = KeySpace::numbered(10, &Distribution::Fixed(12.0), &Distribution::Fixed(0.0), 1);
        let numbered = numbered.behind("own:").unwrap();
        assert_eq!(numbered.text(7, &mut scratch), b"own:k0000007");
        let listed = |len: u32| KeySpace::listed(vec![b'a'; len as usize + 1], vec![1, len + 1], vec![0, 0]);
        let short = listed(246).behind("own:").unwrap();
        assert_eq!(short.text(0, &mut scratch), b"own:a");
        assert_eq!(short.text(1, &mut scratch).len(), 250);
        assert!(listed(247).behind("own:").is_none());
    }
}

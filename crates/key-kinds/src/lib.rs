//! Names the kind of a key by its beginning, such as `user:` for `user:17`.
//!
//! Frameworks put the same parts before all keys, and these tell no kinds apart. [`Kinds`] learns them from a sample
//! of keys. A name ends with the first part after them, and never includes a part that is an identifier. A kind
//! gets its name only after many different keys have had it, so that no name shows one person's key.
//!
//! ```
//! let mut kinds = key_kinds::Kinds::new(b':');
//! for number in 0..100 {
//!     kinds.note(format!("shop:1:user:{number}").as_bytes());
//!     kinds.note(format!("shop:1:page:{number}").as_bytes());
//! }
//! assert_eq!(kinds.name(b"shop:1:user:7"), b"shop:1:user:");
//! ```

mod census;
mod parts;

mod stems;

use std::collections::VecDeque;

use census::Census;

/// How many keys are kept to learn from.
const KEYS_MAX: usize = 256;
/// [`Kinds::of_keys`] finds the shared parts in about this many of its keys.
const STEM_KEYS: usize = 512;
/// The number of keys after which the first names are learned. It doubles up to [`LEARN_EVERY`].
const LEARN_FIRST: u32 = 32;
const LEARN_EVERY: u32 = 4096;

/// Learns the names of kinds of keys, in fixed memory.
#[derive(Debug, Clone)]
pub struct Kinds {
    delimiter: u8,
    /// The beginnings that so many keys share that names go on after them.
    stems: Vec<Box<[u8]>>,
    /// The keys that were noted last. A popular key can be among them several times.
    keys: VecDeque<Vec<u8>>,
    census: Census,
    unlearned: u32,
    learn_after: u32,
}

impl Kinds {
    /// `delimiter` is the byte that usually ends a part of a key.
    #[must_use]
    pub const fn new(delimiter: u8) -> Self {
        Self {
            delimiter,
            stems: Vec::new(),
            keys: VecDeque::new(),
            census: Census::new(),
            unlearned: 0,
            learn_after: LEARN_FIRST,
        }
    }

    /// Adds a sampled key, and learns from time to time. Returns whether names have changed.
    pub fn note(&mut self, key: &[u8]) -> bool {
        let is_full = self.keys.len() == KEYS_MAX;
        let mut kept = self.keys.pop_front_if(|_| is_full).unwrap_or_default();
        key.clone_into(&mut kept);
        self.keys.push_back(kept);
        self.census.count(self.beginnings(key)[0], key);
        self.unlearned += 1;
        if self.unlearned < self.learn_after {
            return false;
        }
        self.learn_after = (2 * self.learn_after).min(LEARN_EVERY);
        self.learn()
    }

    /// Learns from the keys so far, if enough are new. Returns whether names have changed.
    pub fn learn(&mut self) -> bool {
        if self.unlearned < LEARN_FIRST {
            return false;
        }
        self.unlearned = 0;
        let stems = stems::find(self.keys.iter().map(Vec::as_slice), self.delimiter, &self.stems);
        let has_changed = std::mem::replace(&mut self.stems, stems) != self.stems;
        if has_changed {
            for key in &self.keys {
                self.census.count(self.beginnings(key)[0], key);
            }
        }
        has_changed
    }

    /// The names for exactly these keys.
    pub fn of_keys<'k>(keys: impl Iterator<Item = &'k [u8]>, delimiter: u8) -> Self {
        let keys = Vec::from_iter(keys);
        let some = keys
            .iter()
            .copied()
            .step_by(keys.len().div_ceil(STEM_KEYS).max(1));
        let mut kinds = Self {
            stems: stems::find(some, delimiter, &[]),
            ..Self::new(delimiter)
        };
        for key in keys {
            kinds.census.count(kinds.beginnings(key)[0], key);
        }
        kinds
    }

    /// The beginning of `key` that names its kind. It is empty if the key begins with an identifier, has one part, or
    /// is of a kind with few keys.
    #[must_use]
    pub fn name<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        let mut names = self.beginnings(key).into_iter();
        names.find(|name| self.census.is_common(name)).unwrap_or_default()
    }

    /// The names that `key` can have: up to its kind, and up to the end of the parts that many kinds share.
    fn beginnings<'k>(&self, key: &'k [u8]) -> [&'k [u8]; 2] {
        let stems = self.stems.iter().filter(|stem| key.starts_with(stem));
        let from = stems.map(|stem| stem.len()).max().unwrap_or(0);
        let end = parts::name_end(key, from, self.delimiter).unwrap_or(from);
        [&key[..end], &key[..from]]
    }

    /// Whether the keys that once had the name `name` now have longer or shorter ones.
    #[must_use]
    pub fn is_outdated(&self, name: &[u8]) -> bool {
        let is_stem = self.stems.iter().any(|stem| stem.starts_with(name));
        is_stem || self.beginnings(&[name, b"0"].concat())[0] != name
    }
}

#[cfg(test)]
mod tests;

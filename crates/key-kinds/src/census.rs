//! Counts how many different keys have had each name, in fixed memory.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// A name is common once this many different keys have had it.
const KEYS_MIN: usize = 16;
/// The most names that are counted. Beyond that, the half with the fewest keys is forgotten.
const NAMES_MAX: usize = 512;

/// For each name, the hashes of its first keys.
#[derive(Debug, Clone)]
pub(crate) struct Census(BTreeMap<Box<[u8]>, Vec<u64>>);

impl Census {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(crate) fn count(&mut self, name: &[u8], key: &[u8]) {
        if name.is_empty() || self.is_common(name) {
            return;
        }
        if self.0.len() == NAMES_MAX {
            let mut names = Vec::from_iter(std::mem::take(&mut self.0));
            names.sort_by_key(|(_, keys)| keys.len());
            self.0.extend(names.drain(NAMES_MAX / 2..));
        }
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
        let keys = self.0.entry(name.into()).or_default();
        if !keys.contains(&hash) {
            keys.push(hash);
        }
    }

    pub(crate) fn is_common(&self, name: &[u8]) -> bool {
        self.0.get(name).is_some_and(|keys| keys.len() >= KEYS_MIN)
    }
}

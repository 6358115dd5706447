//! Remembers the keys whose writes have missed a server that holds copies, so that they can be copied to it later.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::keys::backlog::EVERYTHING;

/// How many keys are remembered for one server. A server that has missed more is refilled as a whole.
const KEYS_MAX: usize = 100_000;

/// The keys that a replica lacks because it missed their writes. `Unknown` means that it needs a full refill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gaps {
    Keys(BTreeSet<Arc<[u8]>>),
    Unknown,
}

impl Default for Gaps {
    fn default() -> Self {
        Self::Keys(BTreeSet::new())
    }
}

impl Gaps {
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Keys(keys) if keys.is_empty())
    }

    pub(crate) fn add(&mut self, key: &[u8]) {
        match self {
            Self::Keys(keys) if keys.contains(key) => {}
            Self::Keys(keys) if key != EVERYTHING && keys.len() < KEYS_MAX => drop(keys.insert(key.into())),
            _ => *self = Self::Unknown,
        }
    }

    pub fn extend(&mut self, other: Self) {
        match other {
            Self::Keys(keys) => keys.iter().for_each(|key| self.add(key)),
            Self::Unknown => *self = Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{EVERYTHING, Gaps, KEYS_MAX};

    #[test]
    fn keys_are_remembered_up_to_a_limit_or_a_flush() {
        let mut gaps = Gaps::default();
        (0..2 * KEYS_MAX).for_each(|number| gaps.add(format!("k{}", number / 2).as_bytes()));
        assert!(matches!(&gaps, Gaps::Keys(keys) if keys.len() == KEYS_MAX));
        gaps.add(b"one more");
        assert_eq!(gaps, Gaps::Unknown);
        let mut flushed = Gaps::default();
        flushed.add(EVERYTHING);
        assert_eq!(flushed, Gaps::Unknown);
    }
}

//! The keys that a memcached has deleted ahead of a pending delete by pattern, so that they can have new values. This
//! module does no I/O.

use std::time::Instant;

use ahash::AHashSet;
use xxhash_rust::xxh3::Xxh3;

use crate::keys::scope::Pattern;
use crate::notices::statement::Text;
use crate::pending::ack::Ack;

/// A router remembers between one and two times this many cleared keys of a server. It asks the server about others.
const REMEMBERED: usize = 3500;
/// The most keys that requests wait for at one server. Further ones stay misses.
const WAITING_MAX: usize = 2000;

/// One pending delete by pattern on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PatternDelete {
    /// The router process that has recorded it. It is empty for this one.
    pub process: String,
    pub id: u64,
    pub patterns: Vec<Pattern>,
}

impl PatternDelete {
    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(key))
    }
}

/// Stands for one key under one delete by pattern.
pub(crate) fn digest(process: &str, id: u64, key: &[u8]) -> u128 {
    let mut hasher = Xxh3::with_seed(id);
    for part in [process.as_bytes(), b"\0", key] {
        hasher.update(part);
    }
    hasher.digest128()
}

#[derive(Debug, Default)]
pub(crate) struct Cleared {
    newer: AHashSet<u128>,
    older: AHashSet<u128>,
    /// The keys that requests wait for.
    pub waiting: Vec<(Text, Ack)>,
    /// The id of this router's last delete under which the server allows clearing.
    pub opened_upto: u64,
    /// No request waits before this time, because the server has failed.
    pub rests_until: Option<Instant>,
}

impl Cleared {
    pub(crate) fn has(&self, process: &str, id: u64, key: &[u8]) -> bool {
        !self.newer.is_empty() && {
            let digest = digest(process, id, key);
            self.newer.contains(&digest) || self.older.contains(&digest)
        }
    }

    pub(crate) fn add(&mut self, delete: &PatternDelete, key: &[u8]) {
        if self.newer.len() >= REMEMBERED {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(digest(&delete.process, delete.id, key));
    }

    /// Frees the memory, once no delete by pattern is pending.
    pub(crate) fn forget(&mut self) {
        if !self.newer.is_empty() {
            (self.newer, self.older) = Default::default();
        }
    }

    pub(crate) fn is_resting(&self, now: Instant) -> bool {
        self.rests_until.is_some_and(|until| now < until)
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::{Cleared, PatternDelete, REMEMBERED};

    fn delete(process: &str, id: u64) -> PatternDelete {
        PatternDelete {
            process: process.to_owned(),
            id,
            patterns: Vec::new(),
        }
    }

    #[test]
    fn a_key_is_cleared_for_one_delete_only() {
        let mut cleared = Cleared::default();
        cleared.add(&delete("a", 1), b"key");
        assert!(cleared.has("a", 1, b"key"));
        for (process, id, key) in [
            ("b", 1, "key"),
            ("a", 2, "key"),
            ("a", 1, "other"),
            ("ak", 1, "ey"),
        ] {
            assert!(!cleared.has(process, id, key.as_bytes()), "{process} {id} {key}");
        }
    }

    #[test]
    fn only_the_latest_keys_are_remembered() {
        let mut cleared = Cleared::default();
        let count = 5 * REMEMBERED;
        (0..count).for_each(|key| cleared.add(&delete("", 1), &key.to_le_bytes()));
        let known = Vec::from_iter((0..count).filter(|key| cleared.has("", 1, &key.to_le_bytes())));
        assert_eq!(known, Vec::from_iter(3 * REMEMBERED..count));
    }
}

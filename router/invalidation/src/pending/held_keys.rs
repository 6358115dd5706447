//! The keys that this router's writes [hold](crate::holds) at one server. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::notices::outgoing::KEYS_MAX;
use crate::notices::statement::{LateWrites, Text};

#[derive(Debug)]
struct HeldKey {
    key: Text,
    /// The first version of this router's announcement that stops reads of the key.
    announced_in: Option<u64>,
}

/// The holds by their ids, so the oldest comes first.
#[derive(Debug, Default)]
pub(crate) struct HeldKeys(BTreeMap<u64, HeldKey>);

impl HeldKeys {
    /// `covered_since` is the version since which the announcement blocks the whole server, if it does.
    pub(crate) fn add(&mut self, id: u64, key: Text, covered_since: Option<u64>) {
        let announced_in = covered_since;
        self.0.insert(id, HeldKey { key, announced_in });
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.0.remove(&id);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn announced_in(&self, id: u64) -> Option<u64> {
        self.0.get(&id)?.announced_in
    }

    /// Whether some hold is first announced in `version`.
    pub(crate) fn awaits(&self, version: u64) -> bool {
        self.0.values().any(|held| held.announced_in == Some(version))
    }

    /// Notes that the announcement blocks the whole server since this version, which stands for all holds.
    pub(crate) fn cover(&mut self, since: u64) {
        for held in self.0.values_mut() {
            held.announced_in.get_or_insert(since);
        }
    }

    /// The entry of the holds in `version` of the announcement, with its id. New holds that do not fit wait for a later
    /// version, so that their writes fail and the server is never blocked as a whole for them.
    pub(crate) fn list(&mut self, version: u64, room_bytes: usize) -> Option<(u64, LateWrites)> {
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        let mut last_id = None;
        for (id, held) in &mut self.0 {
            bytes += Text::written_bytes(&held.key.0);
            if held.announced_in.is_some() || keys.len() < KEYS_MAX && bytes <= room_bytes {
                held.announced_in.get_or_insert(version);
                keys.insert(held.key.clone());
                last_id = Some(*id);
            }
        }
        let entry = LateWrites {
            connection: None,
            keys,
            is_hold: true,
        };
        Some((last_id?, entry))
    }
}

#[cfg(test)]
mod tests {
    use super::{HeldKeys, KEYS_MAX, Text};

    #[test]
    fn holds_that_do_not_fit_wait_and_announced_ones_stay_listed() {
        let mut holds = HeldKeys::default();
        let last = KEYS_MAX as u64;
        for id in 0..=last {
            holds.add(id, Text(id.to_string().as_bytes().into()), None);
        }
        let listed = |holds: &mut HeldKeys, version, room| holds.list(version, room).unwrap().1.keys.len();
        assert_eq!(listed(&mut holds, 1, usize::MAX), KEYS_MAX);
        assert_eq!([0, last].map(|id| holds.announced_in(id)), [Some(1), None]);
        assert_eq!(listed(&mut holds, 2, 0), KEYS_MAX);
        holds.remove(0);
        assert_eq!(listed(&mut holds, 3, usize::MAX), KEYS_MAX);
        assert_eq!([1, last].map(|id| holds.announced_in(id)), [Some(1), Some(3)]);
    }
}

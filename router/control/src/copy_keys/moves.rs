//! Decides which servers need an item of one server. This module does no I/O.

use std::sync::Arc;

use placement::selection::Selection;
use servers::server::Address;

use proxy::route::pool::hash::ring::KeyRing;

/// Which items must be copied to a server from the other servers of its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Nothing,
    /// The server needs only the items of keys that it did not own before the change of servers.
    NewKeys,
    AllKeys,
}

/// The ways of one server's items. Servers are known by their indexes in the rings.
pub(super) struct Moves {
    before: Arc<KeyRing>,
    after: Arc<KeyRing>,
    source: Address,
    /// For each server of `before`, whether it is the source.
    is_source: Vec<bool>,
    /// For each server of `after`, what it needs from the source, and if anything, its indexes in `before`.
    targets: Vec<(Need, Vec<usize>)>,
}

impl Moves {
    /// `needs` has an entry for each server of `after`.
    pub(super) fn new(
        before: Arc<KeyRing>,
        after: Arc<KeyRing>,
        source: &Address,
        needs: impl Iterator<Item = Need>,
    ) -> Self {
        // With one copy, a key gets a new server only if its old one loses it.
        let gives_new_keys =
            before.has_copies() || after.has_copies() || !before.leaves_keys_to(source, &after);
        let target = |(address, need): (&Address, Need)| {
            let gains = || gives_new_keys && !after.leaves_keys_to(address, &before);
            match address != source && (need != Need::NewKeys || gains()) {
                true => (need, before.places_of(address)),
                false => (Need::Nothing, Vec::new()),
            }
        };
        Self {
            targets: after.addresses().zip(needs).map(target).collect(),
            is_source: before.addresses().map(|address| address == source).collect(),
            source: source.clone(),
            before,
            after,
        }
    }

    /// How many servers may need something.
    pub(super) fn targets(&self) -> usize {
        self.targets
            .iter()
            .filter(|(need, _)| *need != Need::Nothing)
            .count()
    }

    /// The servers to which the item of `key` must be copied.
    pub(super) fn targets_of(&self, key: &[u8]) -> Vec<usize> {
        let had = self.before.owners(key, key);
        if !had.iter().any(|old| self.is_source[*old]) {
            return Vec::new();
        }
        // Placing a key takes one hash for each server, and a replacement keeps all places.
        let mut owners = match self.before.places_alike(&self.after) {
            true => had.clone(),
            false => self.after.owners(key, key),
        };
        owners.retain(|owner| match &self.targets[*owner] {
            (Need::Nothing, _) => false,
            (Need::NewKeys, places) => !places.iter().any(|old| had.contains(old)),
            (Need::AllKeys, _) => true,
        });
        owners.into_vec()
    }

    /// A set with all keys that have targets.
    pub(super) fn keys(&self) -> Selection {
        if !self.before.is_describable() || !self.after.is_describable() {
            return Selection::All(Vec::new());
        }
        let targets = self.targets.iter().enumerate();
        let by = targets.filter_map(|(place, (need, places))| match need {
            Need::Nothing => None,
            Need::NewKeys => Some((place, places.first().copied())),
            Need::AllKeys => Some((place, None)),
        });
        let gained = Selection::Gained {
            before: self.before.described(),
            after: self.after.described(),
            by: by.collect(),
        };
        Selection::All(vec![gained, self.before.keys_of(&self.source)])
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::{Address, KeyRing, Moves, Need};
    use proxy::route::tree::Config;

    fn ring((names, replicas): (&str, usize)) -> Arc<KeyRing> {
        let servers = Vec::from_iter(names.chars().map(|name| format!("{name}:1")));
        let pool = json!({"servers": servers, "hash": "rendezvous", "copies": replicas});
        let config = Config::for_tests(json!({"pools": {"p": pool}, "route": "PoolRoute|p"})).unwrap();
        Arc::clone(config.pools[0].ring().unwrap())
    }

    #[test]
    fn a_node_selects_the_keys_that_move_and_only_possible_targets_count() {
        let source = Address::written("a:1");
        for (before, after, targets) in [
            (("abc", 1), ("abcd", 1), 1),
            (("abcd", 1), ("abc", 1), 0),
            (("abcd", 1), ("bcd", 1), 3),
            (("abc", 1), ("abc", 2), 2),
            (("abcd", 2), ("abce", 2), 3),
        ] {
            let (old, new) = (ring(before), ring(after));
            let moves = Moves::new(
                Arc::clone(&old),
                Arc::clone(&new),
                &source,
                std::iter::repeat(Need::NewKeys),
            );
            assert_eq!(moves.targets(), targets, "{before:?} to {after:?}");
            let selector = moves.keys().selector().unwrap();
            for key in (0..2000).map(|key| format!("key:{key}").into_bytes()) {
                let gains = |address: &&Address| new.is_owner(address, &key) && !old.is_owner(address, &key);
                let expected =
                    new.addresses().filter(gains).count() * usize::from(old.is_owner(&source, &key));
                assert_eq!(
                    (moves.targets_of(&key).len(), selector.has(&key)),
                    (expected, expected > 0)
                );
            }
        }
    }
}

//! Knows which keys the servers of pools with replicas still lack. This module does no I/O and reads no clock.
//!
//! A server has *gaps* when it has missed writes. It also lacks keys after its replicas were deleted because of
//! `has_old_copies` in the state directory.

use std::collections::{BTreeMap, BTreeSet};

use invalidation::Gaps;

/// The name of a pool, and the address of one of its servers.
type Replica = (String, String);

#[derive(Debug, Default)]
pub(super) struct Refills {
    gaps: BTreeMap<Replica, Gaps>,
    has_old_copies: bool,
    /// The servers whose old replicas are being deleted.
    after_cleaning: BTreeSet<String>,
}

impl Refills {
    pub(super) fn new(has_old_copies: bool) -> Self {
        Self {
            has_old_copies,
            ..Self::default()
        }
    }

    pub(super) fn gaps(&self, pool: &str, address: &str) -> Option<&Gaps> {
        self.gaps.get(&(pool.to_owned(), address.to_owned()))
    }

    /// Forgets the gaps of a server, because they are filled or the pool's record asks for a whole refill.
    pub(super) fn on_filled(&mut self, pool: &str, address: &str) {
        self.gaps.remove(&(pool.to_owned(), address.to_owned()));
    }

    /// Adds the new gaps of all `replicas`, and forgets other servers. Returns for each one with gaps whether their keys
    /// are known.
    pub(super) fn update(&mut self, replicas: Vec<(Replica, Gaps)>) -> BTreeMap<Replica, bool> {
        let mut earlier = std::mem::take(&mut self.gaps);
        for (replica, new) in replicas {
            let mut known = earlier.remove(&replica).unwrap_or_default();
            known.extend(new);
            self.gaps.extend((!known.is_empty()).then_some((replica, known)));
        }
        let gaps = self.gaps.iter();
        gaps.map(|(replica, gaps)| (replica.clone(), *gaps != Gaps::Unknown))
            .collect()
    }

    pub(super) const fn has_old_copies(&self) -> bool {
        self.has_old_copies
    }

    /// Notes that the old replicas on these servers now have a pending clean-up.
    pub(super) fn on_cleaning(&mut self, addresses: impl IntoIterator<Item = String>) {
        self.after_cleaning.extend(addresses);
        self.has_old_copies = false;
    }

    /// Notes that a server has no pending clean-up any more. If its old replicas were deleted, it lacks keys in all `pools`.
    pub(super) fn on_cleaned<'p>(&mut self, address: &str, pools: impl Iterator<Item = &'p String>) {
        if self.after_cleaning.remove(address) {
            (self.gaps).extend(pools.map(|pool| ((pool.clone(), address.to_owned()), Gaps::Unknown)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(address: &str) -> Replica {
        ("p".to_owned(), address.to_owned())
    }

    #[test]
    fn gaps_last_until_they_are_filled_or_their_server_has_left() {
        for (is_filled, stays, is_left) in [(false, true, true), (true, true, false), (false, false, false)] {
            let mut refills = Refills::default();
            refills.update(vec![
                (replica("a:1"), Gaps::Unknown),
                (replica("b:1"), Gaps::default()),
            ]);
            if is_filled {
                refills.on_filled("p", "a:1");
            }
            let listed = refills.update(Vec::from_iter(stays.then(|| (replica("a:1"), Gaps::default()))));
            assert_eq!(
                listed,
                BTreeMap::from_iter(is_left.then(|| (replica("a:1"), false)))
            );
        }
    }

    #[test]
    fn only_a_server_that_had_old_replicas_is_refilled_after_its_cleaning() {
        let mut refills = Refills::new(true);
        let pools = ["p".to_owned()];
        refills.on_cleaning(["a:1".to_owned()]);
        assert!(!refills.has_old_copies() && refills.gaps("p", "a:1").is_none());
        for (address, expected) in [("a:1", Some(&Gaps::Unknown)), ("b:1", None)] {
            refills.on_cleaned(address, pools.iter());
            assert_eq!(refills.gaps("p", address), expected);
        }
    }
}

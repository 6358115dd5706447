//! What a router does about a marker that its server has lost, for example by eviction.
//!
//! A missing marker does not show whether it has ever existed. So each router keeps a [`Backup`] of the markers in
//! which it has left open misses. The key may have been deleted since the loss, so all restored misses are old.

use super::{Connection, Deleter, LISTED_MAX, Marker, Millis, Miss, State, Terms};

/// A random number that a marker keeps until it expires or is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Birth(pub u32);

impl Birth {
    /// The stored marker lacks the sign, so its writer is unknown.
    pub(crate) const UNKNOWN: Self = Self(0);

    /// Whether the server still has the marker of this birth. `found` is that of the marker that it has.
    pub(crate) fn survives(self, found: Option<Self>) -> bool {
        found.is_some_and(|found| found == self || found == Self::UNKNOWN)
    }
}

/// A marker as a router has last seen it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Backup {
    pub marker: Marker,
    pub birth: Birth,
    /// Whether the marker was restored since the last check. Another router may have passed a store before that.
    pub was_restored: bool,
}

/// What a router does when it has compared a backup with the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// The marker takes the place of the backup.
    Renew,
    /// Delete the key, and renew the backup if there is a marker. A missing marker is not stored again, because it
    /// would only evict another one.
    DeleteKey,
    /// Restore the misses into the marker that has replaced the lost one, and delete the key.
    Restore,
}

impl Backup {
    pub(crate) fn remedy(&self, found: Option<(&Marker, Birth)>) -> Remedy {
        match found {
            None => Remedy::DeleteKey,
            Some((_, birth)) if !self.birth.survives(Some(birth)) => Remedy::Restore,
            // If each miss has had its store, none has gone by unseen.
            Some((marker, _)) if self.was_restored && !marker.misses.is_empty() => Remedy::DeleteKey,
            Some(_) => Remedy::Renew,
        }
    }
}

impl Marker {
    /// Until when the marker can hold a store back.
    pub(crate) fn matters_until(&self, terms: Terms) -> Millis {
        let misses = self
            .misses
            .iter()
            .map(|miss| miss.at.saturating_add(terms.store_within));
        let closed = (terms.refill_after > 0).then(|| self.deleted_at.saturating_add(terms.refill_after));
        misses.chain(closed).max().unwrap_or(0)
    }

    /// Adds what a lost marker of the same key has known.
    pub(crate) fn restore(&mut self, lost: &Self, now: Millis, terms: Terms) {
        self.strays = self.strays.max(lost.strays);
        self.deleted_at = self.deleted_at.max(lost.deleted_at);
        self.deletes = self.deletes.max(lost.deletes);
        // Another router may have restored the same misses.
        let mut present = self.misses.clone();
        for miss in &lost.misses {
            let is_listed = miss.connection != Connection::UNKNOWN;
            let is_same =
                |other: &Miss| is_listed && (other.connection, other.at) == (miss.connection, miss.at);
            if let Some(place) = present.iter().position(is_same) {
                present.swap_remove(place);
            } else if is_listed && self.misses.len() < LISTED_MAX {
                self.misses.push(*miss);
            } else if miss.state != State::Taken {
                self.misses.push(*miss);
                self.group(self.misses.len() - 1, terms);
            }
        }
        self.misses.sort_by_key(|miss| miss.at);
        if !lost.misses.is_empty() {
            self.deleted(Deleter::Router, now, terms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Event, Verdict};
    use super::{Connection, Marker, Terms};

    const TERMS: Terms = Terms {
        store_within: 60_000,
        refill_after: 0,
        has_rule: true,
    };

    #[test]
    fn each_restored_miss_drops_one_store() {
        for (misses, restores) in [(1, 1), (3, 2), (500, 1)] {
            let (mut lost, mut marker) = (Marker::default(), Marker::default());
            for connection in 1..=misses {
                lost.on(Event::Miss(Connection(connection)), 1, TERMS);
            }
            (0..restores).for_each(|_| marker.restore(&lost, 2, TERMS));
            let mut marker = Marker::decode(&marker.encode()).unwrap();
            for connection in 1..=misses {
                assert_eq!(
                    marker.on(Event::Set(Connection(connection), 7), 3, TERMS),
                    Verdict::Doubtful
                );
            }
            assert_eq!(marker.matters_until(TERMS), 0, "{misses} misses");
        }
    }

    #[test]
    fn a_restored_marker_keeps_the_end_of_refill_after() {
        let terms = Terms {
            refill_after: 1000,
            ..TERMS
        };
        let (mut lost, mut marker) = (Marker::default(), Marker::default());
        lost.on(Event::Change, 5000, terms);
        marker.restore(&lost, 5900, terms);
        let mut set = |now| marker.on(Event::Set(Connection(1), 7), now, terms);
        assert_eq!([set(5999), set(6000)], [Verdict::Doubtful, Verdict::Unrelated]);
    }
}

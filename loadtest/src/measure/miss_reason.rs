//! Collects the evidence for why a get of a run missed. [`miss_reason::classify`] chooses among the reasons.

use miss_reason::{Evidence, Reason as Shared};

use super::outcome::MissCounts;

/// The node where a key was stored, and the cluster's count of data losses at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Home {
    pub node: u16,
    pub losses: u16,
}

/// A key's current node and the sequence number of its last data loss. In a replicated pool, this is the last
/// loss that left no copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Owner {
    pub node: u16,
    pub last_loss: u16,
}

/// The facts about a key's last store that are needed to classify a miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastStore {
    pub home: Home,
    /// Whether a client has deleted the key since it was stored.
    pub deleted: bool,
    /// The earliest time at which the item may expire, in seconds since the start of the run. 0 means no
    /// expiry.
    pub expires_at: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Compulsory,
    Invalidated,
    Expired,
    NodeCold,
    Remapped,
    Evicted,
}

/// Determines why a get sent to `owner` missed. `now` is in seconds since the start of the run.
#[must_use]
pub(crate) fn classify(last: Option<LastStore>, owner: Owner, now: u32) -> Reason {
    match miss_reason::classify(evidence(last, owner, now)) {
        Shared::Compulsory => Reason::Compulsory,
        Shared::Invalidated => Reason::Invalidated,
        Shared::Expired => Reason::Expired,
        Shared::Remapped => Reason::Remapped,
        Shared::NodeCold => Reason::NodeCold,
        // A run that knows of all other causes has only this one left.
        _ => Reason::Evicted,
    }
}

/// What a run knows about a miss from its own requests and events. That includes no evidence for an eviction.
pub(crate) fn evidence(last: Option<LastStore>, owner: Owner, now: u32) -> Evidence {
    let Some(last) = last else {
        return Evidence::NONE.with(Shared::Compulsory, true);
    };
    Evidence::NONE
        .with(Shared::Invalidated, last.deleted)
        .with(Shared::Expired, last.expires_at != 0 && now >= last.expires_at)
        .with(Shared::Remapped, last.home.node != owner.node)
        .with(Shared::NodeCold, last.home.losses < owner.last_loss)
}

impl MissCounts {
    pub(crate) fn count(&mut self, reason: Reason) {
        *match reason {
            Reason::Compulsory => &mut self.compulsory,
            Reason::Invalidated => &mut self.invalidated,
            Reason::Expired => &mut self.expired,
            Reason::NodeCold => &mut self.node_cold,
            Reason::Remapped => &mut self.remapped,
            Reason::Evicted => &mut self.evicted,
        } += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::{Home, LastStore, Owner, Reason, classify};

    #[test]
    fn the_first_reason_that_holds_is_given() {
        let here = Owner {
            node: 1,
            last_loss: 4,
        };
        let fresh = LastStore {
            home: Home { node: 1, losses: 4 },
            deleted: false,
            expires_at: 0,
        };
        let lost = Home { node: 1, losses: 3 };
        let elsewhere = Home { node: 2, losses: 9 };
        for (last, expected) in [
            (None, Reason::Compulsory),
            (
                Some(LastStore {
                    deleted: true,
                    expires_at: 5,
                    home: lost,
                }),
                Reason::Invalidated,
            ),
            (
                Some(LastStore {
                    expires_at: 10,
                    home: lost,
                    ..fresh
                }),
                Reason::Expired,
            ),
            (
                Some(LastStore {
                    expires_at: 11,
                    ..fresh
                }),
                Reason::Evicted,
            ),
            (Some(LastStore { home: lost, ..fresh }), Reason::NodeCold),
            (
                Some(LastStore {
                    home: elsewhere,
                    ..fresh
                }),
                Reason::Remapped,
            ),
            (Some(fresh), Reason::Evicted),
        ] {
            assert_eq!(classify(last, here, 10), expected, "{last:?}");
        }
    }
}

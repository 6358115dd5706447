//! Remembers when each key was last known to be in the cache, on a cluster whose events the run does not know.

use crate::measure::causes::Loss;
use crate::measure::miss_reason::Reason;
use crate::workload::arrival::Nanos;

use super::{Lookaside, Ticket};

/// The most losses that are kept. The reason of further ones stays unknown.
const LOSSES_MAX: usize = 5_000_000;

/// What the client has last seen of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Sight {
    #[default]
    Absent,
    Present,
    /// A store, or the get before it, has failed. Without that failure, the key would be present.
    NotStored,
}

#[derive(Debug)]
pub(super) struct Presence {
    /// For each key, its last sight and the time of it in seconds.
    keys: Vec<(Sight, f32)>,
    losses: Vec<Loss>,
}

fn seconds(nanos: Nanos) -> f64 {
    nanos as f64 / 1e9
}

impl Lookaside {
    /// Records the misses of stored keys without a reason, and keeps them for [`Self::take_losses`].
    pub(crate) fn keep_losses(&mut self) {
        self.presence = Some(Presence {
            keys: vec![Default::default(); self.states.len()],
            losses: Vec::new(),
        });
    }

    /// The time of the latest loss, in seconds.
    pub(crate) fn last_loss(&self) -> Option<f64> {
        Some(self.presence.as_ref()?.losses.last()?.ended)
    }

    /// Returns the losses in the order of their gets, and whether these are all.
    pub(crate) fn take_losses(&mut self) -> (Vec<Loss>, bool) {
        let mut losses = self
            .presence
            .take()
            .map(|presence| presence.losses)
            .unwrap_or_default();
        losses.sort_unstable_by_key(|loss| loss.get);
        let are_all = losses.len() < LOSSES_MAX;
        (losses, are_all)
    }

    /// `sent` is the time of the request that has shown this. The reply may come after the next event.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "precise to a millisecond for hours"
    )]
    pub(super) fn saw(&mut self, key: u32, sight: Sight, sent: Nanos) {
        if let Some(presence) = &mut self.presence {
            presence.keys[key as usize] = (sight, seconds(sent) as f32);
        }
    }

    /// Keeps a get that has missed or failed, if it should have hit. `reason` is what the client's own requests
    /// suggest.
    pub(super) fn is_loss(&mut self, ticket: &Ticket, reason: Reason, now: Nanos, has_failed: bool) -> bool {
        let Some(presence) = &mut self.presence else {
            return false;
        };
        let (sight, since) = presence.keys[ticket.key as usize];
        let is_own = matches!(reason, Reason::Compulsory | Reason::Invalidated | Reason::Expired);
        let is_loss = sight == Sight::NotStored || (sight == Sight::Present && !is_own);
        if is_loss && presence.losses.len() < LOSSES_MAX {
            presence.losses.push(Loss {
                get: ticket.get,
                sent: seconds(ticket.sent),
                ended: seconds(now),
                since: since.into(),
                has_failed,
                was_stored: sight == Sight::Present,
            });
        }
        is_loss
    }

    /// Whether the client has tried to delete the key, and has not stored it since.
    pub(super) fn was_deleted(&self, key: u32) -> bool {
        self.presence
            .as_ref()
            .is_some_and(|presence| presence.keys[key as usize].0 == Sight::Absent)
    }
}

//! Lets a member's write delete the replicas that it has missed, but only after it has excluded its rivals.
//!
//! The write [holds](invalidation::KeyHold) those replicas, and waits until all routers know that. A rival that
//! shares no server with it has then either seen these holds, or has announced its own for the replicas that this write
//! relies on. `docs/model/outages.rs` checks every schedule.

use std::time::Duration;

use invalidation::{AckOutcome, KeyHold};
use servers::clock::{self, Micros};

use super::owners::Owners;
use super::replica::Replica;
use crate::route::engine::TaskContext;
use crate::wire::request::OwnedRequest;

const CHECK_EVERY: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Withdrawal {
    /// A rival may have relied on the missed replicas. The write can start again.
    Outdated,
    /// The other routers have not learned of the holds in time.
    Unknown,
}

/// The holds of one write.
pub(super) struct Holds<'m> {
    owners: &'m Owners,
    /// When the write began, in [`clock::micros`].
    began_us: u64,
    /// In the order in which the write has missed their replicas.
    holds: Vec<KeyHold>,
}

impl<'m> Holds<'m> {
    pub(super) fn new(owners: &'m Owners) -> Self {
        Self {
            owners,
            began_us: clock::micros(),
            holds: Vec::new(),
        }
    }

    pub(super) fn has_lacked_lease(&self) -> bool {
        let any = &self.owners.servers[0];
        any.ledger.has_write_lacked_lease(&any.account, self.began_us)
    }

    /// Holds those of the `missed` replicas that are new, and waits until the write may go on without them. After an
    /// error, all holds are withdrawn.
    pub(super) async fn extend(
        &mut self,
        missed: &[&Replica],
        request: &OwnedRequest,
        deadline: Micros,
        cx: &TaskContext,
    ) -> Result<(), Withdrawal> {
        let new = &missed[self.holds.len()..];
        if new.is_empty() {
            return Ok(());
        }
        // A write that is already outdated need not disturb the other routers.
        let mut validated = Err(Withdrawal::Outdated);
        if self.is_valid(missed, request) {
            for replica in new {
                self.holds
                    .push(KeyHold::new(&replica.ledger, &replica.account, &request.key));
            }
            validated = self.validate(missed, request, deadline, cx).await;
        }
        if validated.is_err() {
            self.holds.clear();
        }
        validated
    }

    async fn validate(
        &self,
        missed: &[&Replica],
        request: &OwnedRequest,
        deadline: Micros,
        cx: &TaskContext,
    ) -> Result<(), Withdrawal> {
        loop {
            // The order matters: a rival's hold must be ruled out after the own ones have become known.
            let unknown = self.holds.iter().find(|hold| !hold.is_known());
            if !self.is_valid(missed, request) {
                return Err(Withdrawal::Outdated);
            }
            let Some(unknown) = unknown else {
                return Ok(());
            };
            if cx.now() >= deadline {
                unknown.count_overdue();
                return Err(Withdrawal::Unknown);
            }
            cx.sleep(CHECK_EVERY).await;
        }
    }

    /// Whether no rival can have gone on without this write. It would have had to hold every replica that this one has
    /// reached, because it shares the key's lease at any other.
    fn is_valid(&self, missed: &[&Replica], request: &OwnedRequest) -> bool {
        if host::without(host::Rule::HoldsAreValidated) {
            return true;
        }
        let mut reached = self.owners.in_order(&request.key, &request.hashed).holders;
        reached.retain(|holder| missed.iter().all(|replica| !replica.is(holder)));
        // No client reads what the write leaves at such a server, and a new start would find it closed again.
        reached.retain(|holder| !holder.stays_closed(&request.key));
        let is_clear = |holder: &&Replica| {
            holder
                .ledger
                .has_stayed_readable(&holder.account, &request.key, self.began_us)
        };
        !self.has_lacked_lease() && (reached.is_empty() || reached.iter().any(is_clear))
    }

    /// Records a pending delete for each hold. Returns whether they are saved.
    pub(super) async fn delete(&self, cx: &TaskContext) -> bool {
        let outcomes = Vec::from_iter(
            self.holds
                .iter()
                .map(|hold| cx.outcome_of(|ack| hold.delete(ack))),
        );
        let mut are_saved = true;
        for outcome in outcomes {
            are_saved &= outcome.await != AckOutcome::Refused;
        }
        are_saved
    }
}

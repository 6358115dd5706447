//! Reads `has_old_copies` of a state directory. It says that a router has served which wrote only the first replica of
//! each key. The other replicas are then deleted and refilled.

use placement::transition::{Phase, addresses};
use tracing::warn;

use super::state::Driver;
use crate::clean_ups::{Share, StaleKeys};
use crate::layout::Placement;
use proxy::route::config::definition::Definition;

impl Driver {
    pub(super) fn observe_old_replicas(&mut self) {
        if self.refills.has_old_copies() && !self.seen.is_joining() && self.mark_old_replicas(&self.base()) {
            self.hold_stale_keys();
        }
    }

    /// Marks all replicas but the first as stale, if they may be old and a pool uses them. Returns whether it did.
    pub(super) fn mark_old_replicas(&mut self, base: &Definition) -> bool {
        if !self.refills.has_old_copies() {
            return false;
        }
        let mut records = self.seen.followed.clone();
        records.retain(|pool, record| record.spread.copies > 1 && self.layout.record_of(pool).is_some());
        for (pool, record) in &records {
            warn!(
                pool,
                "a router of a release without replication has served: deleting all replicas but the first, and making them again"
            );
            let mut share = |placement: &Placement| {
                let ring = self.builder.find(base, pool, placement)?.view.ring().cloned();
                ring.map(Share::Of)
            };
            let all = share(&Placement::after(record)).unwrap_or(Share::Any);
            let mut first = match record.phase {
                Phase::Steady | Phase::Settle => Placement::after(record),
                Phase::Fence | Phase::Pull => Placement::before(record),
            };
            first.spread.copies = 1;
            let keeps = Vec::from_iter(share(&first));
            for address in addresses(&record.new) {
                self.moved
                    .mark_stale(StaleKeys::new(&address, vec![all.clone()], keeps.clone()));
            }
            self.refills.on_cleaning(addresses(&record.new));
        }

        !records.is_empty()
    }
}

//! Routers of early releases write and delete only the first copy of a key. When such a router has served, the other
//! copies are deleted, and then made again.

use cluster::transition::{Phase, addresses};
use coordination::records::internal::FeatureLevel;
use tracing::warn;

use super::state::Driver;
use crate::control::clean_ups::{Share, StaleKeys};
use crate::control::layout::Placement;
use crate::route::config::definition::Definition;

impl Driver {
    /// The names of the routers that write only the first copy, if a pool has more.
    pub(super) fn routers_without_copies(&self) -> Vec<String> {
        let has_copies = self.seen.followed.values().any(|record| record.spread.copies > 1);
        let early = self
            .view
            .routers()
            .filter(|router| has_copies && FeatureLevel::of(router) < FeatureLevel::REPLICAS);
        early.map(|router| router.name.clone()).collect()
    }

    pub(super) fn observe_early_routers(&mut self) {
        if !self.routers_without_copies().is_empty() {
            self.file.is_unsaved |= self.refills.on_early_router();
        } else if self.refills.has_old_copies()
            && !self.seen.is_joining()
            && self.mark_old_replicas(&self.base())
        {
            self.hold_stale_keys();
        }
    }

    /// Marks all replicas but the first as stale, if they may be old and a pool uses them. Returns whether it did.
    pub(super) fn mark_old_replicas(&mut self, base: &Definition) -> bool {
        if !self.refills.has_old_copies() || !self.routers_without_copies().is_empty() {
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

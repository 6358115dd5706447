//! Old values in pools whose keys lie by no single rule. A router finds them by comparing its configurations. This
//! module finds them from a pool's record, for a router that has missed a change.

use cluster::transition::{Phase, addresses};
use coordination::records::PoolRecord;

use super::state::Driver;
use crate::control::clean_ups::{Loss, Shares, StaleKeys};
use crate::control::layout::{Placement, SCATTERED};

impl Driver {
    /// The keys that have left a role of the server at `address`, and that the record still lists as not deleted.
    pub(super) fn recorded_losses(&mut self, pool: &str, record: &PoolRecord, address: &str) -> Vec<Loss> {
        let mut lists = record
            .placed_by(address)
            .filter(|_| record.unclean.contains(address))
            .unwrap_or_default();
        lists.extend((record.phase == Phase::Settle).then_some(record.old.as_slice()));
        let base = self.base();
        let losses = lists.into_iter().filter_map(|servers| {
            let servers = servers.to_vec();
            let former = self.builder.find(
                &base,
                pool,
                &Placement {
                    servers,
                    ..Placement::after(record)
                },
            )?;
            Some(Shares::of([&former.view], |_| None).losses(address, &self.moved.clean_ups().shares))
        });
        losses.flatten().collect()
    }

    /// Keeps this router from reading what the cluster has yet to delete.
    pub(super) fn mark_scattered(&mut self) {
        let mut records = self.seen.followed.clone();
        records.retain(|pool, record| record.hash == SCATTERED && self.layout.record_of(pool).is_some());
        for (pool, record) in &records {
            for address in addresses(&record.new) {
                if let Some(stale) =
                    StaleKeys::of_losses(&address, self.recorded_losses(pool, record, &address))
                {
                    self.moved.mark_stale(stale);
                    self.hold_stale_keys();
                }
            }
        }
    }
}

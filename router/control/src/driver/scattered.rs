//! Finds stale values in scattered pools, which place their keys by no single rule.
//!
//! A server of such a pool can have several roles, and each role gives it a share of the keys. When a resize takes keys
//! from one role, the server may still be asked for them in another, so it must delete them. A router usually finds
//! these losses by comparing its old and its new configuration. A router that has missed the resize cannot do that, so
//! this module derives them from the earlier server lists in the pool's record.

use coordination::records::PoolRecord;
use placement::transition::{Phase, addresses};

use super::state::Driver;
use crate::clean_ups::{Loss, Shares, StaleKeys};
use crate::layout::{Placement, SCATTERED};

impl Driver {
    /// The keys that the server at `address` has lost in one of its roles, and that the record does not list as deleted.
    pub(super) fn recorded_losses(&mut self, pool: &str, record: &PoolRecord, address: &str) -> Vec<Loss> {
        // The earlier server lists under which the server may have received keys.
        let mut former_lists = if record.unclean.contains(address) {
            record.placed_by(address).unwrap_or_default()
        } else {
            Vec::new()
        };
        if record.phase == Phase::Settle {
            former_lists.push(record.old.as_slice());
        }

        let base = self.base();
        let mut losses = Vec::new();
        for servers in former_lists {
            let placement = Placement {
                servers: servers.to_vec(),
                ..Placement::after(record)
            };
            let Some(former_pool) = self.builder.find(&base, pool, &placement) else {
                continue;
            };
            let former_shares = Shares::of([&former_pool.view], |_pool| None);
            let current_shares = &self.moved.clean_ups().shares;
            losses.extend(former_shares.losses(address, current_shares));
        }
        losses
    }

    /// Blocks this router's reads of the keys in scattered pools that the cluster has yet to delete.
    pub(super) fn mark_scattered(&mut self) {
        let mut records = self.seen.followed.clone();
        records.retain(|pool, record| record.hash == SCATTERED && self.layout.record_of(pool).is_some());
        for (pool, record) in &records {
            for address in addresses(&record.new) {
                let losses = self.recorded_losses(pool, record, &address);
                if let Some(stale) = StaleKeys::of_losses(&address, losses) {
                    self.moved.mark_stale(stale);
                    self.hold_stale_keys();
                }
            }
        }
    }
}

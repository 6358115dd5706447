//! Handles a member's own network outage, which it notices as a gap in its read lease.
//!
//! The other machines were probably well meanwhile. So requests wait for the lease, and the worker trusts nothing that it
//! has concluded about their servers during the gap.

use super::core::Core;
use crate::route::engine::renewal::renewal_deadline;
use crate::upstream::ServerConnection;
use crate::upstream::connection::AdminState;

impl Core {
    /// Call this after each check of the read lease.
    #[cold]
    pub(super) fn follow_read_lease(&mut self) {
        let ledger = &self.shared.invalidations;
        if self.lacks_read_lease() {
            if self.is_open
                && let Some(deadline) = renewal_deadline(ledger, &self.calls.worker)
            {
                self.begin_recovery(Vec::new(), deadline);
            }
            return;
        }
        let gap_end_us = ledger.last_gap_end();
        if std::mem::replace(&mut self.gap_end_us, gap_end_us) != gap_end_us {
            // A write that skipped a server which is still marked down would leave its only replica on this machine.
            self.for_servers(|upstream, now| upstream.order(AdminState::Up, now));
        }
    }

    /// Resets the connections whose requests have timed out during a gap. The kernel would otherwise deliver those writes
    /// when the network returns, after newer ones of other machines.
    pub(super) fn reset_silent_connections(&mut self) {
        if self.calls.worker.needs_half && self.lacks_read_lease() {
            self.for_servers(ServerConnection::reset_if_silent);
        }
    }

    fn lacks_read_lease(&self) -> bool {
        self.lease_until <= self.now
    }

    /// Leaves the pending deletes for a member's replicas to their route, which [holds](invalidation::KeyHold)
    /// a key first. Requests of earlier routes may rely on the connections for that.
    pub(super) fn leave_deletes_to_routes(&mut self, has_old_requests: bool) {
        let worker = &self.calls.worker;
        if !worker.needs_half {
            return;
        }
        let replicas = Vec::from_iter(self.config.replicated.iter().flat_map(|pool| &pool.servers));
        for id in Vec::from_iter(self.servers.iter().map(|(id, _)| id)) {
            if let Some(upstream) = self.servers.get_mut(id) {
                let server = &upstream.destination;
                let holds_first = replicas.contains(&server) && worker.holds_first(server);
                upstream.route_deletes = holds_first
                    && (upstream.route_deletes || !has_old_requests)
                    && !host::without(host::Rule::WritesHoldFirst);
            }
        }
    }
}

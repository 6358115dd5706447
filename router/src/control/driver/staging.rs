//! Decides which pools may stage their writes, and starts the recovery of abandoned stages.
//!
//! A router of an earlier release takes a stage for a missing item, so it could grant a lock twice. Nothing is therefore
//! staged while one runs or may start.

use super::state::Driver;
use crate::counters::write_paths::WritePath;
use crate::route::pool::checked::PoolView;

impl Driver {
    /// Lets the workers know the best path for the writes of each pool.
    pub(super) fn show_staging(&self) {
        let config = self.shared.config.load();
        let staging = &self.shared.live.staging;
        let mut recoverable = Vec::new();
        staging.update(|pool| {
            // A server lists its abandoned stages by key, so the owners of each must follow from the key alone.
            let is_plain = |view: &&PoolView| {
                config.is_alone(view) && config.is_plain(view) && self.shared.settings.own_keys.are_all()
            };
            let Some(view) = config.pool(pool).filter(is_plain) else {
                return WritePath::Layout;
            };
            recoverable.push(pool.to_owned());
            if self.all_routers_know_stages(view) {
                WritePath::Staged
            } else {
                WritePath::Routers
            }
        });
        if staging.take_overdue() {
            self.workers.sweep_stages(recoverable);
        }
    }

    /// A router that has stopped may return with an earlier release, and would serve before the others know that.
    fn all_routers_know_stages(&self, pool: &PoolView) -> bool {
        let view = &self.view;
        // A member that has stopped in good order has no record, but its server stays in the pool.
        let lacks_member =
            self.shared.settings.member.is_some() && view.routers().count() < pool.pool.servers.len();
        self.deployment.has_coordinator
            && self.serving.is_reachable()
            && !self.seen.is_joining()
            && view
                .routers()
                .all(|router| !router.is_too_old() && view.is_alive(router))
            && !lacks_member
    }
}

//! Decides which pools may stage their writes, and starts the recovery of abandoned stages.

use coordination::records::Router;

use super::state::Driver;
use proxy::counters::write_paths::WritePath;
use proxy::route::pool::checked::PoolView;

impl Driver {
    /// Lets the workers know the best path for the writes of each pool.
    pub(super) fn show_staging(&self) {
        let config = self.shared.proxy.config.load();
        let staging = &self.shared.proxy.live.staging;
        let mut recoverable = Vec::new();
        staging.update(|pool| {
            // A server lists its abandoned stages by key, so the owners of each must follow from the key alone.
            let is_plain = |view: &PoolView| {
                config.is_alone(view)
                    && config.is_plain(view)
                    && self.shared.proxy.settings.own_keys.are_all()
            };
            if !config.pool(pool).is_some_and(is_plain) {
                return WritePath::Layout;
            }
            recoverable.push(pool.to_owned());
            if self.all_routers_know_stages() {
                WritePath::Staged
            } else {
                WritePath::Routers
            }
        });
        if staging.take_overdue() {
            self.workers.sweep_stages(recoverable);
        }
    }

    /// A router of 0.5.0 or older takes a stage for a missing item, so it could grant a lock twice. Only the coordinator's
    /// records show that none runs. One that has lost its session may still serve, so it counts until it is removed.
    ///
    /// Routers that are down do not matter, nor does an outage of the coordinator: any router can finish a stage, and each
    /// write checks its own replicas.
    fn all_routers_know_stages(&self) -> bool {
        let has_read_records = self.deployment.has_coordinator && self.view.revision > 0;
        has_read_records && !self.view.routers().any(Router::is_too_old)
    }
}

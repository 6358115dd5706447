//! The control loop's view of changes whose old servers do not list their keys.

use std::sync::atomic::Ordering::Relaxed;

use servers::clock;

use super::state::Driver;
use crate::change_status::Unlisted;

impl Driver {
    /// Finds the copy jobs whose old server has no key list, so that only the gets of clients can move its items. The
    /// crate `decisions` and the workers both need to know them.
    pub(super) fn observe_unlisted(&mut self) {
        for (pool, source, copying) in self.jobs.migrations() {
            if copying.on_demand().is_some() {
                self.timers.copy_on_demand(pool, source, clock::now());
            }
        }
        for (pool, moving) in self.builder.all_moving() {
            let record = self.seen.followed.get(pool);
            let is_on_demand = record.is_some_and(|record| record.copies_on_demand());
            moving.is_on_demand.store(is_on_demand, Relaxed);
        }
    }

    pub(super) fn unlisted(&self) -> Option<Unlisted> {
        let mut found = None;
        for (pool, source, copying) in self.jobs.migrations() {
            if let Some(verdict) = copying.on_demand() {
                // The jobs share their figures.
                let unlisted = found.get_or_insert_with(|| Unlisted {
                    servers: Vec::new(),
                    hits: verdict.recent.all(),
                    old_share: verdict.recent.old_share(),
                });
                unlisted.servers.push(self.old_name(pool, source));
            }
        }
        found
    }

    /// The name of a server from before the change of `pool`.
    pub(super) fn old_name(&self, pool: &str, address: &str) -> String {
        let mut old = self
            .seen
            .followed
            .get(pool)
            .into_iter()
            .flat_map(|record| &record.old);
        old.find(|server| server.address == address)
            .map_or_else(|| self.name_of(address), |server| server.name.clone())
    }
}

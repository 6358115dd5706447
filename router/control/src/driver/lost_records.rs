//! Notices at a router's start that its coordinator has returned from a backup, although no router may be left that
//! knows the newer records. Only the servers show them then, and only by their epochs.

use coordination::store::SESSION_TTL;
use servers::clock;
use tracing::warn;

use super::state::Driver;

impl Driver {
    /// The pools whose records in use are older than ones that the servers have seen.
    fn passed_pools(&self) -> Vec<String> {
        // Routers that can take the coordinator's role compare their records with each other.
        let is_own = |id: &String| id.starts_with(&self.place.settings.router);
        let has_witnesses = self.shared.role.is_some() && !self.view.routers.keys().all(is_own);
        if self.has_served || self.seen.is_joining() || has_witnesses {
            return Vec::new();
        }
        let followed = self.seen.followed.iter();
        let passed =
            followed.filter(|(pool, record)| self.shared.proxy.invalidations.was_passed(pool, record.epoch));
        passed.map(|(pool, _)| pool.clone()).collect()
    }

    /// Whether the router must neither serve nor run jobs, because its records may name servers with stale values.
    pub(super) fn may_lack_records(&self) -> bool {
        !self.passed_pools().is_empty()
    }

    /// Gives the other routers one session's time to write the newer records back. After that, no record shows which
    /// servers have missed writes, so all keys of these pools are deleted.
    pub(super) fn observe_lost_records(&mut self) {
        if self.has_served {
            return self.shared.proxy.invalidations.stop_looking_back();
        }
        let passed = self.passed_pools();
        if passed.is_empty() {
            self.lacks_records_since = None;
            return;
        }
        if clock::now() < *self.lacks_records_since.get_or_insert(clock::now()) + SESSION_TTL {
            return;
        }
        for pool in passed {
            warn!(
                pool,
                "the coordinator has older records than the servers have seen, and no router knows the newer ones: deleting all values, because they may be stale"
            );
            let record = self.seen.followed[&pool].clone();
            self.mark_all_but(&pool, None, &record);
        }
        self.hold_stale_keys();
        self.replace_passed_records();
    }

    /// Lets the records in use count, whatever the servers show, also for routers that start later.
    pub(super) fn replace_passed_records(&self) {
        let ledger = &self.shared.proxy.invalidations;
        ledger.stop_looking_back();
        ledger.publish_in_force();
    }
}

//! What discovery says about pods that come and go: servers that are shutting down, and the other routers.

use std::sync::atomic::Ordering::Relaxed;

use control::Expected;
use coordination::records::internal::FeatureLevel;
use discovery::table::Query;

use super::state::Driver;

impl Driver {
    /// The query that lists the routers of `--expect-routers`.
    pub(super) fn routers_query(&self) -> Option<Query> {
        self.shared.settings.expect_routers.clone().map(Query::Members)
    }

    pub(super) fn observe_pods(&mut self) {
        let names = &self.shared.names;
        self.seen.leaving = names.leaving(&self.own.config.queries);
        let (Some(query), Some(cluster)) = (self.routers_query(), &self.shared.cluster) else {
            return;
        };
        let Some(mut ready) = names.latest_names(&query) else {
            self.seen.expected = Expected::Unknown;
            return;
        };
        let was_ready = ready.remove(coordination::records::host_of(&self.place.settings.name));
        // Kubernetes stops an old router as soon as this one is ready. The preStop hook of an earlier release
        // would end with it, and its server would stop before the items are copied.
        let mut serving = self.view.routers().filter(|router| ready.contains(router.host()));
        let has_old_routers = serving.any(|router| FeatureLevel::of(router) < FeatureLevel::PATIENT_LEAVE);
        let must_wait = !was_ready && has_old_routers && !self.seen.leaving.is_empty();
        cluster.awaits_hand_over.store(must_wait, Relaxed);
        self.seen.expected = Expected::Hosts(ready);
    }
}

//! What discovery says about pods that come and go: servers that are shutting down, and the other routers.

use decisions::Expected;
use discovery::table::Query;

use super::state::Driver;

impl Driver {
    /// The query that lists the routers of `--expect-routers`.
    pub(super) fn routers_query(&self) -> Option<Query> {
        self.shared
            .proxy
            .settings
            .expect_routers
            .clone()
            .map(Query::Members)
    }

    pub(super) fn observe_pods(&mut self) {
        let names = &self.shared.names;
        self.seen.leaving = names.leaving(&self.own.config.queries);
        let (Some(query), Some(_)) = (self.routers_query(), &self.shared.proxy.cluster) else {
            return;
        };
        let Some(mut ready) = names.latest_names(&query) else {
            self.seen.expected = Expected::Unknown;
            return;
        };
        ready.remove(coordination::records::host_of(&self.place.settings.name));
        self.seen.expected = Expected::Hosts(ready);
    }
}

//! Marks the keys that pools [regain by a switch of routes](crate::regained) as stale.

use coordination::records::RouterState;
use tracing::info;

use super::state::Driver;
use crate::clean_ups::{Shares, StaleKeys};
use crate::regained::{Bypassed, KeysOfPools};
use proxy::route::tree::Config;

/// A router publishes its bypassed keys only if they take at most this many bytes.
const ANNOUNCED_MAX_BYTES: usize = 4096;

impl Driver {
    /// Call this before the workers get `config`.
    pub(super) fn mark_regained(&mut self, config: &Config) {
        let regained = self.history.advance(config);
        self.mark_keys(config, &regained);
        for other in std::mem::take(&mut self.bypassed_by_others) {
            let news = self.history.learn(&other);
            self.mark_keys(config, &news);
        }
    }

    fn mark_keys(&mut self, config: &Config, regained: &KeysOfPools) {
        for (view, keys) in regained
            .iter()
            .filter_map(|(pool, keys)| Some((config.pool(pool)?, keys)))
        {
            let pool = &view.pool.name;
            info!(
                pool,
                "the routes give this pool keys back: deleting their stale values there"
            );
            let own = Shares::of([view], |pool| self.builder.moving(self.layout.record_of(pool)?));
            // Another pool on the same servers may hold the current values.
            let others = config.pools.iter().filter(|other| {
                let name = &other.pool.name;
                !regained.contains_key(name) && self.history.keeps_current(name, keys)
            });
            let others = Shares::of(others, |_| None);
            for address in own.addresses() {
                let stale = StaleKeys::regained(address, own.at(address), keys, others.at(address));
                self.moved.mark_stale(stale);
            }
        }
    }

    /// Keeps what the routers with the same routes know, for a router that joins them.
    pub(super) fn learn_bypassed_keys(&mut self) {
        let identity = self.layout.identity();
        let serving = coordination::records::serving(&self.view);
        let alike =
            serving.filter(|router| router.routes.as_ref().is_some_and(|routes| routes.is(&identity)));
        let texts = alike.filter_map(|router| RouterState::from(router).bypassed_keys);
        let told = texts.filter_map(|text| serde_json::from_str::<Bypassed>(&text).ok());
        self.bypassed_by_others = told.filter(|told| *told != self.history.bypassed).collect();
    }

    /// What this router adds to its record at the coordinator.
    pub(super) fn bypassed_keys(&mut self) -> Option<String> {
        let bypassed = &mut self.history.bypassed;
        if !bypassed.regained.is_empty() && !self.moved.clean_ups().has_regained_keys() {
            bypassed.regained.clear();
            self.file.is_unsaved = true;
        }
        let text = (!bypassed.is_empty()).then(|| serde_json::to_string(bypassed).ok());
        text.flatten().filter(|text| text.len() <= ANNOUNCED_MAX_BYTES)
    }
}

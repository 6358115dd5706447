//! Pools that get their record with the next switch of routes: new ones, and those that have none in the saved routes.

use coordination::store::Swap;
use decisions::{Action, Pool};
use placement::transition::{Phase, addresses};

use super::state::Driver;
use crate::layout::is_recorded;

impl Driver {
    /// Whether a pool is in use, and gets its record only when the routers have switched their routes.
    pub(super) fn awaits_record(&self, pool: &str) -> bool {
        self.deployment.has_peers
            && self.own.layout.record_of(pool) == Some(pool)
            && self.layout.kind_of(pool).is_some()
            && self.layout.record_of(pool).is_none()
    }

    /// The write that gives such a pool the list in use, if the store still has a record from an earlier time. The
    /// switch would otherwise bring back servers that have missed writes since.
    pub(super) fn renew_earlier_record(&self) -> Option<Action> {
        let view = &self.view;
        let settings = &self.place.settings;
        if !self.deployment.has_peers || self.seen.offer.is_none() || view.leader() != Some(&settings.id) {
            return None;
        }
        let is_unused = |pool: &str| {
            let mut shapes = self
                .other_routers()
                .routes_in_use()
                .filter_map(|routes| routes.shape.0.get(pool));
            self.layout.record_of(pool).is_none() && shapes.all(|shape| !is_recorded(shape))
        };
        let mut pools = self.own.layout.pools.iter();
        pools.find_map(|(name, pool)| {
            if pool.is_discovered || !is_unused(name) {
                return None;
            }
            let earlier = view.rings.get(name)?;
            let listed = self.layout.shape.0.get(name).map(|shape| &shape.servers);
            let servers = listed
                .filter(|listed| !listed.is_empty())
                .unwrap_or(&pool.servers);
            if earlier.record.phase == Phase::Steady && earlier.record.new == *servers {
                return None;
            }
            let servers = servers.clone();
            let mut record = Pool {
                servers,
                ..pool.clone()
            }
            .first_record(settings);
            record.ring.epoch = earlier.record.epoch + 1;
            let left = &(&earlier.record.unclean | &addresses(&earlier.record.new)) - &addresses(&record.new);
            record.ring.unclean.extend(left);
            Some(Action::Write(Swap {
                key: format!("{}ring/{name}", settings.prefix),
                expected: earlier.revision,
                value: serde_json::to_string(&record).ok(),
                session: None,
            }))
        })
    }
}

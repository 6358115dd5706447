//! Sums the traffic of a pool by whether it leaves the router's zone.

use std::sync::Arc;

use serde::Serialize;

use crate::counters::pools::{PoolConnection, PoolSums, Zone};
use crate::counters::{ConnectionCounters, Registry};
use crate::route::pool::checked::PoolView;
use crate::route::tree::Config;

/// The bytes that workers have exchanged with a pool's servers. Copies in the background do not count.
#[derive(Debug, Default, Clone, Copy, Serialize)]
pub struct Traffic {
    pub same_zone_bytes: u64,
    pub cross_zone_bytes: u64,
}

/// Whether the router and some servers of a pool have zones.
pub fn has_zones(view: &PoolView, config: &Config) -> bool {
    config.zone.is_some() && view.pool.zones.iter().any(Option::is_some)
}

/// The connections to the servers of a pool.
pub fn connections(
    view: &PoolView,
    config: &Config,
    destinations: &[(String, Vec<ConnectionCounters>)],
) -> Vec<PoolConnection> {
    let connection = |counted: &ConnectionCounters| {
        let place = (view.pool.servers.iter()).position(|server| *server == counted.destination)?;
        let zone = view.pool.zones.get(place).and_then(Option::as_ref);
        let zone = match config.zone.as_ref().zip(zone) {
            Some((own, zone)) if own == zone => Zone::Same,
            Some(_) => Zone::Other,
            None => Zone::Unknown,
        };
        Some((Arc::clone(&counted.counters), zone))
    };
    let connections = destinations.iter().flat_map(|(_, counted)| counted);
    connections.filter_map(connection).collect()
}

impl Traffic {
    /// Sums the bytes exchanged with a pool's servers inside and outside the router's zone. Returns `None`
    /// unless the router and some of those servers have zones.
    pub fn of(view: &PoolView, config: &Config, registry: &Registry) -> Option<Self> {
        has_zones(view, config).then(|| {
            let sums = PoolSums::default().with(&connections(view, config, &registry.destinations()));
            Self {
                same_zone_bytes: sums.same_zone_bytes,
                cross_zone_bytes: sums.cross_zone_bytes,
            }
        })
    }
}

//! Sums the traffic of a pool by whether it leaves the router's zone.

use serde::Serialize;

use crate::counters::Registry;
use crate::route::pool::checked::PoolView;
use crate::route::tree::Config;

/// The bytes that workers have exchanged with a pool's servers. Copies in the background do not count.
#[derive(Debug, Default, Clone, Copy, Serialize)]
pub(crate) struct Traffic {
    pub same_zone_bytes: u64,
    pub cross_zone_bytes: u64,
}

impl Traffic {
    /// Sums the bytes exchanged with a pool's servers inside and outside the router's zone. Returns `None`
    /// unless the router and some of those servers have zones.
    pub(crate) fn of(view: &PoolView, config: &Config, registry: &Registry) -> Option<Self> {
        let own = config.zone.as_ref()?;
        view.pool.zones.iter().flatten().next()?;
        let mut traffic = Self::default();
        for counted in registry.destinations().iter().flat_map(|(_, counted)| counted) {
            let mut servers = view.pool.servers.iter().zip(&view.pool.zones);
            let Some((_, Some(zone))) = servers.find(|(server, _)| **server == counted.destination) else {
                continue;
            };
            let sum = match zone == own {
                true => &mut traffic.same_zone_bytes,
                false => &mut traffic.cross_zone_bytes,
            };
            *sum += counted.counters.bytes_read.get() + counted.counters.bytes_written.get();
        }
        Some(traffic)
    }
}

//! The state of a running router that a new configuration is built on.

use std::sync::Arc;

use database_log::positions::Positions;
use discovery::round_trips::RoundTrips;
use discovery::table::Table;
use servers::health::eject::Ejected;
use servers::tls::Tls;

use crate::route::pool::transition::moving::Transitions;
use crate::route::state::lease_pairing::Leases;
use crate::route::state::miss_guard::Guards;
use crate::route::state::near_caches::NearCaches;

/// What routes need beside their settings. It changes while the router runs, and outlives each configuration.
#[derive(Debug, Clone, Default)]
pub(crate) struct LiveState {
    /// Sessions with servers: where files of a pool's own are made ready.
    pub secure: Tls,
    /// What names stand for.
    pub names: Arc<Table>,
    /// Servers that are out of their pools' rings.
    pub ejected: Arc<Ejected>,
    /// Nobody is to be asked.
    pub is_cut_off: bool,
    /// Pools whose servers are being changed.
    pub transitions: Arc<Transitions>,
    /// Leases that were won from others than the first child of a failover.
    pub leases: Arc<Leases>,
    /// Limits for misses that are in use.
    pub guards: Arc<Guards>,
    /// Near caches that are in use.
    pub near_caches: Arc<NearCaches>,
    /// How far away servers are, for pools that are read nearby.
    pub round_trips: RoundTrips,
    /// Up to where the log of the database is carried out, if the router follows one.
    pub positions: Option<Arc<Positions>>,
}

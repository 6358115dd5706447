//! The state of a running router that a new configuration is built on.

use std::sync::Arc;

use database_log::positions::Positions;
use discovery::round_trips::RoundTrips;
use discovery::table::Table;
use servers::health::eject::Ejected;
use servers::tls::Tls;

use crate::args::Options;
use crate::route::pool::transition::moving::Transitions;
use crate::route::state::lease_pairing::Leases;
use crate::route::state::miss_guard::Guards;
use crate::route::state::near_caches::NearCaches;

/// What routes need beside their settings. It changes while the router runs, and outlives each configuration.
#[derive(Debug, Clone, Default)]
pub(crate) struct LiveState {
    /// The TLS state for server connections. It also loads a pool's own certificate files.
    pub secure: Tls,
    /// The resolved DNS names.
    pub names: Arc<Table>,
    /// Servers that are ejected from their pools' rings.
    pub ejected: Arc<Ejected>,
    /// Stops all requests while the cluster's server list is unknown.
    pub is_cut_off: bool,
    /// The pools that have a change of servers in progress.
    pub transitions: Arc<Transitions>,
    /// Leases that were granted by a failover child other than the first.
    pub leases: Arc<Leases>,
    /// The miss limits that are in use.
    pub guards: Arc<Guards>,
    /// The caches of the NearCacheRoutes that are in use.
    pub near_caches: Arc<NearCaches>,
    /// Round-trip times to servers, for pools that read from the nearest replica.
    pub round_trips: RoundTrips,
    /// The position up to which the database log has been applied, if the router follows one.
    pub positions: Option<Arc<Positions>>,
}

impl LiveState {
    /// The state of a router that has just started.
    pub(crate) fn new(options: &Options, tls: &Tls) -> Self {
        let serve_stale = Some(options.serve_stale).filter(|time| !time.is_zero());
        Self {
            secure: tls.clone(),
            is_cut_off: options.coordinator.is_some(),
            guards: Guards::new(options.protect_database, serve_stale),
            positions: options.database.as_ref().map(|_| Arc::default()),
            ..Self::default()
        }
    }
}

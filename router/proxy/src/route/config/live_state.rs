//! The state of a running router that a new configuration is built on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use database_log::positions::Positions;
use discovery::round_trips::RoundTrips;
use discovery::table::Table;
use invalidation::Outbox;
use servers::health::eject::Ejected;
use servers::server::unpinned;
use servers::tls::Tls;

use crate::database::markers::Markers;
use crate::route::pool::checked::PoolView;
use crate::route::pool::replicas::filling::Filling;
use crate::route::pool::replicas::full_pools::FullPools;
use crate::route::pool::replicas::staging::Staging;
use crate::route::pool::transition::moving::Transitions;
use crate::route::state::lease_pairing::Leases;
use crate::route::state::miss_guard::Guards;
use crate::route::state::near_caches::NearCaches;
use crate::route::state::write_versions::WriteVersions;

/// The runtime state that routes need in addition to their settings. It is kept across configuration reloads.
#[derive(Debug, Clone, Default)]
pub struct LiveState {
    /// The TLS state for server connections. It also loads a pool's own certificate files.
    pub secure: Tls,
    /// The resolved DNS names.
    pub names: Arc<Table>,
    /// The machines that stay in use for a `HOST:PORT`, whatever its name resolves to.
    pub machines: Arc<BTreeMap<String, Vec<IpAddr>>>,
    /// Servers that are ejected from their pools' rings.
    pub ejected: Arc<Ejected>,
    /// Pools that keep their earlier placement until their change of servers begins.
    pub pinned: Pinned,
    /// The pools that have a change of servers in progress.
    pub transitions: Arc<Transitions>,
    /// The pools without a single ring whose change of servers is in the phase `fence`.
    pub fenced: Arc<BTreeSet<String>>,
    /// The replicas that are being refilled with items from the other servers of their pool.
    pub filling: Filling,
    /// The pools with replicas whose servers evict.
    pub full_pools: FullPools,
    /// The pools with replicas that may stage their writes.
    pub staging: Staging,
    /// Leases that were granted by a failover child other than the first.
    pub leases: Arc<Leases>,
    /// The writes that have passed a failover route.
    pub failover_writes: Arc<WriteVersions>,
    /// The limiters that cap how many cache misses clients may fill from the database at a time.
    pub guards: Arc<Guards>,
    /// What the handles that drop late stores share.
    pub markers: Arc<Markers>,
    /// The caches of the NearCacheRoutes that are in use.
    pub near_caches: Arc<NearCaches>,
    /// Round-trip times to servers, for pools that read from the nearest replica.
    pub round_trips: RoundTrips,
    /// The deletes that other regions have yet to confirm.
    pub outbox: Arc<Outbox>,
    /// Whether the router deletes the keys of changed rows.
    pub has_invalidation_rules: bool,
    /// The position up to which the database log has been applied, if the router follows one.
    pub positions: Option<Arc<Positions>>,
}

impl LiveState {
    /// Where the router connects for the valid `HOST:PORT` in `address`.
    pub fn resolve(&self, address: &str) -> Vec<SocketAddr> {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let port = port.parse().unwrap_or_default();
        let pinned = unpinned(address).map(|(_, ip)| vec![ip]);
        match pinned.as_ref().or_else(|| self.machines.get(address)) {
            Some(ips) => ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect(),
            None => self.names.addresses(host, port),
        }
    }
}

/// Overrides for pools, by name: the servers and hash to use instead of those in the configuration.
#[derive(Clone, Default)]
pub struct Pinned(pub Arc<BTreeMap<String, PoolView>>);

impl fmt::Debug for Pinned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

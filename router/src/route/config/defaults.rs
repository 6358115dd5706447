//! What a configuration is checked with besides its own text: the command line, and what the running router knows.

use std::sync::Arc;
use std::time::Duration;

use database_log::positions::Positions;
use discovery::round_trips::RoundTrips;
use discovery::table::Table;
use servers::health::eject::Ejected;
use servers::server::{FailureReply, SetErrors};
use servers::tls::{ServerTls, Tls};

use super::big_values::BigValues;
use super::timeouts::LocalityTimeouts;
use crate::route::pool::transition::moving::Transitions;
use crate::route::state::lease_pairing::Leases;
use crate::route::state::miss_guard::Guards;
use crate::route::state::near_caches::NearCaches;

/// What settings fall back to.
#[derive(Debug, Clone)]
pub(crate) struct Defaults {
    pub server_timeout: Duration,
    pub connect_timeout: Duration,
    /// Timeouts in a row after which a server is not asked any more.
    pub timeouts_until_tko: u32,
    pub host_id: String,
    /// Connections of each worker to a server.
    pub connections: usize,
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
    /// How servers are spoken to over TLS, unless their pool says otherwise.
    pub tls: ServerTls,
    /// `/region/cluster/` of keys without a prefix, if somebody said so.
    pub route_prefix: Option<String>,
    pub unknown_prefix: UnknownPrefix,
    /// Timeouts of pools that say where they are.
    pub distances: LocalityTimeouts,
    /// Leases that were won from others than the first child of a failover.
    pub leases: Arc<Leases>,
    /// Limits for misses that are in use.
    pub guards: Arc<Guards>,
    /// Near caches that are in use.
    pub near_caches: Arc<NearCaches>,
    /// How far away servers are, for pools that are read nearby.
    pub round_trips: RoundTrips,
    /// What gets that no server answered are, unless their pool says otherwise.
    pub get_errors: FailureReply,
    pub set_errors: SetErrors,
    /// Whether what mcrouter ignores is left out of the configuration instead of refused.
    pub lenient: bool,
    /// Whether what writes is dropped, whatever the configuration says.
    pub only_gets: bool,
    /// Whether all requests are logged, whatever the configuration says.
    pub log_requests: bool,
    /// Up to where the log of the database is carried out, if the router follows one.
    pub positions: Option<Arc<Positions>>,
    /// Values that are stored in chunks, whatever the configuration says.
    pub big_values: Option<BigValues>,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            server_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(1),
            timeouts_until_tko: 3,
            host_id: "host".to_owned(),
            connections: 1,
            secure: Tls::default(),
            names: Arc::default(),
            ejected: Arc::default(),
            is_cut_off: false,
            transitions: Arc::default(),
            tls: ServerTls::default(),
            route_prefix: None,
            unknown_prefix: UnknownPrefix::PartOfTheKey,
            distances: LocalityTimeouts::default(),
            leases: Arc::default(),
            guards: Arc::default(),
            near_caches: Arc::default(),
            round_trips: RoundTrips::default(),
            get_errors: FailureReply::Miss,
            set_errors: SetErrors::Error,
            lenient: false,
            only_gets: false,
            log_requests: false,
            positions: None,
            big_values: None,
        }
    }
}

/// What a key is that begins as with a routing prefix, which no route has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownPrefix {
    /// A key like any other.
    PartOfTheKey,
    /// One of the default route, without the prefix.
    OfTheDefault,
}

//! What the command line says about all pools and routes.

use std::time::Duration;

use servers::server::{FailureReply, SetErrors};
use servers::tls::ServerTls;

use super::big_values::BigValues;
use super::timeouts::LocalityTimeouts;
use crate::route::config::zone::OwnZone;

/// The settings that apply where the configuration file says nothing else.
#[derive(Debug, Clone)]
pub struct Defaults {
    pub server_timeout: Duration,
    /// What replaces `server_timeout` in a pool without replicas or failover.
    pub long_timeout: Option<Duration>,
    pub connect_timeout: Duration,
    /// Consecutive timeouts after which a server is marked TKO.
    pub timeouts_until_tko: u32,
    pub host_id: String,
    pub zone: Option<OwnZone>,
    /// The default number of connections from each worker to each server.
    pub connections: usize,
    /// TLS settings for server connections, unless the pool overrides them.
    pub tls: ServerTls,
    /// The `/region/cluster/` for keys without a routing prefix, from `--route-prefix`.
    pub route_prefix: Option<String>,
    pub unknown_prefix: UnknownPrefix,
    /// Timeouts for pools that set a region or cluster.
    pub distances: LocalityTimeouts,
    /// Whether a failed get returns a miss or an error, unless the pool overrides it.
    pub get_errors: FailureReply,
    pub set_errors: SetErrors,
    /// Whether mistakes that mcrouter ignores are warnings instead of errors.
    pub lenient: bool,
    /// Whether all writes are dropped, regardless of the configuration.
    pub only_gets: bool,
    /// Whether all requests are logged, whatever the configuration says.
    pub log_requests: bool,
    /// If set, large values are split into chunks on all routes.
    pub big_values: Option<BigValues>,
    pub setup: Setup,
}

/// The options on which the promises depend.
#[derive(Debug, Clone, Copy, Default)]
pub struct Setup {
    pub has_state: bool,
    pub has_coordinator: bool,
    /// Whether changes of servers copy no items.
    pub is_cold: bool,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            server_timeout: Duration::from_secs(1),
            long_timeout: None,
            connect_timeout: Duration::from_secs(1),
            timeouts_until_tko: 3,
            host_id: "host".to_owned(),
            zone: None,
            connections: 1,
            tls: ServerTls::default(),
            route_prefix: None,
            unknown_prefix: UnknownPrefix::PartOfTheKey,
            distances: LocalityTimeouts::default(),
            get_errors: FailureReply::Miss,
            set_errors: SetErrors::Error,
            lenient: false,
            only_gets: false,
            log_requests: false,
            big_values: None,
            setup: Setup::default(),
        }
    }
}

/// How to treat a key whose routing prefix matches no route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownPrefix {
    /// Keep the prefix as part of the key.
    PartOfTheKey,
    /// Remove the prefix and use the default route.
    OfTheDefault,
}

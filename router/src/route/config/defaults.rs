//! What a configuration is checked with besides its own text: the command line, and what the running router knows.

use std::time::Duration;

use servers::server::{FailureReply, SetErrors};
use servers::tls::ServerTls;

use super::big_values::BigValues;
use super::live_state::LiveState;
use super::timeouts::LocalityTimeouts;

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
    /// How servers are spoken to over TLS, unless their pool says otherwise.
    pub tls: ServerTls,
    /// `/region/cluster/` of keys without a prefix, if somebody said so.
    pub route_prefix: Option<String>,
    pub unknown_prefix: UnknownPrefix,
    /// Timeouts of pools that say where they are.
    pub distances: LocalityTimeouts,
    /// What gets that no server answered are, unless their pool says otherwise.
    pub get_errors: FailureReply,
    pub set_errors: SetErrors,
    /// Whether what mcrouter ignores is left out of the configuration instead of refused.
    pub lenient: bool,
    /// Whether what writes is dropped, whatever the configuration says.
    pub only_gets: bool,
    /// Whether all requests are logged, whatever the configuration says.
    pub log_requests: bool,
    /// Values that are stored in chunks, whatever the configuration says.
    pub big_values: Option<BigValues>,
    /// The state of the running router that the new routes share.
    pub live: LiveState,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            server_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(1),
            timeouts_until_tko: 3,
            host_id: "host".to_owned(),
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
            live: LiveState::default(),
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

//! The settings from the command line. They never change while the router runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use config_file::BuildContext;
use invalidation::OwnKeys;
use protocol::RequestLimits;
use servers::tls::Tls;

use crate::route::config::defaults::Defaults;
use crate::upstream::connection;
use crate::upstream::own_server::OwnServer;

/// Where a router's state directory comes from, or why it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StateSource {
    /// `--state`.
    Given,
    #[default]
    Default,
    /// The router has port 0 or embedded nodes, or is a part of another program. No process continues its work.
    Throwaway,
    /// `--asynclog-disable`.
    Disabled,
    /// The default directory cannot be used, for this reason.
    Unusable(String),
}

/// What `config get cluster` lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Advertise {
    /// This router, and the others of its cluster.
    Routers,
    Servers,
    /// These addresses, each as `HOST:PORT`.
    Addresses(Vec<String>),
}

/// Settings from the command line. They never change.
#[derive(Debug)]
pub struct Settings {
    pub state: StateSource,
    /// Whether the router announces itself on its servers as soon as it has started.
    pub announces_at_once: bool,
    pub limits: RequestLimits,
    pub upstream: connection::UpstreamConfig,
    /// Whether clients may send `flush_all`.
    pub flush_enabled: bool,
    pub shutdown_enabled: bool,
    pub shadow_requests_max: usize,
    /// Clients must use the binary protocol. Others are disconnected.
    pub enable_sasl: bool,
    /// Whether any login succeeds when the router requires no authentication.
    pub accept_any_login: bool,
    pub version_string: String,
    pub advertise: Advertise,
    pub conn_limit: usize,
    /// Memory limit for one worker's clients, in bytes. It fits at least two values of the maximum size.
    pub client_memory: u64,
    /// The longest time that a busy worker waits to batch more work.
    pub batch_delay: Duration,
    /// How long a worker polls for replies before it sleeps.
    pub busy_poll: Duration,
    pub threads: usize,
    /// How long new servers may fetch missing items from the old ones. `warm_rate` limits the background
    /// copy, in items per second.
    pub warm_for: Duration,
    /// How long a server keeps its place when it does not answer and discovery no longer lists it.
    pub replace_after: Duration,
    pub warm_rate: Option<u32>,
    /// The Kubernetes Service that lists the routers of the cluster.
    pub expect_routers: Option<servers::server::Source>,
    /// The keys that the router may delete on servers.
    pub own_keys: OwnKeys,
    /// How long fewer servers must have been enough before `router_pool_servers_needed` falls.
    pub scale_down_after: Duration,
    pub defaults: Defaults,
    /// The values that macros in the configuration file can use.
    pub outside: BuildContext,
    /// TLS state for server and client connections.
    pub tls: Tls,
    pub started: Instant,
    /// The option names and values that `get __mcrouter__.options` returns.
    pub options: Vec<(String, String)>,
    /// Set if the router is a part of `hearth serve`.
    pub member: Option<tokio::sync::watch::Sender<decisions::role::Presence>>,
    pub own_server: Option<Arc<dyn OwnServer>>,
    /// Whether the router is a member that does not serve in a minority.
    pub needs_half: bool,
}

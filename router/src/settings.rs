//! The settings from the command line. They never change while the router runs.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config_file::BuildContext;
use invalidation::OwnKeys;
use protocol::RequestLimits;
use servers::clock;
use servers::tls::{ServerTls, Tls, Verification};

use crate::args::{Advertise, FlushPolicy, Options, OwnServer, StateSource};
use crate::route::config::big_values::{BigValues, THRESHOLD_MIN};
use crate::route::config::defaults::{Defaults, Setup, UnknownPrefix};
use crate::route::config::timeouts::LocalityTimeouts;
use crate::timeouts::LONG_DEFAULT;
use crate::upstream::connection;

/// The most that the windows of all threads for one server hold. If the server stalls, every write in them is in doubt,
/// and too many doubts would empty it.
const WINDOWS_MAX_BYTES: usize = invalidation::LATE_KEYS_MAX / 4 * 3 * servers::own_window::REQUEST_BYTES;

/// Settings from the command line. They never change.
#[derive(Debug)]
pub(crate) struct Settings {
    pub state: StateSource,
    /// Whether the router announces itself on its servers as soon as it has started.
    pub announces_at_once: bool,
    pub limits: RequestLimits,
    pub upstream: connection::UpstreamConfig,
    pub flush: FlushPolicy,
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

impl Settings {
    pub(crate) fn new(options: &Options, threads: usize, tls: Tls) -> Self {
        let client_memory = (options.client_memory / threads).max(2 * options.max_item_size);
        Self {
            limits: RequestLimits {
                value_len_bytes: options.max_item_size,
                ..RequestLimits::default()
            },
            upstream: connection::UpstreamConfig {
                timeouts_until_tko: options.timeouts_until_tko.max(1),
                has_default_tko: options.has_default_tko,
                first_probe_after: options.first_probe_after,
                // The servers of members close a connection only when they stop.
                reconnects: options.host.is_some(),
                max_inflight: options.max_inflight.max(1),
                window_max_bytes: (client_memory / 8)
                    .clamp(1 << 20, 8 << 20)
                    .min(WINDOWS_MAX_BYTES / threads),
                threads,
                waiting_max_bytes: client_memory.max(64 << 20),
                tls: tls.clone(),
            },
            flush: options.flush_policy(),
            shutdown_enabled: options.enable_shutdown,
            shadow_requests_max: options.max_shadow_requests,
            enable_sasl: options.enable_sasl,
            accept_any_login: options.accept_any_login,
            version_string: options.version_string.clone(),
            advertise: options.advertise.clone(),
            conn_limit: options.conn_limit,
            client_memory: client_memory as u64,
            batch_delay: options.batch_delay,
            busy_poll: options.busy_poll,
            threads,
            warm_for: options.warm_for,
            scale_down_after: options.scale_down_after,
            expect_routers: options.expect_routers.clone(),
            replace_after: options.replace_after,
            warm_rate: options.warm_rate,
            own_keys: OwnKeys::beginning_with(options.own_keys.clone()),
            defaults: defaults(options, &tls),
            outside: BuildContext {
                params: config_file::params(
                    &host_id(),
                    threads,
                    options.route_prefix.as_deref(),
                    &options.config_params,
                ),
                runtime_vars: options.runtime_vars_file.clone(),
            },
            tls,
            started: clock::now(),
            options: shown_options(options, threads),
            member: options.host.as_ref().map(|host| host.presence.clone()),
            own_server: options.host.as_ref().and_then(|host| host.own_server.clone()),
            state: options.state_source.clone(),
            announces_at_once: options.is_installed,
            needs_half: options.host.is_some()
                && options.coordinator.is_some()
                && (options.has_default_partition
                    || options.on_partition == coordination::records::OnPartition::Miss),
        }
    }
}

/// The defaults for all pools and routes, from the command line.
fn defaults(options: &Options, tls: &Tls) -> Defaults {
    Defaults {
        server_timeout: options.server_timeout,
        long_timeout: options.has_default_timeout.then_some(LONG_DEFAULT),
        connect_timeout: options.connect_timeout,
        timeouts_until_tko: options.timeouts_until_tko,
        host_id: host_id(),
        setup: Setup {
            has_state: options.spool.is_some(),
            has_coordinator: options.coordinator.is_some(),
            is_cold: options.warm_for.is_zero(),
        },
        zone: options.zone.clone(),
        connections: options.connections_per_server,
        tls: ServerTls {
            name: options.tls_server_name.clone(),
            verify: if options.tls_insecure_skip_verify {
                Verification::Nothing
            } else {
                Verification::Identity
            },
            files: tls.server_files(),
        },
        route_prefix: options.route_prefix.clone(),
        unknown_prefix: if options.send_invalid_route_to_default {
            UnknownPrefix::OfTheDefault
        } else {
            UnknownPrefix::PartOfTheKey
        },
        distances: LocalityTimeouts {
            within_cluster: options.within_cluster_timeout,
            cross_cluster: options.cross_cluster_timeout,
            cross_region: options.cross_region_timeout,
        },
        get_errors: options.get_errors.into(),
        set_errors: options.set_errors,
        lenient: options.lenient_config,
        only_gets: options.allow_only_gets,
        log_requests: options.enable_logging_route,
        big_values: (options.big_value_split_threshold > 0).then(|| BigValues {
            threshold: options.big_value_split_threshold.max(THRESHOLD_MIN),
            batch: options.big_value_batch_size.max(1),
        }),
    }
}

/// Lists the router's options under mcrouter's names, for `__mcrouter__.options`.
fn shown_options(options: &Options, threads: usize) -> Vec<(String, String)> {
    let shown = [
        ("num_proxies", threads.to_string()),
        ("server_timeout_ms", millis(options.server_timeout)),
        ("connect_timeout_ms", millis(options.connect_timeout)),
        ("failures_until_tko", options.timeouts_until_tko.to_string()),
        ("target_max_pending_requests", options.max_inflight.to_string()),
        ("max_conns", options.conn_limit.to_string()),
        ("max_value", options.max_item_size.to_string()),
        ("max_inflight", options.max_inflight.to_string()),
        ("default_route", options.route_prefix.clone().unwrap_or_default()),
        ("config", shown_path(options.config.as_deref())),
        (
            "runtime_vars_file",
            shown_path(options.runtime_vars_file.as_deref()),
        ),
        ("async_spool", shown_path(options.spool.as_deref())),
        ("asynclog_disable", u8::from(options.spool.is_none()).to_string()),
        ("reconfiguration_delay_ms", millis(options.config_poll)),
        (
            "disable_reload_configs",
            u8::from(options.disable_reload_configs).to_string(),
        ),
        (
            "within_cluster_timeout_ms",
            millis(options.within_cluster_timeout),
        ),
        ("cross_cluster_timeout_ms", millis(options.cross_cluster_timeout)),
        ("cross_region_timeout_ms", millis(options.cross_region_timeout)),
        (
            "send_invalid_route_to_default",
            u8::from(options.send_invalid_route_to_default).to_string(),
        ),
        (
            "big_value_split_threshold",
            options.big_value_split_threshold.to_string(),
        ),
        ("big_value_batch_size", options.big_value_batch_size.to_string()),
        (
            "enable_flush_cmd",
            u8::from(options.flush_policy() == FlushPolicy::Broadcast).to_string(),
        ),
    ];
    shown.map(|(name, value)| (name.to_owned(), value)).into()
}

fn millis(time: Duration) -> String {
    time.as_millis().to_string()
}

fn shown_path(path: Option<&Path>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

/// The system's host name, for routes that choose by host.
fn host_id() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

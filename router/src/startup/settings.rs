//! Turns the options into the settings of the router's parts, which know no command line.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use config_file::BuildContext;
use invalidation::OwnKeys;
use protocol::RequestLimits;
use servers::clock;
use servers::server::FailureReply;
use servers::tls::Tls;

use crate::args::{FlushPolicy, Options, ProtectDatabase};
use proxy::database::{self, Database, DatabaseError};
use proxy::route::config::big_values::{BigValues, THRESHOLD_MIN};
use proxy::route::config::defaults::{Defaults, Setup, UnknownPrefix};
use proxy::route::config::live_state::LiveState;
use proxy::route::config::timeouts::LocalityTimeouts;
use proxy::route::state::miss_guard::Guards;
use proxy::settings::Settings;
use proxy::timeouts::LONG_DEFAULT;
use proxy::upstream::connection;

/// The most that the windows of all threads for one server hold. If the server stalls, every write in them is in doubt,
/// and too many doubts would empty it.
const WINDOWS_MAX_BYTES: usize = invalidation::LATE_KEYS_MAX / 4 * 3 * servers::own_window::REQUEST_BYTES;

pub(super) fn settings(options: &Options, threads: usize, tls: Tls) -> Settings {
    let client_memory = (options.client_memory / threads).max(2 * options.max_item_size);
    Settings {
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
        flush_enabled: options.flush_policy() == FlushPolicy::Broadcast,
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

/// The routing state of a router that has just started.
pub(super) fn live_state(options: &Options, tls: &Tls) -> LiveState {
    let serve_stale = Some(options.serve_stale).filter(|time| !time.is_zero());
    let overload = match options.protect_database {
        ProtectDatabase::Off if serve_stale.is_none() => None,
        ProtectDatabase::Off | ProtectDatabase::Miss => Some(FailureReply::Miss),
        ProtectDatabase::Error => Some(FailureReply::Error),
    };
    LiveState {
        secure: tls.clone(),
        guards: Guards::new(overload, serve_stale),
        has_invalidation_rules: options.invalidation_rules.is_some(),
        positions: options.database.as_ref().map(|_| Arc::default()),
        ..LiveState::default()
    }
}

/// Sets up invalidation by database changes. Returns `None` without `--invalidation-rules`.
pub(crate) fn database(options: &Options, live: &LiveState) -> Result<Option<Arc<Database>>, DatabaseError> {
    let Some(rules_file) = options.invalidation_rules.clone() else {
        return Ok(None);
    };
    if options.allow_only_gets {
        return Err(DatabaseError::OnlyGets);
    }
    let setup = database::Setup {
        rules_file,
        url: options.database.clone(),
        authorities: options.tls_ca.clone(),
        poll: (!options.disable_reload_configs).then_some(options.config_poll),
        state: options.spool.clone(),
    };
    Database::new(setup, live.positions.clone(), Arc::clone(&live.markers)).map(Some)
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
        tls: options.server_tls(tls),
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

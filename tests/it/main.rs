//! Integration tests, with one file per user-visible guarantee. `tests/README.md` lists their dependencies.

use std::io::{self, Write as _};

mod admin;
mod agreement;
mod backpressure;
mod binary;
mod broken_connections;
mod buckets_domains_variables;
mod chart;
mod cli_and_metrics;
mod clients;
mod cold_cache;
mod concurrent_replica_writes;
mod connections_per_server;
mod dashboard_figures;
mod dashboards;
mod database_failover;
mod database_log;
mod database_mysql;
mod database_postgres;
mod database_restarts;
mod database_rows;
mod database_tls;
mod default_state;
mod delete_replay;
mod deployments;
mod discovery;
mod dns;
mod drain;
mod ejection;
mod event_log;
mod eviction;
mod expiry;
mod failed_writes;
mod failover;
mod failover_route;
mod flash;
mod gossip_membership;
mod gossip_network;
mod guards;
mod http_limits;
mod identity;
mod installing;
mod kubernetes;
mod late_stores;
mod layers;
mod layouts;
mod limits;
mod list_in_force;
mod loadtest_cli;
mod loadtest_forecast;
mod machines;
mod malformed_input;
mod manual;
mod memcached_figures;
mod miss_reasons;
mod missed_writes;
mod models;
mod narrow_doubt;
mod operator;
mod operator_mistakes;
mod overload;
mod overtaken_copies;
mod own_certificate;
mod own_requests;
mod packages;
mod pipelining;
mod placement;
mod private_files;
mod production;
mod read_your_writes;
mod recipes;
mod records;
mod reference;
mod regions;
mod rejoining_servers;
mod reload;
mod replica_restarts;
mod replicas;
mod replication;
mod request_completion;
mod request_deadlines;
mod restart;
mod reused_values;
mod route_handles;
mod router_administration;
mod router_restart;
mod router_tls;
mod routing;
mod row_changes;
mod runbook;
mod serve;
mod serve_stale;
mod server_compatibility;
mod server_lists;
mod server_login;
mod shared_prometheus;
mod shipped;
mod simultaneous_clients;
mod slow_clients;
mod spool;
mod staleness;
mod stalled_connections;
mod stalls;
mod stored_data;
mod strangers;
mod system_names;
mod systemd_and_compose;
mod targets;
mod top;
mod topology;
mod transcripts;
mod unlisted;
mod warm_resize;
mod warm_up;

/// Reports that a check was skipped and why. With `HEARTH_REQUIRE_ALL`, which CI sets, the test fails
/// instead.
#[track_caller]
fn skipped(what: &str, reason: &str) {
    assert!(
        std::env::var_os("HEARTH_REQUIRE_ALL").is_none(),
        "{what} could not run: {reason}"
    );
    say_skipped(what, reason);
}

/// Whether `program` is missing from `PATH`. The test is then reported as [`skipped`], and must return.
#[track_caller]
fn lacks(program: &str) -> bool {
    let Err(reason) = tests::process::on_path(program) else {
        return false;
    };
    skipped(std::thread::current().name().unwrap_or("a test"), &reason);
    true
}

/// Writes directly to stderr, bypassing the test harness's output capture, so that skipped checks appear in
/// the log.
fn say_skipped(what: &str, reason: &str) {
    let _ = writeln!(io::stderr(), "skipped: {what}: {reason}");
}

//! Integration tests, with one file per user-visible guarantee. `tests/README.md` lists their dependencies.

use std::io::{self, Write as _};

mod admin;
mod against;
mod agreement;
mod answers;
mod apart;
mod binary;
mod broken;
mod changing;
mod chart;
mod clients;
mod cold_cache;
mod crowds;
mod dashboards;
mod database_failover;
mod database_log;
mod database_pages;
mod database_restarts;
mod database_rows;
mod database_tls;
mod decisions;
mod deploy;
mod deployments;
mod discovery;
mod drain;
mod ejection;
mod eviction;
mod expiry;
mod failover;
mod flash;
mod former_names;
mod garbage;
mod greedy;
mod handles;
mod howto;
mod installing;
mod lanes;
mod late;
mod layers;
mod leases;
mod limits;
mod machines;
mod manual;
mod members;
mod mishaps;
mod missed;
mod models;
mod names;
mod operations;
mod ops;
mod other_servers;
mod own_writes;
mod packages;
mod pipelining;
mod racing;
mod regions;
mod rehearsal;
mod reload;
mod replaying;
mod replication;
mod restart;
mod returning;
mod reused_values;
mod rolling;
mod router_tls;
mod routing;
mod row_changes;
mod runbook;
mod serve_stale;
mod server_lists;
mod shipped;
mod spool;
mod staleness;
mod stalled;
mod surface;
mod topology;
mod transcripts;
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

/// Writes directly to stderr, bypassing the test harness's output capture, so that skipped checks appear in
/// the log.
fn say_skipped(what: &str, reason: &str) {
    let _ = writeln!(io::stderr(), "skipped: {what}: {reason}");
}

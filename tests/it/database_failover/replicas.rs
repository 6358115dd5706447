//! A router that reads a replica is as far behind as the replica.

use serde_json::Value;
use tests::{database::Database, eventually};

use super::switchover::session;
use super::{Single, expect_left, expect_log, fill, has_error, is_current};
use crate::database_log::TIMEOUT;

fn is_behind(log: &Value) -> bool {
    log["behind_seconds"].as_u64() >= Some(1)
}

/// `delay` is the statement that sets the delay of a replica, without the seconds.
pub(super) fn the_delay_includes_that_of_a_replica(primary: &Database, replica: &Database, delay: &str) {
    let Single { router, node, .. } = &Single::start(&replica.url());
    let mut sql = replica.client();
    expect_log(router, "the log is read", is_current);
    fill(node);
    sql.query("STOP REPLICA");
    session(primary).query("UPDATE users SET version = 1 WHERE id = 1");
    expect_log(router, "replication has stopped", |log| {
        has_error(log, "not running") && is_behind(log)
    });
    sql.query(&format!("{delay} = 3600; START REPLICA"));
    expect_log(router, "the replica is delayed", |log| {
        log["error"].is_null() && is_behind(log)
    });
    sql.query(&format!("STOP REPLICA; {delay} = 0; START REPLICA"));
    expect_left(node, &["user:1"], &["user:2"]);
    expect_log(router, "the replica has caught up", is_current);
}

pub(super) fn the_delay_includes_that_of_a_standby(primary: &Database, standby: &Database) {
    let (mut on_primary, mut sql) = (primary.client(), standby.client());
    let directories = [primary, standby].map(|database| database.folder().display().to_string());
    let url = format!(
        "postgres://postgres@/postgres?host={}&target_session_attrs=standby&slot=on_standby",
        directories.join(",")
    );
    let Single { router, node, .. } = &Single::start(&url);
    // A standby creates a slot when its primary has logged the running transactions.
    eventually(TIMEOUT, "the router reads the standby", || {
        on_primary.query("SELECT pg_log_standby_snapshot()");
        let mut readers = sql.query("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'");
        readers.pop().ok_or_else(|| router.stderr())
    });
    fill(node);
    sql.query("SELECT pg_wal_replay_pause()");
    eventually(TIMEOUT, "the replay has paused", || {
        let mut paused = sql.query("SELECT 1 WHERE pg_get_wal_replay_pause_state() = 'paused'");
        paused.pop().ok_or_else(String::new)
    });
    on_primary.query("UPDATE users SET version = 1 WHERE id = 1");
    expect_log(router, "the standby is behind", |log| {
        log["error"].is_null() && is_behind(log)
    });
    sql.query("SELECT pg_wal_replay_resume()");
    expect_left(node, &["user:1"], &["user:2"]);
    expect_log(router, "the standby has caught up", is_current);

    let source = sql
        .query("SELECT quote_literal(current_setting('primary_conninfo'))")
        .concat();
    sql.query("ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf()");
    expect_log(router, "the standby is cut off", |log| {
        has_error(log, "standby") && is_behind(log)
    });
    sql.query(&format!(
        "ALTER SYSTEM SET primary_conninfo = {source}; SELECT pg_reload_conf()"
    ));
    expect_log(router, "the standby is back", is_current);
}

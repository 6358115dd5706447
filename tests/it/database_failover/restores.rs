//! A server returns from a snapshot of its disk. Rows that no longer exist must leave the cache.

use std::fs;

use serde_json::Value;
use tests::{
    client::Client,
    database::{Database, Kind},
    eventually,
};

use super::switchover::session;
use super::{Single, expect_left, expect_log, fill, gaps, is_current};
use crate::database_log::TIMEOUT;

/// Inserts a row, waits until the router has read that, and caches the row.
fn insert(database: &Database, single: &Single, id: u32) {
    let key = format!("user:{id}");
    let mut server = Client::connect(single.node.addr());
    server.set(&key, "not found");
    session(database).query(&format!("INSERT INTO users VALUES ({id}, 0)"));
    expect_left(&single.node, &[&key], &[]);
    server.set(&key, "0");
}

/// Stops the router when it has saved all that it has read.
fn stop(database: &Database, single: &mut Single) {
    let mut sql = session(database);
    let saved = |file: &str| {
        let text = fs::read(single.directory.path().join("state0").join(file)).unwrap_or_default();
        serde_json::from_slice::<Value>(&text).unwrap_or_default()
    };
    if database.kind() == Kind::Postgres {
        // The last commit is that of the newest row.
        let since = "SELECT (extract(epoch FROM now()) * 1e6)::bigint";
        let since_us = sql.query(since).concat().parse().ok();
        sql.query("UPDATE users SET version = version + 1 WHERE id = 0");
        eventually(TIMEOUT, "the commit is saved", || {
            let saved = saved("database-server.json");
            (saved["commit"]["at_us"].as_u64() >= since_us)
                .then_some(())
                .ok_or(saved.to_string())
        });
    } else {
        let end = sql.query("SHOW BINARY LOGS").pop().expect("a file") + "\t";
        eventually(TIMEOUT, "the position is saved", || {
            let saved = saved("database-position.json");
            let place = format!(
                "{}\t{}\t",
                saved["file"].as_str().unwrap_or("?"),
                saved["position"]
            );
            // The restored server must create its file in another second.
            let now = sql.query("SELECT unix_timestamp()").concat().parse().ok();
            (end.starts_with(&place) && saved["created"].as_u64() < now)
                .then_some(())
                .ok_or(saved.to_string())
        });
    }
    single.router.kill();
}

pub(super) fn a_log_that_went_back_is_a_missed_change(database: &mut Database) {
    let mut single = Single::start(&database.url());
    expect_log(&single.router, "the log is read", is_current);
    insert(database, &single, 900);
    fill(&single.node);
    // After a crash, the database sends its last changes again. This key has no row, so none of them deletes it.
    Client::connect(single.node.addr()).set("user:none", "not found");

    // A crash alone loses nothing.
    database.snapshot();
    insert(database, &single, 901);
    expect_left(&single.node, &[], &["user:none"]);
    assert_eq!(gaps(&single.router), 0.0, "{}", single.router.stderr());

    // While the router is away, the restored server logs other rows of the same size, far beyond the former end.
    stop(database, &mut single);
    database.restore();
    let mut sql = session(database);
    for id in 1000..1200 {
        sql.query(&format!("INSERT INTO users VALUES ({id}, 0)"));
    }
    if database.kind() == Kind::Postgres {
        sql.query("UPDATE users SET version = 7 WHERE id > 900; CHECKPOINT");
    }
    single.start_again();
    expect_left(&single.node, &["user:901"], &["other:1"]);
    assert_eq!(gaps(&single.router), 1.0, "{}", single.router.stderr());
    insert(database, &single, 902);

    // The log goes back while the router runs, and stays short.
    if database.kind() == Kind::Postgres {
        database.snapshot();
        insert(database, &single, 903);
        database.restore();
    } else {
        insert(database, &single, 903);
        let reset = |statement| database.client().try_query(statement);
        reset("RESET MASTER")
            .or_else(|| reset("RESET BINARY LOGS AND GTIDS"))
            .expect("a reset");
    }
    expect_left(&single.node, &["user:903"], &["other:1"]);
    insert(database, &single, 904);
}

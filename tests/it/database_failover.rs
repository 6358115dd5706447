//! After a database failover, the router deletes the keys of rows that changed in the meantime. If it cannot
//! identify those rows, it deletes all keys that the rules cover.

use std::{fs, os::unix::fs::symlink, path::Path};

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind},
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::database_log::{PATIENCE, router, wait_for_a_reader};

const RULES: &str = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";

/// Points the `primary` symlink at a database, like updating a DNS name after a failover.
fn lead_to(primary: &Path, database: &Database) {
    let _ = fs::remove_file(primary);
    symlink(database.folder(), primary).expect("a link");
}

fn url(kind: Kind, primary: &Path) -> String {
    let folder = primary.display();
    match kind {
        Kind::Postgres => format!("postgres://postgres@/postgres?host={folder}"),
        Kind::MariaDb => format!("mysql://root@/?socket={folder}/mysql.sock"),
    }
}

/// Waits until the router has deleted the keys in `deleted`, then checks that the keys in `left` still exist.
#[track_caller]
fn expect_left(router: &Process, deleted: &[&str], left: &[&str]) {
    let mut client = Client::connect(router.addr());
    eventually(PATIENCE, "keys are deleted", || {
        match deleted.iter().find(|key| client.get(key).is_some()) {
            None => Ok(()),
            Some(key) => Err(format!("{key}\n{}", router.stderr())),
        }
    });
    for key in left {
        assert!(client.get(key).is_some(), "{key}\n{}", router.stderr());
    }
}

fn gaps(router: &Process) -> f64 {
    scrape::sum(
        &scrape::metrics(router.admin()),
        "router_database_log_gaps_total",
        &[],
    )
}

fn fill(router: &Process) {
    let mut client = Client::connect(router.addr());
    for key in ["user:1", "user:2", "user:3", "other:1"] {
        client.set(key, "value");
    }
}

#[test]
fn log_reading_resumes_by_gtid_after_a_mariadb_failover() {
    let started = ["--server-id=1", "--server-id=2", "--server-id=3"]
        .map(|id| Database::start_with(Kind::MariaDb, &[id]));
    let [Ok(first), Ok(second), Ok(without_changes)] = started else {
        return crate::skipped("a failover of MariaDB", "no MariaDB");
    };
    let mut sql = first.client();
    sql.query("CREATE DATABASE test; USE test");
    sql.query("CREATE TABLE users (id int PRIMARY KEY, mail varchar(100))");
    sql.query("INSERT INTO users VALUES (1, 'a'), (2, 'b'), (3, 'c')");

    let folder = TempDir::new().expect("a scratch folder");
    let primary = folder.path().join("primary");
    lead_to(&primary, &first);
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let servers = node.addr().to_string();
    let start = || {
        let more = ["--sharded", &servers];
        let router = router(folder.path(), 0, RULES, &more, &url(Kind::MariaDb, &primary));
        wait_for_a_reader(std::slice::from_ref(&router));
        router
    };
    let mut running = start();
    fill(&running);
    sql.query("UPDATE users SET mail = 'x' WHERE id = 1");
    expect_left(&running, &["user:1"], &["user:2", "user:3", "other:1"]);

    // While the router is stopped, make one change on the old primary and one on the replica that takes over.
    running.signal(Signal::TERM);
    running.wait(PATIENCE);
    sql.query("UPDATE users SET mail = 'x' WHERE id = 2");
    second.replicate(&first);
    let mut sql = second.client();
    fill(&node);
    sql.query("UPDATE test.users SET mail = 'y' WHERE id = 1");
    lead_to(&primary, &second);
    let mut running = start();
    expect_left(&running, &["user:1", "user:2"], &["user:3", "other:1"]);
    assert_eq!(gaps(&running), 0.0, "{}", running.stderr());

    // Fail over to a server that lacks transactions the router has already read. Any cached row may now be
    // stale.
    running.signal(Signal::TERM);
    running.wait(PATIENCE);
    lead_to(&primary, &without_changes);
    without_changes.client().query("CREATE DATABASE test");
    let running = start();
    expect_left(&running, &["user:3"], &["other:1"]);
    assert!(gaps(&running) >= 1.0, "{}", running.stderr());
}

#[test]
fn all_keys_are_deleted_when_the_slot_is_missing_after_a_failover_of_postgresql() {
    let mut first = match Database::start(Kind::Postgres) {
        Ok(database) => database,
        Err(why) => return crate::skipped("a failover of PostgreSQL", &why),
    };
    let mut sql = first.client();
    sql.query("CREATE TABLE users (id int PRIMARY KEY, mail text)");
    sql.query("INSERT INTO users VALUES (1, 'a'), (2, 'b'), (3, 'c')");
    let second = first.replica().expect("a replica");

    let folder = TempDir::new().expect("a scratch folder");
    let primary = folder.path().join("primary");
    lead_to(&primary, &first);
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let more = ["--sharded", &node.addr().to_string()];
    // Turn off repeated deletes. A repeated delete of the whole table would remove the keys that the test
    // stores in its last step.
    let rules = "repeat_after = '0s'\n[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";
    let running = router(folder.path(), 0, rules, &more, &url(Kind::Postgres, &primary));
    wait_for_a_reader(std::slice::from_ref(&running));
    fill(&running);
    sql.query("UPDATE users SET mail = 'x' WHERE id = 1");
    expect_left(&running, &["user:1"], &["user:2", "user:3", "other:1"]);

    first.kill();
    second.client().query("SELECT pg_promote()");
    lead_to(&primary, &second);
    expect_left(&running, &["user:2", "user:3"], &["other:1"]);
    assert_eq!(gaps(&running), 1.0, "{}", running.stderr());

    // The router now reads changes from the promoted replica.
    wait_for_a_reader(std::slice::from_ref(&running));
    eventually(PATIENCE, "the table's keys are cached again", || {
        fill(&running);
        let found = Client::connect(running.addr()).get("user:1");
        found.map(drop).ok_or_else(|| running.stderr())
    });
    fill(&running);
    second.client().query("UPDATE users SET mail = 'y' WHERE id = 3");
    expect_left(&running, &["user:3"], &["user:2", "other:1"]);
}

#[test]
fn the_router_confirms_no_synchronous_commit_and_its_slot_advances() {
    let Ok(database) = Database::start(Kind::Postgres) else {
        return crate::skipped("a synchronous commit", "no PostgreSQL");
    };
    let mut sql = database.client();
    sql.query("CREATE TABLE users (id int PRIMARY KEY)");
    let folder = TempDir::new().expect("a scratch folder");
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let more = ["--sharded", &node.addr().to_string()];
    let router = router(
        folder.path(),
        0,
        RULES,
        &more,
        &url(Kind::Postgres, database.folder()),
    );
    wait_for_a_reader(std::slice::from_ref(&router));
    sql.query("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'");
    sql.query("SELECT pg_reload_conf()");
    eventually(PATIENCE, "the router sees the setting", || {
        let page = scrape::get(router.admin(), "/changes").1.replace(' ', "");
        page.contains("standby_names\":true").then_some(()).ok_or(page)
    });
    fill(&router);
    sql.query("SET synchronous_commit = local");
    sql.query("INSERT INTO users VALUES (1)");
    let end = sql.query("SELECT pg_current_wal_flush_lsn()").concat();
    expect_left(&router, &["user:1"], &["user:2"]);
    eventually(PATIENCE, "the slot advances", || {
        // The router must not report a flush position, because PostgreSQL would then count it as a
        // synchronous replica.
        assert_eq!(
            sql.query("SELECT count(flush_lsn) FROM pg_stat_replication"),
            ["0"]
        );
        let slots = sql.query(&format!(
            "SELECT count(*) FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{end}'"
        ));
        (slots == ["1"]).then_some(()).ok_or_else(|| router.stderr())
    });
}

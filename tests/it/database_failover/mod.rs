//! After a database failover, the router deletes the keys of rows that changed in the meantime. If it cannot
//! identify those rows, it deletes all keys that the rules cover.

mod galera;
mod replicas;
mod restores;
mod switchover;

use std::{fs, os::unix::fs::symlink, path::Path};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind},
    eventually, ports,
    process::{Process, Program},
    scrape,
};

use crate::database_log::{TIMEOUT, router, wait_for_a_reader};

const RULES: &str = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";

/// Points the `primary` symlink at a database, like updating a DNS name after a failover.
fn lead_to(primary: &Path, database: &Database) {
    let next = primary.with_extension("next");
    symlink(database.folder(), &next).expect("a link");
    fs::rename(next, primary).expect("renamed");
}

fn url(kind: Kind, primary: &Path) -> String {
    let directory = primary.display();
    match kind {
        Kind::Postgres => format!("postgres://postgres@/postgres?host={directory}"),
        Kind::MariaDb => format!("mysql://root@/?socket={directory}/mysql.sock"),
    }
}

/// Waits until the router has deleted the keys in `deleted`, then checks that the keys in `left` still exist.
#[track_caller]
fn expect_left(router: &Process, deleted: &[&str], left: &[&str]) {
    let mut client = Client::connect(router.addr());
    eventually(TIMEOUT, "keys are deleted", || {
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

/// Waits until the part `log` of `GET /changes` meets a condition.
#[track_caller]
fn expect_log(router: &Process, what: &str, holds: impl Fn(&Value) -> bool) {
    eventually(TIMEOUT, what, || {
        let page: Value = serde_json::from_str(&scrape::get(router.admin(), "/changes").1).expect("JSON");
        holds(&page["log"])
            .then_some(())
            .ok_or_else(|| format!("{page}\n{}", router.stderr()))
    });
}

fn has_error(log: &Value, part: &str) -> bool {
    log["error"].as_str().is_some_and(|error| error.contains(part))
}

fn is_current(log: &Value) -> bool {
    log["error"].is_null() && log["role"] != "connecting" && log["behind_seconds"] == 0
}

/// A router with a cache server of its own.
struct Single {
    router: Process,
    node: Process,
    url: String,
    directory: TempDir,
}

impl Single {
    fn start(url: &str) -> Self {
        let node = Process::start(Program::CacheNode, &["-t", "1"]);
        let directory = TempDir::new().expect("a scratch folder");
        let router = Self::router(&directory, &node, url);
        let url = url.to_owned();
        Self {
            router,
            node,
            url,
            directory,
        }
    }

    fn router(directory: &TempDir, node: &Process, url: &str) -> Process {
        let rules = format!("repeat_after = '0s'\n{RULES}");
        router(
            directory.path(),
            0,
            &rules,
            &["--sharded", &node.addr().to_string()],
            url,
        )
    }

    fn start_again(&mut self) {
        self.router = Self::router(&self.directory, &self.node, &self.url);
    }
}

/// MySQL and MariaDB start slowly, so all checks share one primary and one replica. `source` is the statement that
/// names the primary, without its port.
fn check_binary_log(start: impl Fn(&[&str]) -> Result<Database, String>, source: &str, delay: &str) {
    let port = ports::unused();
    let listens = format!("--port={port}");
    let primary = start(&[
        "--server-id=1",
        "--skip-networking=0",
        "--bind-address=127.0.0.1",
        &listens,
    ]);
    let (Ok(primary), Ok(mut replica)) = (primary, start(&["--server-id=2"])) else {
        return crate::skipped("a switchover", "no MySQL or MariaDB");
    };
    primary.client().query("CREATE DATABASE test");
    switchover::create(&primary);
    replica.client().query(&format!(
        "{source} = {port}; START REPLICA; SET GLOBAL read_only = ON"
    ));
    switchover::catch_up(&primary, &replica);
    replicas::the_delay_includes_that_of_a_replica(&primary, &replica, delay);
    switchover::no_old_value_stays(&primary, &replica);
    drop(primary);
    restores::a_log_that_went_back_is_a_missed_change(&mut replica);
}

#[test]
#[ignore = "needs a database"]
fn routers_follow_mariadb_through_a_switchover_and_a_restore() {
    check_binary_log(
        |args| Database::start_with(Kind::MariaDb, &[args, &["--log-slave-updates"]].concat()),
        "CHANGE MASTER TO master_host = '127.0.0.1', master_user = 'root', master_use_gtid = slave_pos, master_port",
        "CHANGE MASTER TO master_delay",
    );
}

#[test]
#[ignore = "needs a database"]
fn routers_follow_mysql_through_a_switchover_and_a_restore() {
    check_binary_log(
        |args| Database::start_mysql(&[args, &["--gtid-mode=ON", "--enforce-gtid-consistency=ON"]].concat()),
        "CHANGE REPLICATION SOURCE TO source_host = '127.0.0.1', source_user = 'root', source_ssl = 0, source_auto_position = 1, source_port",
        "CHANGE REPLICATION SOURCE TO source_delay",
    );
}

#[test]
#[ignore = "needs a database"]
fn routers_follow_postgresql_through_a_switchover_and_a_restore() {
    let primary = match Database::start_postgres(18, &[]) {
        Ok(database) => database,
        Err(why) => return crate::skipped("a switchover of PostgreSQL", &why),
    };
    switchover::create(&primary);
    primary
        .client()
        .query("CREATE PUBLICATION on_standby FOR TABLE users");
    let mut replica = primary.replica().expect("a replica");
    replicas::the_delay_includes_that_of_a_standby(&primary, &replica);
    switchover::no_old_value_stays(&primary, &replica);
    restores::a_log_that_went_back_is_a_missed_change(&mut replica);
}

#[test]
#[ignore = "needs a database"]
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

    let directory = TempDir::new().expect("a scratch folder");
    let primary = directory.path().join("primary");
    lead_to(&primary, &first);
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let servers = node.addr().to_string();
    let start = || {
        let more = ["--sharded", &servers];
        let router = router(directory.path(), 0, RULES, &more, &url(Kind::MariaDb, &primary));
        wait_for_a_reader(std::slice::from_ref(&router));
        router
    };
    let mut running = start();
    fill(&running);
    sql.query("UPDATE users SET mail = 'x' WHERE id = 1");
    expect_left(&running, &["user:1"], &["user:2", "user:3", "other:1"]);

    // While the router is stopped, make one change on the old primary and one on the replica that takes over.
    running.signal(Signal::TERM);
    running.wait(TIMEOUT);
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
    running.wait(TIMEOUT);
    lead_to(&primary, &without_changes);
    without_changes.client().query("CREATE DATABASE test");
    let running = start();
    expect_left(&running, &["user:3"], &["other:1"]);
    assert!(gaps(&running) >= 1.0, "{}", running.stderr());
}

#[test]
#[ignore = "needs a database"]
fn all_keys_are_deleted_when_the_slot_is_missing_after_a_failover_of_postgresql() {
    let mut first = match Database::start(Kind::Postgres) {
        Ok(database) => database,
        Err(why) => return crate::skipped("a failover of PostgreSQL", &why),
    };
    let mut sql = first.client();
    sql.query("CREATE TABLE users (id int PRIMARY KEY, mail text)");
    sql.query("INSERT INTO users VALUES (1, 'a'), (2, 'b'), (3, 'c')");
    let second = first.replica().expect("a replica");

    let directory = TempDir::new().expect("a scratch folder");
    let primary = directory.path().join("primary");
    lead_to(&primary, &first);
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let more = ["--sharded", &node.addr().to_string()];
    // Turn off repeated deletes. A repeated delete of the whole table would remove the keys that the test
    // stores in its last step.
    let rules = "repeat_after = '0s'\n[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";
    let running = router(directory.path(), 0, rules, &more, &url(Kind::Postgres, &primary));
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
    eventually(TIMEOUT, "the table's keys are cached again", || {
        fill(&running);
        let found = Client::connect(running.addr()).get("user:1");
        found.map(drop).ok_or_else(|| running.stderr())
    });
    fill(&running);
    second.client().query("UPDATE users SET mail = 'y' WHERE id = 3");
    expect_left(&running, &["user:3"], &["user:2", "other:1"]);
}

#[test]
#[ignore = "needs a database"]
fn the_router_confirms_no_synchronous_commit_and_its_slot_advances() {
    let Ok(database) = Database::start(Kind::Postgres) else {
        return crate::skipped("a synchronous commit", "no PostgreSQL");
    };
    let mut sql = database.client();
    sql.query("CREATE TABLE users (id int PRIMARY KEY)");
    let directory = TempDir::new().expect("a scratch folder");
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let more = ["--sharded", &node.addr().to_string()];
    let router = router(
        directory.path(),
        0,
        RULES,
        &more,
        &url(Kind::Postgres, database.folder()),
    );
    wait_for_a_reader(std::slice::from_ref(&router));
    sql.query("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'");
    sql.query("SELECT pg_reload_conf()");
    eventually(TIMEOUT, "the router sees the setting", || {
        let page = scrape::get(router.admin(), "/changes").1.replace(' ', "");
        page.contains("standby_names\":true").then_some(()).ok_or(page)
    });
    fill(&router);
    sql.query("SET synchronous_commit = local");
    sql.query("INSERT INTO users VALUES (1)");
    let end = sql.query("SELECT pg_current_wal_flush_lsn()").concat();
    expect_left(&router, &["user:1"], &["user:2"]);
    eventually(TIMEOUT, "the slot advances", || {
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

//! Tests the reader of the binary log against real servers. They start slowly, so all checks share one of each.

mod sizes;
mod statements;
mod values;
mod visibility;

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind, Sql},
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::database_log::{TIMEOUT, router, wait_for_a_reader};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flavor {
    MySql,
    MariaDb,
}

/// A router with its own cache server. It reads the log as a user who has only the privileges of the manual.
struct Reader<'d> {
    database: &'d Database,
    rules: String,
    sql: Sql,
    client: Client,
    router: Process,
    server: Process,
    directory: TempDir,
}

/// A rule that gives the rows of a table in `shop` the keys `TABLE:{id}`.
fn rule(table: &str) -> String {
    format!("[[rule]]\ntable = 'shop.{table}'\nkeys = ['{table}:{{id}}']\n")
}

fn session(database: &Database) -> Sql {
    let mut sql = database.client();
    sql.query("USE shop");
    sql
}

fn start_router(database: &Database, rules: &str, server: &Process, directory: &TempDir) -> Process {
    let more = ["--sharded", &server.addr().to_string()];
    let url = database.url().replace("root@", "cache@");
    let router = router(directory.path(), 0, rules, &more, &url);
    wait_for_a_reader(std::slice::from_ref(&router));
    router
}

impl<'d> Reader<'d> {
    fn start(database: &'d Database, rules: &str) -> Self {
        let rules = format!("repeat_after = '0s'\n{rules}{}", rule("marks"));
        let server = Process::start(Program::CacheNode, &["-t", "1"]);
        let directory = TempDir::new().expect("a scratch folder");
        let router = start_router(database, &rules, &server, &directory);
        let sql = session(database);
        let client = Client::connect(router.addr());
        Self {
            database,
            rules,
            sql,
            client,
            router,
            server,
            directory,
        }
    }

    /// Stops the router when it has saved the end of the log, runs `meanwhile`, and starts it again.
    fn restart(&mut self, meanwhile: impl FnOnce(&mut Sql)) {
        let file = self
            .sql
            .query("FLUSH LOCAL BINARY LOGS; SHOW BINARY LOGS")
            .pop()
            .expect("a file");
        let file = file.split('\t').next().expect("a name");
        eventually(TIMEOUT, "the position is saved", || {
            let saved = fs::read_to_string(self.directory.path().join("state0/database-position.json"));
            let saved = saved.unwrap_or_default();
            saved.contains(file).then_some(()).ok_or(saved)
        });
        self.router.kill();
        meanwhile(&mut self.sql);
        self.router = start_router(self.database, &self.rules, &self.server, &self.directory);
        self.client = Client::connect(self.router.addr());
    }

    fn status(&self) -> Value {
        serde_json::from_str(&scrape::get(self.router.admin(), "/changes").1).expect("JSON")
    }

    /// Waits until the router has read all that is in the log.
    fn catch_up(&mut self) {
        let id: u64 = rand::random();
        self.client.set(&format!("marks:{id}"), "old");
        self.sql.query(&format!("INSERT INTO shop.marks VALUES ({id})"));
        self.expect_deleted(&format!("marks:{id}"));
    }

    #[track_caller]
    fn expect_deleted(&mut self, key: &str) {
        eventually(TIMEOUT, &format!("{key} is deleted"), || {
            match self.client.get(key) {
                None => Ok(()),
                Some(_) => Err(self.router.stderr()),
            }
        });
    }

    #[track_caller]
    fn expect_kept(&mut self, key: &str) {
        assert!(
            self.client.get(key).is_some(),
            "{key} is gone: {}",
            self.router.stderr()
        );
    }

    /// Waits until each of the `named` tables has a problem, and no other table.
    #[track_caller]
    fn expect_problems(&self, named: &[&str]) {
        eventually(TIMEOUT, &format!("problems of {named:?}"), || {
            let problems = &self.status()["rule_problems"];
            let is_right = problems.as_array().map(Vec::len) == Some(named.len())
                && named
                    .iter()
                    .all(|table| problems.to_string().contains(&format!("shop.{table}")));
            is_right.then_some(()).ok_or_else(|| problems.to_string())
        });
    }
}

fn rules_are_checked_against_the_catalog(database: &Database, flavor: Flavor) {
    let mut sql = session(database);
    sql.query(
        "CREATE TABLE parent (id int PRIMARY KEY); CREATE VIEW seen AS SELECT * FROM parent; \
         CREATE TABLE child (id int, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE); \
         CREATE TABLE renamed (id int); CREATE TABLE partial (n int PRIMARY KEY, id int); \
         INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1); SET GLOBAL binlog_row_image = MINIMAL",
    );
    let mut reader = Reader::start(
        database,
        &["parent", "seen", "child", "renamed", "partial", "later"]
            .map(rule)
            .concat(),
    );
    let logs_cascades = sql
        .query("SHOW VARIABLES LIKE 'innodb_native_foreign_keys'")
        .concat()
        .ends_with("OFF");
    let lasting = if logs_cascades {
        &["seen"][..]
    } else {
        &["seen", "child"]
    };
    reader.expect_problems(&[lasting, &["later", "partial"]].concat());
    sql.query("SET GLOBAL binlog_row_image = FULL; CREATE TABLE later (id int); ALTER TABLE renamed CHANGE id n int");
    reader.expect_problems(&[lasting, &["renamed"]].concat());
    if logs_cascades {
        assert_eq!(flavor, Flavor::MySql);
        reader.client.set("child:1", "old");
        sql.query("DELETE FROM parent");
        reader.expect_deleted("child:1");
    }
}

fn check(database: &Database, flavor: Flavor) {
    database.client().query(
        "CREATE DATABASE shop; CREATE TABLE shop.marks (id bigint unsigned); CREATE USER cache@localhost; \
         GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cache@localhost; \
         GRANT SELECT ON shop.* TO cache@localhost; GRANT SELECT ON `other%`.* TO cache@localhost",
    );
    values::key_text_equals_what_select_prints(database, flavor);
    statements::statements_delete_the_keys_of_their_tables_only(database, flavor);
    statements::rows_are_read_with_the_columns_of_their_time(database, flavor);
    rules_are_checked_against_the_catalog(database, flavor);
    visibility::keys_are_deleted_at_xa_commit(database);
    if flavor == Flavor::MySql {
        visibility::reads_can_name_a_transaction_with_a_tag(database);
        visibility::gaps_between_the_numbers_of_a_group_are_kept(database);
    }
    sizes::a_row_that_is_too_large_deletes_only_the_keys_of_its_table(database, flavor);
    visibility::keys_are_deleted_when_a_commit_stops_waiting(database, flavor);
}

#[test]
#[ignore = "needs a database"]
fn no_change_of_mariadb_is_missed() {
    match Database::start(Kind::MariaDb) {
        Ok(database) => check(&database, Flavor::MariaDb),
        Err(why) => crate::skipped("MariaDB", &why),
    }
}

#[test]
#[ignore = "needs a database"]
fn no_change_of_mysql_is_missed() {
    match Database::start_mysql(&["--gtid-mode=ON", "--enforce-gtid-consistency=ON"]) {
        Ok(database) => check(&database, Flavor::MySql),
        Err(why) => crate::skipped("MySQL", &why),
    }
}

//! Tests partitioned tables and compressed database logs, and gets that name a log position (`|after=`).

use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind, Sql},
    eventually,
    process::{Process, Program},
};

use crate::database_log::{TIMEOUT, router, wait_for_a_reader};

/// A database, and a router that reads its log.
struct Setting {
    database: Database,
    sql: Sql,
    client: Client,
    router: Process,
    _server: Process,
    _directory: TempDir,
}

impl Setting {
    fn start(kind: Kind, args: &[&str], tables: &[&str], rules: &str) -> Result<Self, String> {
        let database = Database::start_with(kind, args)?;
        let mut sql = database.client();
        for table in tables {
            sql.query(table);
        }
        let server = Process::start(Program::CacheNode, &["-t", "1"]);
        let directory = TempDir::new().expect("a scratch folder");
        let more = ["--sharded", &server.addr().to_string()];
        let router = router(directory.path(), 0, rules, &more, &database.url());
        wait_for_a_reader(std::slice::from_ref(&router));
        Ok(Self {
            client: Client::connect(router.addr()),
            database,
            sql,
            router,
            _server: server,
            _directory: directory,
        })
    }

    /// Checks that each statement invalidates row 1 and leaves row 2 cached. The rules must disable repeated
    /// deletes, because a repeat could be mistaken for the next statement's delete.
    #[track_caller]
    fn expect_deletes(&mut self, statements: &[&str]) {
        for statement in statements {
            for key in ["row:1", "row:2"] {
                self.client.set(key, "old");
            }
            self.sql.query(statement);
            eventually(TIMEOUT, statement, || match self.client.get("row:1") {
                None => Ok(()),
                Some(_) => Err(self.router.stderr()),
            });
            assert!(self.client.get("row:2").is_some(), "{statement}");
        }
    }
}

#[test]
#[ignore = "needs a database"]
fn a_rule_can_name_a_partitioned_table() {
    let tables = [
        "CREATE TABLE orders (id int, year int, note text, PRIMARY KEY (id, year)) PARTITION BY LIST (year)",
        "CREATE TABLE old PARTITION OF orders FOR VALUES IN (2020) PARTITION BY LIST (year)",
        "CREATE TABLE older PARTITION OF old FOR VALUES IN (2020)",
        "INSERT INTO orders VALUES (1, 2020, 'a'), (2, 2020, 'b')",
    ];
    let rules = "repeat_after = '0s'\n[[rule]]\ntable = 'public.orders'\nkeys = ['row:{id}']\n";
    let mut setting = match Setting::start(Kind::Postgres, &[], &tables, rules) {
        Ok(setting) => setting,
        Err(why) => return crate::skipped("PostgreSQL", &why),
    };
    setting.expect_deletes(&[
        "UPDATE orders SET note = 'x' WHERE id = 1",
        "UPDATE older SET note = 'y' WHERE id = 1",
        // The partition is created while the router reads the log.
        "CREATE TABLE new PARTITION OF orders FOR VALUES IN (2022); INSERT INTO orders VALUES (1, 2022, 'a')",
    ]);
}

#[test]
#[ignore = "needs a database"]
fn compressed_logs_of_mariadb_are_read() {
    let args = ["--log-bin-compress=ON", "--log-bin-compress-min-len=10"];
    let tables = [
        "CREATE DATABASE shop; USE shop",
        "CREATE TABLE users (id int PRIMARY KEY, note text)",
        "INSERT INTO users VALUES (1, 'a'), (2, 'b')",
    ];
    let rules = "repeat_after = '0s'\n[[rule]]\ntable = 'shop.users'\nkeys = ['row:{id}']\n";
    let mut setting = match Setting::start(Kind::MariaDb, &args, &tables, rules) {
        Ok(setting) => setting,
        Err(why) => return crate::skipped("MariaDB", &why),
    };
    setting.expect_deletes(&[
        "UPDATE users SET note = repeat('x', 1000) WHERE id = 1",
        "DELETE FROM users WHERE id = 1",
        "INSERT INTO users VALUES (1, repeat('y', 1000))",
    ]);
}

fn reads_can_name_a_transaction(kind: Kind, position: &str, later: &str) {
    let tables = match kind {
        Kind::Postgres => "CREATE SCHEMA shop",
        Kind::MariaDb => "CREATE DATABASE shop",
    };
    let table = "CREATE TABLE shop.users (id int PRIMARY KEY, note text)";
    let rules = "[[rule]]\ntable = 'shop.users'\nkeys = ['row:{id}']\n";
    let mut setting = match Setting::start(kind, &[], &[tables, table], rules) {
        Ok(setting) => setting,
        Err(why) => return crate::skipped(&format!("{kind:?}"), &why),
    };
    setting.client.set("row:1", "old");
    setting.client.set("row:2", "current");
    setting.sql.query("INSERT INTO shop.users VALUES (1, 'new')");
    let at = setting.sql.query(position).concat();
    let client = &mut setting.client;
    assert_eq!(client.get(&format!("row:1|after={at}")), None);
    eventually(TIMEOUT, "the transaction is carried out", || {
        let found = client.get(&format!("row:2|after={at}"));
        found
            .map(drop)
            .ok_or_else(|| format!("{at}: {}", setting.router.stderr()))
    });
    assert_eq!(client.get(&format!("row:1|after={at}")), None);
    assert_eq!(
        client.get(&format!("row:2|after={later}")),
        None,
        "it has not happened"
    );
    // Clients match replies to the keys that they sent.
    let key = format!("row:2|after={at}");
    client.exchange(
        format!("get {key} row:1|after={at} row:2\r\nmg {key} k v\r\nmg row:2|after={later} k v\r\n"),
        format!(
            "VALUE {key} 0 7\r\ncurrent\r\nVALUE row:2 0 7\r\ncurrent\r\nEND\r\n\
             VA 7 k{key}\r\ncurrent\r\nEN krow:2|after={later}\r\n"
        ),
    );
    drop(setting.database);
}

#[test]
#[ignore = "needs a database"]
fn reads_can_name_a_transaction_of_postgresql() {
    let position = "SELECT pg_current_wal_insert_lsn()";
    reads_can_name_a_transaction(Kind::Postgres, position, "FF/0");
}

#[test]
#[ignore = "needs a database"]
fn reads_can_name_a_transaction_of_mariadb() {
    reads_can_name_a_transaction(Kind::MariaDb, "SELECT @@last_gtid", "0-1-1000000");
}

//! No change of PostgreSQL is missed in silence: statements, commits that wait, all types, and a log that stands
//! still or cannot be read.

mod publications;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind, Sql},
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::database_log::{TIMEOUT, router, wait_for_a_reader};

/// A database and a cache server, for routers that a test starts.
struct Shop {
    sql: Sql,
    database: Database,
    node: Process,
    directory: TempDir,
}

/// Rules that give each table the keys `TABLE:{id}`.
fn rules(settings: &str, tables: &[&str]) -> String {
    let rule = |table: &&str| format!("[[rule]]\ntable = '{table}'\nkeys = ['{table}:{{id}}']\n");
    let rules: Vec<String> = tables.iter().map(rule).collect();
    format!("repeat_after = '0s'\n{settings}\n{}", rules.concat())
}

fn metric(router: &Process, name: &str) -> f64 {
    scrape::sum(&scrape::metrics(router.admin()), name, &[])
}

#[track_caller]
fn expect_hit(router: &Process, key: &str, is_hit: bool) {
    let mut client = Client::connect(router.addr());
    eventually(TIMEOUT, key, || {
        (client.get(key).is_some() == is_hit)
            .then_some(())
            .ok_or_else(|| router.stderr())
    });
}

#[track_caller]
fn expect_status(router: &Process, part: &str) {
    eventually(TIMEOUT, part, || {
        let page = scrape::get(router.admin(), "/changes").1;
        page.contains(part).then_some(()).ok_or(page + &router.stderr())
    });
}

impl Shop {
    fn open(tables: &[&str]) -> Option<Self> {
        Self::on(
            Database::start_with(Kind::Postgres, &["--max_prepared_transactions=1"]),
            tables,
        )
    }

    fn on(started: Result<Database, String>, tables: &[&str]) -> Option<Self> {
        let database = started.map_err(|why| crate::skipped("PostgreSQL", &why)).ok()?;
        let mut sql = database.client();
        for table in tables {
            sql.query(&format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, price int); INSERT INTO {table} VALUES (7, 1)"
            ));
        }
        let node = Process::start(Program::CacheNode, &["-t", "1"]);
        Client::connect(node.addr()).set("probe", "x");
        let directory = TempDir::new().expect("a scratch folder");
        Some(Self {
            sql,
            database,
            node,
            directory,
        })
    }

    fn router(&self, rules: &str, url: &str) -> Process {
        let more = ["--sharded", &self.node.addr().to_string()];
        let router = router(self.directory.path(), 0, rules, &more, url);
        wait_for_a_reader(std::slice::from_ref(&router));
        router
    }

    fn store(&self, keys: &[impl AsRef<str>]) {
        let mut client = Client::connect(self.node.addr());
        for key in keys {
            client.set(key.as_ref(), "old");
        }
    }

    /// Waits until the router has handled the whole log, and returns the suffix for a get after it.
    #[track_caller]
    fn settle(&mut self, router: &Process) -> String {
        let end = self.sql.query("SELECT pg_current_wal_flush_lsn()").concat();
        expect_hit(router, &format!("probe|after={end}"), true);
        format!("|after={end}")
    }

    #[track_caller]
    fn wait_for(&mut self, query: &str) -> String {
        eventually(TIMEOUT, query, || {
            self.sql.query(query).pop().ok_or_else(String::new)
        })
    }
}

#[test]
#[ignore = "needs a database"]
fn statements_delete_the_keys_of_the_tables_whose_rows_they_change() {
    let plain = [
        "swapped",
        "converted",
        "renamed",
        "filled",
        "restored",
        "truncated",
        "large",
        "kept",
        "offline",
    ];
    let parted = ["dropped", "detached", "attached", "emptied", "grown"];
    let Some(mut shop) = Shop::open(&[&plain[..], &["rebuilt", "loaded", "unrelated"]].concat()) else {
        return;
    };
    for table in parted {
        shop.sql.query(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, price int) PARTITION BY LIST (id); \
             CREATE TABLE {table}_7 PARTITION OF {table} FOR VALUES IN (7); INSERT INTO {table} VALUES (7, 1)"
        ));
    }
    shop.sql.query("UPDATE loaded SET id = 8");
    let tables = [&plain[..], &parted].concat();
    let rules = rules("max_rows = 100", &tables);
    let url = shop.database.url();
    let mut router = shop.router(&rules, &url);
    shop.store(
        &tables
            .iter()
            .map(|table| format!("{table}:7"))
            .collect::<Vec<_>>(),
    );
    shop.store(&["grown:8"]);
    for statement in [
        "BEGIN; DROP TABLE swapped; ALTER TABLE rebuilt RENAME TO swapped; COMMIT",
        "ALTER TABLE converted ALTER price TYPE int USING price * 100",
        "ALTER TABLE renamed RENAME price TO cost",
        "ALTER TABLE filled ADD stock int DEFAULT 5",
        "DROP TABLE restored; CREATE TABLE restored (id int); INSERT INTO restored VALUES (1); ALTER TABLE restored ADD PRIMARY KEY (id)",
        "TRUNCATE /* all */ \"truncated\"",
        "INSERT INTO large SELECT generate_series(1000, 1200)",
        "DROP TABLE dropped_7",
        "ALTER TABLE detached DETACH PARTITION detached_7",
        "ALTER TABLE attached ATTACH PARTITION loaded FOR VALUES IN (8)",
        "TRUNCATE emptied_7",
        "BEGIN; CREATE TABLE grown_8 PARTITION OF grown FOR VALUES IN (8); INSERT INTO grown VALUES (8); COMMIT",
        "VACUUM FULL kept; CREATE INDEX ON kept (price); ALTER TABLE kept ADD note text; GRANT SELECT ON kept TO PUBLIC",
        "ALTER TABLE unrelated ALTER price TYPE text; DROP TABLE unrelated",
    ] {
        shop.sql.query(statement);
    }
    shop.settle(&router);
    let mut client = Client::connect(router.addr());
    let mut left = tables.clone();
    left.retain(|table| client.get(&format!("{table}:7")).is_some());
    assert_eq!(left, ["kept", "offline", "grown"], "{}", router.stderr());
    assert_eq!(client.get("grown:8"), None);
    assert_eq!(metric(&router, "router_database_log_gaps_total"), 0.0);

    eventually(TIMEOUT, "the tables are saved", || {
        let saved = std::fs::read_to_string(shop.directory.path().join("state0/database-tables.json"));
        saved
            .is_ok_and(|saved| saved.contains("offline"))
            .then_some(())
            .ok_or_else(String::new)
    });
    router.kill();
    shop.sql
        .query("ALTER TABLE offline ALTER price TYPE bigint USING price * 100");
    let router = shop.router(&rules, &url);
    expect_hit(&router, "offline:7", false);
    expect_hit(&router, "kept:7", true);
}

#[test]
#[ignore = "needs a database"]
fn rules_that_miss_changes_are_reported_and_the_application_keeps_working() {
    let Some(mut shop) = Shop::open(&["users"]) else {
        return;
    };
    shop.sql.query(
        "CREATE VIEW a_view AS SELECT * FROM users; CREATE UNLOGGED TABLE not_logged (id int PRIMARY KEY); \
         CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE); CREATE TABLE keyless (id int)",
    );
    let tables = ["usres", "a_view", "not_logged", "deferred", "keyless"];
    let router = shop.router(
        &rules("", &[&tables[..], &["users"]].concat()),
        &shop.database.url(),
    );
    for table in tables {
        expect_status(&router, &format!("{table}: "));
    }
    assert_eq!(metric(&router, "router_database_rule_warnings"), 5.0);
    shop.store(&["keyless:1"]);
    shop.sql
        .query("INSERT INTO keyless VALUES (1); UPDATE keyless SET id = 2; DELETE FROM deferred");
    expect_hit(&router, "keyless:1", false);

    shop.sql
        .query("ALTER TABLE users DROP CONSTRAINT users_pkey; ALTER TABLE keyless REPLICA IDENTITY FULL");
    expect_status(&router, "public.users: ");
    shop.settle(&router);
    shop.store(&["keyless:2"]);
    shop.sql.query("DELETE FROM users; DELETE FROM keyless");
    expect_hit(&router, "keyless:2", false);
}

#[test]
#[ignore = "needs a database"]
fn a_key_is_deleted_when_its_commit_is_visible() {
    let Some(mut shop) = Shop::open(&["users", "orders"]) else {
        return;
    };
    let router = shop.router(&rules("", &["users", "orders"]), &shop.database.url());
    shop.sql
        .query("BEGIN; UPDATE users SET price = 2; PREPARE TRANSACTION 'sale'");
    shop.settle(&router);
    shop.store(&["users:7"]);
    shop.sql.query("COMMIT PREPARED 'sale'");
    expect_hit(&router, "users:7", false);

    shop.sql
        .query("ALTER SYSTEM SET synchronous_standby_names = 'absent'; SELECT pg_reload_conf()");
    shop.sql.query("SET synchronous_commit = local");
    let address = shop.database.address();
    // The setting takes effect a moment later, so the update is repeated until it waits.
    let writer = std::thread::spawn(move || {
        let mut sql = address.client();
        while sql.try_query("UPDATE users SET price = price + 1").is_some() {}
    });
    let pid = shop.wait_for("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    shop.store(&["orders:7"]);
    shop.sql.query("DELETE FROM orders");
    expect_hit(&router, "orders:7", false);
    shop.store(&["users:7"]);
    shop.sql.query(&format!("SELECT pg_terminate_backend({pid})"));
    writer.join().expect("it ends");
    expect_hit(&router, "users:7", false);
}

#[test]
#[ignore = "needs a database"]
fn keys_are_misses_while_the_log_stands_still() {
    let Some(mut shop) = Shop::open(&["users"]) else {
        return;
    };
    let router = shop.router(&rules("max_delay = '5s'", &["users"]), &shop.database.url());
    shop.store(&["users:7", "users:8"]);
    let sender = shop.wait_for("SELECT active_pid FROM pg_replication_slots WHERE active");
    let sender = sender.parse().ok().and_then(Pid::from_raw).expect("a pid");
    kill_process(sender, Signal::STOP).expect("stopped");
    shop.sql.query("DELETE FROM users");
    expect_hit(&router, "users:8", false);
    let behind = metric(&router, "router_database_log_behind_seconds");
    expect_hit(&router, "probe", true);
    kill_process(sender, Signal::CONT).expect("continued");
    assert!(behind >= 5.0, "{behind}");
    expect_hit(&router, "users:8", true);
    expect_hit(&router, "users:7", false);
}

#[test]
#[ignore = "needs a database"]
fn the_time_in_which_the_router_was_stopped_counts_as_delay() {
    let Some(shop) = Shop::open(&["users"]) else {
        return;
    };
    let rules = rules("max_delay = '10m'", &["users"]);
    let url = shop.database.url();
    let mut first = shop.router(&rules, &url);
    shop.store(&["users:7"]);
    let saved = shop.directory.path().join("state0/database-read.json");
    eventually(TIMEOUT, "the router has saved its delay", || {
        saved.exists().then_some(()).ok_or_else(String::new)
    });
    first.kill();
    let read_unix: u64 = std::fs::read_to_string(&saved)
        .expect("text")
        .parse()
        .expect("a number");
    std::fs::write(&saved, (read_unix - 3600).to_string()).expect("written");
    let more = ["--sharded", &shop.node.addr().to_string()];
    let mut without_database = router(
        shop.directory.path(),
        0,
        &rules,
        &more,
        "postgres://cache@127.0.0.1:1/shop",
    );
    expect_hit(&without_database, "probe", true);
    assert_eq!(Client::connect(without_database.addr()).get("users:7"), None);
    without_database.kill();
    expect_hit(&shop.router(&rules, &url), "users:7", true);
}

#[test]
#[ignore = "needs a database"]
fn a_slot_of_test_decoding_moves_to_pgoutput_without_a_gap() {
    let Some(mut shop) = Shop::open(&["users"]) else {
        return;
    };
    shop.sql.query("CREATE ROLE cache LOGIN REPLICATION");
    let rules = rules("", &["users"]);
    let url = shop.database.url().replace("postgres@", "cache@");
    let mut router = shop.router(&rules, &url);
    assert_eq!(
        shop.sql.query("SELECT plugin FROM pg_replication_slots"),
        ["test_decoding"]
    );
    shop.store(&["users:1", "users:2", "users:3"]);
    shop.sql
        .query("SELECT pg_logical_emit_message(true, 'app', 'hello'); INSERT INTO users VALUES (1)");
    // These are the steps of the manual.
    shop.sql.query("CREATE PUBLICATION hearth2 FOR TABLE users");
    shop.sql
        .query("SELECT pg_create_logical_replication_slot('hearth2', 'pgoutput')");
    shop.settle(&router);
    expect_hit(&router, "users:1", false);
    router.kill();
    shop.sql.query("INSERT INTO users VALUES (2)");
    let router = shop.router(&rules, &format!("{url}&slot=hearth2"));
    shop.settle(&router);
    expect_hit(&router, "users:2", false);
    expect_hit(&router, "users:3", true);
    assert_eq!(metric(&router, "router_database_log_gaps_total"), 0.0);

    // The log of the time without a publication cannot be read. The router gets past it.
    shop.sql.query(
        "DROP PUBLICATION hearth2; INSERT INTO users VALUES (3); CREATE PUBLICATION hearth2 FOR TABLE users",
    );
    expect_hit(&router, "users:3", false);
    shop.settle(&router);
}

#[test]
#[ignore = "needs a database"]
fn a_get_after_a_position_skips_the_values_that_another_router_keeps() {
    let Some(mut shop) = Shop::open(&["users"]) else {
        return;
    };
    let rules = rules("", &["users"]);
    let url = shop.database.url();
    let _reader = shop.router(&rules, &url);
    let config = shop.directory.path().join("near.json");
    let route = r#"{"type": "NearCacheRoute", "admit": "all", "ttl_ms": 60000, "target": "PoolRoute|A"}"#;
    let text = format!(
        r#"{{"pools": {{"A": {{"servers": ["{}"]}}}}, "route": {route}}}"#,
        shop.node.addr()
    );
    std::fs::write(&config, text).expect("written");
    let more = ["--config", &config.display().to_string(), "--serve-stale", "60s"];
    let standby = router(shop.directory.path(), 1, &rules, &more, &url);
    shop.store(&["users:7"]);
    expect_hit(&standby, "users:7", true);
    shop.sql.query("DELETE FROM users");
    let key = format!("users:7{}", shop.settle(&standby));
    // The second client would get the last value while the first one reads the database.
    let mut clients = [(); 2].map(|()| Client::connect(standby.addr()));
    for client in &mut clients {
        assert_eq!(client.get(&key), None);
    }
}

/// Types, each with an expression that makes a value of the random number `n` and the random text `s`.
const TYPES: &[(&str, &str)] = &[
    ("bool", "n % 2 = 0"),
    ("int2", "n % 30000"),
    ("int4", "n"),
    ("int8", "n * 4000000000"),
    ("numeric(20, 4)", "n / 7.0"),
    ("float4", "n / 7e20"),
    ("float8", "n * 1e30 / 7"),
    ("money", "n / 7.0"),
    ("text", "s"),
    ("varchar(20)", "s"),
    ("char(12)", "s"),
    ("name", "s"),
    ("bytea", "convert_to(s, 'UTF8')"),
    ("uuid", "md5(s)"),
    ("date", "to_timestamp(n * 50)"),
    ("time", "to_timestamp(n / 7.0)"),
    ("timetz", "to_timestamp(n)"),
    ("timestamp", "to_timestamp(n / 7.0)"),
    ("timestamptz", "to_timestamp(n / 7.0)"),
    ("interval", "n * interval '1.5 s'"),
    ("inet", "inet '128.0.0.0' + n"),
    ("macaddr", "left(md5(s), 12)"),
    ("bit(32)", "n"),
    ("varbit", "n::bit(9)"),
    ("json", "json_build_object(s, n)"),
    ("jsonb", "json_build_object(s, n)"),
    ("text[]", "ARRAY[s, NULL]"),
    ("int8range", "int8range(n, n + 5)"),
    ("point", "point(n, n / 7.0)"),
    ("tsvector", "to_tsvector('simple', s)"),
    ("mood", "(enum_range(NULL::mood))[abs(n) % 2 + 1]"),
    ("short", "s"),
    ("pair", "ROW(n, s)"),
];

#[test]
#[ignore = "needs a database"]
fn a_key_contains_what_select_prints_for_every_type_and_encoding() {
    const SEED: u64 = 42;
    let Some(mut shop) = Shop::open(&[]) else { return };
    let mut random = SmallRng::seed_from_u64(SEED);
    let numbered = || TYPES.iter().enumerate();
    let columns: Vec<String> = numbered()
        .map(|(at, (kind, _))| format!("c{at} {kind}"))
        .collect();
    let values: Vec<String> = TYPES
        .iter()
        .map(|(kind, value)| format!("({value})::{kind}"))
        .collect();
    let keys: Vec<String> = numbered().map(|(at, _)| format!("'{at}:{{c{at}}}'")).collect();
    let rules = format!(
        "repeat_after = '0s'\n[[rule]]\ntable = 'typed'\nkeys = [{}]",
        keys.join(", ")
    );
    for (encoding, letters) in [
        ("utf8", "aZ0 '\"\\{,é字🙂"),
        ("latin1", "aZ0 '\"\\{,éß"),
        ("euc_jp", "aZ0 字あ"),
    ] {
        shop.sql.query(&format!(
            "CREATE DATABASE {encoding} ENCODING '{encoding}' TEMPLATE template0; \
             ALTER DATABASE {encoding} SET timezone = 'Asia/Kolkata'; ALTER DATABASE {encoding} SET datestyle = 'German'"
        ));
        shop.sql.query(&format!(
            "\\connect {encoding}\n\\encoding UTF8\n\\pset fieldsep '|'\n\
             CREATE TYPE mood AS ENUM ('so so', 'fine'); CREATE DOMAIN short AS varchar(9); \
             CREATE TYPE pair AS (n int8, s text); CREATE TABLE typed ({}); ALTER TABLE typed REPLICA IDENTITY FULL",
            columns.join(", ")
        ));
        let letters: Vec<char> = letters.chars().collect();
        for _ in 0..20 {
            let text: String = (0..6)
                .map(|_| letters[random.random_range(0..letters.len())])
                .collect();
            let values = values.join(", ");
            let number = random.random::<i32>();
            shop.sql.query(&format!(
                "INSERT INTO typed SELECT {values} FROM (SELECT ({number})::int8 AS n, $${text}$$::text AS s) AS random"
            ));
        }
        let rows = shop.sql.query("SELECT * FROM typed");
        let keys = rows.iter().flat_map(|row| row.split('|').enumerate());
        let mut keys: Vec<String> = keys.map(|(at, text)| format!("{at}:{text}")).collect();
        keys.extend(["0:true", "0:false"].map(str::to_owned));
        shop.directory = TempDir::new().expect("a scratch folder");
        let url = shop
            .database
            .url()
            .replace("/postgres?", &format!("/{encoding}?slot={encoding}&"));
        let router = shop.router(&rules, &url);
        let mut node = Client::connect(shop.node.addr());
        let encoded = |key: &String| base64::Engine::encode(&base64::prelude::BASE64_STANDARD, key);
        for key in &keys {
            assert_eq!(node.ask(&format!("ms {} 1 b\r\nx", encoded(key))), "HD");
        }
        shop.sql.query("DELETE FROM typed");
        shop.settle(&router);
        keys.retain(|key| node.ask(&format!("mg {} b", encoded(key))) != "EN");
        assert!(
            keys.is_empty(),
            "seed {SEED}, {encoding}: {keys:?}\n{}",
            router.stderr()
        );
    }
}

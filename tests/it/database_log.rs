//! The router reads the change log of a real database and invalidates keys. No stale values remain, even
//! though the application never deletes a key.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tempfile::TempDir;
use tests::{
    clock::now,
    database::{Database, Kind, Sql},
    eventually,
    process::{Process, Program},
    scrape,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);
const ROWS: u32 = 200;
const UPDATES: u32 = 10_000;
/// Readers store `mail:…` without a miss of that key, so only `refill_after` protects it.
const RULES: &str =
    "refill_after = '300ms'\n[[rule]]\ntable = 'users'\nkeys = ['user:{id}', 'mail:{mail}']\n";
const REFILL_AFTER: Duration = Duration::from_millis(300);

/// A client of the cache that survives restarts of the router.
pub(crate) struct Cache {
    sockets: Vec<PathBuf>,
    connection: Option<BufReader<UnixStream>>,
}

impl Cache {
    pub(crate) fn new(sockets: &[PathBuf]) -> Self {
        let sockets = sockets.to_vec();
        Self {
            sockets,
            connection: None,
        }
    }

    /// Sends a request and reads reply lines until `last` returns true. After an error, the next request uses
    /// the next router.
    fn ask(&mut self, request: &str, last: fn(&str) -> bool) -> io::Result<Vec<String>> {
        let asked = self.try_ask(request, last);
        if asked.is_err() {
            self.connection = None;
            self.sockets.rotate_left(1);
        }
        asked
    }

    fn try_ask(&mut self, request: &str, last: fn(&str) -> bool) -> io::Result<Vec<String>> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let stream = UnixStream::connect(&self.sockets[0])?;
                stream.set_read_timeout(Some(Duration::from_secs(20)))?;
                none.insert(BufReader::new(stream))
            }
        };
        connection.get_mut().write_all(request.as_bytes())?;
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            if connection.read_line(&mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let line = line.trim_end().to_owned();
            let is_last = last(&line);
            lines.push(line);
            if is_last {
                return Ok(lines);
            }
        }
    }

    pub(crate) fn get(&mut self, key: &str) -> io::Result<Option<String>> {
        let is_last = |line: &str| line == "END" || line.contains("ERROR");
        let lines = self.ask(&format!("get {key}\r\n"), is_last)?;
        match &lines[..] {
            [_, value, _] => Ok(Some(value.clone())),
            [end] if end == "END" => Ok(None),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    pub(crate) fn set(&mut self, key: &str, value: &str) -> io::Result<()> {
        let request = format!("set {key} 0 0 {}\r\n{value}\r\n", value.len());
        match self.ask(&request, |_| true)?.concat() {
            reply if reply.contains("ERROR") => Err(io::Error::other(reply)),
            _ => Ok(()),
        }
    }

    pub(crate) fn delete(&mut self, key: &str) -> io::Result<String> {
        Ok(self.ask(&format!("delete {key}\r\n"), |_| true)?.concat())
    }
}

/// Reads through the cache, as applications do: after a miss, the value comes from the database and is stored.
fn read(cache: &mut Cache, sql: &mut Sql, id: u32) -> Option<()> {
    let key = format!("user:{id}");
    if let Ok(None) = cache.get(&key) {
        let began = now();
        let row = sql.try_query(&format!("SELECT mail FROM users WHERE id = {id}"))?;
        if let Some(mail) = row.first() {
            let _ = cache.set(&key, mail);
            let _ = cache.set(&format!("mail:{mail}"), &id.to_string());
            // A store without a miss is protected only for `refill_after`, and this thread may have been held up.
            if now() - began >= REFILL_AFTER {
                let _ = cache.delete(&format!("mail:{mail}"));
            }
        }
    }
    Some(())
}

/// Lists the cached values that differ from the database.
fn old_values(cache: &mut Cache, sql: &mut Sql, former_mails: &[String]) -> Result<Vec<String>, String> {
    let rows = sql
        .try_query("SELECT id, mail FROM users ORDER BY id")
        .ok_or("the database does not answer")?;
    let mut old = Vec::new();
    for row in &rows {
        let (id, mail) = row.split_once(['|', '\t']).expect("two columns");
        let cached = cache
            .get(&format!("user:{id}"))
            .map_err(|error| error.to_string())?;
        old.extend(
            cached
                .filter(|cached| cached != mail)
                .map(|cached| format!("user:{id} is {cached}, not {mail}")),
        );
    }
    for mail in former_mails {
        let key = format!("mail:{mail}");
        let cached = cache.get(&key).map_err(|error| error.to_string())?;
        old.extend(cached.map(|cached| format!("{key} is {cached}, and no row has it")));
    }
    Ok(old)
}

fn create(database: &Database) -> Sql {
    let mut sql = database.client();
    if database.kind() == Kind::MariaDb {
        sql.query("CREATE DATABASE IF NOT EXISTS test; USE test");
    }
    sql.query("CREATE TABLE users (id int PRIMARY KEY, mail varchar(100), note text)");
    for id in 0..ROWS {
        sql.query(&format!(
            "INSERT INTO users VALUES ({id}, 'm{id}.0@x', 'O''Brien')"
        ));
    }
    sql
}

/// Starts a router that reads the log of the database, with a Unix socket `NUMBER.sock` in the directory.
pub(crate) fn router(directory: &Path, number: usize, rules_text: &str, more: &[&str], url: &str) -> Process {
    let rules = directory.join("rules.toml");
    fs::write(&rules, rules_text).expect("written");
    let path = |name: String| directory.join(name).display().to_string();
    let (socket, state) = (path(format!("{number}.sock")), path(format!("state{number}")));
    let rules = rules.display().to_string();
    let args = [
        "-t",
        "1",
        "-s",
        &socket,
        "--state",
        &state,
        "--database",
        url,
        "--invalidation-rules",
        &rules,
    ];
    Process::start(Program::Router, &[&args[..], more].concat())
}

#[track_caller]
pub(crate) fn wait_for_a_reader(routers: &[Process]) {
    eventually(TIMEOUT, "one router reads the log", || {
        let reads = |router: &Process| {
            let metrics = scrape::metrics(router.admin());
            scrape::sum(&metrics, "router_database_log_role", &["reader"]) > 0.0
        };
        match routers.iter().any(reads) {
            true => Ok(()),
            false => Err(routers.iter().map(Process::stderr).collect::<String>()),
        }
    });
}

/// Updates random rows while clients read them through the cache, then checks that no stale value remains.
fn no_old_values(kind: Kind, seed: u64) {
    let database = match Database::start(kind) {
        Ok(database) => database,
        Err(why) => return crate::skipped(&format!("{kind:?}"), &why),
    };
    let directory = TempDir::new().expect("a scratch folder");
    let nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let servers = nodes.each_ref().map(|node| node.addr().to_string()).join(",");
    let mut sql = create(&database);
    if kind == Kind::Postgres {
        sql.query("ALTER TABLE users REPLICA IDENTITY FULL");
    }
    let routers = [0, 1].map(|number| {
        router(
            directory.path(),
            number,
            RULES,
            &["--sharded", &servers],
            &database.url(),
        )
    });
    wait_for_a_reader(&routers);
    let sockets = [0, 1].map(|number| directory.path().join(format!("{number}.sock")));

    let stop = AtomicBool::new(false);
    let mut mails: Vec<String> = (0..ROWS).map(|id| format!("m{id}.0@x")).collect();
    let mut former_mails = Vec::new();
    let mut random = SmallRng::seed_from_u64(seed);
    thread::scope(|threads| {
        for number in 0..3 {
            let stop = &stop;
            let sockets = &sockets;
            let mut sql = database.client();
            threads.spawn(move || {
                let mut random = SmallRng::seed_from_u64(seed + 1 + number);
                let mut cache = Cache::new(sockets);
                if kind == Kind::MariaDb {
                    sql.query("USE test");
                }
                while !stop.load(Ordering::Relaxed)
                    && read(&mut cache, &mut sql, random.random_range(0..ROWS)).is_some()
                {}
            });
        }
        for number in 0..UPDATES {
            let id = random.random_range(0..ROWS);
            let mail = format!("m{id}.{}@x", number + 1);
            sql.query(&format!("UPDATE users SET mail = '{mail}' WHERE id = {id}"));
            former_mails.push(std::mem::replace(&mut mails[id as usize], mail));
        }
        stop.store(true, Ordering::Relaxed);
    });
    eventually(TIMEOUT, "no old value is left", || {
        let mut found = BTreeMap::new();
        for socket in &sockets {
            let mut cache = Cache::new(std::slice::from_ref(socket));
            let old = old_values(&mut cache, &mut sql, &former_mails)?;
            if !old.is_empty() {
                found.insert(socket.clone(), old);
            }
        }
        if found.is_empty() {
            Ok(())
        } else {
            // A marker that has failed or is lost is one of the known exceptions.
            let markers = ["router_marker_failures_total", "router_markers_lost_total"].map(|name| {
                let count = |router: &Process| scrape::sum(&scrape::metrics(router.admin()), name, &[]);
                (name, routers.each_ref().map(count))
            });
            Err(format!("{found:?}, {markers:?}"))
        }
    });
}

#[test]
#[ignore = "needs a database"]
fn ten_thousand_updates_in_postgresql_leave_no_old_value() {
    no_old_values(Kind::Postgres, 1);
}

#[test]
#[ignore = "needs a database"]
fn ten_thousand_updates_in_mariadb_leave_no_old_value() {
    no_old_values(Kind::MariaDb, 3);
}

#[test]
#[ignore = "needs a database"]
fn a_rule_that_postgresql_cannot_serve_is_reported() {
    let database = match Database::start(Kind::Postgres) {
        Ok(database) => database,
        Err(why) => return crate::skipped("PostgreSQL", &why),
    };
    let directory = TempDir::new().expect("a scratch folder");
    create(&database);
    let router = router(
        directory.path(),
        0,
        RULES,
        &["--sharded", "127.0.0.1:1"],
        &database.url(),
    );
    let missing = || {
        scrape::sum(
            &scrape::metrics(router.admin()),
            "router_database_columns_missing",
            &[],
        )
    };
    eventually(TIMEOUT, "the old value of `mail` is not in the log", || {
        if missing() > 0.0 {
            Ok(())
        } else {
            Err(router.stderr())
        }
    });
    assert!(
        router.stderr().contains("REPLICA IDENTITY"),
        "{}",
        router.stderr()
    );
}

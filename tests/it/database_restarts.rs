//! Restarts routers, cache servers and the database at random, while applications read and write.
//! Writers delete no key. A reader deletes only its own fill, if that was slow or met a failure.
//! Afterwards, no cached value may differ from the database.
//!
//! `HEARTH_RESTARTS` sets the number of restarts, and `HEARTH_RESTARTS_SEED` the seed that chooses them.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::now,
    database::{Address, Database, Kind, Sql},
    eventually,
    process::{Process, Program},
};

use crate::database_log::{Cache, TIMEOUT, router, wait_for_a_reader};

/// The default number of restarts per test.
const RESTARTS: u64 = 5;
const ROWS: u32 = 400;
const READERS: u64 = 3;
/// The maximum number of row updates between two restarts.
const UPDATES_MAX: u64 = 150;

/// A fill that takes longer may have met a timeout between the router and a server.
const QUICK_FILL: Duration = Duration::from_millis(250);
const RULES: &str = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}', 'mail:{mail}']\n";

#[derive(Clone, Copy, Debug)]
enum Restart {
    /// Crash and restart the database.
    Database,
    Router(usize, Signal),
    /// Restart a cache server. It keeps its items after `TERM` and comes back empty after `KILL`.
    Server(usize, Signal),
    /// Pause a cache server and resume it with its items intact.
    Freeze(usize),
}

impl Restart {
    fn pick(random: &mut SmallRng) -> Self {
        let number = random.random_range(0..2);
        let signal = *[Signal::TERM, Signal::KILL].choose(random).expect("two");
        match random.random_range(0..4) {
            0 => Self::Database,
            1 => Self::Router(number, signal),
            2 => Self::Server(number, signal),
            _ => Self::Freeze(number),
        }
    }
}

/// The shared state and counters of the simulated applications.
#[derive(Default)]
struct Applications {
    are_over: AtomicBool,
    updates: AtomicU64,
    hits: AtomicU64,
    /// Counts the beginnings and the ends of the outages of cache servers.
    outages: AtomicU64,
    /// Every mail address that any row may have had.
    mails: Mutex<BTreeSet<String>>,
}

impl Applications {
    fn are_over(&self) -> bool {
        self.are_over.load(Ordering::Relaxed)
    }

    /// Changes random rows, and deletes no key.
    fn write(&self, database: &Address, mut random: SmallRng) {
        let mut sql = database.connected(TIMEOUT);
        while !self.are_over() {
            let id = random.random_range(0..ROWS);
            let number = random.random::<u32>();
            let mail = format!("m{id}.{number}@x");
            self.mails.lock().expect("no panic").insert(mail.clone());
            let update = format!("UPDATE shop.users SET mail = '{mail}' WHERE id = {id}");
            match sql.try_query(&update) {
                Some(_) => _ = self.updates.fetch_add(1, Ordering::Relaxed),
                None => sql = database.connected(TIMEOUT),
            }
        }
    }

    /// Reads random rows through the cache, and stores what was missing.
    fn read(&self, database: &Address, mut cache: Cache, mut random: SmallRng) {
        let mut sql = database.connected(TIMEOUT);
        while !self.are_over() {
            let id = random.random_range(0..ROWS);
            let by_id = format!("SELECT mail FROM shop.users WHERE id = {id}");
            let done = self.fetch(&mut cache, &mut sql, &format!("user:{id}"), &by_id);
            let done = done.and_then(|mail| {
                let Some(mail) = mail else { return Some(None) };
                let by_mail = format!("SELECT id FROM shop.users WHERE mail = '{mail}'");
                self.fetch(&mut cache, &mut sql, &format!("mail:{mail}"), &by_mail)
            });
            if done.is_none() {
                sql = database.connected(TIMEOUT);
            }
        }
    }

    /// Returns the value of a key, and fills it if it is missing. `None` if the database does not answer.
    fn fetch(&self, cache: &mut Cache, sql: &mut Sql, key: &str, query: &str) -> Option<Option<String>> {
        let began = now();
        let outages = self.outages.load(Ordering::SeqCst);
        match cache.get(key) {
            Ok(None) => {}
            Ok(value) => {
                self.hits.fetch_add(1, Ordering::Relaxed);
                return Some(value);
            }
            Err(_) => return Some(None),
        }
        let Some(value) = sql.try_query(query)?.pop() else {
            return Some(None);
        };
        let has_failed = cache.set(key, &value).is_err();
        // A marker does not protect a fill during which its server or the router fails. The application then
        // deletes the value itself.
        let was_calm = outages.is_multiple_of(2) && outages == self.outages.load(Ordering::SeqCst);
        if has_failed || !was_calm || began.elapsed() > QUICK_FILL {
            eventually(TIMEOUT, "a late value is taken back", || {
                let deleted = cache.delete(key).map_err(|error| error.to_string())?;
                match deleted.contains("ERROR") {
                    true => Err(deleted),
                    false => Ok(()),
                }
            });
        }
        Some(Some(value))
    }

    /// Waits until the simulated applications have changed `updates` more rows.
    #[track_caller]
    fn go_on(&self, updates: u64) {
        let until = self.updates.load(Ordering::Relaxed) + updates;
        eventually(TIMEOUT, "rows change", || {
            let updates = self.updates.load(Ordering::Relaxed);
            if updates >= until {
                Ok(())
            } else {
                Err(format!("{updates} of {until}"))
            }
        });
    }
}

/// Stops the application threads on drop, so that a failing test does not hang while joining them.
struct End<'a>(&'a Applications);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.are_over.store(true, Ordering::Relaxed);
    }
}

struct Cluster {
    database: Database,
    routers: Vec<Process>,
    servers: Vec<Process>,
    layout: &'static str,
    directory: TempDir,
}

fn start_server(directory: &Path, number: usize, port: u16) -> Process {
    let (port, items) = (
        port.to_string(),
        directory.join(format!("items{number}")).display().to_string(),
    );
    let args = [
        "-l",
        "127.0.0.1",
        "-p",
        &port,
        "--admin",
        "127.0.0.1:0",
        "-m",
        "64",
        "-t",
        "1",
        "--persist",
        &items,
    ];
    eventually(TIMEOUT, "a server starts", || {
        Process::try_start(Program::CacheNode, &args)
    })
}

impl Cluster {
    fn start(kind: Kind, layout: &'static str) -> Result<Self, String> {
        let database = Database::start(kind)?;
        let mut sql = database.client();
        sql.query("CREATE SCHEMA shop");
        sql.query("CREATE TABLE shop.users (id int PRIMARY KEY, mail varchar(100))");
        if kind == Kind::Postgres {
            sql.query("ALTER TABLE shop.users REPLICA IDENTITY FULL");
        }
        for id in 0..ROWS {
            sql.query(&format!("INSERT INTO shop.users VALUES ({id}, 'm{id}@x')"));
        }
        let directory = TempDir::new().expect("a scratch folder");
        let mut cluster = Self {
            servers: (0..2)
                .map(|number| start_server(directory.path(), number, 0))
                .collect(),
            database,
            routers: Vec::new(),
            layout,
            directory,
        };
        cluster.routers = (0..2).map(|number| cluster.start_router(number)).collect();
        wait_for_a_reader(&cluster.routers);
        Ok(cluster)
    }

    fn start_router(&self, number: usize) -> Process {
        let servers: Vec<String> = self
            .servers
            .iter()
            .map(|server| server.addr().to_string())
            .collect();
        let more = [
            self.layout,
            &servers.join(","),
            "--get-errors",
            "error",
            "--server-timeout",
            "300ms",
            "--connect-timeout",
            "300ms",
        ];
        router(self.directory.path(), number, RULES, &more, &self.database.url())
    }

    fn sockets(&self) -> Vec<PathBuf> {
        (0..2)
            .map(|number| self.directory.path().join(format!("{number}.sock")))
            .collect()
    }

    /// Stops one component, lets the applications make `updates` more updates, and starts the component
    /// again.
    fn restart(&mut self, restart: Restart, applications: &Applications, updates: u64) {
        let end = |process: &mut Process, signal: Signal| {
            process.signal(signal);
            process.wait(TIMEOUT);
        };
        let is_outage = matches!(restart, Restart::Server(..) | Restart::Freeze(_));
        applications.outages.fetch_add(is_outage.into(), Ordering::SeqCst);
        match restart {
            Restart::Database => self.database.restart(),
            Restart::Router(number, signal) => {
                end(&mut self.routers[number], signal);
                applications.go_on(updates);
                self.routers[number] = self.start_router(number);
            }
            Restart::Server(number, signal) => {
                let port = self.servers[number].addr().port();
                end(&mut self.servers[number], signal);
                applications.go_on(updates);
                self.servers[number] = start_server(self.directory.path(), number, port);
            }
            Restart::Freeze(number) => {
                self.servers[number].freeze();
                applications.go_on(updates);
                self.servers[number].signal(Signal::CONT);
            }
        }
        applications.outages.fetch_add(is_outage.into(), Ordering::SeqCst);
    }

    /// Finds a value on any cache server that differs from the database.
    fn old_value(&self, rows: &[(String, String)], former_mails: &[&String]) -> Option<String> {
        let addresses: Vec<SocketAddr> = self.servers.iter().map(Process::addr).collect();
        addresses.iter().find_map(|address| {
            let mut server = Client::connect(*address);
            let mut differs = |key: &str, value: Option<&String>| {
                let found = String::from_utf8(server.get(key)?).expect("a text");
                (Some(&found) != value).then(|| format!("{address}: {key} is {found}, not {value:?}"))
            };
            rows.iter()
                .find_map(|(id, mail)| {
                    differs(&format!("user:{id}"), Some(mail))
                        .or_else(|| differs(&format!("mail:{mail}"), Some(id)))
                })
                .or_else(|| {
                    former_mails
                        .iter()
                        .find_map(|mail| differs(&format!("mail:{mail}"), None))
                })
        })
    }
}

fn play(kind: Kind, layout: &'static str, restarts: u64, seed: u64) {
    let mut cluster = match Cluster::start(kind, layout) {
        Ok(cluster) => cluster,
        Err(why) => return crate::skipped(&format!("{kind:?}"), &why),
    };
    let applications = Applications::default();
    let address = cluster.database.address();
    let mut random = SmallRng::seed_from_u64(seed);
    let mut told = Vec::new();
    thread::scope(|threads| {
        let applications = &applications;
        let address = &address;
        let _end = End(applications);
        for number in 0..READERS {
            let mut sockets = cluster.sockets();
            sockets.rotate_left(usize::from(number % 2 == 1));
            let random = SmallRng::seed_from_u64(seed ^ (number + 1));
            threads.spawn(move || applications.read(address, Cache::new(&sockets), random));
        }
        threads.spawn(move || applications.write(address, SmallRng::seed_from_u64(!seed)));
        eventually(TIMEOUT, "the applications get hits", || {
            let hits = applications.hits.load(Ordering::Relaxed);
            (hits > 0).then_some(()).ok_or("nothing is cached".to_owned())
        });
        for _ in 0..restarts {
            applications.go_on(random.random_range(1..UPDATES_MAX));
            let restart = Restart::pick(&mut random);
            told.push(format!("{restart:?}"));
            cluster.restart(restart, applications, random.random_range(1..UPDATES_MAX));
        }
        applications.go_on(UPDATES_MAX);
    });
    let mut sql = address.connected(TIMEOUT);
    let rows: Vec<(String, String)> = sql
        .query("SELECT id, mail FROM shop.users")
        .iter()
        .map(|row| {
            let (id, mail) = row.split_once(['|', '\t']).expect("two columns");
            (id.to_owned(), mail.to_owned())
        })
        .collect();
    let mails = applications.mails.lock().expect("no panic");
    let present: BTreeSet<&String> = rows.iter().map(|(_, mail)| mail).collect();
    let former: Vec<&String> = mails.iter().filter(|mail| !present.contains(mail)).collect();
    let what = format!(
        "no old value is left ({kind:?}, {layout}, seed {seed}: {})",
        told.join(", ")
    );
    eventually(TIMEOUT, &what, || {
        cluster.old_value(&rows, &former).map_or(Ok(()), Err)
    });
}

fn restarts_leave_no_old_value(kind: Kind, seed: u64) {
    let setting = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let seed = setting("HEARTH_RESTARTS_SEED", seed);
    let layout = if seed.is_multiple_of(2) {
        "--replicated"
    } else {
        "--sharded"
    };
    play(kind, layout, setting("HEARTH_RESTARTS", RESTARTS), seed);
}

#[test]
#[ignore = "needs a database"]
fn restarts_of_everything_leave_no_old_value_with_postgresql_and_replicas() {
    restarts_leave_no_old_value(Kind::Postgres, 2);
}

#[test]
#[ignore = "needs a database"]
fn restarts_of_everything_leave_no_old_value_with_mariadb_and_replicas() {
    restarts_leave_no_old_value(Kind::MariaDb, 4);
}

#[test]
#[ignore = "needs a database"]
fn restarts_of_everything_leave_no_old_value_with_postgresql_and_shards() {
    restarts_leave_no_old_value(Kind::Postgres, 1);
}

//! A planned switchover under traffic, with two routers. The former primary keeps running.

use std::{
    sync::{
        RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind, Sql},
    eventually,
    process::{Process, Program},
};

use super::{RULES, expect_log, gaps, is_current, lead_to, url};
use crate::database_log::{Cache, TIMEOUT, router};
use crate::operator::hearth;

const ROWS: u32 = 100;
/// The traffic changes only the first rows. The others are changed once, so no later change can hide a missed one.
const BUSY_ROWS: u32 = 50;

pub(super) fn session(database: &Database) -> Sql {
    let mut sql = database.client();
    if database.kind() == Kind::MariaDb {
        sql.query("USE test");
    }
    sql
}

pub(super) fn create(database: &Database) {
    let rows: Vec<String> = (0..ROWS).map(|id| format!("({id}, 0)")).collect();
    session(database).query(&format!(
        "CREATE TABLE users (id int PRIMARY KEY, version int); CREATE TABLE marks (id int PRIMARY KEY); \
         INSERT INTO users VALUES {}",
        rows.join(", ")
    ));
}

/// Waits until the replica has all that the primary has committed.
pub(super) fn catch_up(primary: &Database, replica: &Database) {
    let mut sql = session(primary);
    let id = rand::random_range(0..i32::MAX);
    sql.query(&format!("INSERT INTO marks VALUES ({id})"));
    let schema = if primary.kind() == Kind::MariaDb {
        "test"
    } else {
        "public"
    };
    eventually(TIMEOUT, "the replica has caught up", || {
        let found = replica
            .client()
            .try_query(&format!("SELECT id FROM {schema}.marks WHERE id = {id}"));
        found.and_then(|mut rows| rows.pop()).ok_or_else(String::new)
    });
}

/// What `hearth status` prints, as an error unless all is well.
fn status(router: &Process) -> Result<String, String> {
    match hearth(router, "status") {
        (0, text) => Ok(text),
        (_, text) => Err(text),
    }
}

#[track_caller]
fn expect_problem(router: &Process, part: &str) {
    eventually(TIMEOUT, part, || match status(router) {
        Err(text) if text.contains(part) => Ok(()),
        Ok(text) | Err(text) => Err(text),
    });
}

/// Ends the traffic, also after a panic.
struct Stop<'s>(&'s AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) fn no_old_value_stays(old: &Database, new: &Database) {
    let kind = old.kind();
    let directory = TempDir::new().expect("a scratch folder");
    let name = directory.path().join("primary");
    lead_to(&name, old);
    let url = match kind {
        Kind::Postgres => url(kind, &name) + "&target_session_attrs=read-write",
        Kind::MariaDb => url(kind, &name),
    };
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let more = ["--sharded", &node.addr().to_string()];
    let routers = [0, 1].map(|number| router(directory.path(), number, RULES, &more, &url));
    routers
        .iter()
        .for_each(|router| expect_log(router, "the log is read", is_current));

    // The place of the application's server in its list. The switchover holds the lock, as a pooler pauses clients.
    let primary = &RwLock::new(0);
    let is_over = &AtomicBool::new(false);
    let rounds = &AtomicUsize::new(0);
    let let_traffic_pass = || {
        let wanted = rounds.load(Ordering::Relaxed) + 200;
        eventually(TIMEOUT, "traffic passes", || {
            (rounds.load(Ordering::Relaxed) >= wanted)
                .then_some(())
                .ok_or_else(String::new)
        });
    };
    thread::scope(|threads| {
        let _stop = Stop(is_over);
        for number in 0..2 {
            let mut cache = Cache::new(&[directory.path().join(format!("{number}.sock"))]);
            let mut sessions = [old, new].map(session);
            threads.spawn(move || {
                let mut random = SmallRng::seed_from_u64(number);
                while !is_over.load(Ordering::Relaxed) {
                    let primary = primary.read().expect("no panic");
                    let sql = &mut sessions[*primary];
                    let id = random.random_range(0..BUSY_ROWS);
                    sql.query(&format!("UPDATE users SET version = version + 1 WHERE id = {id}"));
                    for id in [(); 3].map(|()| random.random_range(0..ROWS)) {
                        if let Ok(None) = cache.get(&format!("user:{id}")) {
                            let version = sql.query(&format!("SELECT version FROM users WHERE id = {id}"));
                            let _refused = cache.set(&format!("user:{id}"), &version.concat());
                        }
                    }
                    rounds.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let_traffic_pass();
        let change_the_quiet_rows =
            || session(new).query(&format!("UPDATE users SET version = 1 WHERE id >= {BUSY_ROWS}"));
        let mut paused = primary.write().expect("no panic");
        *paused = 1;
        catch_up(old, new);
        if kind == Kind::Postgres {
            // The name moves before the standby is promoted.
            lead_to(&name, new);
            routers
                .iter()
                .for_each(|router| expect_problem(router, "target_session_attrs"));
            new.client().query("SELECT pg_promote()");
            change_the_quiet_rows();
            drop(paused);
        } else {
            // The name moves after the application has.
            old.client().query("SET GLOBAL read_only = ON");
            new.client()
                .query("STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF");
            routers
                .iter()
                .for_each(|router| expect_problem(router, "read-only"));
            change_the_quiet_rows();
            drop(paused);
            let_traffic_pass();
            for router in &routers {
                assert!(
                    status(router).is_err(),
                    "the changes of the new primary are not read"
                );
            }
            lead_to(&name, new);
        }
        let_traffic_pass();
    });

    for router in &routers {
        eventually(TIMEOUT, "all is well", || status(router));
    }
    let mut sql = session(new);
    let mut server = Client::connect(node.addr());
    let mut expect_no_old_value = |sql: &mut Sql| {
        eventually(TIMEOUT, "no old value is left", || {
            for (id, version) in sql
                .query("SELECT version FROM users ORDER BY id")
                .iter()
                .enumerate()
            {
                if let Some(old) = server
                    .get(&format!("user:{id}"))
                    .filter(|value| value != version.as_bytes())
                {
                    return Err(format!(
                        "user:{id} is {old:?}, not {version}\n{}",
                        routers[0].stderr()
                    ));
                }
            }
            Ok(())
        });
    };
    expect_no_old_value(&mut sql);
    Client::connect(node.addr()).set("user:0", "old");
    sql.query("UPDATE users SET version = -1 WHERE id = 0");
    expect_no_old_value(&mut sql);
    // The standby had no slot. With GTIDs, no change is missed.
    let gaps: f64 = routers.iter().map(gaps).sum();
    assert_eq!(gaps > 0.0, kind == Kind::Postgres, "{}", routers[0].stderr());
}

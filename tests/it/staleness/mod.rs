//! Randomized fault tests for staleness. After a write is acknowledged, no later get may return an older
//! value. This must hold while servers join and leave, and while processes are killed, paused or cut off.
//!
//! The seed determines the type of server, the number of routers, the coordinator and the schedule of faults.
//! `HEARTH_STALENESS_SEEDS` sets the number of seeds to run (by default one per kind of cluster), and
//! `HEARTH_STALENESS_FIRST` the first seed.

mod trouble;

use std::{
    collections::BTreeSet,
    net::{SocketAddr, TcpStream},
    panic::{self, AssertUnwindSafe},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tests::{
    client::Client,
    clock::{now, pause},
    cluster::Layout,
    eventually,
    fleet::{Agreement, Fleet, Plan},
    history::{End, History, Since, Verdict},
    process::{Process, Program},
    scrape,
};

use crate::rejoining_servers::used;
use trouble::Trouble;

const WRITERS: usize = 3;
const READERS: usize = 3;
const KEYS_PER_WRITER: usize = 40;
/// How long faults are injected.
const SCHEDULE: Duration = Duration::from_secs(8);
/// The clients' reply timeout, which is longer than any injected fault.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The time limit for the cluster to recover, on a machine that is busy with other tests.
const MENDED_WITHIN: Duration = Duration::from_secs(90);
/// How long to wait before posting a server list again if the routers have not adopted it.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(15);
/// The number of cluster configurations. Each is run with each type of server.
const KINDS: u64 = 6;
/// Each server's connection limit, which is enough for all routers.
const CONNECTIONS: &str = "200";

fn setting(name: &str, default: u64) -> u64 {
    let text = std::env::var(name).ok();
    text.and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn plan(seed: u64) -> Plan {
    let (layout, routers, agreement, args): (_, _, _, &[&str]) = match seed % KINDS {
        0 => (Layout::Sharded, 1, Agreement::None, &[]),
        1 => (Layout::Sharded, 3, Agreement::Etcd, &["--on-partition", "miss"]),
        2 => (Layout::Sharded, 3, Agreement::First, &["--on-partition", "miss"]),
        3 => (
            Layout::Replicated,
            2,
            Agreement::None,
            &["--replica-read-lease", "400ms"],
        ),
        4 => (Layout::Sharded, 2, Agreement::Etcd, &[]),
        _ => (Layout::Replicated, 2, Agreement::Etcd, &[]),
    };
    let newest = match Program::CurrentMemcached.locate() {
        Ok(_) => Program::CurrentMemcached,
        Err(_) => Program::Memcached,
    };
    let (server, flags): (_, &[&str]) = match seed / KINDS % 6 {
        0 => (Program::CacheNode, &["--persist", Plan::OWN_DIRECTORY]),
        1 => (Program::Memcached, &[]),
        // `-C` disables cas uniques, and `-X` disables key listings.
        2 => (Program::Memcached, &["-C"]),
        3 => (Program::Memcached, &["-X"]),
        4 => (newest, &[]),
        _ => (Program::CacheNode, &[]),
    };
    // Items on such servers cannot be copied, so they are read from the old server until this timeout. Keep
    // it short.
    let args = args
        .iter()
        .chain(&["--migration-timeout", "3s"])
        .chain(&tests::process::SHORT_TIMEOUTS);
    Plan {
        layout,
        server,
        server_args: ["-c", CONNECTIONS]
            .iter()
            .chain(flags)
            .map(|&flag| flag.to_owned())
            .collect(),
        servers: 5,
        routers,
        agreement,
        args: args.map(|&arg| arg.to_owned()).collect(),
    }
}

/// The state that the client threads share.
#[derive(Debug)]
struct Run {
    began: Instant,
    history: History,
    layout: Layout,
    /// Each router's address, or `None` while it is down.
    routers: Mutex<Vec<Option<SocketAddr>>>,
    ended: AtomicBool,
    acknowledged: AtomicU64,
    refused: AtomicU64,
    unknown: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
    unanswered: AtomicU64,
    stale: Mutex<Vec<String>>,
    /// Each write with its key, to explain a stale value.
    writes: Mutex<Vec<(usize, String)>>,
}

fn name(key: usize) -> String {
    format!("key-{key}")
}

impl Run {
    fn new(layout: Layout) -> Self {
        Self {
            began: now(),
            history: History::new(WRITERS * KEYS_PER_WRITER),
            layout,
            routers: Mutex::default(),
            ended: AtomicBool::default(),
            acknowledged: AtomicU64::default(),
            refused: AtomicU64::default(),
            unknown: AtomicU64::default(),
            hits: AtomicU64::default(),
            misses: AtomicU64::default(),
            unanswered: AtomicU64::default(),
            stale: Mutex::default(),
            writes: Mutex::default(),
        }
    }

    /// Publishes the addresses of the running routers to the client threads.
    fn note_routers(&self, fleet: &Fleet) {
        let routers = (0..fleet.plan.routers).map(|router| fleet.router(router).map(Process::addr));
        *self.routers.lock().expect("no holder panics") = routers.collect();
    }

    /// Checks a value returned by a get that began at `since`, and records it if it is stale.
    fn judge(&self, key: usize, since: Since, value: &[u8], router: usize) {
        let text = String::from_utf8_lossy(value);
        let version = text.split_once(':').filter(|(named, _)| *named == name(key));
        let version = version.and_then(|(_, version)| version.parse().ok());
        let why = match version.map(|version| self.history.judge(key, since, version)) {
            Some(Verdict::Fresh) => return,
            Some(Verdict::Unanswered) => {
                self.unanswered.fetch_add(1, SeqCst);
                return;
            }
            Some(Verdict::Stale(why)) => why,
            None => format!("not its value: {text}"),
        };
        let writes = self.writes.lock().expect("no holder panics");
        let of_key = writes.iter().rev().filter(|(written, _)| *written == key);
        let last = Vec::from_iter(of_key.take(4).map(|(_, write)| write.as_str())).join("; ");
        let stale = format!(
            "{:?}: {} at router {router}: {why}. Last writes: {last}",
            self.began.elapsed(),
            name(key)
        );
        self.stale.lock().expect("no holder panics").push(stale);
    }
}

/// Connections to all routers, made when they are needed.
struct Clients<'r> {
    run: &'r Run,
    open: Vec<Option<Client>>,
    last_router: usize,
    rng: SmallRng,
}

impl<'r> Clients<'r> {
    fn new(run: &'r Run, seed: u64) -> Self {
        let routers = run.routers.lock().expect("no holder panics").len();
        Self {
            run,
            last_router: 0,
            open: (0..routers).map(|_| None).collect(),
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    /// Runs a request through a random router. Returns `None` if it cannot connect, and an error if the
    /// connection breaks.
    fn ask<T>(&mut self, ask: impl FnOnce(&mut Client) -> std::io::Result<T>) -> Option<std::io::Result<T>> {
        let router = self.rng.random_range(0..self.open.len());
        self.last_router = router;
        // Reconnect occasionally, so that connections reach all of a router's threads.
        if self.open[router].is_none() || self.rng.random_ratio(1, 200) {
            let addr = self.run.routers.lock().expect("no holder panics")[router]?;
            self.open[router] = Client::try_connect(addr, TIMEOUT).ok();
        }
        let answer = ask(self.open[router].as_mut()?);
        if answer.is_err() {
            self.open[router] = None;
        }
        Some(answer)
    }
}

fn write(run: &Run, writer: usize, seed: u64) {
    let mut clients = Clients::new(run, seed);
    while !run.ended.load(SeqCst) {
        let key = writer * KEYS_PER_WRITER + clients.rng.random_range(0..KEYS_PER_WRITER);
        let delete = clients.rng.random_bool(0.3);
        let mut version = 0;
        let sent = run.began.elapsed();
        let answer = clients.ask(|client| {
            version = run.history.begin(key);
            if delete {
                client.try_send(format!("delete {}\r\n", name(key)).as_bytes())?;
                let line = client.try_read_line()?;
                return Ok(String::from_utf8_lossy(&line).into_owned());
            }
            client.try_set(&name(key), 0, format!("{}:{version}", name(key)).as_bytes())
        });
        let (end, counter) = match answer.as_ref().map(|answer| answer.as_deref()) {
            None => {
                pause(Duration::from_millis(5));
                continue;
            }
            Some(Ok("STORED" | "DELETED" | "NOT_FOUND")) => (End::Acknowledged, &run.acknowledged),
            Some(Ok(line)) => {
                assert!(line.starts_with("SERVER_ERROR"), "{line}");
                match run.layout {
                    // The outcome is unknown: the key's server may have executed the write, or may still
                    // receive it.
                    Layout::Sharded => (End::Unknown, &run.refused),
                    Layout::Replicated => (End::Refused, &run.refused),
                }
            }
            Some(Err(_)) => (End::Unknown, &run.unknown),
        };
        counter.fetch_add(1, SeqCst);
        let router = clients.last_router;
        let ended = run.began.elapsed();
        let write = format!("{version} at router {router}, {sent:?} to {ended:?}, {answer:?}");
        run.writes.lock().expect("no holder panics").push((key, write));
        run.history.end(key, version, end);
        pause(Duration::from_millis(clients.rng.random_range(0..4)));
    }
}

fn read(run: &Run, seed: u64) {
    let mut clients = Clients::new(run, seed);
    while !run.ended.load(SeqCst) {
        // Most gets have one key. The others span several servers.
        let count = if clients.rng.random_ratio(1, 10) { 12 } else { 1 };
        let first = clients.rng.random_range(0..=run.history.len() - count);
        let keys = Vec::from_iter((first..first + count).map(|key| (key, run.history.look(key))));
        let names = Vec::from_iter(keys.iter().map(|(key, _)| name(*key)));
        match clients.ask(|client| client.try_get_all(&names)) {
            Some(Ok(Ok(values))) => {
                for ((key, since), value) in keys.into_iter().zip(values) {
                    let counter = if value.is_some() { &run.hits } else { &run.misses };
                    counter.fetch_add(1, SeqCst);
                    value.inspect(|value| run.judge(key, since, value, clients.last_router));
                }
            }
            Some(Ok(Err(line))) => assert!(line.starts_with("SERVER_ERROR"), "{line}"),
            Some(Err(_)) => {}
            None => pause(Duration::from_millis(5)),
        }
        pause(Duration::from_millis(clients.rng.random_range(0..2)));
    }
}

/// Drives the random sequence of faults and server list changes.
struct Schedule<'r> {
    rng: SmallRng,
    run: &'r Run,
    /// The most recently requested server list.
    picked: Vec<usize>,
    /// Open connections of `POST /topology` requests. The test does not wait for their responses, which may
    /// take longer than the time until the next change.
    asked: Vec<TcpStream>,
    told: Vec<String>,
}

impl Schedule<'_> {
    fn tell(&mut self, what: &dyn std::fmt::Debug) {
        self.told
            .push(format!("{:?}: {what:?}", self.run.began.elapsed()));
    }

    fn rest(&mut self, at_most_ms: u64) {
        pause(Duration::from_millis(self.rng.random_range(5..at_most_ms)));
    }

    /// Posts a randomly changed server list to a random router, and sometimes aborts the change.
    fn change(&mut self, fleet: &Fleet) {
        let old = self.picked.clone();
        let all = 0..fleet.plan.servers;
        while self.picked == old || self.picked.is_empty() {
            self.picked = all
                .clone()
                .filter(|server| old.contains(server) != self.rng.random_bool(0.25))
                .collect();
        }
        self.ask(fleet);
        if self.rng.random_ratio(1, 5) {
            self.rest(100);
            self.tell(&"abort");
            let abort =
                |router: &Process| scrape::ask(router.admin(), "POST", "/change/abort", "", "{}").ok();
            self.asked.extend(fleet.running().next().and_then(abort));
        }
    }

    fn ask(&mut self, fleet: &Fleet) {
        let running: Vec<&Process> = fleet.running().collect();
        if running.is_empty() {
            return;
        }
        let router = running[self.rng.random_range(0..running.len())];
        let list: Vec<String> = fleet
            .listed(&self.picked)
            .iter()
            .map(|server| format!("{server:?}"))
            .collect();
        let body = format!(r#"{{"servers": [{}], "force": true}}"#, list.join(", "));
        self.tell(&format!("{:?} by {}", self.picked, router.addr()));
        self.asked
            .extend(scrape::ask(router.admin(), "POST", "/topology", "", &body));
    }

    fn play(&mut self, fleet: &mut Fleet) {
        let layout = fleet.plan.layout;
        let started = now();
        while started.elapsed() < SCHEDULE {
            let first = Trouble::random(&mut self.rng, &fleet.plan);
            let second = Some(Trouble::random(&mut self.rng, &fleet.plan));
            let second =
                second.filter(|second| self.rng.random_bool(0.4) && first.goes_with(*second, layout));
            let mut held = Vec::new();
            for trouble in [Some(first), second].into_iter().flatten() {
                if layout == Layout::Sharded && self.rng.random_bool(0.5) {
                    self.change(fleet);
                    self.rest(300);
                }
                self.tell(&trouble);
                held.extend(trouble.begin(fleet, &self.picked));
                self.run.note_routers(fleet);
                self.rest(700);
            }
            drop(held);
            for trouble in [Some(first), second].into_iter().flatten() {
                trouble.end(fleet, &self.picked);
                self.run.note_routers(fleet);
                self.tell(&"and that is over");
                self.rest(500);
            }
        }
    }

    /// Waits until all routers use the most recently requested servers and have no pending work.
    fn await_order(&mut self, fleet: &Fleet) {
        let wanted: BTreeSet<String> = self.picked.iter().map(|server| format!("n{server}")).collect();
        let mut asked = now();
        for router in fleet.running() {
            eventually(MENDED_WITHIN, "everything is in order again", || {
                let is_in_order = is_in_order(fleet, router, &wanted);
                // Post the list again, because an earlier request to another router may have reached the
                // coordination store later and replaced it.
                if is_in_order.is_err()
                    && fleet.plan.layout == Layout::Sharded
                    && asked.elapsed() > ASKED_AGAIN_AFTER
                {
                    self.ask(fleet);
                    asked = now();
                }
                is_in_order
            });
        }
        self.tell(&"in order again");
    }
}

fn is_in_order(fleet: &Fleet, router: &Process, wanted: &BTreeSet<String>) -> Result<(), String> {
    if fleet.plan.layout == Layout::Replicated {
        let metrics = scrape::metrics(router.admin());
        let sum = |name| scrape::sum(&metrics, name, &[]);
        let (pending, readable) = (
            sum("router_invalidations_pending"),
            sum("router_replica_readable"),
        );
        let is_so = pending == 0.0 && readable == wanted.len() as f64;
        return is_so
            .then_some(())
            .ok_or_else(|| format!("pending {pending}, readable {readable}"));
    }
    let change = Fleet::change(router);
    let is_so = change["phase"] == "steady"
        && change["withheld"].as_array().is_none_or(Vec::is_empty)
        && used(router) == *wanted;
    is_so.then_some(()).ok_or_else(|| change.to_string())
}

/// Runs the fault schedule for one seed and checks that no stale value was read.
fn play(seed: u64) {
    let plan = plan(seed);
    let picked = vec![0, 1, 2];
    let mut fleet = Fleet::start(plan, &picked);
    let run = Run::new(fleet.plan.layout);
    run.note_routers(&fleet);
    let mut schedule = Schedule {
        rng: SmallRng::seed_from_u64(seed),
        run: &run,
        picked,
        asked: Vec::new(),
        told: Vec::new(),
    };
    thread::scope(|threads| {
        let run = &run;
        for writer in 0..WRITERS {
            threads.spawn(move || write(run, writer, seed * 100 + writer as u64));
        }
        for reader in 0..READERS {
            threads.spawn(move || read(run, seed * 100 + 50 + reader as u64));
        }
        // Catch panics, so that the client threads are stopped even if the test fails.
        let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
            // Wait for the first acknowledged write, because the first router of a new cluster waits for the
            // others' server lists before it serves.
            eventually(MENDED_WITHIN, "the routers answer", || {
                match run.acknowledged.load(SeqCst) {
                    0 => Err("nothing is acknowledged".to_owned()),
                    _ => Ok(()),
                }
            });
            schedule.play(&mut fleet);
            if fleet.plan.layout == Layout::Replicated {
                schedule.await_order(&fleet);
            } else {
                // Post the last server list again, because the router that received it may have been killed
                // before publishing it.
                schedule.ask(&fleet);
                schedule.await_order(&fleet);
                // Move the keys through every server, which exposes any stale values that a server has kept.
                for picked in [vec![0, 1, 2, 3, 4], vec![3, 4], vec![0, 1, 2]] {
                    schedule.picked = picked;
                    schedule.ask(&fleet);
                    schedule.await_order(&fleet);
                }
            }
        }));
        run.ended.store(true, SeqCst);
        if let Err(panic) = outcome {
            eprintln!("staleness seed {seed}:\n{}", schedule.told.join("\n"));
            panic::resume_unwind(panic);
        }
    });
    let count = |counter: &AtomicU64| counter.load(SeqCst);
    eprintln!(
        "staleness seed {seed}: {} acknowledged, {} refused, {} unknown; {} hits, {} misses, {} unanswered seen",
        count(&run.acknowledged),
        count(&run.refused),
        count(&run.unknown),
        count(&run.hits),
        count(&run.misses),
        count(&run.unanswered),
    );
    let stale = run.stale.lock().expect("no holder panics");
    assert!(
        stale.is_empty(),
        "seed {seed}: {} stale: {:#?}\n{}",
        stale.len(),
        stale.iter().take(10).collect::<Vec<_>>(),
        schedule.told.join("\n")
    );
    assert!(
        count(&run.acknowledged) > 100 && count(&run.hits) > 100,
        "seed {seed}: hardly anything happened"
    );
}

#[test]
#[ignore = "needs memcached and etcd"]
fn no_stale_value_is_read_under_random_faults() {
    if crate::lacks("memcached") || crate::lacks("etcd") {
        return;
    }
    let first = setting("HEARTH_STALENESS_FIRST", 1);
    for seed in first..first + setting("HEARTH_STALENESS_SEEDS", KINDS) {
        play(seed);
    }
}

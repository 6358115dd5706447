//! Adding or removing servers in a planned resize does not lower the hit rate.

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::now,
    eventually,
    history::{End, History, Verdict},
    process::{Process, Program},
    scrape, settle,
};

/// A long timeout, because the router limits the rate at which it copies items.
const TIMEOUT: Duration = Duration::from_secs(90);
const WORKERS: usize = 3;
const KEYS: usize = 1500;
/// In any window of `WINDOW` consecutive requests, at most 0.5 % may be unexpected misses.
const WINDOW: usize = 5000;
const LOST_MAX: usize = WINDOW / 200;

/// Client load that records unexpected misses. Each key has a single writer, which knows whether it should
/// exist. All clients read all keys.
struct Clients {
    router: std::net::SocketAddr,
    history: History,
    ended: AtomicBool,
    requests: AtomicU64,
    /// The sequence numbers of requests that missed a key that should have existed.
    lost: Mutex<Vec<u64>>,
    seed: u64,
}

/// The state of a key according to the client that writes it.
#[derive(Clone, Copy, PartialEq)]
enum Known {
    There,
    Gone,
    /// The key's state is unknown, because a write failed.
    Nothing,
}

impl Clients {
    fn new(router: &Process, seed: u64) -> Self {
        Self {
            router: router.addr(),
            history: History::new(WORKERS * KEYS),
            ended: AtomicBool::default(),
            requests: AtomicU64::default(),
            lost: Mutex::default(),
            seed,
        }
    }

    fn lose(&self) {
        self.lost
            .lock()
            .expect("no holder panics")
            .push(self.requests.load(SeqCst));
    }

    fn write(&self, client: &mut Client, key: usize, known: &mut Known, how: &str) {
        let version = self.history.begin(key);
        let name = format!("key-{key}");
        let value = version.to_string();
        let reply = match how {
            "delete" => client.ask(&format!("delete {name}")),
            how => client.ask(&format!("{how} {name} 0 0 {}\r\n{value}", value.len())),
        };
        let end = match (how, reply.as_str()) {
            (_, "STORED") => {
                if how == "add" && *known == Known::There {
                    self.lose();
                }
                *known = Known::There;
                End::Acknowledged
            }
            ("add", "NOT_STORED") => {
                assert!(
                    *known != Known::Gone,
                    "seed {}: {name} is gone, and cannot be added",
                    self.seed
                );
                End::Refused
            }
            ("delete", "DELETED" | "NOT_FOUND") => {
                *known = Known::Gone;
                End::Acknowledged
            }
            _ => {
                *known = Known::Nothing;
                End::Unknown
            }
        };
        self.history.end(key, version, end);
    }

    fn read(&self, client: &mut Client, key: usize) -> bool {
        let since = self.history.look(key);
        let Some(value) = client.get(&format!("key-{key}")) else {
            return false;
        };
        let version = std::str::from_utf8(&value)
            .ok()
            .and_then(|version| version.parse().ok());
        let version = version.unwrap_or_else(|| panic!("seed {}: {value:?} was never set", self.seed));
        let verdict = self.history.judge(key, since, version);
        assert!(
            !matches!(verdict, Verdict::Stale(_)),
            "seed {}, key {key}: {verdict:?}",
            self.seed
        );
        true
    }

    fn work(&self, worker: usize) {
        let mut rng = SmallRng::seed_from_u64(self.seed * 100 + worker as u64);
        let mut known = vec![Known::Gone; KEYS];
        let mut client = Client::connect(self.router);
        for (place, known) in known.iter_mut().enumerate() {
            self.write(&mut client, worker * KEYS + place, known, "set");
        }
        self.requests.fetch_add(KEYS as u64, SeqCst);
        while !self.ended.load(SeqCst) {
            // Reconnect regularly, so that connections reach all of the router's threads.
            let mut client = Client::connect(self.router);
            for _ in 0..200 {
                self.requests.fetch_add(1, SeqCst);
                // Skew the distribution, so that some keys are much more popular than others.
                let most = rng.random_range(0..KEYS);
                let place = rng.random_range(0..=most);
                let key = worker * KEYS + place;
                let known = &mut known[place];
                match rng.random_range(0..100) {
                    0..4 => self.write(&mut client, key, known, "set"),
                    4..6 => self.write(&mut client, key, known, "delete"),
                    6..8 => self.write(&mut client, key, known, "add"),
                    8..20 => {
                        self.read(&mut client, rng.random_range(0..self.history.len()));
                    }
                    _ => {
                        if !self.read(&mut client, key) {
                            if *known == Known::There {
                                self.lose();
                            }
                            self.write(&mut client, key, known, "set");
                        }
                    }
                }
            }
        }
    }

    /// Runs `change` under client load, after the clients have stored all keys.
    fn during(&self, change: impl FnOnce()) {
        struct Ends<'a>(&'a AtomicBool);
        impl Drop for Ends<'_> {
            fn drop(&mut self) {
                self.0.store(true, SeqCst);
            }
        }
        thread::scope(|threads| {
            for worker in 0..WORKERS {
                threads.spawn(move || self.work(worker));
            }
            let _ends = Ends(&self.ended);
            self.go_on((WORKERS * KEYS) as u64);
            change();
        });
    }

    #[track_caller]
    fn go_on(&self, requests: u64) {
        let until = self.requests.load(SeqCst) + requests;
        eventually(TIMEOUT, "clients go on", || match self.requests.load(SeqCst) {
            done if done >= until => Ok(()),
            done => Err(format!("{done} of {until} requests")),
        });
    }

    /// The highest number of unexpected misses in any window of `WINDOW` requests.
    fn worst(&self) -> usize {
        let lost = self.lost.lock().expect("no holder panics");
        let within = |at: &u64| {
            lost.iter()
                .filter(|other| (*at..at + WINDOW as u64).contains(other))
                .count()
        };
        lost.iter().map(within).max().unwrap_or(0)
    }
}

fn change(router: &Process, servers: &[&Process]) {
    let list: Vec<String> = servers
        .iter()
        .map(|server| format!("\"{0}={0}\"", server.addr()))
        .collect();
    let body = format!(r#"{{"servers": [{}]}}"#, list.join(", "));
    let (status, answer) = scrape::post(router.admin(), "/topology", &body);
    assert!([200, 202].contains(&status), "{answer}");
}

fn told(router: &Process) -> Value {
    let (_, told) = scrape::get(router.admin(), "/change");
    serde_json::from_str(&told).expect("an answer in JSON")
}

fn start(program: Program, count: usize, router_args: &[&str]) -> (Vec<Process>, Process) {
    let servers: Vec<Process> = (0..5)
        .map(|_| Process::start(program, &["-m", "64", "-t", "1"]))
        .collect();
    let addresses: Vec<String> = servers
        .iter()
        .take(count)
        .map(|server| server.addr().to_string())
        .collect();
    let list = addresses.join(",");
    let args = [&["--sharded", &list, "-t", "2"], router_args].concat();
    let router = Process::start(Program::Router, &args);
    (servers, router)
}

fn costs_no_hits(program: Program) {
    if let (true, Err(reason)) = (program.is_stock(), program.locate()) {
        return crate::skipped("a change that costs no hits", &reason);
    }
    let (servers, router) = start(program, 4, &[]);
    let all: Vec<&Process> = servers.iter().collect();
    let clients = Clients::new(&router, 1);
    clients.during(|| {
        for servers in [&all[..], &all[1..]] {
            change(&router, servers);
            settle(&router);
            clients.go_on(WINDOW as u64);
        }
    });
    let worst = clients.worst();
    assert!(
        worst <= LOST_MAX,
        "{worst} of {WINDOW} requests missed what was there"
    );
    let metrics = scrape::metrics(router.admin());
    let replicas = scrape::sum(&metrics, "router_copies_total", &["outcome=\"stored\""]);
    assert!(replicas > KEYS as f64 / 2.0, "{replicas} copies");
}

#[test]
#[ignore = "slow without a release build"]
fn a_change_costs_no_hits_with_cache_nodes() {
    costs_no_hits(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn a_change_costs_no_hits_with_memcacheds() {
    costs_no_hits(Program::Memcached);
}

/// While a key is being copied, its new owner holds a claim (a placeholder item). The next router must not
/// return that as an empty value.
#[test]
#[ignore = "slow"]
fn claims_left_by_a_killed_router_are_misses_for_the_next_router() {
    let directory = TempDir::new().expect("a scratch folder");
    let state = directory.path().display().to_string();
    let args = ["--state", &state, "--migration-rate", "1"];
    let (servers, mut router) = start(Program::CacheNode, 4, &args);
    let names: Vec<String> = (0..500).map(|key| format!("key-{key}")).collect();
    let mut client = Client::connect(router.addr());
    names.iter().for_each(|name| client.set(name, "v"));
    change(&router, &servers.iter().collect::<Vec<_>>());
    eventually(TIMEOUT, "keys move", || match told(&router) {
        told if told["phase"] == "pull" => Ok(()),
        told => Err(told.to_string()),
    });
    router.kill();
    // A claim stands only for a moment, so the test makes those that the router could have left.
    let mut direct = Client::connect(servers[4].addr());
    for name in &names {
        direct.ask(&format!("add {name} 1213355080 5 0\r\n"));
    }
    let list: Vec<String> = servers.iter().map(|server| server.addr().to_string()).collect();
    let router = Process::start(
        Program::Router,
        &["--sharded", &list.join(","), "--state", &state],
    );
    let mut client = Client::connect(router.addr());
    for name in &names {
        let found = client.get(name);
        assert!(found.is_none_or(|value| value == b"v"), "{name} is empty");
    }
    settle(&router);
}

#[test]
#[ignore = "needs memcached"]
fn a_server_with_little_memory_and_room_on_its_disk_gets_every_item() {
    const ITEMS: usize = 12_000;
    if let Err(why) = Program::Memcached.locate() {
        return crate::skipped("a memcached with extstore", &why);
    }
    let directory = TempDir::new().expect("a scratch folder");
    // memcached runs as another user.
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o777)).expect("permissions");
    let disk = format!(
        "ext_page_size=16,ext_wbuf_size=2,ext_path={}/items:512M",
        directory.path().display()
    );
    let old = Process::start(Program::CacheNode, &["-m", "256", "-t", "1"]);
    let new = Process::start(Program::Memcached, &["-m", "64", "-t", "1", "-o", &disk]);
    let mut client = Client::connect(old.addr());
    let value = "v".repeat(10_000);
    (0..ITEMS).for_each(|key| client.set(&format!("key-{key}"), &value));
    let list = old.addr().to_string();
    let router = Process::start(Program::Router, &["--sharded", &list]);
    let replacement = serde_json::json!({"servers": [format!("{list}={}", new.addr())], "force": true});
    assert_eq!(
        scrape::post(router.admin(), "/topology", &replacement.to_string()).0,
        200
    );
    settle(&router);
    let mut client = Client::connect(new.addr());
    let kept = (0..ITEMS)
        .filter(|key| client.ask(&format!("mg key-{key}")) == "HD")
        .count();
    assert!(kept >= ITEMS / 200 * 199, "{kept} of {ITEMS} items");
}

#[test]
#[ignore = "needs memcached"]
fn a_full_memcached_of_popular_items_fills_its_replacement() {
    if let Err(why) = Program::Memcached.locate() {
        return crate::skipped("a full memcached", &why);
    }
    let [old, new] = [(); 2].map(|()| Process::start(Program::Memcached, &["-m", "32", "-t", "1"]));
    let list = old.addr().to_string();
    let router = Process::start(Program::Router, &["--sharded", &list]);
    let mut client = Client::connect(router.addr());
    let value = "v".repeat(10_000);
    let keys = Vec::from_iter((0..3300).map(|key| format!("key-{key}")));
    for key in &keys {
        client.set(key, &value);
    }
    let mut hits = || keys.iter().filter(|key| client.get(key).is_some()).count();
    let before = hits();
    let replacement = serde_json::json!({"servers": [format!("{list}={}", new.addr())], "force": true});
    assert_eq!(
        scrape::post(router.admin(), "/topology", &replacement.to_string()).0,
        200
    );
    settle(&router);
    // The claims and the router's own items each take one of the 32 slab pages.
    let after = hits();
    let stored = Client::connect(new.addr()).stat("cas_hits");
    assert!(after * 32 >= before * 28, "{after} of {before} items");
    assert!(
        stored <= before as u64 + 100,
        "{stored} stores for {before} items"
    );
}

#[test]
#[ignore = "slow"]
fn idle_items_are_not_copied_to_a_full_server() {
    const ITEMS: usize = 12_000;
    let node = || Process::start(Program::CacheNode, &["-m", "4", "-t", "1"]);
    let nodes: Vec<Process> = (0..3).map(|_| node()).collect();
    let list = tests::cluster::server_list(&nodes);
    let router = Process::start(Program::Router, &["--sharded", &list, "--migration-rate", "300"]);
    let value = "v".repeat(1000);
    let fill = |client: &mut Client, keys: std::ops::Range<usize>| {
        let sets = keys.map(|key| format!("set key-{key} 0 0 1000 noreply\r\n{value}\r\n"));
        client.send(sets.collect::<String>() + "mn\r\n");
        assert_eq!(client.read_line(), "MN");
    };
    let mut client = Client::connect(router.addr());
    for some in (0..ITEMS).step_by(500) {
        fill(&mut client, some..some + 500);
    }
    // Keep the two remaining nodes evicting recently used items, while the items on the third node sit idle.
    let filled = now();
    let mut stay: Vec<Client> = nodes[..2]
        .iter()
        .map(|node| Client::connect(node.addr()))
        .collect();
    let mut next = ITEMS;
    let mut evict = || {
        for client in &mut stay {
            fill(client, next..next + 500);
        }
        next += 500;
        let idle = |client: &mut Client| {
            let items = client.stats("items");
            let evicted = items.iter().filter(|(name, _)| name.ends_with(":evicted_time"));
            evicted.filter_map(|(_, idle)| idle.parse::<u64>().ok()).max()
        };
        stay.iter_mut().filter_map(idle).max().unwrap_or(0)
    };
    eventually(TIMEOUT, "the third server has the oldest items", || {
        let evicted = evict();
        let unused = filled.elapsed().as_secs();
        if unused > evicted + 3 {
            Ok(())
        } else {
            Err(format!("{unused} s, evicted after {evicted} s"))
        }
    });
    change(&router, &[&nodes[0], &nodes[1]]);
    eventually(TIMEOUT, "old items stay behind", || {
        evict();
        let metrics = scrape::metrics(router.admin());
        let cold = scrape::sum(&metrics, "router_copies_total", &["outcome=\"cold\""]);
        if cold > 0.0 {
            Ok(())
        } else {
            Err(told(&router).to_string())
        }
    });
    settle(&router);
}

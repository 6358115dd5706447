//! Many clients write the same keys concurrently through several routers. No get may return a value older
//! than an acknowledged write, and the replicas must agree at the end.

use std::{
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tests::{
    client::Client,
    clock::{now, pause},
    cluster::server_list,
    process::{Process, Program},
};

const REPLICAS: usize = 2;
const ROUTERS: usize = 2;
const CLIENTS: u64 = 12;
/// How long the clients run, and how many requests they send before moving on to the next key.
const SPAN: Duration = Duration::from_secs(4);
const ATTACKED_FOR: usize = 60;

/// The write history of one key, shared by all clients.
#[derive(Debug, Default)]
struct Key {
    /// When each version was first observed, through an acknowledgement or a get.
    known: Vec<Option<Instant>>,
    /// The start time of the most recent acknowledged write.
    horizon: Option<Instant>,
}

/// The shared state of the test. Each value is a version number of its key. All clients read and write the
/// same two keys at a time.
#[derive(Debug)]
struct Race {
    keys: Vec<Mutex<Key>>,
    requests: AtomicUsize,
    ended: AtomicBool,
    stale: Mutex<Vec<String>>,
}

impl Race {
    fn name(key: usize) -> String {
        format!("key:{key}")
    }

    fn run(&self, router: SocketAddr, seed: u64) {
        let mut client = Client::connect(router);
        let mut rng = SmallRng::seed_from_u64(seed);
        while !self.ended.load(SeqCst) {
            let front = self.requests.fetch_add(1, SeqCst) / ATTACKED_FOR;
            let key = front + rng.random_range(0..2);
            match rng.random_range(0..100) {
                0..45 => self.get(&mut client, key),
                45..75 => self.store(&mut client, key, "set"),
                75..80 => self.store(&mut client, key, "add"),
                80..85 => self.store(&mut client, key, "replace"),
                _ => self.write(key, |_| {
                    let reply = client.ask(&format!("delete {}", Self::name(key)));
                    assert!(["DELETED", "NOT_FOUND"].contains(&reply.as_str()), "{reply}");
                    true
                }),
            }
            // Also send commands whose result depends on the current value. They use a separate key, because
            // version numbers cannot check them.
            let counter = format!("n:{key}");
            let reply = match rng.random_range(0..20) {
                0 => client.ask(&format!("incr {counter} 1")),
                1 => client.ask(&format!("set {counter} 7 0 2\r\n{}", rng.random_range(10..99))),
                2 => client.ask(&format!("append {counter} 0 0 1\r\n0")),
                3 => client.ask(&format!("touch {counter} 1000")),
                _ => continue,
            };
            assert!(!reply.starts_with("SERVER_ERROR"), "{reply}");
        }
    }

    fn get(&self, client: &mut Client, key: usize) {
        let horizon = self.keys[key].lock().expect("no holder panics").horizon;
        let Some(value) = client.get(&Self::name(key)) else {
            return;
        };
        let version: usize = std::str::from_utf8(&value)
            .ok()
            .and_then(|version| version.parse().ok())
            .unwrap_or_else(|| panic!("no value of {}: {value:?}", Self::name(key)));
        let known = *self.keys[key].lock().expect("no holder panics").known[version].get_or_insert_with(now);
        if horizon.is_some_and(|horizon| known < horizon) {
            let mut stale = self.stale.lock().expect("no holder panics");
            stale.push(format!("{} version {version}", Self::name(key)));
        }
    }

    fn store(&self, client: &mut Client, key: usize, how: &str) {
        self.write(key, |version| {
            let value = version.to_string();
            let reply = client.ask(&format!(
                "{how} {} 0 0 {}\r\n{value}",
                Self::name(key),
                value.len()
            ));
            assert!(
                reply == "STORED" || how != "set" && reply == "NOT_STORED",
                "{reply}"
            );
            reply == "STORED"
        });
    }

    /// Records one write. The closure gets the version to write, and returns whether it changed the item.
    fn write(&self, key: usize, write: impl FnOnce(usize) -> bool) {
        let began = now();
        let version = {
            let mut key = self.keys[key].lock().expect("no holder panics");
            key.known.push(None);
            key.known.len() - 1
        };
        if write(version) {
            let mut key = self.keys[key].lock().expect("no holder panics");
            key.known[version].get_or_insert_with(now);
            key.horizon = key.horizon.max(Some(began));
        }
    }
}

fn check(program: Program) {
    let servers = [(); REPLICAS].map(|()| Process::start(program, &["-m", "64", "-t", "2"]));
    let list = server_list(&servers);
    let routers =
        [(); ROUTERS].map(|()| Process::start(Program::Router, &["--replicated", &list, "-t", "2"]));
    let race = Race {
        keys: (0..100_000).map(|_| Mutex::default()).collect(),
        requests: AtomicUsize::new(0),
        ended: AtomicBool::new(false),
        stale: Mutex::default(),
    };
    thread::scope(|scope| {
        for (seed, router) in (0..CLIENTS).zip(routers.iter().cycle()) {
            let router = router.addr();
            let race = &race;
            scope.spawn(move || race.run(router, seed));
        }
        pause(SPAN);
        race.ended.store(true, SeqCst);
    });
    let written = race.requests.load(SeqCst) / ATTACKED_FOR;
    let mut direct = servers.each_ref().map(|server| Client::connect(server.addr()));
    let mut differ = Vec::new();
    let mut on_both = 0;
    for key in (0..written).flat_map(|key| [Race::name(key), format!("n:{key}")]) {
        let held = direct
            .each_mut()
            .map(|server| server.get(&key).filter(|value| !value.is_empty()));
        if let [Some(one), Some(other)] = &held {
            on_both += 1;
            if one != other {
                differ.push(key);
            }
        }
    }
    let stale = race.stale.into_inner().expect("no holder panics");
    println!(
        "{program:?}: {written} keys, {on_both} on both, {} differ, {} stale gets",
        differ.len(),
        stale.len()
    );
    assert!(on_both > written / 20, "copies are made: {on_both} of {written}");
    assert_eq!((differ, stale), (Vec::new(), Vec::new()));
}

#[test]
#[ignore = "slow"]
fn replicas_are_alike_when_writes_have_ended_on_cache_nodes() {
    check(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn replicas_are_alike_when_writes_have_ended_on_memcached() {
    if crate::lacks("memcached") {
        return;
    }
    check(Program::Memcached);
}

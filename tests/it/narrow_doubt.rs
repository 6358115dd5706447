//! Tests that a fault causes misses only for the keys that it affects, and that no fault of a router, a
//! connection or the coordinator brings an old value back.

use std::{fs, path::Path, time::Duration};

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    fault::{Fault, FaultProxy},
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: usize = 30;

/// Starts each kind of server behind a fault proxy: `cache-node`, and memcached if it is installed.
fn servers() -> impl Iterator<Item = (Process, FaultProxy)> {
    let programs = [Program::CacheNode, Program::Memcached].into_iter();
    let installed = programs.filter(|program| match program.locate() {
        Err(reason) if program.is_stock() => {
            crate::skipped("doubt with memcached", &reason);
            false
        }
        _ => true,
    });
    installed.map(|program| {
        let server = Process::start(program, &["-m", "64", "-t", "1"]);
        let link = FaultProxy::start(server.addr());
        (server, link)
    })
}

fn router(state: &Path, args: &[&str]) -> Process {
    let state = state.display().to_string();
    let common = ["-t", "1", "--server-timeout", "300ms", "--state", &state];
    Process::start(Program::Router, &[&common, args].concat())
}

/// Two routers. The first is the coordinator, and the second reaches it through a fault proxy.
struct Pair {
    first: Process,
    second: Process,
    to_coordinator: FaultProxy,
    _directory: TempDir,
}

impl Pair {
    fn start(pool: &str, servers: &str) -> Self {
        let directory = TempDir::new().expect("a scratch folder");
        let first = router(
            &directory.path().join("1"),
            &[pool, servers, "--coordinator", "own"],
        );
        let to_coordinator = FaultProxy::start(first.admin());
        let coordinator = format!("http://{}", to_coordinator.addr());
        let second = router(
            &directory.path().join("2"),
            &[pool, servers, "--coordinator", &coordinator],
        );
        for router in [&first, &second] {
            fill(router);
        }
        Self {
            first,
            second,
            to_coordinator,
            _directory: directory,
        }
    }
}

fn hits(router: &Process) -> usize {
    let mut client = Client::connect(router.addr());
    (0..KEYS)
        .filter(|number| client.get(&format!("user:{number}")).is_some())
        .count()
}

fn fill(router: &Process) {
    eventually(TIMEOUT, "the router serves", || {
        let mut client = Client::connect(router.addr());
        for number in 0..KEYS {
            client
                .try_set(&format!("user:{number}"), 0, b"v")
                .expect("a reply");
        }
        expect_hits(router, KEYS)
    });
}

fn expect_hits(router: &Process, expected: usize) -> Result<(), String> {
    let found = hits(router);
    (found == expected).then_some(()).ok_or(format!("{found} hits"))
}

fn store(router: &Process, key: &str, value: &str) {
    eventually(TIMEOUT, "the value is stored", || {
        let reply = Client::connect(router.addr())
            .try_set(key, 0, value.as_bytes())
            .expect("a reply");
        (reply == "STORED").then_some(()).ok_or(reply)
    });
}

fn metric(router: &Process, name: &str) -> f64 {
    scrape::sum(&scrape::metrics(router.admin()), name, &[])
}

fn await_metric(router: &Process, name: &str, expected: f64) {
    eventually(TIMEOUT, name, || match metric(router, name) {
        found if (found - expected).abs() < 0.5 => Ok(()),
        found => Err(found.to_string()),
    });
}

/// Sends `set price old` through a router whose connection to the server is stalled, and checks that the set
/// fails.
fn set_stalls(router: &Process) {
    let reply = Client::connect(router.addr())
        .try_set("price", 0, b"old")
        .expect("a reply");
    assert!(reply.starts_with("SERVER_ERROR"), "{reply}");
}

/// Resumes the stalled connection, so that the delayed set may reach the server. Checks that the router never
/// returns that set's value.
fn release(server: &Process, link: &FaultProxy, router: &Process) {
    let mut direct = Client::connect(server.addr());
    let connections = direct.stat("curr_connections");
    link.set(Fault::None);
    let mut client = Client::connect(router.addr());
    eventually(
        TIMEOUT,
        "the write has arrived, or its connection was fenced",
        || {
            let has_arrived = direct.get("price").as_deref() == Some(b"old")
                || direct.stat("curr_connections") < connections;
            assert_ne!(client.get("price").as_deref(), Some(b"old".as_slice()));
            let is_over = has_arrived || metric(router, "router_replica_readable") > 0.0;
            is_over.then_some(()).ok_or("not yet".to_owned())
        },
    );
    assert_ne!(client.get("price").as_deref(), Some(b"old".as_slice()));
}

#[test]
#[ignore = "needs memcached"]
fn a_late_write_is_not_read_after_a_restart_of_its_router() {
    for (server, link) in servers() {
        let directory = TempDir::new().expect("a scratch folder");
        let args = ["--sharded", &format!("a={}", link.addr())];
        let mut first = router(directory.path(), &args);
        fill(&first);
        link.forget_open();
        set_stalls(&first);
        first.kill();
        let second = router(directory.path(), &args);
        await_metric(&second, "router_invalidations_pending", 0.0);
        store(&second, "price", "new");
        eventually(TIMEOUT, "other keys are read", || expect_hits(&second, KEYS));
        release(&server, &link, &second);
    }
}

#[test]
#[ignore = "slow"]
fn a_stuck_connection_costs_the_other_router_only_its_key() {
    for (server, link) in servers() {
        let pair = Pair::start("--sharded", &format!("a={}", link.addr()));
        link.forget_open();
        set_stalls(&pair.second);
        store(&pair.first, "price", "new");
        eventually(TIMEOUT, "other keys are read", || expect_hits(&pair.first, KEYS));
        release(&server, &link, &pair.first);
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_router_that_loses_its_network_has_its_keys_deleted_by_the_other() {
    for ((server, link), pool) in servers().zip(["--replicated", "--sharded"]) {
        let pair = Pair::start(pool, &format!("a={}", link.addr()));
        link.set_of(pair.second.pid(), Fault::Stall);
        eventually(TIMEOUT, "the delete is acknowledged", || {
            let reply = Client::connect(pair.second.addr()).ask("delete user:0");
            (reply == "NOT_FOUND").then_some(()).ok_or(reply)
        });
        assert_eq!(Client::connect(pair.first.addr()).get("user:0"), None);
        await_metric(&pair.second, "router_invalidations_pending", 0.0);
        assert_eq!(Client::connect(server.addr()).get("user:0"), None);
        eventually(TIMEOUT, "other keys are read", || {
            expect_hits(&pair.first, KEYS - 1)
        });
    }
}

#[test]
#[ignore = "slow"]
fn notices_pass_through_the_servers_while_the_coordinator_is_away() {
    for (_witness, to_witness) in servers() {
        let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
        let link = FaultProxy::start(server.addr());
        let pair = Pair::start(
            "--replicated",
            &format!("a={},b={}", link.addr(), to_witness.addr()),
        );
        pair.to_coordinator.set(Fault::Cut);
        link.set(Fault::Cut);
        store(&pair.second, "user:0", "first");
        for number in 0..KEYS {
            store(&pair.first, &format!("user:{number}"), "new");
        }
        // Freeze the router that holds the pending deletes, so that only the other router can carry them out.
        pair.first.freeze();
        link.set(Fault::None);
        let [mut client, mut direct] = [&pair.second, &server].map(|process| Client::connect(process.addr()));
        eventually(
            TIMEOUT,
            "the other router uses the server, and has deleted a key there",
            || {
                client.try_set("probe", 0, b"v").expect("a reply");
                let found = ["probe", "user:1"].map(|key| direct.get(key).is_some());
                for number in 0..KEYS {
                    assert_ne!(
                        client.get(&format!("user:{number}")).as_deref(),
                        Some(b"v".as_slice())
                    );
                }
                (found == [true, false]).then_some(()).ok_or(format!("{found:?}"))
            },
        );
    }
}

#[test]
fn a_server_that_returns_from_a_snapshot_is_emptied_and_a_warm_restart_is_not() {
    // After two restarts, the snapshot has a higher generation than the router has ever seen.
    for unseen_restarts in [0, 2] {
        return_from_a_snapshot(unseen_restarts);
    }
}

fn return_from_a_snapshot(unseen_restarts: usize) {
    let directory = TempDir::new().expect("a scratch folder");
    let [items, snapshot, state] = ["items", "snapshot", "state"].map(|name| directory.path().join(name));
    let flags =
        |items: &Path| ["-m", "64", "-t", "1", "--persist", &items.display().to_string()].map(str::to_owned);
    let mut node = Process::start(Program::CacheNode, &flags(&items).each_ref().map(String::as_str));
    let address = node.addr();
    let stop = |node: &mut Process| {
        node.signal(Signal::TERM);
        node.wait(TIMEOUT);
    };
    let start = |items: &Path| {
        let port = address.port().to_string();
        let flags = flags(items);
        let args = [
            &["-l", "127.0.0.1", "-p", &port][..],
            &flags.each_ref().map(String::as_str),
        ]
        .concat();
        eventually(TIMEOUT, "the port is free", || {
            Process::try_start(Program::CacheNode, &args)
        })
    };
    let args = ["--sharded", &format!("a={address}")];
    let mut first = router(&state, &args);
    fill(&first);
    stop(&mut node);
    fs::create_dir(&snapshot).expect("a folder");
    for file in fs::read_dir(&items).expect("the node's folder") {
        let file = file.expect("a file");
        fs::copy(file.path(), snapshot.join(file.file_name())).expect("room");
    }
    node = start(&items);
    eventually(TIMEOUT, "it is warm", || expect_hits(&first, KEYS));
    assert_eq!(Client::connect(first.addr()).ask("delete user:0"), "DELETED");
    stop(&mut first);
    stop(&mut node);

    for _ in 0..unseen_restarts {
        stop(&mut start(&snapshot));
    }
    let _node = start(&snapshot);
    let second = router(&state, &args);
    assert_eq!(Client::connect(second.addr()).get("user:0"), None);
    await_metric(&second, "router_server_distrusted_total", 1.0);
    await_metric(&second, "router_invalidations_pending", 0.0);
    assert_eq!(hits(&second), 0);
}

//! A server that has gone back in time is emptied, although its `stats` show nothing. No other server is.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

use super::{KEYS, TIMEOUT, read, stores, until};

const COUNTER: &str = "hearth.notices.counter.00000000";

/// A small server that keeps its items in `directory` over a restart.
fn server(program: Program, address: Option<SocketAddr>, directory: &Path) -> Process {
    let port = address.map_or(0, |address| address.port()).to_string();
    let file = directory.join("items");
    let mut args = vec![
        "-l",
        "127.0.0.1",
        "-t",
        "1",
        "-e",
        file.to_str().expect("the path is text"),
    ];
    match program {
        Program::CacheNode => args.extend(["-m", "8", "-p", &port]),
        _ => args.extend([
            "-m",
            "48",
            "-u",
            "root",
            "-p",
            if address.is_some() { &port } else { "-1" },
        ]),
    }
    eventually(TIMEOUT, "the port is free", || Process::try_start(program, &args))
}

fn stop(mut process: Process) {
    process.signal(if process.program().is_stock() {
        Signal::USR1
    } else {
        Signal::TERM
    });
    process.wait(TIMEOUT);
    // memcached discards its memory file if it starts in the second of its stop.
    let stopped_at = unix_seconds();
    until("the next second begins", || unix_seconds() > stopped_at);
}

#[expect(clippy::disallowed_methods, reason = "memcached reads this clock")]
fn unix_seconds() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.expect("the clock is set").as_secs()
}

fn router(server: SocketAddr, state: &Path, more: &[&str]) -> Process {
    let args = [
        "--sharded",
        &format!("a={server}"),
        "--state",
        state.to_str().expect("the path is text"),
    ];
    Process::start(Program::Router, &[&args, more].concat())
}

fn distrusted(router: &Process) -> f64 {
    scrape::sum(
        &scrape::metrics(router.admin()),
        "router_server_distrusted_total",
        &[],
    )
}

/// Waits until the router has saved a newer value of the server's counter twice. It has then compared one.
fn await_counts(state: &Path) {
    for _ in 0..2 {
        let saved = || fs::read(state.join("counters.json")).ok();
        let before = saved();
        until("the router raises the counter", || saved() != before);
    }
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).expect("a copy");
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_memcached_with_an_older_memory_file_loses_the_keys_of_the_cluster() {
    for own_keys in [&[][..], &["--own-keys", "k"]] {
        let [items, backup, state] = [(); 3].map(|()| TempDir::new().unwrap());
        let memcached = server(Program::Memcached, None, items.path());
        let address = memcached.addr();
        let first = router(address, state.path(), own_keys);
        stores(&first, "old");
        Client::connect(address).set("theirs", "v");
        await_counts(state.path());
        stop(memcached);
        copy(items.path(), backup.path());
        let memcached = server(Program::Memcached, Some(address), items.path());
        until("the items are back", || read(&first, "old") == (KEYS, 0));
        stores(&first, "new");
        stop(first);
        stop(memcached);

        copy(backup.path(), items.path());
        let memcached = server(Program::Memcached, Some(address), items.path());
        assert_eq!(read(&memcached, "old"), (KEYS, 0));
        let second = router(address, state.path(), own_keys);
        until("the old values are gone", || {
            assert_eq!(read(&second, "old").0, 0);
            read(&memcached, "old").0 == 0
        });
        stores(&second, "newer");
        await_counts(state.path());
        assert_eq!(distrusted(&second), 1.0);
        let theirs = Client::connect(address).get("theirs");
        assert_eq!(theirs.is_some(), !own_keys.is_empty());
    }
}

#[test]
#[ignore = "needs memcached"]
fn evictions_flushes_and_restarts_are_not_taken_for_a_revert() {
    for program in [Program::CacheNode, Program::Memcached] {
        let [items, state, other_state] = [(); 3].map(|()| TempDir::new().unwrap());
        let process = server(program, None, items.path());
        let address = process.addr();
        let routers = [&state, &other_state].map(|state| router(address, state.path(), &[]));
        routers.iter().for_each(|router| stores(router, "v"));
        await_counts(state.path());
        let mut direct = Client::connect(address);
        // These items have the size of the counter, so they compete with it on memcached.
        let sets = (0..200_000).map(|key| {
            format!(
                "set {key:0len$} 0 0 19 noreply\r\n{key:019}\r\n",
                len = COUNTER.len()
            )
        });
        direct.send(String::from_iter(sets));
        assert!(direct.stat("evictions") > 0);
        await_counts(state.path());
        assert_eq!(direct.ask("flush_all").trim_end(), "OK");
        assert_eq!(direct.ask("stats reset").trim_end(), "RESET");
        await_counts(state.path());
        assert_eq!(direct.get(COUNTER).is_some(), program.is_stock());

        stores(&routers[0], "kept");
        let [first, second] = routers;
        assert_eq!(distrusted(&first), 0.0);
        stop(first);
        stop(process);
        let _process = server(program, Some(address), items.path());
        let first = router(address, state.path(), &[]);
        await_counts(state.path());
        for router in [&first, &second] {
            until("the items are back", || read(router, "kept") == (KEYS, 0));
            assert_eq!(distrusted(router), 0.0);
        }
    }
}

#[test]
fn a_router_raises_no_counter_behind_a_proxy() {
    let [items, state, proxy_state] = [(); 3].map(|()| TempDir::new().unwrap());
    let node = server(Program::CacheNode, None, items.path());
    let proxy = router(node.addr(), proxy_state.path(), &[]);
    let front = router(proxy.addr(), state.path(), &[]);
    stores(&front, "v");
    await_counts(proxy_state.path());
    assert!(!state.path().join("counters.json").exists());
    assert_eq!(Client::connect(node.addr()).stat("curr_items"), KEYS as u64);
}

//! A server that returns from an outage with its items must not serve values that were deleted or overwritten
//! meanwhile. This holds for a single router with default flags, and for every router of a cluster.

use std::{collections::BTreeSet, time::Duration};

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::server_list,
    etcd::Etcd,
    eventually,
    fault::{Fault, FaultProxy},
    process::{DEFAULT_TIMEOUTS, Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: usize = 600;

fn key(index: usize) -> String {
    format!("key-{index}")
}

/// Deletes a third of the keys and overwrites another third. Returns the keys whose write failed.
fn change(client: &mut Client, value: &str) -> BTreeSet<usize> {
    let mut refused = BTreeSet::new();
    for index in (0..KEYS).filter(|index| index % 3 > 0) {
        let reply = match index % 3 {
            1 => client.ask(&format!("delete {}", key(index))),
            _ => client.try_set(&key(index), 0, value.as_bytes()).expect("a reply"),
        };
        match reply.as_str() {
            "STORED" | "DELETED" | "NOT_FOUND" => {}
            refusal => {
                assert!(refusal.starts_with("SERVER_ERROR"), "{refusal}");
                refused.insert(index);
            }
        }
    }
    refused
}

/// Checks that no deleted or overwritten key returns a stale value. Returns how many of the unchanged keys
/// are still cached.
#[track_caller]
fn read(client: &mut Client, value: &str, when: &str) -> usize {
    let mut old = Vec::new();
    let mut kept = 0;
    for index in 0..KEYS {
        match client.get(&key(index)) {
            Some(_) if index % 3 == 0 => kept += 1,
            Some(found) if index % 3 == 1 || found != value.as_bytes() => old.push(index),
            _ => {}
        }
    }
    assert!(old.is_empty(), "{} old values {when}: {old:?}", old.len());
    kept
}

fn pending(router: &Process) -> f64 {
    scrape::sum(
        &scrape::metrics(router.admin()),
        "router_invalidations_pending",
        &[],
    )
}

/// Runs two outages of the first server and checks for stale values. `away(true)` starts an outage and
/// `away(false)` ends it.
fn check(router: &Process, server: &Process, away: impl Fn(bool)) {
    let mut client = Client::connect(router.addr());
    for index in 0..KEYS {
        client.set(&key(index), "first");
    }
    for value in ["second", "third"] {
        away(true);
        let refused = change(&mut client, value);
        assert!(refused.len() > 20, "it has keys: {refused:?}");
        read(&mut client, value, "while it is away");
        away(false);
        eventually(TIMEOUT, "it has caught up", || {
            let kept = read(&mut client, value, "when it is back");
            match (kept, pending(router)) {
                (kept, 0.0) if kept == KEYS / 3 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        read(&mut client, value, "after it has caught up");
        let mut direct = Client::connect(server.addr());
        let left: Vec<_> = refused
            .iter()
            .filter(|index| direct.get(&key(**index)).is_some())
            .collect();
        assert!(left.is_empty(), "it still has {left:?}");
        change(&mut client, value);
    }
}

fn start_router(args: &[&str]) -> Process {
    Process::start(Program::Router, &[&DEFAULT_TIMEOUTS, args].concat())
}

fn start(program: Program) -> Option<Vec<Process>> {
    if let (true, Err(reason)) = (program.is_stock(), program.locate()) {
        crate::skipped("a server that was away", &reason);
        return None;
    }
    let start = |_| Process::start(program, &["-m", "64", "-t", "1"]);
    Some((0..3).map(start).collect())
}

#[test]
#[ignore = "needs memcached"]
fn a_server_that_was_paused_returns_no_stale_values() {
    for program in [Program::CacheNode, Program::Memcached] {
        let Some(servers) = start(program) else { return };
        let router = start_router(&["--sharded", &server_list(&servers)]);
        check(&router, &servers[0], |away| match away {
            true => servers[0].freeze(),
            false => servers[0].signal(Signal::CONT),
        });
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_server_that_was_cut_off_returns_no_stale_values() {
    for program in [Program::CacheNode, Program::Memcached] {
        let Some(servers) = start(program) else { return };
        let link = FaultProxy::start(servers[0].addr());
        let list = format!(
            "n0={},n1={},n2={}",
            link.addr(),
            servers[1].addr(),
            servers[2].addr()
        );
        let router = start_router(&["--sharded", &list]);
        check(&router, &servers[0], |away| {
            link.set(if away { Fault::Cut } else { Fault::None });
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_saved_pending_delete_is_acknowledged_and_survives_a_router_crash() {
    let Some(servers) = start(Program::CacheNode) else {
        return;
    };
    let directory = TempDir::new().expect("a scratch folder");
    let list = server_list(&servers);
    let state = directory.path().display().to_string();
    let args = [
        "--sharded",
        &list,
        "--state",
        &state,
        "--replica-read-lease",
        "0ms",
    ];
    let mut router = start_router(&args);
    let mut client = Client::connect(router.addr());
    for index in 0..KEYS {
        client.set(&key(index), "first");
    }
    servers[0].freeze();
    let refused = change(&mut client, "second");
    assert!(
        refused.iter().all(|index| index % 3 == 2),
        "only sets: {refused:?}"
    );
    // Send the deletes again. Failed sets return before their pending deletes are on disk, but an
    // acknowledged delete guarantees that it and all earlier ones are.
    for index in (0..KEYS).filter(|index| index % 3 == 1) {
        client.ask(&format!("delete {}", key(index)));
    }
    router.kill();
    servers[0].signal(Signal::CONT);
    let router = start_router(&args);
    let mut client = Client::connect(router.addr());
    eventually(TIMEOUT, "it has caught up", || {
        let kept = read(&mut client, "second", "after a restart of the router");
        match (kept, pending(&router)) {
            (kept, 0.0) if kept == KEYS / 3 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
#[ignore = "needs memcached and etcd"]
fn no_router_reads_a_key_that_another_router_deleted() {
    let (Ok(etcd), Some(servers)) = (Etcd::start(), start(Program::Memcached)) else {
        return crate::skipped("routers that tell each other", "no etcd or no memcached");
    };
    let list = server_list(&servers);
    let url = etcd.url();
    let args = [
        "--sharded",
        &list,
        "--coordinator",
        &url,
        "--router-dead-after",
        "3s",
    ];
    let mut writer = start_router(&args);
    let reader = start_router(&args);
    let mut clients = [&writer, &reader].map(|router| Client::connect(router.addr()));
    eventually(TIMEOUT, "both routers serve", || {
        for client in &mut clients {
            for index in 0..KEYS {
                let reply = client.try_set(&key(index), 0, b"first").expect("a reply");
                if reply != "STORED" {
                    return Err(reply);
                }
            }
        }
        Ok(())
    });
    let [writes, reads] = &mut clients;
    servers[0].freeze();
    let refused = change(writes, "second");
    assert!(
        refused.iter().all(|index| index % 3 == 2),
        "only sets: {refused:?}"
    );
    servers[0].signal(Signal::CONT);
    eventually(TIMEOUT, "it has caught up", || {
        let kept = read(reads, "second", "through the other router");
        match (kept, pending(&writer)) {
            (kept, 0.0) if kept == KEYS / 3 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    // If a router dies for good, its pending deletes are lost. The server that missed them must then be
    // flushed.
    change(writes, "second");
    servers[0].freeze();
    change(writes, "third");
    // A failed set is answered before the other router knows of it. A delete waits for that.
    for index in 0..60 {
        writes.ask(&format!("delete last-{index}"));
    }
    writer.kill();
    servers[0].signal(Signal::CONT);
    eventually(TIMEOUT, "the server is emptied and read again", || {
        read(reads, "third", "after its router was killed");
        let mut lost = 0;
        for index in (0..KEYS).filter(|index| index % 3 == 2) {
            let reply = reads.try_set(&key(index), 0, b"third").expect("a reply");
            lost += u32::from(reply != "STORED" || reads.get(&key(index)).is_none());
        }
        // memcached cannot be told to ignore the dead router's connection, so its unanswered sets may still
        // be executed. Their keys may therefore stay unreadable.
        let in_doubt = scrape::sum(
            &scrape::metrics(reader.admin()),
            "router_invalidations_in_doubt",
            &[],
        );
        if f64::from(lost) <= in_doubt.min(3.0) {
            Ok(())
        } else {
            Err(format!("{lost} keys"))
        }
    });
}

#[test]
#[ignore = "needs a release build for its short timeouts"]
fn a_second_outage_finds_no_values_of_the_first_in_the_gutter() {
    let Some(servers) = start(Program::CacheNode) else {
        return;
    };
    let config = format!(
        r#"{{"pools": {{"main": {{"servers": ["{}"]}}, "gutter": {{"servers": ["{}"]}}}},
            "route": {{"type": "FailoverRoute", "children": ["PoolRoute|main", "PoolRoute|gutter"]}}}}"#,
        servers[0].addr(),
        servers[1].addr()
    );
    let directory = TempDir::new().expect("a scratch folder");
    let router = Process::start_router(
        directory.path(),
        &config,
        &["-t", "2", "--server-timeout", "200ms"],
    );
    // Open enough connections that both worker threads probably get some.
    let mut clients: Vec<Client> = (0..6).map(|_| Client::connect(router.addr())).collect();
    let [mut main, mut gutter] = [0, 1].map(|index: usize| Client::connect(servers[index].addr()));
    clients[0].set("k", "before");
    servers[0].freeze();
    clients[1].set("k", "in the first outage");
    assert_eq!(gutter.get("k"), Some(b"in the first outage".to_vec()));
    servers[0].signal(Signal::CONT);
    eventually(TIMEOUT, "the server is back for all", || {
        for client in &mut clients {
            client.set("k", "between");
        }
        match (main.get("k"), gutter.get("k"), pending(&router)) {
            (Some(_), None, 0.0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    servers[0].freeze();
    for client in &mut clients {
        assert_eq!(client.get("k"), None);
    }
    servers[0].signal(Signal::CONT);
}

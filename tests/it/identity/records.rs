//! What routers have agreed on survives a backup, an earlier release and a router without traffic.

use std::fs;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    cluster::Layout,
    fleet::{Agreement, Fleet, Plan},
    process::{Process, Program},
};

use super::{KEYS, TIMEOUT, read, status_says, store, stores, until};
use crate::{operator::hearth, router_tls};

pub(super) fn fleet(agreement: Agreement, servers: usize, server_args: &[&str], picked: &[usize]) -> Fleet {
    let plan = Plan {
        layout: Layout::Sharded,
        server: Program::CacheNode,
        server_args: server_args.iter().map(|arg| (*arg).to_owned()).collect(),
        servers,
        routers: 2,
        agreement,
        args: Vec::new(),
    };
    Fleet::start(plan, picked)
}

#[test]
#[ignore = "slow without a release build"]
fn servers_keep_their_tls_when_the_list_changes() {
    let nodes = [(); 4].map(|()| router_tls::node(""));
    let entry = |number: usize| format!("n{number}={}:ascii:tls", nodes[number].addr());
    let list = [entry(0), entry(1), entry(2)].join(",");
    let router = |coordinator: &str| {
        let args = [
            "--sharded",
            &list,
            "--tls-insecure-skip-verify",
            "--coordinator",
            coordinator,
        ];
        Process::start(Program::Router, &args)
    };
    let first = router("own");
    let second = router(&format!("http://{}", first.admin()));
    stores(&first, "1");
    for words in ["remove n2 --yes".to_owned(), format!("add {} --yes", entry(3))] {
        let (code, text) = hearth(&first, &words);
        assert_eq!((code, read(&second, "1")), (0, (KEYS, 0)), "{words}: {text}");
    }
    let plain = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let (code, text) = hearth(&first, &format!("add n4={} --yes", plain.addr()));
    assert_eq!((code, read(&second, "1")), (0, (KEYS, 0)), "{text}");
    assert_eq!(store(&second, "2"), KEYS);
}

#[test]
fn a_server_that_no_file_lists_keeps_its_tls_over_a_restart() {
    let plain = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let secured = router_tls::node("");
    let list = format!("a={}", plain.addr());
    let state = TempDir::new().unwrap();
    let router = |more: &[&str]| {
        let args = ["--sharded", &list, "--tls-insecure-skip-verify", "--coordinator"];
        Process::start(Program::Router, &[&args[..], more].concat())
    };
    let first = router(&["own"]);
    let url = format!("http://{}", first.admin());
    let follower = || router(&[&url, "--state", state.path().to_str().unwrap()]);
    let mut second = follower();
    stores(&first, "1");
    let (code, text) = hearth(&second, &format!("add b={}:ascii:tls --yes", secured.addr()));
    assert_eq!((code, read(&first, "1")), (0, (KEYS, 0)), "{text}");
    second.kill();
    let second = follower();
    until("all keys hit", || read(&second, "1") == (KEYS, 0));
}

#[test]
#[ignore = "needs etcd"]
fn a_coordinator_from_a_backup_gets_the_newer_record_back() {
    if tests::etcd::Etcd::start().is_err() {
        return crate::skipped("a backup of etcd", "there is no etcd on PATH");
    }
    let mut fleet = fleet(Agreement::Etcd, 3, &[], &[0, 1]);
    stores(fleet.router(0).unwrap(), "old");
    let backup = fleet.etcd.as_mut().unwrap().back_up();
    let new = fleet.link(2).addr().to_string();
    let router = fleet.router(0).unwrap();
    status_says(router, 0, "");
    assert_eq!(hearth(router, &format!("replace n1={new} --yes")).0, 0);
    stores(router, "new");
    fleet.etcd.as_mut().unwrap().kill();
    status_says(fleet.router(0).unwrap(), 1, "cannot use its coordinator");
    fleet.etcd.as_mut().unwrap().restart_from(backup);
    for router in fleet.running() {
        until("the router has its coordinator again", || {
            assert_eq!(read(router, "new").1, 0);
            hearth(router, "status").0 == 0
        });
        assert!(hearth(router, "status").1.contains(&new));
        assert_eq!(read(router, "new"), (KEYS, 0));
    }
}

#[test]
#[ignore = "needs etcd"]
fn writes_by_the_list_of_a_backup_are_not_undone_when_the_newer_list_returns() {
    if tests::etcd::Etcd::start().is_err() {
        return crate::skipped("a backup of etcd", "there is no etcd on PATH");
    }
    let mut fleet = fleet(Agreement::Etcd, 3, &[], &[0, 1]);
    stores(fleet.router(0).unwrap(), "first");
    fleet.stop_router(1);
    let backup = fleet.etcd.as_mut().unwrap().back_up();
    let new = fleet.link(2).addr().to_string();
    let router = fleet.router(0).unwrap();
    status_says(router, 0, "");
    assert_eq!(hearth(router, &format!("replace n1={new} --yes")).0, 0);
    stores(router, "old");
    fleet.stop_router(0);
    fleet.etcd.as_mut().unwrap().kill();
    fleet.etcd.as_mut().unwrap().restart_from(backup);
    fleet.start_router(1, &[0, 1]);
    stores(fleet.router(1).unwrap(), "new");
    fleet.start_router(0, &[0, 1]);
    for router in fleet.running() {
        status_says(router, 0, &new);
        until("no old value is left", || read(router, "new").1 == 0);
    }
}

#[test]
#[ignore = "slow without a release build"]
fn a_router_that_missed_a_crash_and_a_restart_empties_no_server() {
    // Routers keep their notices on five servers, and so notice each restart of those.
    let all = Vec::from_iter(0..7);
    let mut fleet = fleet(
        Agreement::First,
        all.len(),
        &["--persist", Plan::OWN_DIRECTORY],
        &all,
    );
    stores(fleet.router(1).unwrap(), "1");
    for server in &all {
        fleet.kill_server(*server);
        fleet.restart_server(*server);
    }
    stores(fleet.router(0).unwrap(), "2");
    for server in &all {
        fleet.stop_server(*server);
        fleet.restart_server(*server);
    }
    for router in fleet.running() {
        until("all keys hit", || read(router, "2") == (KEYS, 0));
    }
}

#[test]
fn further_replicas_are_made_again_after_a_release_without_replicas_has_served() {
    let nodes = [(); 3].map(|()| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]));
    let list = tests::cluster::server_list(&nodes);
    let (state, other_state) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let router = |state: &TempDir, copies: &str| {
        let args = [
            "--sharded",
            &list,
            "--state",
            state.path().to_str().unwrap(),
            "--copies",
            copies,
        ];
        Process::start(Program::Router, &args)
    };
    let stop = |mut router: Process| {
        router.signal(Signal::TERM);
        router.wait(TIMEOUT);
    };
    let first = router(&state, "2");
    stores(&first, "old");
    stop(first);
    // The release a7c6dc9 writes only the first copy, and drops the record from the state file.
    let early = router(&other_state, "1");
    stores(&early, "new");
    stop(early);
    let file = other_state.path().join("configurations.json");
    let mut saved: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    saved.as_object_mut().unwrap().remove("record");
    fs::write(state.path().join("configurations.json"), saved.to_string()).unwrap();

    let upgraded = router(&state, "2");
    until("each key has two new copies", || {
        assert_eq!(read(&upgraded, "new").1, 0);
        nodes.iter().map(|node| read(node, "new").0).sum::<usize>() == 2 * KEYS
    });
    assert_eq!(nodes.each_ref().map(|node| read(node, "new").1), [0; 3]);
}

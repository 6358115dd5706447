//! Routers with a coordinator support the same kinds of server change as a single router: aborted, cold, and
//! in several pools at once.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    process::{Process, Program},
    scrape,
};

use super::TIMEOUT;
use crate::rejoining_servers::{KEYS, list, read, write};

/// Starts two routers. The first one is also the coordinator.
fn routers(args: &[&str]) -> [Process; 2] {
    let start = |coordinator: &str| {
        let args: Vec<&str> = args
            .iter()
            .copied()
            .chain(["-t", "1", "--coordinator", coordinator])
            .collect();
        Process::start(Program::Router, &args)
    };
    let first = start("own");
    let second = start(&format!("http://{}", first.admin()));
    [first, second]
}

fn nodes(count: usize) -> Vec<Process> {
    let nodes = 0..count;
    nodes
        .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
        .collect()
}

fn change(router: &Process) -> Value {
    serde_json::from_str(&scrape::get(router.admin(), "/change").1).expect("an answer in JSON")
}

fn post(router: &Process, body: &Value) {
    let (status, answer) = scrape::post(router.admin(), "/topology", &body.to_string());
    assert!([200, 202].contains(&status), "{answer}");
}

/// Waits until a field in the router's `GET /change` response equals `wanted`.
#[track_caller]
fn is_at(router: &Process, field: &str, wanted: &Value) {
    eventually(TIMEOUT, "the change is so far", || {
        let told = change(router);
        match told.pointer(field) == Some(wanted) {
            true => Ok(()),
            false => Err(told.to_string()),
        }
    });
}

fn named(servers: &[Process], picked: &[usize]) -> Value {
    serde_json::from_str(&format!("[{}]", list(servers, picked))).expect("a list")
}

/// The number of servers that the routers have agreed on.
fn agreed(router: &Process) -> usize {
    let told = change(router);
    let servers = told.pointer("/cluster/rings/main/new").and_then(Value::as_array);
    servers.map_or(0, Vec::len)
}

#[test]
#[ignore = "slow"]
fn a_change_can_be_aborted_through_another_router() {
    let servers = nodes(4);
    // Limit the copy rate so that the resize takes minutes and can be aborted midway.
    let all = server_list(&servers[..3]);
    let routers = routers(&["--sharded", &all, "--migration-rate", "1"]);
    let mut clients = routers.each_ref().map(|router| Client::connect(router.addr()));
    write(&mut clients[0], "first");
    post(
        &routers[0],
        &json!({"servers": named(&servers, &[0, 1, 2, 3]), "force": true}),
    );
    routers
        .iter()
        .for_each(|router| is_at(router, "/phase", &json!("pull")));
    write(&mut clients[1], "second");
    let (status, answer) = scrape::post(routers[1].admin(), "/change/abort", "");
    assert_eq!(status, 202, "{answer}");
    for router in &routers {
        is_at(router, "/phase", &json!("steady"));
        is_at(router, "/cluster/wanted", &json!({}));
        assert_eq!(agreed(router), 3);
    }
    let found = clients
        .each_mut()
        .map(|client| read(client, "second", "after it was taken back"));
    // Allow misses, because values written to moving keys during the aborted resize are lost.
    assert!(found.iter().all(|found| *found > KEYS / 3), "{found:?}");
    let (status, answer) = scrape::post(routers[1].admin(), "/change/abort", "");
    assert_eq!(status, 409, "there is nothing to take back: {answer}");
}

#[test]
fn a_cold_change_moves_keys_without_their_values() {
    let servers = nodes(4);
    let routers = routers(&["--sharded", &server_list(&servers[..3])]);
    let mut clients = routers.each_ref().map(|router| Client::connect(router.addr()));
    write(&mut clients[0], "first");
    let all = read(&mut clients[1], "first", "at first");
    post(
        &routers[0],
        &json!({"servers": named(&servers, &[0, 1, 2, 3]), "how": "cold", "force": true}),
    );
    for router in &routers {
        is_at(router, "/cluster/wanted", &json!({}));
        is_at(router, "/phase", &json!("steady"));
    }
    let found = clients
        .each_mut()
        .map(|client| read(client, "first", "after the change"));
    assert!(
        found[0] == found[1] && found[0] < all && found[0] > all / 2,
        "{found:?} of {all}"
    );
}

#[test]
fn several_pools_change_at_the_same_time() {
    let servers = nodes(6);
    let directory = TempDir::new().expect("a scratch folder");
    let config = directory.path().join("router.json");
    let pool = |picked: &[usize]| json!({"servers": named(&servers, picked), "hash": "rendezvous"});
    let written = json!({
        "pools": {"main": pool(&[0, 1]), "other": pool(&[3, 4])},
        "route": {"type": "PrefixSelectorRoute", "policies": {"o": "PoolRoute|other"}, "wildcard": "PoolRoute|main"},
    });
    fs::write(&config, written.to_string()).expect("the config is written");
    let config = config.to_str().expect("a plain path");
    let routers = routers(&["--config", config, "--migration-rate", "1"]);
    let mut client = Client::connect(routers[1].addr());
    for index in 0..KEYS {
        client.set(&format!("m-{index}"), "v");
        client.set(&format!("o-{index}"), "v");
    }
    for (pool, picked) in [("main", [0, 1, 2]), ("other", [3, 4, 5])] {
        post(
            &routers[0],
            &json!({"pool": pool, "servers": named(&servers, &picked), "force": true}),
        );
    }
    for router in &routers {
        is_at(router, "/pools/main/phase", &json!("pull"));
        is_at(router, "/pools/other/phase", &json!("pull"));
    }
    for index in 0..KEYS {
        for key in [format!("m-{index}"), format!("o-{index}")] {
            assert_eq!(client.get(&key).as_deref(), Some(&b"v"[..]), "{key}");
        }
    }
}

#[test]
fn a_router_that_is_configured_with_other_servers_than_its_cluster_says_so() {
    let servers = nodes(3);
    let all = server_list(&servers);
    let start = |servers: &str, coordinator: &str| {
        let args = ["-t", "1", "--sharded", servers, "--coordinator", coordinator];
        Process::start(Program::Router, &args)
    };
    let first = start(&all, "own");
    let coordinator = format!("http://{}", first.admin());
    let same = start(&all, &coordinator);
    let other = start(&server_list(&servers[..2]), &coordinator);
    let says_so = |router: &Process| router.stderr().contains("other servers than its cluster");
    eventually(TIMEOUT, "it says so", || match says_so(&other) {
        true => Ok(()),
        false => Err(other.stderr()),
    });
    assert!(!says_so(&first) && !says_so(&same));
    assert_eq!(agreed(&other), 3);
}

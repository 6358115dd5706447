//! Errors and advice for the settings of replicas, and mcrouter's handles that keep copies without them.

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program, run_to_end},
    scrape,
};

use super::{
    keys::{cas_unique, text},
    pool::{Layout, Plan},
    with_memcached,
};

const SERVERS: [&str; 2] = ["127.0.0.1:1", "127.0.0.1:2"];

/// Runs `--check-config`. Returns whether it succeeded, and all its output.
fn check(args: &[&str]) -> (bool, String) {
    let (code, stdout, stderr) = run_to_end(Program::Router, &[args, &["--check-config"]].concat());
    (code == Some(0), stdout + &stderr)
}

fn check_file(pool: &Value, route: &str) -> (bool, String) {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("router.json");
    tests::files::replace(
        &file,
        json!({"pools": {"main": pool}, "route": route}).to_string(),
    );
    check(&["-c", file.to_str().expect("a plain path")])
}

#[test]
fn a_wrong_number_of_replicas_or_zone_is_refused_with_the_reason() {
    let list = SERVERS.join(",");
    let pool = |more: &[&str]| check(&[&["--sharded", &list], more].concat());
    let file = |pool: Value| check_file(&pool, "PoolRoute|main");
    for ((is_ok, output), reason) in [
        (pool(&["--copies", "0"]), "from 1 to 16"),
        (pool(&["--copies", "17"]), "from 1 to 16"),
        (pool(&["--zone", "eu west"]), "a zone has"),
        (check(&["--sharded", "127.0.0.1:1@eu/west"]), "a zone has"),
        (check(&["--sharded", "127.0.0.1:1@"]), "a zone has"),
        (check(&["--replicated", &list, "--copies", "2"]), "--copies"),
        (file(json!({"servers": SERVERS, "copies": 0})), "copies"),
        (
            file(json!({"servers": SERVERS, "copies": 2, "auto_eject_hosts": true})),
            "auto_eject_hosts",
        ),
    ] {
        assert!(!is_ok && output.contains(reason), "{reason}: {output}");
    }
    let (is_ok, output) = pool(&["--copies", "3"]);
    assert!(is_ok && output.contains("only 2 servers"), "{output}");
}

#[test]
fn the_api_refuses_a_wrong_number_of_replicas_or_zone() {
    let pool = Plan::new(Program::CacheNode, Layout::Replicas(2), 2).start();
    let zoned = Vec::from_iter(pool.listed().iter().map(|server| format!("{server}@eu/west")));
    for (change, reason) in [
        (json!({"copies": 0}), "copies"),
        (json!({"copies": 17}), "copies"),
        (json!({"servers": zoned}), "a zone has"),
    ] {
        let (status, answer) = scrape::post(pool.routers[0].admin(), "/topology", &change.to_string());
        assert!(
            status == 400 && answer.contains(reason),
            "{change}: {status} {answer}"
        );
    }
    pool.await_steady(2);
}

#[test]
fn check_config_points_from_all_sync_route_to_copies() {
    let advice = r#"A pool with "copies""#;
    let (is_ok, output) = check_file(&json!({"servers": SERVERS}), "AllSyncRoute|Pool|main");
    assert!(is_ok && output.contains(advice), "{output}");
    let (is_ok, output) = check_file(&json!({"servers": SERVERS, "copies": 2}), "PoolRoute|main");
    assert!(is_ok && !output.contains(advice), "{output}");
}

#[test]
fn after_a_cas_through_all_sync_route_no_server_keeps_the_old_value() {
    let nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]));
    let servers = nodes.each_ref().map(|node| node.addr().to_string());
    let config = json!({"pools": {"main": {"servers": servers}}, "route": "AllSyncRoute|Pool|main"});
    let directory = TempDir::new().expect("a scratch folder");
    let router = Process::start_router(directory.path(), &config.to_string(), &[]);
    let mut direct = nodes.each_ref().map(|node| Client::connect(node.addr()));
    let mut client = Client::connect(router.addr());
    client.set("key", "old");
    // Another write gives the second server a cas unique that the first one does not have.
    direct[1].set("key", "old");
    let unique = cas_unique(&mut client, "key");
    assert_eq!(client.ask(&format!("cas key 0 0 3 {unique}\r\nnew")), "STORED");
    let values = direct.iter_mut().filter_map(|server| server.get("key").map(text));
    assert_eq!(Vec::from_iter(values), ["new"]);
}

#[test]
#[ignore = "needs memcached"]
fn a_server_that_cannot_take_copies_does_not_count_as_full() {
    with_memcached(|memcached| {
        let restricted = Process::start(memcached, &["-C"]);
        let node = Process::start(Program::CacheNode, &["-t", "1"]);
        let servers = format!("{},{}", node.addr(), restricted.addr());
        let router = Process::start(Program::Router, &["-t", "1", "--replicated", &servers]);
        let only_the_node = format!(r#""full":0,"filling":["{}"]"#, node.addr());
        crate::operator_mistakes::says(&router, &only_the_node);
    });
}

#[test]
fn a_zone_without_servers_gets_a_warning() {
    let pool = [
        "--sharded",
        "127.0.0.1:1@a,127.0.0.1:2@b",
        "--copies",
        "2",
        "--zone",
    ];
    for (zone, is_warned) in [("A", false), ("typo", true)] {
        let (is_ok, output) = check(&[&pool[..], &[zone]].concat());
        assert_eq!(
            (is_ok, output.contains("no server is in")),
            (true, is_warned),
            "{output}"
        );
    }
}

#[test]
fn a_delete_through_a_lease_route_reports_its_item_while_a_server_is_down() {
    let mut nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let servers = nodes.each_ref().map(|node| node.addr().to_string());
    let config = json!({
        "pools": {"main": {"servers": servers, "copies": 2}},
        "route": {"type": "LeaseRoute", "target": "PoolRoute|main"},
    });
    let state = TempDir::new().expect("a scratch folder");
    let (config, state) = (config.to_string(), state.path().display().to_string());
    let alone = ["--replica-read-lease", "0ms"];
    let router = Process::start(
        Program::Router,
        &[&["-c", &config, "--state", &state][..], &alone].concat(),
    );
    let mut client = Client::connect(router.addr());
    (0..20).for_each(|number| client.set(&format!("k{number}"), "x"));
    nodes[0].kill();
    for number in 0..20 {
        assert_eq!(client.ask(&format!("delete k{number}")), "DELETED");
    }
}

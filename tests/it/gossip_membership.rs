//! Tests gossip membership. A cluster forms without a server list, grows and shrinks without losing items,
//! and rejects nodes with the wrong key or cluster name.

use std::{net::UdpSocket, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::dns::has_servers;
use crate::rejoining_servers::{read, write};

const TIMEOUT: Duration = Duration::from_secs(90);
/// A gossip seed address on which nothing listens.
const UNUSED_SEED: &str = "127.0.0.1:1";

/// Starts a cache node that joins through the gossip seed `seed`.
fn node(seed: &str, args: &[&str]) -> Process {
    let joins = ["-m", "64", "-t", "1", "--gossip-seed", seed];
    Process::start(Program::CacheNode, &[&joins, args].concat())
}

/// A node's address for use as a gossip seed, which is its client address.
fn seed(node: &Process) -> String {
    node.addr().to_string()
}

fn router(seed: &str, args: &[&str]) -> Process {
    Process::start(
        Program::Router,
        &[&["-t", "1", "--gossip-seed", seed], args].concat(),
    )
}

fn names(nodes: &[&Process]) -> Vec<String> {
    nodes.iter().map(|node| seed(node)).collect()
}

/// The members from the router's `GET /members`, and the raw response body.
pub(crate) fn members_of(router: &Process) -> (Vec<Value>, String) {
    let (_, document) = scrape::get(router.admin(), "/members");
    let list: Value = serde_json::from_str(&document).expect("JSON");
    let clusters = list["clusters"].as_array().into_iter().flatten();
    let members = clusters.flat_map(|cluster| cluster["members"].as_array().into_iter().flatten());
    (members.cloned().collect(), document)
}

/// Waits until the router reports the member in one of these states.
#[track_caller]
pub(crate) fn has_state(router: &Process, member: &str, states: &[&str]) {
    eventually(TIMEOUT, &format!("{member} is {states:?}"), || {
        let (members, actual) = members_of(router);
        let found = members.iter().find(|known| known["address"] == member);
        match found.and_then(|known| known["state"].as_str()) {
            Some(state) if states.contains(&state) => Ok(()),
            _ => Err(actual),
        }
    });
}

#[test]
#[ignore = "slow"]
fn nodes_and_a_router_find_each_other_and_come_and_go_without_a_loss() {
    let first = node(UNUSED_SEED, &[]);
    let second = node(&seed(&first), &[]);
    let mut third = node(&seed(&first), &[]);
    let router = router(&seed(&second), &[]);
    has_servers(&router, names(&[&first, &second, &third]));
    let mut client = Client::connect(router.addr());
    write(&mut client, "v");
    let all = read(&mut client, "v", "at first");
    let mut all_found_until = |servers: &[&Process]| {
        let expected: Vec<String> = names(servers);
        eventually(TIMEOUT, "the pool changes", || {
            assert_eq!(read(&mut client, "v", "while servers change"), all);
            let (_, topology) = scrape::get(router.admin(), "/topology");
            let topology: Value = serde_json::from_str(&topology).map_err(|error| error.to_string())?;
            let pool = topology["pools"][0]["servers"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            let is_there = |name: &String| pool.iter().any(|server| server["name"] == **name);
            let (_, change) = scrape::get(router.admin(), "/change");
            match pool.len() == expected.len() && expected.iter().all(is_there) && change.contains("steady") {
                true => Ok(()),
                false => Err(format!("{topology} {change}")),
            }
        });
    };
    let fourth = node(&seed(&third), &[]);
    all_found_until(&[&first, &second, &third, &fourth]);
    // On SIGTERM a node announces that it is leaving, and keeps serving until its items have been copied.
    third.signal(Signal::TERM);
    all_found_until(&[&first, &second, &fourth]);
    assert_eq!(third.wait(TIMEOUT).code(), Some(0));
    all_found_until(&[&first, &second, &fourth]);
}

#[test]
#[ignore = "slow"]
fn a_dead_member_is_reported_gone_but_stays_in_the_pool() {
    let first = node(UNUSED_SEED, &[]);
    let mut second = node(&seed(&first), &[]);
    let router = router(&seed(&first), &[]);
    has_servers(&router, names(&[&first, &second]));
    let gone = seed(&second);
    has_state(&router, &gone, &["alive"]);
    // A paused node is reported as gone, and as alive again once it resumes.
    second.freeze();
    has_state(&router, &gone, &["gone"]);
    second.signal(Signal::CONT);
    has_state(&router, &gone, &["alive"]);
    second.kill();
    has_state(&router, &gone, &["gone"]);
    has_servers(&router, names(&[&first, &second]));
}

#[test]
#[ignore = "slow"]
fn nodes_with_a_wrong_key_or_cluster_name_are_rejected_and_logged() {
    let scratch = tempfile::TempDir::new().expect("a scratch folder");
    let secret = |name: &str| {
        let path = scratch.path().join(name);
        std::fs::write(&path, name.repeat(8)).expect("a secret");
        path.to_str().expect("a plain path").to_owned()
    };
    let (ours, theirs) = (secret("ours"), secret("theirs"));
    let first = node(UNUSED_SEED, &["--cluster-key", &ours]);
    let second = node(&seed(&first), &["--cluster-key", &ours]);
    let router = router(&seed(&first), &["--cluster-key", &ours]);
    let members = names(&[&first, &second]);
    has_servers(&router, members.clone());
    let strangers = [
        node(&seed(&first), &["--cluster-key", &theirs]),
        node(&seed(&first), &[]),
        node(&seed(&first), &["--cluster-key", &ours, "--cluster", "bank"]),
    ];
    for complaint in ["another key", "the cluster \"bank\""] {
        eventually(TIMEOUT, "strangers are told apart", || {
            let log = first.stderr();
            if log.contains(complaint) { Ok(()) } else { Err(log) }
        });
    }
    // Capture a valid gossip packet and replay it from another address. It must be rejected.
    let listener = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let port = listener.local_addr().expect("an address").port();
    let asks = format!("127.0.0.1:{}", gossip_port_of(port));
    let third = node(&asks, &["--cluster-key", &ours]);
    listener.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let mut packet = [0; 2000];
    let length = listener.recv(&mut packet).expect("the node looks for its seed");
    let target = ([127, 0, 0, 1], gossip_port(first.addr().port()));
    let refused = || {
        let metrics = scrape::metrics(first.admin());
        let count = |reason: &str| {
            let name = format!("cache_node_gossip_refused_total{{reason=\"{reason}\"}}");
            metrics.get(&name).copied().unwrap_or_default()
        };
        (count("stranger"), count("garbage"))
    };
    for _ in 0..50 {
        listener
            .send_to(&packet[..length], std::net::SocketAddr::from(target))
            .expect("it is sent");
        listener
            .send_to(b"stats\r\n", std::net::SocketAddr::from(target))
            .expect("it is sent");
    }
    eventually(TIMEOUT, "they are refused", || match refused() {
        (stranger, garbage) if stranger > 0.0 && garbage > 0.0 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let (_, output) = scrape::get(router.admin(), "/members");
    for stranger in strangers.iter().chain([&third]) {
        assert!(!output.contains(&seed(stranger)), "{output}");
    }
    has_servers(&router, members);
    eventually(TIMEOUT, "who hears of nobody says so", || {
        let log = third.stderr();
        if log.contains("nobody answers gossip") {
            Ok(())
        } else {
            Err(log)
        }
    });
}

/// The gossip port for a client port: 10,000 higher, or 10,000 lower if that would overflow.
fn gossip_port(port: u16) -> u16 {
    port.checked_add(10_000).unwrap_or_else(|| port - 10_000)
}

/// The client port whose gossip port is `port`.
fn gossip_port_of(port: u16) -> u16 {
    let above = port
        .checked_sub(10_000)
        .filter(|clients| gossip_port(*clients) == port);
    above.unwrap_or_else(|| port + 10_000)
}

#[test]
#[ignore = "needs memcached"]
fn a_stock_memcached_is_announced_as_long_as_it_answers() {
    if let Err(reason) = Program::Memcached.locate() {
        return crate::skipped("announcing memcached", &reason);
    }
    let first = node(UNUSED_SEED, &[]);
    let mut memcached = Process::start(Program::Memcached, &[]);
    let (at, seed) = (seed(&memcached), seed(&first));
    let args = ["--announce", &at, "--gossip-seed", &seed];
    let _agent = Process::try_start(Program::CacheNode, &args).expect("it starts");
    let router = router(&seed, &[]);
    has_servers(&router, names(&[&first, &memcached]));
    has_state(&router, &at, &["alive"]);
    memcached.kill();
    has_state(&router, &at, &["gone"]);
}

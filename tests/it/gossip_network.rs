//! Tests gossip-based cluster formation across simulated machines, for behaviour that needs a real network
//! between them.

use std::{net::SocketAddr, time::Duration};

use tests::{
    client::Client,
    eventually,
    network::{Machine, Network},
    process::{Process, Program},
};

use crate::dns::has_servers;
use crate::gossip_membership::{has_state, members_of};

/// The test timeout. It is shorter than the time for which a member's network coordinates are remembered.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The gossip seeds given to every member.
const SEEDS: &str = "10.0.0.1,10.0.0.2";
const KEYS: usize = 300;
const NO_TIME: Duration = Duration::ZERO;
/// The one-way delay of a slow link. The round trip takes twice as long.
const LONG: Duration = Duration::from_millis(30);

fn network() -> Option<Network> {
    let unable = |reason: String| crate::skipped("several machines", &reason);
    Network::new().map_err(unable).ok()
}

/// A cache node on all addresses of a machine.
#[track_caller]
fn node(machine: &Machine, listen: &str, seeds: &str) -> Process {
    let args = [
        "-l",
        listen,
        "-p",
        "11211",
        "-m",
        "64",
        "-t",
        "1",
        "--gossip-seed",
        seeds,
    ];
    machine.on(|| Process::try_start(Program::CacheNode, &args).expect("a node"))
}

#[test]
#[ignore = "needs root"]
fn replicas_nearby_are_read() {
    let Some(mut network) = network() else { return };
    let here = network.machine(9, NO_TIME);
    let machines = [(1, NO_TIME), (2, NO_TIME), (3, LONG)];
    let machines = machines.map(|(number, cable)| network.machine(number, cable));
    let mut nodes = machines.each_ref().map(|machine| node(machine, "0.0.0.0", SEEDS));
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let config = r#"{
        "pools": {"main": {"servers": ["gossip+default"]}},
        "route": {"type": "ReplicatedPoolRoute", "pool": "main", "read": "nearest"}
    }"#;
    here.on(|| {
        let router = Process::start_router(directory.path(), config, &["-t", "1", "--gossip-seed", SEEDS]);
        let addresses = [1, 2, 3].map(|number| SocketAddr::from(([10, 0, 0, number], 11211)));
        let names = addresses.map(|address| address.to_string());
        has_servers(&router, names.to_vec());
        eventually(TIMEOUT, "the router knows how far they are", || {
            let (members, actual) = members_of(&router);
            let micros = names.each_ref().map(|name| {
                let member = members.iter().find(|member| member["address"] == **name);
                member.and_then(|member| member["round_trip_us"].as_u64())
            });
            match micros {
                [Some(..=20_000), Some(..=20_000), Some(40_000..=100_000)] => Ok(()),
                _ => Err(actual),
            }
        });

        let mut client = Client::connect(router.addr());
        let keys: Vec<String> = (0..KEYS).map(|key| format!("key{key}")).collect();
        let sets = keys.iter().map(|key| format!("set {key} 0 0 1\r\nv\r\n"));
        client.exchange(sets.collect::<String>(), "STORED\r\n".repeat(KEYS));

        // Reads all keys repeatedly, until exactly the servers marked in `parts` receive the gets.
        let mut are_asked = |when: &str, servers: &[usize], parts: [bool; 3]| {
            let mut ways: Vec<Client> = servers
                .iter()
                .map(|server| Client::connect(addresses[*server]))
                .collect();
            eventually(TIMEOUT, when, || {
                let before: Vec<u64> = ways.iter_mut().map(|server| server.stat("cmd_get")).collect();
                let found = client.try_get_all(&keys).expect("a reply").expect("values");
                assert!(found.iter().all(Option::is_some), "{when}: misses");
                let mut gets = [0; 3];
                for ((server, way), before) in servers.iter().zip(&mut ways).zip(before) {
                    gets[*server] = way.stat("cmd_get") - before;
                }
                match gets.map(|gets| gets > 0) == parts {
                    true => Ok(()),
                    false => Err(format!("{gets:?}")),
                }
            });
        };
        are_asked("two are near", &[0, 1, 2], [true, true, false]);
        nodes[0].kill();
        are_asked("one of them has ended", &[1, 2], [false, true, false]);
        network.stretch(&machines[1], LONG);
        network.stretch(&machines[2], NO_TIME);
        are_asked("the other one is far now", &[1, 2], [false, false, true]);
    });
}

#[test]
#[ignore = "needs root"]
fn a_machine_may_get_its_address_late_and_another_one_later() {
    let Some(mut network) = network() else { return };
    let [here, moves] = [1, 2].map(|number| network.machine(number, NO_TIME));
    let _seed = node(&here, "0.0.0.0", SEEDS);
    let router = here.on(|| Process::start(Program::Router, &["-t", "1", "--gossip-seed", SEEDS]));
    moves.run("ip address flush dev eth0");
    let _moving = node(&moves, "0.0.0.0", SEEDS);
    moves.run("ip address add 10.0.0.2/24 dev eth0");
    here.on(|| has_state(&router, "10.0.0.2:11211", &["alive"]));
    moves.run("ip address flush dev eth0; ip address add 10.0.0.3/24 dev eth0");
    here.on(|| {
        has_state(&router, "10.0.0.3:11211", &["alive"]);
        has_state(&router, "10.0.0.2:11211", &["gone"]);
    });
}

#[test]
#[ignore = "needs root"]
fn a_member_that_was_cut_off_is_found_again() {
    let Some(mut network) = network() else { return };
    let [here, there] = [1, 2].map(|number| network.machine(number, NO_TIME));
    // This test uses IPv6 throughout.
    let _nodes = [&here, &there].map(|machine| node(machine, "::", "fd00::1"));
    let router = here.on(|| Process::start(Program::Router, &["-t", "1", "--gossip-seed", "fd00::1"]));
    let is = |state| here.on(|| has_state(&router, "[fd00::2]:11211", &[state]));
    is("alive");
    network.cut(&there);
    is("gone");
    network.stretch(&there, NO_TIME);
    is("alive");
}

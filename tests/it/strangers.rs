//! A `cache-node` serves other machines only if its operator has said so.

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use tests::client::Client;
use tests::network::Network;
use tests::process::{Process, Program};

#[test]
#[ignore = "needs root"]
fn a_node_without_an_address_or_a_password_serves_only_its_own_machine() {
    let mut network = match Network::new() {
        Ok(network) => network,
        Err(reason) => return crate::skipped("several machines", &reason),
    };
    let [own, other] = [1, 2].map(|number| network.machine(number, Duration::ZERO));
    let directory = TempDir::new().expect("a directory");
    let users = directory.path().join("users").display().to_string();
    std::fs::write(&users, "shop:secret\n").expect("written");
    for (port, options, expected) in [
        (1001, &[][..], "start it with -l"),
        (1002, &["-l", "0.0.0.0"], "END"),
        (1003, &["-Y", &users], "CLIENT_ERROR"),
    ] {
        let number = port.to_string();
        let args = [&["-t", "1", "-p", &number], options].concat();
        let _node = own.on(|| Process::try_start(Program::CacheNode, &args).expect("a node"));
        let get = |ip: [u8; 4]| Client::connect(SocketAddr::from((ip, port))).ask("get key");
        let reply = other.on(|| get([10, 0, 0, 1]));
        assert!(reply.contains(expected), "{options:?}: {reply}");
        if options.is_empty() {
            assert_eq!(own.on(|| [[127, 0, 0, 1], [10, 0, 0, 1]].map(get)), ["END"; 2]);
        }
    }
}

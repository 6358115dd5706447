//! Routers with their records in the Kubernetes API, and the preStop hook of the nodes. The API is a fake.
//! `tests/kubernetes/run` uses a real one.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use tests::{
    client::Client,
    eventually,
    kubernetes::{Api, Pod},
    process::{Process, Program, run_to_end},
    scrape,
};

use crate::dns::{TIMEOUT, has_servers};
use crate::rejoining_servers::{read, write};

/// Each step of a change needs several writes.
const SLOW_TIMEOUT: Duration = Duration::from_secs(300);

fn pods(nodes: &[Process], staying: usize) -> Vec<Pod> {
    let pod = |(number, node): (usize, &Process)| Pod {
        name: format!("node-{number}"),
        address: node.addr(),
        is_terminating: number >= staying,
    };
    nodes.iter().enumerate().map(pod).collect()
}

fn start_router(api: &Api, coordinator: &str) -> Process {
    let args = [
        ["--sharded", "k8s+shop/cache:memcached"],
        ["--coordinator", coordinator],
        ["--kubernetes-api", &api.url()],
        ["-t", "1"],
    ];
    Process::start(Program::Router, args.as_flattened())
}

fn is_ready(router: &Process) -> Result<(), String> {
    match scrape::get(router.admin(), "/readyz") {
        (200, _) => Ok(()),
        (_, why) => Err(why),
    }
}

fn router(api: &Api, coordinator: &str) -> Process {
    let router = start_router(api, coordinator);
    eventually(TIMEOUT, "the router is ready", || is_ready(&router));
    router
}

#[test]
#[ignore = "slow"]
fn half_of_the_nodes_hand_their_items_over_together() {
    let nodes = [(); 6].map(|()| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]));
    let api = Api::start(&pods(&nodes, 6));
    let first = router(&api, "kubernetes://shop/cache");
    // The second router reaches the records through the first one, as an old router does in an upgrade.
    let second = router(&api, &format!("http://{}", first.admin()));
    let mut clients = [&first, &second].map(|router| Client::connect(router.addr()));
    write(&mut clients[0], "kept");
    let all = read(&mut clients[1], "kept", "at first");

    api.tell(&pods(&nodes, 3));
    for router in [&first, &second] {
        has_servers(router, (0..3).map(|number| format!("node-{number}")).collect());
        eventually(TIMEOUT, "the change is over", || {
            let (_, change) = scrape::get(router.admin(), "/change");
            let phase =
                serde_json::from_str::<serde_json::Value>(&change).map(|change| change["phase"].clone());
            phase
                .is_ok_and(|phase| phase == "steady")
                .then_some(())
                .ok_or(change)
        });
    }
    let [_first, _second, _third, fourth, fifth, sixth] = nodes;
    drop((fourth, fifth, sixth));
    for client in &mut clients {
        assert_eq!(read(client, "kept", "with three nodes"), all);
    }
}

#[test]
fn the_hook_asks_again_when_its_router_stops() {
    let service = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = service.local_addr().expect("an address").to_string();
    // The first router closes the connection, and the second one is not ready. The thread ends with the test.
    thread::spawn(move || {
        let mut answers = ["", "503 Not Ready", "200 OK"].into_iter();
        for mut client in service.incoming().map_while(Result::ok) {
            let mut request = BufReader::new(&client);
            let head = request.by_ref().lines().map_while(Result::ok);
            let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
            let mut status = "200 OK";
            if head
                .first()
                .is_some_and(|line| line.starts_with("POST /servers/leave"))
            {
                let _ = request.read_until(b'}', &mut Vec::new());
                status = answers.next().unwrap_or(status);
            }
            if !status.is_empty() {
                let _ = write!(
                    client,
                    "HTTP/1.1 {status}\r\nContent-Length: 17\r\n\r\n{{\"left\":\"node-2\"}}"
                );
            }
        }
    });
    let (code, _, errors) = run_to_end(Program::Loadtest, &["leave", "--router", &address, "node-2"]);
    assert_eq!(code, Some(0), "{errors}");
}

#[test]
#[ignore = "slow"]
fn a_router_starts_and_changes_its_servers_while_writes_take_seconds() {
    let nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-m", "16", "-t", "1"]));
    let api = Api::start(&pods(&nodes[..1], 1));
    api.delay_writes(Duration::from_millis(2200));
    let router = start_router(&api, "kubernetes://shop/cache");
    let mut client = Client::connect(router.addr());
    eventually(SLOW_TIMEOUT, "the router is ready", || is_ready(&router));
    client.set("key", "value");
    api.tell(&pods(&nodes, 2));
    eventually(SLOW_TIMEOUT, "the new node is in use", || {
        assert_eq!(client.get("key"), Some(b"value".to_vec()));
        match scrape::get(router.admin(), "/topology") {
            (200, topology) if topology.contains("node-1") => Ok(()),
            (_, topology) => Err(topology),
        }
    });
}

//! Tests backpressure with many clients and with more traffic than servers or clients can absorb. No request
//! is lost, other clients are still served, and memory stays bounded.

use std::{thread, time::Duration};

use tests::{
    client::Client,
    cluster::{Cluster, Layout},
    eventually,
    process::{Process, Program},
    scrape,
};

const MIB: u64 = 1 << 20;

#[test]
#[ignore = "slow without a release build"]
fn sets_without_replies_wait_for_the_servers_and_none_is_lost() {
    const SETS: usize = 20_000;
    for layout in [Layout::Sharded, Layout::Replicated] {
        let cluster = Cluster::routed(
            layout,
            Program::CacheNode,
            2,
            &["-t", "1", "--max-inflight", "1000", "--server-timeout", "60s"],
        );
        let mut client = cluster.client();
        let sets: String = (0..SETS)
            .map(|number| format!("set key{number} 0 0 1 noreply\r\nv\r\n"))
            .collect();
        client.send(sets);
        client.exchange("mn\r\n", "MN\r\n");
        let keys: Vec<String> = (0..SETS).map(|number| format!("key{number}")).collect();
        eventually(Duration::from_secs(60), "all sets are carried out", || {
            let missing = keys.chunks(500).map(|keys| {
                let found = client.try_get_all(keys).expect("a connection").expect("values");
                found.iter().filter(|value| value.is_none()).count()
            });
            match missing.sum() {
                0 => Ok(()),
                missing => Err(format!("{layout:?}: {missing} of {SETS} are missing")),
            }
        });
    }
}

#[test]
fn large_sets_of_many_clients_wait_for_the_server_and_none_is_refused() {
    const VALUE: usize = 1_000_000;
    let cluster = Cluster::routed(
        Layout::Sharded,
        Program::CacheNode,
        1,
        &["-t", "1", "--server-timeout", "120s"],
    );
    let addr = cluster.addr();
    let mut first = cluster.client();
    first.set("k", "v");
    cluster.servers[0].freeze();
    let clients: Vec<_> = (0..80)
        .map(|_| {
            thread::spawn(move || {
                let mut client = Client::connect(addr);
                client.send([format!("set big 0 0 {VALUE}\r\n").into_bytes(), vec![b'x'; VALUE]].concat());
                client.send("\r\n");
                client.read_line()
            })
        })
        .collect();
    // Wait until all clients have connected and sent as much as the router accepts.
    let read = || scrape::metrics(cluster.router().admin())["mcrouter_clients"];
    eventually(Duration::from_secs(20), "all have connected", || match read() {
        81.0.. => Ok(()),
        clients => Err(format!("{clients}")),
    });
    cluster.servers[0].signal(rustix::process::Signal::CONT);
    for client in clients {
        assert_eq!(client.join().expect("a reply"), "STORED");
    }
}

#[test]
fn clients_that_do_not_read_large_values_cost_others_neither_replies_nor_memory() {
    const VALUE: usize = 500_000;
    let servers: Vec<Process> = (0..2)
        .map(|_| Process::start(Program::CacheNode, &["-t", "1"]))
        .collect();
    let servers = tests::cluster::server_list(&servers);
    let args = [
        "-t",
        "1",
        "--client-memory",
        "64MiB",
        "--server-timeout",
        "60s",
        "--sharded",
        &servers,
    ];
    let router = Process::start(Program::Router, &args);
    let mut bystander = Client::connect(router.addr());
    for number in 0..30 {
        bystander.set(&format!("big{number}"), vec![b'x'; VALUE]);
    }
    let keys: Vec<String> = (0..30).map(|number| format!("big{number}")).collect();
    let at_once = format!("get {}\r\n", keys.join(" "));
    let one_by_one: String = keys.iter().map(|key| format!("get {key}\r\n")).collect();
    for requests in [at_once, one_by_one] {
        let greedy: Vec<Client> = (0..100)
            .map(|_| {
                let mut client = Client::connect(router.addr());
                client.send(&requests);
                client
            })
            .collect();
        for number in 0..200 {
            bystander.set("mine", format!("{number}"));
        }
        let peak = router.memory("VmHWM") / MIB;
        assert!(peak <= 160, "{peak} MiB");
        drop(greedy);
        eventually(
            Duration::from_secs(20),
            "what they held is free again",
            || match scrape::metrics(router.admin())["router_client_memory_bytes"] {
                0.0 => Ok(()),
                held => Err(format!("{held}")),
            },
        );
    }
}

#[test]
fn a_node_of_a_gigabyte_answers_150_clients_that_get_its_largest_values_at_once() {
    const VALUE: usize = 1_000_000;
    let node = Process::start(Program::CacheNode, &["-t", "2", "-m", "1024"]);
    let mut clients: Vec<Client> = (0..150).map(|_| Client::connect(node.addr())).collect();
    clients[0].set("big", vec![b'x'; VALUE]);
    // Send all requests before any client reads its reply.
    for client in &mut clients {
        client.send("get big\r\n");
    }
    for client in &mut clients {
        assert_eq!(client.read_line(), format!("VALUE big 0 {VALUE}"));
        let rest = client.try_read_exact(VALUE + "\r\nEND\r\n".len());
        assert!(rest.is_ok_and(|rest| rest.ends_with(b"\r\nEND\r\n")));
    }
}

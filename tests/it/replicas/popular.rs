//! Many clients write one key. The simulation checks how long they wait.

use std::thread;

use tests::{
    client::Client,
    eventually,
    old_memcached::{OldMemcached, Release},
    process::{Process, Program},
};

use super::{
    pool::{Layout, Plan, TIMEOUT},
    with_memcached,
};

#[test]
#[ignore = "needs memcached"]
fn the_threads_of_two_routers_lose_no_increment_and_repeat_none() {
    const CLIENTS: usize = 16;
    const INCREMENTS: usize = 100;
    let count = |program| {
        let pool = Plan {
            routers: 2,
            ..Plan::new(program, Layout::Replicas(2), 3)
        }
        .start();
        pool.client(0).set("visitors", "0");
        let increment =
            |mut client: Client| Vec::from_iter((0..INCREMENTS).map(|_| client.ask("incr visitors 1")));
        let mut replies: Vec<usize> = thread::scope(|scope| {
            let clients = (0..CLIENTS).map(|number| pool.client(number % 2));
            let clients = Vec::from_iter(clients.map(|client| scope.spawn(move || increment(client))));
            let replies = clients
                .into_iter()
                .flat_map(|client| client.join().expect("a client"));
            replies.map(|reply| reply.parse().expect(&reply)).collect()
        });
        replies.sort_unstable();
        assert_eq!(replies, Vec::from_iter(1..=CLIENTS * INCREMENTS));
    };
    count(Program::CacheNode);
    with_memcached(count);
}

#[test]
#[ignore = "needs memcached"]
fn memcached_1_6_12_keeps_no_turn_and_no_placeholder_after_a_write() {
    with_memcached(|_| {
        let servers = [(); 2].map(|()| OldMemcached::start(Release::NoConditionalDelete));
        let list = format!("{},{}", servers[0].addr(), servers[1].addr());
        let router = Process::start(Program::Router, &["--sharded", &list, "--copies", "2"]);
        let mut client = Client::connect(router.addr());
        eventually(TIMEOUT, "the router serves", || {
            match client.try_set("lock", 0, b"1") {
                Ok(reply) if reply == "STORED" => Ok(()),
                reply => Err(format!("{reply:?}")),
            }
        });
        assert_eq!(client.ask("delete lock"), "DELETED");
        for server in &servers {
            assert_eq!(Client::connect(server.addr()).ask("mg lock s"), "EN");
        }
        for _ in 0..10 {
            assert_eq!(client.ask("add lock 0 0 1\r\n1"), "STORED");
            let unique = client.ask("mg lock c").replace("HD c", "C");
            assert_eq!(client.ask("md lock C1234567 O1"), "EX O1");
            assert_eq!(client.ask(&format!("md lock {unique} O2")), "HD O2");
        }
        // A router that waited for its own turns would have asked for them hundreds of times.
        let stores = Client::connect(servers[0].addr()).stat("cmd_set");
        assert!(stores < 300, "{stores}");
    });
}

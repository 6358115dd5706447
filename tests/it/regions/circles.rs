//! No request circles between routers that have each other in ordinary pools.

use serde_json::json;
use tests::{client::Client, ports::unused_address, process::Process};

use super::{held, node, router_at, until};

/// Sends a delete until it is refused on its way back. The routers have then recognised each other.
fn await_refusal(through: &Process, key: &str, routers: &[&Process]) {
    until("a request is not passed back", || {
        Client::connect(through.addr()).ask(&format!("delete {key}"));
        routers
            .iter()
            .any(|router| router.stderr().contains("would circle"))
    });
}

#[test]
fn requests_cross_once_between_routers_that_list_each_other() {
    let servers = [node(), node()];
    let addresses = [unused_address(), unused_address()];
    let [east, west] = [0, 1].map(|own| {
        let file = json!({
            "pools": {"here": {"servers": [servers[own].addr()]}, "there": {"servers": [addresses[1 - own]]}},
            "route": {"type": "OperationSelectorRoute", "default_policy": "PoolRoute|here", "operation_policies": {
                "delete": {"type": "AllInitialRoute", "children": ["PoolRoute|here", "PoolRoute|there"]}}},
        });
        router_at(addresses[own], &file, &[])
    });
    await_refusal(&east, "first", &[&west]);
    await_refusal(&west, "first", &[&east]);
    let mut clients = [&east, &west].map(|router| Client::connect(router.addr()));
    until("both reach the other", || {
        clients[0].set("a", "1");
        clients[1].set("b", "1");
        // Each of the two servers also has the item in which routers announce themselves.
        clients.iter_mut().all(|client| client.stat("curr_items") == 4)
    });
    let [near, _] = &mut clients;
    let mut listed = vec![near.ask("lru_crawler metadump all")];
    while listed.last().is_some_and(|line| line.starts_with("key=")) {
        listed.push(near.read_line());
    }
    assert!(listed.len() == 3 && listed[2].starts_with("END"), "{listed:?}");

    let flushes = || {
        servers
            .each_ref()
            .map(|server| Client::connect(server.addr()).stat("cmd_flush"))
    };
    let before = flushes();
    assert_eq!(near.ask("flush_all").trim_end(), "OK");
    assert_eq!(flushes(), before.map(|count| count + 1));
    assert_eq!(near.ask("cache_memlimit 256").trim_end(), "OK");
}

#[test]
#[ignore = "slow"]
fn a_router_that_lists_itself_refuses_what_would_circle() {
    let server = node();
    let address = unused_address();
    let file = json!({
        "pools": {"main": {"servers": [server.addr()]}, "itself": {"servers": [address], "get_errors": "error", "server_timeout": "1s"}},
        "route": {"type": "PrefixSelectorRoute", "policies": {"loop": "PoolRoute|itself"}, "wildcard": "PoolRoute|main"},
    });
    let router = router_at(address, &file, &[]);
    let mut client = Client::connect(router.addr());
    // A get during the first contact can still time out.
    until("a get is refused", || {
        client.ask("get loop").contains("would circle")
    });
    until("a flush ends", || client.ask("flush_all").trim_end() == "OK");
}

#[test]
fn a_flush_and_statistics_pass_through_tiers_of_routers() {
    let server = node();
    let mut tiers: Vec<Process> = Vec::new();
    for _ in 0..3 {
        let next = tiers.last().unwrap_or(&server).addr();
        let file = json!({"pools": {"main": {"servers": [next]}}, "route": "PoolRoute|main"});
        tiers.push(router_at(unused_address(), &file, &[]));
    }
    let mut client = Client::connect(tiers[2].addr());
    client.set("a", "1");
    until("the item counts once, beside the routers' announcement", || {
        client.stat("curr_items") == 2
    });
    assert_eq!(client.ask("flush_all").trim_end(), "OK");
    assert_eq!(held(&server, &["a".to_owned()]), 0);
}

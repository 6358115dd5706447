//! In Kubernetes, the zones of the servers and of the router come from `EndpointSlice` objects.

use tests::{
    client::Client,
    eventually,
    kubernetes::{Api, Pod},
    ports,
    process::{Process, Program},
    scrape,
};

use super::{keys::Keys, pool::TIMEOUT};

#[test]
#[ignore = "slow"]
fn servers_and_router_take_their_zones_from_kubernetes() {
    let nodes = [(); 4].map(|()| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]));
    let pod = |name: String, address| Pod {
        name,
        address,
        is_terminating: false,
    };
    let pods = [0, 1, 2, 3].map(|number| pod(format!("cache-{number}"), nodes[number].addr()));
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("a host name");
    let host = host.trim();
    let api = Api::start(&pods);
    api.set_zones(&[("cache-0", "a"), ("cache-1", "a"), ("other-router", "a")]);
    api.set_zones(&[("cache-2", "b"), ("cache-3", "b"), (host, "b")]);
    let routers = ["other-router", host].map(|name| pod(name.to_owned(), ports::unused_address()));
    // A pod's program starts before its service lists the pod.
    api.tell_routers(&routers[..1]);
    let args = [
        ["--sharded", "k8s+shop/cache:memcached"],
        ["--copies", "2"],
        ["--zone", "k8s+shop/router:memcached"],
        ["--kubernetes-api", &api.url()],
        ["--replica-read-lease", "0ms"],
        ["-t", "1"],
    ];
    let router = Process::start(Program::Router, args.as_flattened());
    let keys = Keys::new("key", 50);
    let mut client = Client::connect(router.addr());
    keys.store(&mut client);
    let mut direct = nodes.each_ref().map(|node| Client::connect(node.addr()));
    let held = direct.each_mut().map(|node| keys.count(node));
    assert_eq!(
        [held[0] + held[1], held[2] + held[3]],
        [50, 50],
        "a copy in each zone"
    );

    api.tell_routers(&routers);
    eventually(TIMEOUT, "the gets stay in zone b", || {
        let before = direct.each_mut().map(|node| node.stat("get_hits"));
        keys.assert_hits(&mut client, "with zones");
        let hits = [0, 1, 2, 3].map(|node| direct[node].stat("get_hits") - before[node]);
        (hits[0] + hits[1] == 0).then_some(()).ok_or(format!("{hits:?}"))
    });
    let metrics = scrape::metrics(router.admin());
    assert!(scrape::sum(&metrics, "router_pool_same_zone_bytes_total", &[]) > 0.0);
}

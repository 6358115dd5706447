//! What operators and discovery clients see of a cluster through one of its routers.

use std::net::SocketAddr;

use router::embedded::Handle;
use serde_json::Value;

use crate::support::{Client, Nodes, eventually, http, metric, router};

fn admin(router: &Handle) -> SocketAddr {
    router.admin_addr().expect("an admin address")
}

fn json(router: &Handle, path: &str) -> Value {
    let (status, body) = http(admin(router), "GET", path, "");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

fn two_routers(nodes: &Nodes) -> [Handle; 2] {
    let first = router(&["--sharded", &nodes.list(), "--coordinator", "own"]);
    let coordinator = format!("http://{}", admin(&first));
    let routers = [
        first,
        router(&["--sharded", &nodes.list(), "--coordinator", &coordinator]),
    ];
    for router in &routers {
        eventually("both routers are ready, and know each other", || {
            let cluster = json(router, "/cluster");
            let is_ready = |one: &Value| one["missing"].is_null() && one["unready"].is_null();
            let ready = cluster["routers"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|one| is_ready(one));
            (ready.count() == 2)
                .then_some(())
                .ok_or_else(|| cluster.to_string())
        });
    }
    routers
}

/// The version and the entries of `config get cluster`.
fn discover(router: &Handle) -> (u64, Vec<String>) {
    let mut client = Client::of(router.addr());
    client.ask("config get cluster");
    let version = client.line().parse().expect("a version");
    (version, client.line().split(' ').map(str::to_owned).collect())
}

fn entry(router: &Handle) -> String {
    format!("127.0.0.1|127.0.0.1|{}", router.addr().port())
}

#[test]
fn discovery_clients_get_the_running_routers() {
    let nodes = Nodes::start(2);
    let [first, second] = two_routers(&nodes);
    let (before, listed) = discover(&first);
    assert_eq!(listed, discover(&second).1);
    assert!(listed.len() == 2 && listed.contains(&entry(&first)) && listed.contains(&entry(&second)));
    second.shutdown();
    let after = eventually("the stopped router is not listed", || match discover(&first) {
        (version, listed) if listed == [entry(&first)] => Ok(version),
        (_, listed) => Err(listed.join(" ")),
    });
    assert!(after > before, "clients ignore a list with an older version");
}

#[test]
fn discovery_clients_get_a_single_router_or_the_addresses_that_it_advertises() {
    let nodes = Nodes::start(1);
    let alone = router(&["--sharded", &nodes.list()]);
    assert_eq!(discover(&alone).1, [entry(&alone)]);
    let named = router(&[
        "--sharded",
        &nodes.list(),
        "--advertise",
        "cache.example:11211, [::1]:7",
    ]);
    assert_eq!(discover(&named).1, ["cache.example||11211", "::1|::1|7"]);
}

#[test]
fn each_router_shows_the_hit_rate_of_all_clients_by_prefix() {
    const GETS: usize = 2000;
    let nodes = Nodes::start(2);
    let routers = two_routers(&nodes);
    let mut clients = routers.each_ref().map(|router| Client::of(router.addr()));
    for number in 100..410 {
        eventually("a value is stored", || {
            match clients[0].set(&format!("user:{number}"), b"v") {
                reply if reply == "STORED" => Ok(()),
                reply => Err(reply),
            }
        });
    }
    // Single keys, keys of several servers, and keys of one server take different ways through the router.
    let lines = [
        "user:1",
        "user:1 user:2 user:3 user:4 user:5 user:6 gone:1",
        "user:7 user:7",
    ];
    let lines = [lines.as_slice(), &["gone:2 gone:2", "gone:\"3"]];
    for round in 0..GETS {
        for (client, lines) in clients.iter_mut().zip(lines) {
            // A kind of keys has a name only if it has many keys.
            let line = lines[round % lines.len()].replace(':', &format!(":{}", 10 + round % 31));
            client.send(format!("get {line}\r\n").as_bytes());
            client.values().expect("no error");
        }
    }
    let cluster = json(&routers[1], "/cluster");
    assert_eq!(cluster["is_complete"], true, "{cluster}");
    assert_eq!(cluster["routers"][0]["hit_rate"], 0.0, "this router comes first");
    let rate = |of: &Value| of["hit_rate"].as_f64().expect("a hit rate");
    assert!(
        0.0 < rate(&cluster) && rate(&cluster) < rate(&cluster["routers"][1]),
        "{cluster}"
    );
    let prefix = |name: &str| {
        let mut prefixes = cluster["traffic"]["prefixes"].as_array().into_iter().flatten();
        let found = prefixes
            .find(|prefix| prefix["name"] == name)
            .expect("the prefix");
        let [hits, misses] =
            ["hits_per_second", "misses_per_second"].map(|of| found[of].as_f64().unwrap_or(0.0));
        hits / (hits + misses)
    };
    // A router that a busy machine has paused misses some gets.
    assert!(prefix("user:") > 0.5 && prefix("gone:") == 0.0, "{cluster}");
    let estimated = metric(admin(&routers[0]), r#"router_prefix_hits_total{prefix="user:"}"#);
    let counted = metric(admin(&routers[0]), r#"router_gets_total{result="hit"}"#);
    assert!(
        (0.7..1.3).contains(&(estimated / counted)),
        "{estimated} of {counted}"
    );
}

#[test]
fn the_cluster_names_a_router_whose_figures_are_missing() {
    let nodes = Nodes::start(1);
    let first = router(&["--sharded", &nodes.list(), "--coordinator", "own"]);
    let list = nodes.list();
    let coordinator = format!("http://{}", admin(&first));
    let args = [
        "router",
        "-p",
        "0",
        "-t",
        "1",
        "--sharded",
        &list,
        "--coordinator",
        &coordinator,
    ];
    let _silent = router::embedded::start(router::Options::read(args).expect("options")).expect("it starts");
    let cluster = eventually("the second router is listed", || match json(&first, "/cluster") {
        cluster if cluster["routers"][1].is_object() => Ok(cluster),
        cluster => Err(cluster.to_string()),
    });
    assert_eq!(cluster["is_complete"], false);
    assert!(
        cluster["routers"][1]["missing"].to_string().contains("--admin"),
        "{cluster}"
    );
}

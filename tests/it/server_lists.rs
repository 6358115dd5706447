//! Changes server lists in the ways that operators do, and checks that items are neither lost nor wrongly
//! deleted.

use std::{fs, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(90);
const KEYS: usize = 200;

fn nodes(count: usize) -> Vec<Process> {
    (0..count)
        .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
        .collect()
}

fn fill(client: &mut Client, prefix: &str) {
    for index in 0..KEYS {
        client.set(&format!("{prefix}{index}"), "v");
    }
}

fn count(client: &mut Client, prefix: &str) -> usize {
    (0..KEYS)
        .filter(|index| client.get(&format!("{prefix}{index}")).is_some())
        .count()
}

fn told(router: &Process, path: &str) -> Value {
    let (status, answer) = scrape::get(router.admin(), path);
    assert_eq!(status, 200, "{answer}");
    serde_json::from_str(&answer).expect("an answer in JSON")
}

/// Posts a new server list to the router and returns the response.
#[track_caller]
fn change(router: &Process, servers: &[String]) -> Value {
    let body = serde_json::json!({ "servers": servers }).to_string();
    let (status, answer) = scrape::post(router.admin(), "/topology", &body);
    assert_eq!(status, 200, "{answer}");
    serde_json::from_str(&answer).expect("an answer in JSON")
}

/// Waits until no resize is in progress and no server holds keys that it does not own.
#[track_caller]
fn is_over(router: &Process) {
    eventually(TIMEOUT, "the change is over", || {
        let change = told(router, "/change");
        match change["phase"] == "steady" && change["unclean"] == 0 {
            true => Ok(()),
            false => Err(change.to_string()),
        }
    });
}

fn named(servers: &[Process], picked: &[usize]) -> Vec<String> {
    let name = |index: &usize| format!("n{index}={}", servers[*index].addr());
    picked.iter().map(name).collect()
}

#[test]
#[ignore = "slow"]
fn a_server_keeps_its_items_when_its_address_is_spelled_differently() {
    for hash in ["Ch3", "rendezvous"] {
        let servers = nodes(3);
        let directory = TempDir::new().expect("a scratch folder");
        let config = |host: &str| {
            let servers = servers
                .iter()
                .map(|server| format!("{host}:{}", server.addr().port()));
            let servers: Vec<String> = servers.collect();
            let pool = serde_json::json!({"servers": servers, "hash": hash});
            serde_json::json!({"pools": {"A": pool}, "route": "PoolRoute|A"}).to_string()
        };
        let router = Process::start_router(directory.path(), &config("127.0.0.1"), &["-t", "2"]);
        let mut client = Client::connect(router.addr());
        fill(&mut client, "key-");
        for host in ["localhost", "127.0.0.1"] {
            fs::write(directory.path().join("router.json"), config(host)).expect("written");
            eventually(TIMEOUT, "the other names are in use", || {
                match told(&router, "/topology")
                    .to_string()
                    .contains(&format!("\"{host}:"))
                {
                    true => Ok(()),
                    false => Err(told(&router, "/change").to_string()),
                }
            });
            is_over(&router);
            assert_eq!(count(&mut client, "key-"), KEYS, "{hash}, {host}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_router_whose_own_list_is_empty_migrates_and_refills_the_pool_of_its_cluster() {
    for replicas in [1, 2] {
        let mut servers = nodes(3);
        let directory = TempDir::new().expect("a scratch folder");
        let state = directory.path().join("state");
        let start = |listed: Vec<String>| {
            let pool = serde_json::json!({"servers": listed, "hash": "rendezvous", "copies": replicas});
            let config = serde_json::json!({"pools": {"A": pool}, "route": "PoolRoute|A"});
            let state = state.to_str().expect("a plain path");
            let args = ["--coordinator", "own", "--state", state, "--server-timeout", "8s"];
            let router = Process::start_router(directory.path(), &config.to_string(), &args);
            eventually(TIMEOUT, "the router serves", || {
                let reply = Client::connect(router.addr()).ask("incr absent 1");
                (reply == "NOT_FOUND").then_some(()).ok_or(reply)
            });
            router
        };
        let mut router = start(named(&servers, &[0, 1]));
        fill(&mut Client::connect(router.addr()), "key-");
        router.signal(Signal::TERM);
        assert!(router.wait(TIMEOUT).success());

        let router = start(Vec::new());
        change(&router, &named(&servers, &[1, 2]));
        eventually(TIMEOUT, "the new server is in use", || {
            let listed = told(&router, "/topology").to_string();
            listed.contains("\"n2").then_some(()).ok_or(listed)
        });
        is_over(&router);
        assert_eq!(
            count(&mut Client::connect(router.addr()), "key-"),
            KEYS,
            "{replicas}"
        );
        if replicas == 2 {
            servers[2].kill();
            servers[2] = Process::restart_node(servers[2].addr());
            eventually(TIMEOUT, "the restarted server is refilled", || {
                let items = count(&mut Client::connect(servers[2].addr()), "key-");
                (items == KEYS).then_some(()).ok_or(format!("{items} items"))
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn nothing_behind_a_proxy_is_deleted() {
    let server = nodes(1).remove(0);
    let address = server.addr().to_string();
    let proxies: Vec<Process> = (0..3)
        .map(|_| Process::start(Program::Router, &["-t", "1", "--sharded", &address]))
        .collect();
    let front = named(&proxies, &[0, 1, 2]).join(",");
    let front = Process::start(Program::Router, &["-t", "1", "--sharded", &front]);
    let mut client = Client::connect(front.addr());
    fill(&mut client, "key-");
    for picked in [&[0, 1][..], &[0, 1, 2], &[1, 2]] {
        let waits = change(&front, &named(&proxies, picked));
        is_over(&front);
        assert_eq!(count(&mut client, "key-"), KEYS, "{picked:?}: {waits}");
        assert_eq!(client.get("nobody"), None, "a miss is no empty value");
    }
}

#[test]
fn a_signal_ends_a_router_while_changes_wait_for_each_other() {
    let servers = nodes(3);
    for _ in 0..4 {
        let first = named(&servers, &[0, 1, 2]).join(",");
        let args = ["-t", "2", "--sharded", &first, "--drain-timeout", "1s"];
        // At full speed, a change can end between two looks at it.
        let args = [&args[..], &["--migration-rate", "1"]].concat();
        let mut router = Process::start(Program::Router, &args);
        fill(&mut Client::connect(router.addr()), "key-");
        let ask = |picked: &[usize]| {
            let body = serde_json::json!({"servers": named(&servers, picked), "force": true}).to_string();
            scrape::ask(router.admin(), "POST", "/topology", "", &body).expect("it is asked")
        };
        let running = ask(&[0, 1]);
        eventually(TIMEOUT, "a change copies items", || {
            let change = told(&router, "/change");
            match change["phase"] == "pull" {
                true => Ok(()),
                false => Err(change.to_string()),
            }
        });
        let asked = [running, ask(&[0, 1, 2]), ask(&[1, 2])];
        // Gives the router a turn to read the two changes that wait.
        told(&router, "/change");
        router.signal(Signal::TERM);
        assert!(router.wait(Duration::from_secs(30)).success());
        drop(asked);
    }
}

/// Adds a server to a pool whose servers also hold another application's items, and checks that those items
/// survive. `more` has extra router flags.
fn share_servers(more: &[&str]) {
    let servers = nodes(4);
    let first = named(&servers, &[0, 1, 2]).join(",");
    let args: Vec<&str> = ["-t", "1", "--sharded", &first]
        .iter()
        .chain(more)
        .copied()
        .collect();
    let router = Process::start(Program::Router, &args);
    let mut client = Client::connect(router.addr());
    fill(&mut client, "key-");
    eventually(TIMEOUT, "a cluster has looked at its servers", || {
        let cluster = &told(&router, "/change")["cluster"];
        let unclean = cluster["rings"]["main"]["unclean"].as_array();
        match cluster.is_null() || unclean.is_some_and(Vec::is_empty) {
            true => Ok(()),
            false => Err(cluster.to_string()),
        }
    });
    let mut direct: Vec<Client> = servers
        .iter()
        .map(|server| Client::connect(server.addr()))
        .collect();
    for (index, client) in direct.iter_mut().take(3).enumerate() {
        fill(client, &format!("other-{index}-"));
    }
    change(&router, &named(&servers, &[0, 1, 2, 3]));
    eventually(TIMEOUT, "the router says so", || {
        let change = told(&router, "/change");
        let notes = change["notes"].as_array().map_or(0, Vec::len);
        match change["phase"] == "steady" && notes == 3 {
            true => Ok(()),
            false => Err(change.to_string()),
        }
    });
    for (index, client) in direct.iter_mut().take(3).enumerate() {
        assert_eq!(count(client, &format!("other-{index}-")), KEYS, "on n{index}");
    }
    assert_eq!(count(&mut client, "key-"), KEYS);
    // The router skipped the cleanup of moved keys on the shared servers. Those leftover values must still
    // never be served.
    (0..KEYS).for_each(|index| drop(client.ask(&format!("delete key-{index}"))));
    change(&router, &named(&servers, &[0, 1, 2]));
    is_over(&router);
    assert_eq!(count(&mut client, "key-"), 0, "no old value returns");
}

#[test]
#[ignore = "slow"]
fn items_of_another_program_stay_when_a_server_joins() {
    share_servers(&[]);
}

#[test]
fn items_of_another_program_stay_when_a_server_joins_a_cluster() {
    share_servers(&["--coordinator", "own"]);
}

#[test]
fn a_change_says_which_routers_it_reaches() {
    let servers = nodes(3);
    let first = named(&servers, &[0, 1]).join(",");
    let all = named(&servers, &[0, 1, 2]);
    let replicated = Process::start(Program::Router, &["-t", "1", "--replicated", &first]);
    let answer = change(&replicated, &all);
    assert_eq!(answer["changed"], "only this router");
    for kind in ["--replicated", "--sharded"] {
        let args = ["-t", "1", kind, &first, "--coordinator", "own"];
        let answer = change(&Process::start(Program::Router, &args), &all);
        assert_eq!(answer["changed"], "all routers of the cluster", "{answer}");
    }
}

/// The version and server list from the router's reply to `config get cluster`.
fn cluster(router: &Process) -> (u64, String) {
    let mut client = Client::connect(router.addr());
    assert!(client.ask("config get cluster").starts_with("CONFIG cluster 0 "));
    let version = client.read_line().parse().expect("a version");
    (version, client.read_line())
}

#[test]
fn the_version_of_the_server_list_never_goes_back() {
    let servers = nodes(3);
    let state = TempDir::new().expect("a scratch folder");
    let state = state.path().to_str().expect("a plain path");
    let start = |picked: &[usize]| {
        let list = named(&servers, picked).join(",");
        Process::start(
            Program::Router,
            &[
                "-t",
                "1",
                "--sharded",
                &list,
                "--state",
                state,
                "--advertise=servers",
            ],
        )
    };
    let mut router = start(&[0, 1]);
    let mut last = cluster(&router);
    for picked in [&[0, 1, 2][..], &[0, 1], &[0, 1, 2], &[0, 1]] {
        change(&router, &named(&servers, picked));
        let next = cluster(&router);
        assert!(next.0 > last.0 && next.1 != last.1, "{next:?} after {last:?}");
        last = next;
    }
    for picked in [&[0, 1][..], &[0, 1, 2]] {
        router.signal(Signal::TERM);
        router.wait(TIMEOUT);
        router = start(picked);
        let next = cluster(&router);
        assert_eq!(next.0 > last.0, next.1 != last.1, "{next:?} after {last:?}");
        last = next;
    }
}

#[test]
#[ignore = "slow"]
fn routers_of_a_cluster_give_the_server_list_the_same_version() {
    let servers = nodes(3);
    let list = named(&servers, &[0, 1]).join(",");
    let first = Process::start(
        Program::Router,
        &[
            "-t",
            "1",
            "--sharded",
            &list,
            "--coordinator",
            "own",
            "--advertise=servers",
        ],
    );
    let coordinator = format!("http://{}", first.admin());
    let args = [
        "-t",
        "1",
        "--sharded",
        &list,
        "--coordinator",
        &coordinator,
        "--advertise=servers",
    ];
    let second = Process::start(Program::Router, &args);
    let agree = |last: u64| {
        let mut agreed = None;
        eventually(TIMEOUT, "both give the list the same version", || {
            let (one, other) = (cluster(&first), cluster(&second));
            agreed = if one == other && one.0 > last {
                Some(one.clone())
            } else {
                None
            };
            agreed.as_ref().map(drop).ok_or(format!("{one:?}, {other:?}"))
        });
        agreed.expect("it was awaited")
    };
    let before = agree(1);
    change(&first, &named(&servers, &[0, 1, 2]));
    let after = agree(before.0);
    assert_ne!(after.1, before.1);
    // A new router that cannot reach the coordinator may have an outdated list. It reports a lower version,
    // so clients keep their current list.
    drop(first);
    let new = Process::start(Program::Router, &args);
    assert!(cluster(&new).0 < before.0);
}

#[test]
fn a_router_of_a_cluster_refuses_servers_that_it_cannot_use() {
    let servers = nodes(1);
    let list = named(&servers, &[0]).join(",");
    let args = ["-t", "1", "--sharded", &list, "--coordinator", "own"];
    let router = Process::start(Program::Router, &args);
    let (status, answer) = scrape::post(router.admin(), "/topology", r#"{"servers": ["no port"]}"#);
    assert_eq!(status, 400, "{answer}");
}

/// The fields of answers that scripts read, by endpoint. `a/0/b` means field `b` of the first element of
/// list `a`.
const FIELDS: &[(&str, &[&str])] = &[
    (
        "/topology",
        &[
            "epoch",
            "checksum",
            "last_error",
            "pools/0/name",
            "pools/0/hash",
            "pools/0/servers/0/name",
            "pools/0/servers/0/address",
            "pools/0/servers/0/weight",
            "pools/0/servers/0/state",
            "pools/0/servers/0/ejected",
        ],
    ),
    (
        "/config",
        &[
            "epoch",
            "checksum",
            "origin",
            "last_attempt_unix",
            "last_success_unix",
            "failures",
            "last_error",
            "tls_last_error",
            "tls_last_handshake_error",
            "config",
        ],
    ),
    ("/route?key=a", &["op", "key", "servers/0"]),
    (
        "/servers",
        &[
            "servers/0/name",
            "servers/0/addresses/0",
            "servers/0/state",
            "servers/0/drained",
            "servers/0/connections",
            "servers/0/requests",
            "servers/0/errors",
            "servers/0/in_flight",
            "servers/0/tkos",
        ],
    ),
    (
        "/names",
        &[
            "names/0/name",
            "names/0/kind",
            "names/0/found",
            "names/0/last_error",
        ],
    ),
    (
        "/spool",
        &[
            "durable",
            "router",
            "limit_bytes",
            "disk_bytes",
            "write_error",
            "servers/0/pool",
            "servers/0/server",
            "servers/0/pending",
            "servers/0/bytes",
            "servers/0/everything",
            "servers/0/oldest_seconds",
            "servers/0/told_other_routers",
            "servers/0/marked_by_other_routers",
            "servers/0/readable",
            "servers/0/replayed_total",
            "servers/0/refused_total",
        ],
    ),
    (
        "/status",
        &[
            "version",
            "uptime_seconds",
            "clients",
            "requests",
            "get_hits",
            "get_misses",
            "failovers",
            "near_cache_hits",
            "config/origin",
            "config/epoch",
            "config/checksum",
            "config/failures",
            "config/last_error",
            "hot_keys",
            "pools/0/name",
            "pools/0/hash",
            "pools/0/servers/0/name",
            "pools/0/servers/0/share",
            "pools/0/servers/0/p99_us",
        ],
    ),
];

#[test]
fn the_admin_api_has_the_fields_and_paths_that_scripts_use() {
    let server = nodes(1).remove(0);
    let list = format!("a=localhost:{}", server.addr().port());
    let mut router = Process::start(Program::Router, &["-t", "1", "--replicated", &list]);
    Client::connect(router.addr()).set("a", "v");
    for (path, fields) in FIELDS {
        let answer = told(&router, path);
        for field in *fields {
            assert!(
                answer.pointer(&format!("/{field}")).is_some(),
                "{path} lacks {field}: {answer}"
            );
        }
    }
    let post = |path: &str, body: &str| scrape::post(router.admin(), path, body);
    for (path, body, status, field) in [
        ("/invalidations/discard", r#"{"server": "a"}"#, 200, "discarded"),
        ("/servers/drain", r#"{"server": "a"}"#, 202, "server"),
        ("/servers/undrain", r#"{"server": "a"}"#, 202, "server"),
        ("/servers/up", r#"{"server": "a"}"#, 202, "server"),
        ("/reload", "", 200, "config"),
    ] {
        let (got, answer) = post(path, body);
        assert!(got == status && answer.contains(field), "{path}: {got} {answer}");
    }
    let (_, metrics) = scrape::get(router.admin(), "/metrics");
    for sample in [
        r#"router_failures_total{error="pending"}"#,
        r#"router_upstream_errors_total{server="a",error="pending"}"#,
        r#"router_invalidations_pending{pool="main",server="a"}"#,
    ] {
        assert!(metrics.contains(sample), "no {sample}");
    }
    assert_eq!(post("/drain", "").0, 202);
    assert!(router.wait(TIMEOUT).success());
}

#[test]
fn invalid_admin_requests_are_refused_with_a_reason() {
    let server = nodes(1).remove(0);
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--sharded", &server.addr().to_string()],
    );
    let large = format!(r#"{{"servers": ["{}"]}}"#, "a".repeat(2 << 20));
    let deep = "[".repeat(10_000);
    for (method, path, body, status, why) in [
        ("POST", "/topology", large.as_str(), 413, "larger than"),
        ("POST", "/topology", &deep, 400, "levels"),
        ("POST", "/topology", "", 400, "JSON object such as"),
        ("POST", "/topology", r#"{"servers": [7]}"#, 400, "NAME=HOST:PORT"),
        ("POST", "/servers/drain", r#"{"server": "b"}"#, 400, "server"),
        ("POST", "/metrics", "", 405, "GET"),
        ("GET", "/toplogy", "", 404, "/topology"),
    ] {
        // The router may respond before it has read the whole body.
        let (got, answer) = scrape::request(router.admin(), method, path, "", body);
        assert!(
            got == status && answer.contains(why),
            "{method} {path}: {got} {answer}"
        );
        assert!(answer.starts_with("{\n  \"error\": "), "{answer}");
    }
}

#[test]
#[ignore = "slow"]
fn a_router_deletes_only_its_own_keys_on_shared_servers() {
    let servers = nodes(3);
    let first = named(&servers, &[0, 1, 2]).join(",");
    let args = ["-t", "1", "--sharded", &first, "--own-keys", "key-,more-"];
    let router = Process::start(Program::Router, &args);
    let mut client = Client::connect(router.addr());
    fill(&mut client, "key-");
    let mut direct = Client::connect(servers[2].addr());
    fill(&mut direct, "other-");
    for picked in [&[0, 1][..], &[0, 1, 2]] {
        change(&router, &named(&servers, picked));
        is_over(&router);
    }
    assert_eq!(count(&mut direct, "other-"), KEYS, "the server was not emptied");
    assert_eq!(count(&mut client, "key-"), KEYS);
}

#[test]
#[ignore = "slow"]
fn routers_with_different_servers_say_so() {
    let servers = nodes(3);
    let start = |picked: &[usize]| {
        let list = named(&servers, picked).join(",");
        Process::start(
            Program::Router,
            &["-t", "1", "--sharded", &list, "--rollout-time", "2s"],
        )
    };
    let routers = [start(&[0, 1]), start(&[0, 1, 2])];
    let differing = |router: &Process| {
        let metric = scrape::sum(&scrape::metrics(router.admin()), "router_differing_routers", &[]);
        let lists = told(router, "/change")["differing_lists"]
            .as_array()
            .map_or(0, Vec::len);
        (metric > 0.5, lists)
    };
    for router in &routers {
        eventually(TIMEOUT, "the router has noticed", || match differing(router) {
            (true, 1) if router.stderr().contains("another list of servers") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    change(&routers[0], &named(&servers, &[0, 1, 2]));
    for router in &routers {
        eventually(TIMEOUT, "they agree", || match differing(router) {
            (false, 0) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

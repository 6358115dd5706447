//! What clients and operators see when writes miss a server: `--set-errors`, a slow copy, and a router that is gone.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::pause,
    cluster::server_list,
    etcd::Etcd,
    eventually,
    process::{DEFAULT_TIMEOUTS, Process, Program},
    relay::relay,
    scrape,
};

use crate::operator::hearth;
use crate::operator_mistakes::{TIMEOUT, nodes, router};

/// Each write, and its reply with `--set-errors miss`. The first three are also answered so with `not-stored`.
const WRITES: [(&str, &str); 15] = [
    ("set k 0 0 1\r\nx", "NOT_STORED"),
    ("ms k 1 Oecho\r\nx", "NS Oecho"),
    ("delete k", "NOT_FOUND"),
    ("add k 0 0 1\r\nx", "NOT_STORED"),
    ("replace k 0 0 1\r\nx", "NOT_STORED"),
    ("append k 0 0 1\r\nx", "NOT_STORED"),
    ("prepend k 0 0 1\r\nx", "NOT_STORED"),
    ("cas k 0 0 1 7\r\nx", "NOT_FOUND"),
    ("incr k 1", "NOT_FOUND"),
    ("decr k 1", "NOT_FOUND"),
    ("touch k 60", "NOT_FOUND"),
    ("ms k 1 ME Oecho\r\nx", "NS Oecho"),
    ("ms k 1 C7 Oecho\r\nx", "NF Oecho"),
    ("ma k Oecho", "NF Oecho"),
    ("md k Oecho", "NF Oecho"),
];

fn router_with_state(directory: &TempDir, args: &[&str]) -> Process {
    let state = directory.path().display().to_string();
    router(&[&DEFAULT_TIMEOUTS[..], args, &["--state", &state]].concat())
}

#[test]
fn writes_for_a_dead_server_get_the_replies_of_the_setting() {
    for (setting, answered) in [("error", 0), ("not-stored", 3), ("miss", WRITES.len())] {
        let mut servers = nodes(1);
        let directory = TempDir::new().expect("a scratch folder");
        let args = ["--sharded", &server_list(&servers), "--set-errors", setting];
        let router = router_with_state(&directory, &args);
        let mut client = Client::behind_router(router.addr());
        client.set("k", "1");
        servers[0].kill();
        eventually(TIMEOUT, "the server is missed", || match client.get("k") {
            Some(_) => Err("a hit".to_owned()),
            None => Ok(()),
        });
        for (place, (write, reply)) in WRITES.into_iter().enumerate() {
            let found = client.ask(write);
            if place < answered {
                assert_eq!(found, reply, "{setting}: {write}");
            } else if !write.starts_with("md") {
                assert!(found.starts_with("SERVER_ERROR"), "{setting}: {write}: {found}");
            }
        }
        // A binary touch of the key `k`. Its status is "not found" or "temporary failure".
        let mut binary = Client::connect(router.addr());
        binary.send([&[0x80, 0x1c, 0, 1, 4, 0, 0, 0, 0, 0, 0, 5][..], &[0; 15], b"<k"].concat());
        let status = binary.try_read_exact(24).expect("a reply")[7];
        assert_eq!(status, if setting == "miss" { 0x01 } else { 0x86 }, "{setting}");
    }
}

#[test]
fn a_refused_set_costs_no_newer_value_whichever_routing_prefix_names_the_item() {
    let servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-I", "1k"]));
    let route = |prefix: &str, pool: &str, delay_ms: u32| {
        let child = format!("PoolRoute|{pool}");
        json!({"aliases": [prefix], "route": {"type": "LatencyInjectionRoute", "child": child, "after_latency_ms": delay_ms}})
    };
    // The delays let each refusal arrive while the newer set is under way.
    let config = json!({
        "pools": {"a": {"servers": [servers[0].addr()]}, "b": {"servers": [servers[1].addr()]}},
        "routes": [route("/quick/a/", "a", 20), route("/slow/a/", "a", 300), route("/slow/b/", "b", 300)],
    });
    let directory = TempDir::new().expect("a scratch folder");
    let router = router_with_state(
        &directory,
        &["-c", &config.to_string(), "--route-prefix", "/quick/a/"],
    );
    let mut client = Client::behind_router(router.addr());
    let writes = [
        ("one", "/slow/a/one"),
        ("/quick/a/two", "/slow/a/two"),
        ("apart", "/slow/b/apart"),
    ];
    for (refused, newer) in writes {
        client.exchange(
            format!(
                "set {refused} 0 0 2000\r\n{:2000}\r\nset {newer} 0 0 3\r\nnew\r\n",
                ""
            ),
            "SERVER_ERROR object too large for cache\r\nSTORED\r\n",
        );
    }
    let deleted = || {
        scrape::sum(
            &scrape::metrics(router.admin()),
            "router_refused_writes_deleted_total",
            &[],
        )
    };
    eventually(TIMEOUT, "the item without a newer set is cleaned up", || {
        (deleted() > 0.0).then_some(()).ok_or("no delete".to_owned())
    });
    for (_, newer) in writes {
        assert_eq!(client.get(newer).as_deref(), Some(&b"new"[..]), "{newer}");
    }
    assert_eq!(deleted(), 1.0);
}

#[test]
fn the_clean_up_of_a_refused_set_spares_only_a_value_that_arrives_during_its_check() {
    // A server's refusal starts a clean-up only if a handle passes it on.
    let pool = json!({"type": "LatencyInjectionRoute", "child": "PoolRoute|a", "after_latency_ms": 1});
    for (route, key) in [
        (pool.clone(), "login"),
        (json!({"type": "NearCacheRoute", "target": pool}), "login"),
        (
            json!({"type": "ModifyKeyRoute", "target": pool, "ensure_key_prefix": "app:"}),
            "app:login",
        ),
    ] {
        for newer in [Some("newer"), None] {
            let server = Process::start(Program::CacheNode, &["-I", "1k"]);
            let address = server.addr();
            let (deletes, has_deleted) = std::sync::mpsc::channel();
            // These stores stand for those of another router.
            let to_server = relay(address, move |_, text| {
                if text.contains("too large") {
                    Client::connect(address).set(key, "of unknown age");
                } else if ["md", "delete"]
                    .iter()
                    .any(|verb| text.contains(&format!("{verb} {key}")))
                {
                    newer.inspect(|value| Client::connect(address).set(key, value));
                    return deletes.send(()).is_ok();
                }
                true
            });
            let config = json!({"pools": {"a": {"servers": [to_server]}}, "route": route});
            let mut router = router(&["-c", &config.to_string(), "--server-timeout", "60s"]);
            Client::behind_router(router.addr()).exchange(
                format!("set login 0 0 2000\r\n{:2000}\r\n", ""),
                "SERVER_ERROR object too large for cache\r\n",
            );
            has_deleted
                .recv_timeout(TIMEOUT)
                .expect("the clean-up sends a delete");
            // A router that stops ends its clean-up first.
            router.signal(Signal::TERM);
            assert!(router.wait(TIMEOUT).success());
            let left = Client::connect(address).get(key);
            assert_eq!(left.as_deref(), newer.map(str::as_bytes), "{route}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_server_that_keeps_stalling_is_set_aside_and_returns_without_old_values() {
    let mut servers = nodes(2);
    let directory = TempDir::new().expect("a scratch folder");
    let args = [
        "--sharded",
        &server_list(&servers),
        "--copies",
        "2",
        "--replica-read-lease",
        "0ms",
    ];
    let router = router_with_state(&directory, &args);
    let is_well = || match hearth(&router, "status") {
        (0, _) => Ok(()),
        (_, text) => Err(text),
    };
    eventually(TIMEOUT, "all copies are full", is_well);
    let mut client = Client::behind_router(router.addr());
    let keys = Vec::from_iter((0..100).map(|number| format!("key-{number}")));
    for key in &keys {
        client.set(key, "old");
    }
    eventually(TIMEOUT, "the server is set aside", || {
        for _ in 0..3 {
            servers[0].freeze();
            client.send("set probe 0 0 1\r\nx\r\n");
            pause(Duration::from_millis(500));
            servers[0].signal(Signal::CONT);
            client.expect("STORED\r\n");
            pause(Duration::from_millis(300));
        }
        match hearth(&router, "status") {
            (1, text) if text.contains("slow or unsteady") => Ok(()),
            (_, text) => Err(text),
        }
    });
    for key in &keys {
        client.set(key, "new");
    }
    let mut returned = Client::connect(servers[0].addr());
    eventually(TIMEOUT, "it is refilled", || {
        let lacking = keys
            .iter()
            .find(|key| returned.get(key).as_deref() != Some(b"new"));
        lacking.map_or_else(is_well, |key| Err(key.clone()))
    });
    servers[1].kill();
    for key in &keys {
        assert_ne!(client.get(key).as_deref(), Some(&b"old"[..]), "{key}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn an_operator_ends_the_wait_for_a_router_that_is_gone() {
    let Ok(etcd) = Etcd::start() else {
        return crate::skipped("a router that is gone for good", "no etcd");
    };
    let servers = nodes(3);
    let list = server_list(&servers[..2]);
    let url = etcd.url();
    let args = [
        "--sharded",
        &list,
        "--coordinator",
        &url,
        "--router-dead-after",
        "1h",
    ];
    let mut routers = [(); 3].map(|()| router(&args));
    eventually(TIMEOUT, "all routers are in touch", || {
        match hearth(&routers[0], "status") {
            (0, text)
                if routers
                    .iter()
                    .all(|router| text.contains(&format!(":{}", router.admin().port()))) =>
            {
                Ok(())
            }
            (_, text) => Err(text),
        }
    });
    let port = format!(":{}", routers[2].admin().port());
    let (_, status) = hearth(&routers[0], "status");
    let name = status.split([' ', ',']).find(|word| word.ends_with(&port));
    let remove = format!("remove --yes --lost-router {}", name.expect("the router's name"));

    let (code, text) = hearth(&routers[0], "remove --yes --lost-router nobody");
    assert!(code == 2 && text.contains("nobody"), "{text}");
    let (code, text) = hearth(&routers[1], &remove);
    assert!(code != 0 && text.contains("still runs"), "{text}");

    routers[2].kill();
    eventually(TIMEOUT, "the router is removed", || {
        match hearth(&routers[1], &remove) {
            (0, _) => Ok(()),
            (_, text) if text.contains("removed already") => Ok(()),
            (_, text) => Err(text),
        }
    });
    let (code, text) = hearth(&routers[0], &format!("add n2={} --within 50s", servers[2].addr()));
    assert_eq!(code, 0, "{text}");
}

//! Tests of configuration changes while requests are in flight.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use router::Options;

use crate::support::{Client, Nodes, eventually, http, metric, router};

#[test]
fn a_change_of_servers_under_load_loses_no_request_and_no_connection() {
    let nodes = Nodes::start(4);
    let router = router(&["--sharded", &nodes.list()]);
    let admin = router.admin_addr().expect("an admin side");
    let addr = router.addr();
    let stop = Arc::new(AtomicBool::new(false));
    let done = Arc::new(AtomicU64::new(0));
    let workers: Vec<_> = (0..4)
        .map(|number| {
            let (stop, done) = (Arc::clone(&stop), Arc::clone(&done));
            std::thread::spawn(move || {
                let mut client = Client::of(addr);
                while !stop.load(Ordering::Relaxed) {
                    for key in 0..50 {
                        let key = format!("w{number}k{key}");
                        assert_eq!(client.set(&key, key.as_bytes()), "STORED");
                        let found = client.get(&key);
                        assert!(found.is_none() || found.as_deref() == Some(key.as_bytes()));
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let servers: Vec<String> = nodes
        .list()
        .split(',')
        .map(|server| format!("\"{server}\""))
        .collect();
    let mut before = 0;
    for round in 0..9 {
        let some = &servers[..2 + round % 3];
        let wanted = format!("{{\"servers\": [{}], \"force\": true}}", some.join(","));
        // Status 202 means that this change is queued behind the previous one. Repeat the request until the
        // reply gives the new epoch.
        let said = eventually("the servers are in use", || {
            match http(admin, "POST", "/topology", &wanted) {
                (200, said) => Ok(said),
                (status, said) => {
                    assert_eq!(status, 202, "{said}");
                    Err(said)
                }
            }
        });
        // A change of servers has several phases, and each phase has its own epoch.
        let epoch = said
            .split("\"epoch\": ")
            .nth(1)
            .and_then(|rest| rest.split(',').next());
        let epoch: u64 = epoch.and_then(|epoch| epoch.parse().ok()).expect("an epoch");
        assert!(epoch > before, "{said}");
        before = epoch;
    }
    let from = done.load(Ordering::Relaxed);
    eventually("requests go on", || {
        let seen = done.load(Ordering::Relaxed);
        if seen > from + 4 {
            Ok(())
        } else {
            Err(format!("{seen}"))
        }
    });
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.join().expect("no lost request");
    }
    assert!(metric(admin, "router_failures_total") < 0.5, "nothing failed");
}

#[test]
fn a_change_that_is_wrong_is_refused_with_its_place() {
    let nodes = Nodes::start(2);
    let router = router(&["--sharded", &nodes.list()]);
    let admin = router.admin_addr().expect("an admin side");
    for (body, complaint) in [
        ("", "expected a JSON object such as"),
        ("{\"servers\": []}", "at least one server"),
        ("{\"servers\": [\"nowhere\"]}", "pools.main.servers[0]"),
        ("{\"servers\": [\"h:1\"], \"pool\": \"mian\"}", "did you mean"),
        ("{\"servers\": [\"a=h:1\", \"a=h:2\"]}", "given twice"),
        ("{\"servers\": [\"h:1\"], \"hash\": \"rendevous\"}", "rendezvous"),
        ("{\"serves\": []}", "serves"),
    ] {
        let (status, said) = http(admin, "POST", "/topology", body);
        assert_eq!(status, 400, "{body}: {said}");
        assert!(
            said.contains("\"error\"") && said.contains(complaint),
            "{body}: {said}"
        );
    }
    assert_eq!(http(admin, "GET", "/healthz", "").0, 200);
    assert_eq!(http(admin, "GET", "/readyz", "").0, 200);
    let mut client = Client::of(router.addr());
    assert_eq!(client.set("k", b"v"), "STORED", "the old servers still serve");
}

fn write_config(path: &Path, servers: &str) {
    let servers: Vec<String> = servers.split(',').map(|server| format!("\"{server}\"")).collect();
    let text = format!(
        "{{ // a pool\n \"pools\": {{\"A\": {{\"servers\": [{}], \"hash\": \"rendezvous\",}}}},\n \"route\": \"PoolRoute|A\" }}",
        servers.join(", ")
    );
    std::fs::write(path, text).expect("written");
}

#[test]
fn a_file_swapped_by_its_link_is_taken_up_and_a_bad_one_is_not() {
    let nodes = Nodes::start(3);
    let list = nodes.list();
    let all: Vec<&str> = list.split(',').collect();
    let directory = tempfile::tempdir().expect("a folder");
    // Mimic a Kubernetes ConfigMap update: the file is a symlink into a directory that is itself a symlink, and
    // the directory's symlink is swapped.
    for (version, servers) in [("v1", &all[..2]), ("v2", &all[..3])] {
        let inside = directory.path().join(version);
        std::fs::create_dir(&inside).expect("a folder");
        write_config(&inside.join("config.json"), &servers.join(","));
    }
    let bad = directory.path().join("v3");
    std::fs::create_dir(&bad).expect("a folder");
    std::fs::write(bad.join("config.json"), "{\"route\": \"PoolRoute|B\"}").expect("written");
    let swap = |version: &str| {
        let next = directory.path().join("..next");
        std::os::unix::fs::symlink(version, &next).expect("a link");
        std::fs::rename(&next, directory.path().join("..data")).expect("swapped");
    };
    swap("v1");
    let file = directory.path().join("config.json");
    std::os::unix::fs::symlink("..data/config.json", &file).expect("a link");

    let router = router(&["-c", &file.display().to_string(), "--config-poll", "20ms"]);
    let admin = router.admin_addr().expect("an admin side");
    let servers = || {
        http(admin, "GET", "/topology", "")
            .1
            .matches("\"address\"")
            .count()
    };
    assert_eq!(servers(), 2);
    swap("v2");
    eventually("the new file is in use", || match servers() {
        3 => Ok(()),
        other => Err(format!("{other} servers")),
    });
    swap("v3");
    eventually("the bad file is complained of", || {
        let (_, said) = http(admin, "GET", "/topology", "");
        if said.contains("unknown pool") {
            Ok(())
        } else {
            Err(said)
        }
    });
    assert_eq!(servers(), 3, "and the old one stays in use");
    assert!((metric(admin, "router_config_rejected") - 1.0).abs() < 0.1);
    let mut client = Client::of(router.addr());
    client.send(b"stats\r\n");
    let mut received = Vec::new();
    while received.last().map(String::as_str) != Some("END") {
        received.push(client.line());
    }
    assert!(
        received
            .iter()
            .any(|line| line.starts_with("STAT config_last_error ")
                && line.contains("config.json:1: route: unknown pool"))
    );
    assert!(received.iter().any(|line| line == "STAT config_failures 1"));
    assert_eq!(client.set("k", b"v"), "STORED");
    swap("v1");
    eventually("a good file mends it", || match servers() {
        2 => Ok(()),
        other => Err(format!("{other} servers")),
    });
}

#[test]
fn a_router_that_starts_with_a_bad_file_goes_by_the_last_good_one_if_it_has_kept_it() {
    let nodes = Nodes::start(1);
    let directory = tempfile::tempdir().expect("a folder");
    let file = directory.path().join("config.json");
    let state = directory.path().join("state").display().to_string();
    let named = file.display().to_string();
    let args = [
        "router",
        "-p",
        "0",
        "-t",
        "1",
        "-c",
        &named,
        "--config-poll",
        "20ms",
        "--admin",
        "127.0.0.1:0",
    ];
    let start = |more: &[&str]| {
        let options = Options::read(args.iter().chain(more)).expect("flags as the router takes them");
        router::embedded::start(options)
    };
    write_config(&file, &nodes.list());
    start(&["--state", &state]).expect("a good file").shutdown();
    std::fs::write(&file, "{\"route\": \"PoolRoute|B\"}").expect("written");
    let refused = start(&[]).expect_err("nothing is kept").to_string();
    assert!(refused.contains("unknown pool"), "{refused}");
    let router = start(&["--state", &state]).expect("the last good one");
    assert_eq!(Client::of(router.addr()).set("k", b"v"), "STORED");
    let admin = router.admin_addr().expect("an admin side");
    let body = || http(admin, "GET", "/config", "").1;
    assert!(body().contains("unknown pool"), "{}", body());
    write_config(&file, &nodes.list());
    eventually("the mended file is in use", || match body() {
        body if body.contains("unknown pool") => Err(body),
        _ => Ok(()),
    });
}

#[test]
fn with_only_gets_allowed_whatever_writes_does_nothing() {
    let nodes = Nodes::start(1);
    let mut node = Client::of(nodes.nodes[0].addr());
    assert_eq!(node.set("k", b"1"), "STORED");
    let router = router(&["--sharded", &nodes.list(), "--allow-only-gets"]);
    let mut client = Client::of(router.addr());
    assert_eq!(client.set("k", b"2"), "NOT_STORED");
    for (request, reply) in [
        ("delete k", "NOT_FOUND"),
        ("incr k 1", "NOT_FOUND"),
        ("touch k 1", "NOT_FOUND"),
    ] {
        assert_eq!(client.ask(request), reply);
    }
    assert_eq!(client.get("k").as_deref(), Some(b"1".as_slice()));
    client.send(b"gat 0 k\r\n");
    assert_eq!(client.values().expect("a retrieval").len(), 1);
}

#[test]
fn a_get_that_no_server_answered_is_an_error_if_the_router_is_configured_so() {
    for (flags, reply) in [
        (&[][..], "END"),
        (&["--disable-miss-on-get-errors"], "SERVER_ERROR"),
    ] {
        let router = router(&[&["--sharded", "127.0.0.1:1"][..], flags].concat());
        let said = Client::of(router.addr()).ask("get k");
        assert!(said.starts_with(reply), "{flags:?}: {said}");
    }
}

#[test]
fn a_shadow_that_does_not_answer_holds_few_requests_and_no_client() {
    let nodes = Nodes::start(1);
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let config = format!(
        r#"{{"pools": {{"A": {{"servers": ["{}"]}}, "B": {{"servers": ["{}"], "server_timeout": "60s"}}}},
            "route": {{"type": "PoolRoute", "pool": "A", "shadows": [{{"target": "PoolRoute|B"}}]}}}}"#,
        nodes.nodes[0].addr(),
        silent.local_addr().expect("bound")
    );
    let router = router(&["-c", &config, "--max-shadow-requests", "2"]);
    let mut client = Client::of(router.addr());
    (0..10).for_each(|_| assert_eq!(client.get("k"), None));
    let admin = router.admin_addr().expect("an admin side");
    eventually("eight had no shadow", || {
        match metric(admin, "router_detached_dropped_total") {
            8.0 => Ok(()),
            other => Err(other.to_string()),
        }
    });
}

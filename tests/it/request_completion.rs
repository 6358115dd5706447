//! The router replies to every request, and executes the requests that a client sent before closing its
//! connection.

use std::{process::Command, time::Duration};

use tests::{
    client::Client,
    cluster::{Cluster, Layout},
    eventually,
    process::{Process, Program},
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Builds `keys` quiet binary gets, which get a reply only on a hit, followed by a `noop`.
fn binary_quiet_gets(keys: usize) -> Vec<u8> {
    let mut frames = Vec::new();
    for number in 0..keys {
        let key = format!("key{number}");
        let length = u8::try_from(key.len()).expect("a short key");
        frames.extend([0x80, 0x09, 0, length, 0, 0, 0, 0, 0, 0, 0, length]);
        frames.extend([0; 12]);
        frames.extend(key.as_bytes());
    }
    frames.extend([0x80, 0x0a]);
    frames.extend([0; 22]);
    frames
}

fn retrieval(verb: &str, keys: usize) -> String {
    let keys: Vec<String> = (0..keys).map(|number| format!("key{number}")).collect();
    format!("{verb} {}\r\n", keys.join(" "))
}

#[test]
fn a_long_multiget_is_answered_when_no_server_is_contacted() {
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--config", r#"{"pools": {}, "route": "NullRoute"}"#],
    );
    for keys in [1, 32, 33, 100, 257, 3000] {
        for verb in ["get", "gets", "gat 100", "gats 100"] {
            let mut client = Client::connect(router.addr());
            client.exchange(retrieval(verb, keys), "END\r\n");
            // Requests that are pipelined after a long retrieval also get their replies.
            let twice = retrieval(verb, keys).repeat(2) + "mn\r\n";
            client.exchange(twice, "END\r\nEND\r\nMN\r\n");
        }
        let mut client = Client::connect(router.addr());
        client.send(binary_quiet_gets(keys));
        let noop = client.try_read_exact(24).expect("the answer to the noop");
        assert_eq!(noop[..2], [0x81, 0x0a], "{keys} keys");
    }
}

#[test]
#[ignore = "slow"]
fn a_long_retrieval_is_answered_when_a_near_cache_has_the_rest() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let config = serde_json::json!({
        "pools": {"main": {"servers": [node.addr().to_string()]}},
        "route": {"type": "NearCacheRoute", "target": "PoolRoute|main", "admit": "all", "ttl_ms": 60_000},
    });
    let router = Process::start(Program::Router, &["-t", "1", "--config", &config.to_string()]);
    let mut client = Client::connect(router.addr());
    for number in 0..600 {
        client.set(&format!("key{number}"), "v");
    }
    // Read each key twice, so that the near cache holds all of them before the multiget.
    for number in (0..600).rev() {
        client.get(&format!("key{number}"));
        client.get(&format!("key{number}"));
    }
    let all: String = (0..600)
        .map(|number| format!("VALUE key{number} 0 1\r\nv\r\n"))
        .collect();
    for _ in 0..3 {
        client.exchange(retrieval("get", 600), format!("{all}END\r\n"));
    }
}

/// Sends requests, disconnects without reading any reply, and waits until `done` returns true.
fn ask_and_leave(
    cluster: &Cluster,
    requests: impl AsRef<[u8]>,
    what: &str,
    done: impl Fn(&mut Client) -> bool,
) {
    let mut hasty = cluster.client();
    hasty.send(requests);
    drop(hasty);
    let mut client = cluster.client();
    eventually(TIMEOUT, what, || match done(&mut client) {
        true => Ok(()),
        false => Err("not yet".to_owned()),
    });
}

#[test]
#[ignore = "slow"]
fn requests_sent_before_a_close_are_executed() {
    for layout in [Layout::Sharded, Layout::Replicated] {
        let cluster = Cluster::routed(layout, Program::CacheNode, 2, &["-t", "1"]);
        let mut client = cluster.client();
        let keys: Vec<String> = (0..300).map(|number| format!("key{number}")).collect();
        for key in &keys {
            client.set(key, "old");
        }
        client.set("count", "0");
        let lines = |line: &dyn Fn(&str) -> String| keys.iter().map(|key| line(key)).collect::<String>();
        let all_are = |client: &mut Client, value: Option<&str>| {
            keys.iter()
                .all(|key| client.get(key).as_deref() == value.map(str::as_bytes))
        };
        let sets = lines(&|key| format!("set {key} 0 0 3\r\nnew\r\n"));
        ask_and_leave(&cluster, sets, "sets", |client| all_are(client, Some("new")));
        let quiet = lines(&|key| format!("set {key} 0 0 5 noreply\r\nquiet\r\n"));
        ask_and_leave(&cluster, quiet, "sets without replies", |client| {
            all_are(client, Some("quiet"))
        });
        let mixed = lines(&|key| format!("get {key}\r\nset {key} 0 0 4\r\nmeta\r\nmg {key} v\r\n"));
        ask_and_leave(&cluster, mixed, "sets between gets", |client| {
            all_are(client, Some("meta"))
        });
        let deletes = lines(&|key| format!("delete {key}\r\n"));
        ask_and_leave(&cluster, deletes, "deletes", |client| all_are(client, None));
        ask_and_leave(&cluster, "incr count 1\r\n".repeat(300), "increments", |client| {
            client.get("count").as_deref() == Some(b"300")
        });
    }
}

#[test]
fn requests_beyond_the_first_read_are_executed_after_a_close() {
    let cluster = Cluster::routed(
        Layout::Sharded,
        Program::CacheNode,
        1,
        &["-t", "1", "--server-timeout", "60s"],
    );
    let value = "v".repeat(1000);
    let sets: String = (0..90)
        .map(|number| format!("set key{number} 0 0 1000\r\n{value}\r\n"))
        .collect();
    let mut hasty = cluster.client();
    // Freeze the server so that no reply is sent before the client closes. A reply would cause a TCP reset,
    // which could discard unread requests.
    cluster.servers[0].freeze();
    hasty.send(sets);
    drop(hasty);
    cluster.servers[0].signal(rustix::process::Signal::CONT);
    let mut client = cluster.client();
    eventually(TIMEOUT, "all sets are carried out", || {
        let missing = (0..90).filter(|number| client.get(&format!("key{number}")).is_none());
        match missing.count() {
            0 => Ok(()),
            missing => Err(format!("{missing} of 90 are missing")),
        }
    });
}

#[test]
fn watch_connections_are_closed_when_the_watcher_disconnects() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &["-t", "1"]);
    cluster.client().set("k", "v");
    let before = cluster.router().fds();
    let watchers: Vec<Client> = (0..20)
        .map(|_| {
            let mut watcher = cluster.client();
            watcher.exchange("watch evictions\r\n", "OK\r\n");
            watcher
        })
        .collect();
    drop(watchers);
    eventually(TIMEOUT, "the connections are closed", || {
        let now = cluster.router().fds();
        // Allow for a few file descriptors that the async runtimes open for themselves.
        if now <= before + 2 {
            Ok(())
        } else {
            Err(format!("{now} files, {before} before"))
        }
    });
}

#[test]
fn a_key_listing_is_complete_after_the_client_half_closes() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &["-t", "1"]);
    let mut client = cluster.client();
    for number in 0..100 {
        client.set(&format!("key{number}"), "v");
    }
    let mut lister = cluster.client();
    lister.send("lru_crawler metadump all\r\nversion\r\n");
    lister.finish_sending();
    let mut keys = 0;
    loop {
        match lister.read_line().as_str() {
            "END" => break,
            line => keys += usize::from(line.starts_with("key=")),
        }
    }
    assert_eq!(keys, 100);
    assert!(
        lister.read_line().starts_with("VERSION "),
        "the request behind it"
    );
}

#[test]
#[ignore = "needs a shell"]
fn a_router_raises_its_limit_of_open_files() {
    let router = Program::Router.locate().expect("a router");
    // Start the router as shells and containers do, with a soft limit on open files far below the hard limit.
    let script = r#"ulimit -Sn 64 && exec "$0" -p 0 -t 1 --config '{"pools": {}, "route": "NullRoute"}'"#;
    let mut child = Command::new("sh")
        .args(["-c", script])
        .arg(router)
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("a shell");
    let mut ready = String::new();
    let stdout = child.stdout.take().expect("piped");
    std::io::BufRead::read_line(&mut std::io::BufReader::new(stdout), &mut ready).expect("a line");
    let addr = ready
        .trim()
        .strip_prefix("ready tcp=")
        .and_then(|addr| addr.parse().ok());
    let addr = addr.expect("an address");
    let mut clients: Vec<Client> = (0..200).map(|_| Client::connect(addr)).collect();
    let answered = clients
        .iter_mut()
        .filter_map(|client| client.try_send(b"mn\r\n").ok().map(|()| client));
    let answered = answered.filter_map(|client| client.try_read_line().ok()).count();
    let _ = child.kill();
    let _ = child.wait();
    assert_eq!(answered, 200);
}

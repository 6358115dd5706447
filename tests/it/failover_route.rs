//! The router makes the routing decisions for a request only once, and treats a server's error reply like any
//! other failure.

use std::{io::Write as _, time::Duration};

use tempfile::TempDir;
use tests::{
    client::Client,
    clock,
    fake::FakeServer,
    process::{Process, Program},
};

/// A router with a failover from `first` to a cache node that has `a` and `b`.
fn failover_from(first: &FakeServer, around: &str, args: &[&str]) -> (Process, Process, TempDir) {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let mut direct = Client::connect(node.addr());
    direct.set("a", "A");
    direct.set("b", "B");
    let failover = r#"{"type": "FailoverRoute", "children": ["PoolRoute|bad", "PoolRoute|good"]}"#;
    let config = format!(
        r#"{{"pools": {{"bad": {{"servers": ["{}"]}}, "good": {{"servers": ["{}"]}}}}, "route": {}}}"#,
        first.addr(),
        node.addr(),
        around.replace("FAILOVER", failover)
    );
    let directory = TempDir::new().expect("a scratch folder");
    let args = [&["-t", "1"], args].concat();
    let router = Process::start_router(directory.path(), &config, &args);
    (router, node, directory)
}

#[test]
fn a_server_error_reply_fails_over_for_one_key_and_for_many() {
    let broken = FakeServer::start(|_, stream| stream.write_all(b"SERVER_ERROR out of order\r\n"));
    let (router, _node, _directory) = failover_from(&broken, "FAILOVER", &[]);
    let mut client = Client::connect(router.addr());
    client.exchange("get a\r\n", "VALUE a 0 1\r\nA\r\nEND\r\n");
    client.exchange(
        "get a nothing b a\r\n",
        "VALUE a 0 1\r\nA\r\nVALUE b 0 1\r\nB\r\nVALUE a 0 1\r\nA\r\nEND\r\n",
    );
    client.exchange("mg b v k\r\n", "VA 1 kb\r\nB\r\n");
    client.exchange("incr number 1\r\n", "NOT_FOUND\r\n");
    client.exchange("delete a\r\n", "DELETED\r\n");
}

#[test]
#[ignore = "slow"]
fn a_hanging_server_gets_one_request_and_costs_one_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let hung = FakeServer::start(|_, _| Ok(()));
    let args = ["--server-timeout", "2s", "--timeouts-until-tko", "1000"];
    let (router, _node, _directory) = failover_from(&hung, "FAILOVER", &args);
    let mut client = Client::connect(router.addr());
    let asked = clock::now();
    client.exchange("get a\r\n", "VALUE a 0 1\r\nA\r\nEND\r\n");
    let waited = asked.elapsed();
    assert!(waited >= TIMEOUT && waited < 2 * TIMEOUT, "{waited:?}");
    let mut asked = hung.asked();
    // Ignore the `stats` request with which the router detects the kind of server, on a separate connection.
    asked.retain(|line| line != "stats");
    assert_eq!(asked, ["get a"]);
}

#[test]
fn a_failed_over_request_uses_one_rate_limit_token() {
    let broken = FakeServer::start(|_, stream| stream.write_all(b"SERVER_ERROR out of order\r\n"));
    let limited = r#"{"type": "RateLimitRoute", "target": FAILOVER,
                      "rates": {"gets_rate": 0.0001, "gets_burst": 5}}"#;
    let (router, _node, _directory) = failover_from(&broken, limited, &[]);
    let mut client = Client::connect(router.addr());
    let answered = (0..10).filter(|_| client.get("a").is_some()).count();
    assert_eq!(answered, 5);
}

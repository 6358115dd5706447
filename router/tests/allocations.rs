//! Checks that a request to one server causes no heap allocation, whichever route handles it passes. The test
//! runs a whole router over sockets, in a process that counts its allocations.

use std::alloc::System;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use router::Options;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Answers the tests' requests as a current memcached would, without allocating.
fn answer(request: &[u8], stream: &mut TcpStream) -> std::io::Result<()> {
    for line in request.split_inclusive(|byte| *byte == b'\n') {
        let reply: &[u8] = match line.get(..3).unwrap_or_default() {
            b"get" => b"VALUE key 0 5\r\nvalue\r\nEND\r\n",
            b"set" => b"STORED\r\n",
            b"del" => b"DELETED\r\n",
            b"ver" => b"VERSION 1.6.45\r\n",
            // This line is the data block of the preceding `set`, and needs no reply.
            b"val" => continue,
            _ => b"ERROR\r\n",
        };
        stream.write_all(reply)?;
    }
    Ok(())
}

fn server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || {
                let mut request = [0; 4096];
                while let Ok(length @ 1..) = stream.read(&mut request) {
                    if answer(&request[..length], &mut stream).is_err() {
                        return;
                    }
                }
            });
        }
    });
    addr
}

fn ask(client: &mut TcpStream, request: &[u8]) {
    let mut reply = [0; 4096];
    client.write_all(request).expect("sent");
    let length = client.read(&mut reply).expect("a reply");
    assert!(
        !reply[..length].starts_with(b"SERVER_ERROR"),
        "{}",
        reply[..length].escape_ascii()
    );
}

/// The number of requests in one round of the test.
const ROUND: usize = 20;

/// The minimum allocations of the whole process per round. Background work may disturb some rounds, but not
/// all.
fn allocations(client: &mut TcpStream, request: &[u8]) -> usize {
    // Warm up, so that buffers reach their final size.
    for _ in 0..5 * ROUND {
        ask(client, request);
    }
    let mut fewest = usize::MAX;
    for _ in 0..20 {
        let region = Region::new(ALLOCATOR);
        for _ in 0..ROUND {
            ask(client, request);
        }
        let seen = region.change();
        fewest = fewest.min(seen.allocations + seen.reallocations);
        if fewest == 0 {
            break;
        }
    }
    fewest
}

/// Route handles that send to one server unless it fails. Handles that rewrite the request are left out,
/// because they allocate.
const ROUTES: [&str; 16] = [
    r#""PoolRoute|A""#,
    r#"{"type": "OperationSelectorRoute", "default_policy": "PoolRoute|A"}"#,
    r#"{"type": "PrefixSelectorRoute", "policies": {"k": "PoolRoute|A"}}"#,
    r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    r#"{"type": "MissFailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    r#"{"type": "LatestRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    r#"{"type": "LoadBalancerRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    r#"{"type": "LoggingRoute", "target": "PoolRoute|A"}"#,
    r#"{"type": "RateLimitRoute", "target": "PoolRoute|A", "rates": {"gets_rate": 1000000000}}"#,
    r#"{"type": "OutstandingLimitRoute", "target": "PoolRoute|A", "max_outstanding": 10}"#,
    r#"{"type": "ShadowRoute", "target": "PoolRoute|A", "shadows": []}"#,
    r#"{"type": "ModifyKeyRoute", "target": "PoolRoute|A", "ensure_key_prefix": "k"}"#,
    r#"{"type": "LeaseRoute", "target": "PoolRoute|A"}"#,
    r#"{"type": "WarmUpRoute", "cold": "PoolRoute|A", "warm": "PoolRoute|B"}"#,
    r#"{"type": "AllInitialRoute", "children": ["PoolRoute|A"]}"#,
    r#"{"type": "FailoverRoute", "children": [
         {"type": "OutstandingLimitRoute", "target": {"type": "LatestRoute", "children": ["PoolRoute|A"]}, "max_outstanding": 9},
         "PoolRoute|B"]}"#,
];

#[test]
fn a_request_to_one_server_allocates_nothing() {
    let servers = [server(), server()];
    let directory = tempfile::tempdir().expect("a folder");
    let config = directory.path().join("config.json");
    for route in ROUTES {
        let [a, b] = servers;
        let pools = format!(r#"{{"A": {{"servers": ["{a}"]}}, "B": {{"servers": ["{b}"]}}}}"#);
        std::fs::write(&config, format!(r#"{{"pools": {pools}, "route": {route}}}"#)).expect("written");
        let options = Options::read([
            "router",
            "-p",
            "0",
            "-t",
            "1",
            "-c",
            &config.display().to_string(),
        ]);
        let router = router::embedded::start(options.expect("flags")).expect(route);
        let mut client = TcpStream::connect(router.addr()).expect("connected");
        for request in ["get key\r\n", "set key 0 0 5\r\nvalue\r\n", "delete key\r\n"] {
            // A write through `LeaseRoute` first asks the marker of its key.
            if route.contains("LeaseRoute") && !request.starts_with("get") {
                continue;
            }
            assert_eq!(
                allocations(&mut client, request.as_bytes()),
                0,
                "{route}: {ROUND} times {}",
                request.escape_debug()
            );
        }
    }
}

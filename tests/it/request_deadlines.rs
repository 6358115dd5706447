//! A request that times out while it is still queued is never sent to the server.

use std::{io::Write as _, net::TcpStream, time::Duration};

use rustix::process::Signal;
use tests::{
    client::Client,
    clock, eventually,
    fake::FakeServer,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Enough large sets to overflow the kernel's socket buffers while the server is not reading.
const SETS: usize = 40;
const VALUE_LEN_BYTES: usize = 1024 * 1024 - 1024;

#[test]
#[ignore = "slow"]
fn requests_that_time_out_in_the_queue_never_reach_the_server() {
    let node = Process::start(Program::CacheNode, &["-m", "256", "-t", "1"]);
    let server = format!("n0={}", node.addr());
    // The server is never marked TKO, so only the deadline can drop a request.
    let router = Process::start(
        Program::Router,
        &[
            "--sharded",
            &server,
            "-t",
            "1",
            "--server-timeout",
            "1s",
            "--timeouts-until-tko",
            "1000000",
        ],
    );
    let mut client = Client::connect(router.addr());
    client.set("before", "v");
    node.freeze();
    let value = vec![b'v'; VALUE_LEN_BYTES];
    for set in 0..SETS {
        client.send(format!("set late-{set} 0 0 {VALUE_LEN_BYTES}\r\n"));
        client.send(&value);
        client.send("\r\n");
    }
    let mut never_sent = Vec::new();
    for set in 0..SETS {
        match client.read_line().as_str() {
            "SERVER_ERROR Deadline exceeded before it could be sent" => never_sent.push(set),
            "SERVER_ERROR Reply timeout" => {}
            // The kernel ends a connection whose receive buffer stays full. That can come before the router's timer.
            ended if ended.starts_with("SERVER_ERROR connection error") => {}
            other => panic!("set {set}: {other}"),
        }
    }
    assert!(!never_sent.is_empty(), "the system took all {SETS} sets");
    let metrics = scrape::metrics(router.admin());
    let counted = scrape::sum(&metrics, "router_upstream_errors_total", &["error=\"late\""]);
    assert_eq!(counted, never_sent.len() as f64);
    node.signal(Signal::CONT);
    eventually(TIMEOUT, "the server answers again", || {
        match client.try_set("after", 0, b"v") {
            Ok(reply) if reply == "STORED" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // Check by the node's count of bytes read that the expired sets were never sent. The keys cannot show it,
    // because the router deletes them all.
    let bytes_read = Client::connect(node.addr()).stat("bytes_read");
    let sent_max = (SETS - never_sent.len()) * VALUE_LEN_BYTES + VALUE_LEN_BYTES / 2;
    assert!(
        bytes_read < sent_max as u64,
        "{bytes_read} bytes, though {never_sent:?} were not sent"
    );
    assert_eq!(client.get("before"), Some(b"v".to_vec()));
}

/// Replies to `get slow` in pieces, taking longer than the router's timeout. Replies to everything else
/// immediately.
fn serve_slowly(request: &str, stream: &mut TcpStream) -> std::io::Result<()> {
    const PIECES: usize = 9;
    if request != "get slow" {
        return stream.write_all(b"VALUE quick 0 1\r\nx\r\nEND\r\n");
    }
    stream.write_all(format!("VALUE slow 0 {PIECES}\r\n").as_bytes())?;
    for _ in 0..PIECES {
        clock::pause(Duration::from_millis(250));
        stream.write_all(b"x")?;
    }
    stream.write_all(b"\r\nEND\r\n")
}

#[test]
#[ignore = "slow"]
fn a_server_that_is_still_sending_is_not_given_up() {
    let server = FakeServer::start(serve_slowly);
    let addr = server.addr().to_string();
    let mut args = vec!["--sharded", &addr, "-t", "1"];
    args.extend(["--server-timeout", "1s", "--timeouts-until-tko", "1"]);
    let router = Process::start(Program::Router, &args);
    let mut client = Client::connect(router.addr());
    assert_eq!(client.get("slow"), Some(b"xxxxxxxxx".to_vec()));
    eventually(TIMEOUT, "the server answers others", || {
        match client.get("quick") {
            Some(_) => Ok(()),
            None => Err("a miss".to_owned()),
        }
    });
    assert_eq!(
        server.connections(),
        4,
        "two for the kind of a server that gives no `stats`, one for the page's statistics, and one for all requests"
    );
}

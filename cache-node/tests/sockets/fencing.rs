//! Tests of `hearth hello`, `hearth fence` and `hearth epoch`.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use super::{eventually, line};
use crate::support::{LOOPBACK, Running, ask};

fn start() -> Running {
    Running::start(&[&LOOPBACK[..], &["-t", "2"]].concat())
}

fn say(client: &mut TcpStream, request: &str) -> String {
    client.write_all(format!("{request}\r\n").as_bytes()).unwrap();
    line(&mut BufReader::with_capacity(1, client))
}

fn after(node: &Running, request: &str, reply: &str) -> TcpStream {
    let mut client = node.connect();
    let told = say(&mut client, request);
    assert!(told.starts_with(reply), "{request}: {told}");
    client
}

fn assert_closed(mut client: TcpStream) {
    let read = client.read(&mut [0; 1]).map_err(|error| error.kind());
    assert!(
        matches!(read, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)),
        "{read:?}"
    );
}

fn assert_open(client: &mut TcpStream) {
    ask(client, b"mn\r\n", b"MN\r\n");
}

#[test]
fn each_process_of_a_node_greets_with_its_own_run() {
    let greeting = |node: &Running| say(&mut node.connect(), "hearth hello a 1 1");
    let (first, second) = (start(), start());
    assert_eq!(greeting(&first), greeting(&first));
    assert_ne!(greeting(&first), greeting(&second));
}

#[test]
fn a_fence_closes_only_its_connection_even_if_the_greeting_comes_later() {
    let node = start();
    let fenced = after(&node, "hearth hello a run 1", "HELLO ");
    let mut sibling = after(&node, "hearth hello a run 2", "HELLO ");
    let mut stranger = after(&node, "hearth hello b run 1", "HELLO ");
    assert_eq!(say(&mut stranger, "hearth fence a run 1"), "OK");
    assert_closed(fenced);
    assert_eq!(say(&mut stranger, "hearth fence a run 3"), "OK");
    assert_eq!(
        say(&mut node.connect(), "hearth hello a run 3\r\nms k 1\r\nv"),
        ""
    );
    assert_eq!(say(&mut sibling, "mg k"), "EN");
    assert_eq!(say(&mut sibling, "hearth fence a run 2\r\nms k 1\r\nv"), "OK");
    assert_closed(sibling);
    assert_eq!(say(&mut stranger, "mg k"), "EN");
}

#[test]
fn a_busy_connection_writes_nothing_after_its_fence_was_answered() {
    let node = start();
    let mut fencer = node.connect();
    for number in 0..20 {
        let mut busy = after(&node, &format!("hearth hello a run {number}"), "HELLO ");
        let batch = "set k 0 0 1 noreply\r\nv\r\n".repeat(500);
        let writer = std::thread::spawn(move || while busy.write_all(batch.as_bytes()).is_ok() {});
        eventually("the writes arrive", || say(&mut fencer, "mg k") == "HD");
        let fence = format!("hearth fence a run {number}\r\ndelete k\r\n");
        ask(&mut fencer, fence.as_bytes(), b"OK\r\nDELETED\r\n");
        writer.join().unwrap();
        assert_eq!(say(&mut fencer, "mg k"), "EN");
    }
}

#[test]
fn a_new_run_fences_the_former_runs_of_its_router_and_not_the_reverse() {
    let node = start();
    let former = after(&node, "hearth hello a first 1", "HELLO ");
    let mut other = after(&node, "hearth hello b first 1", "HELLO ");
    let mut new = after(&node, "hearth hello a second 1", "HELLO ");
    assert_closed(former);
    assert_open(&mut after(&node, "hearth hello a first 2", "HELLO "));
    assert_open(&mut new);
    assert_open(&mut other);
}

#[test]
fn an_order_of_a_lower_epoch_never_lands() {
    let node = start();
    let lower = after(&node, "hearth epoch main 4", "OK");
    let mut other_scope = after(&node, "hearth epoch spare 1", "OK");
    let mut higher = after(&node, "hearth epoch main 4", "OK");
    assert_eq!(say(&mut higher, "hearth epoch main 5"), "OK");
    assert_closed(lower);
    assert_eq!(say(&mut higher, "ms k 1\r\nv"), "HD");
    assert_closed(after(&node, "hearth epoch main 4\r\nflush_all", "OLD"));
    assert_open(&mut after(&node, "hearth epoch main 5", "OK"));
    assert_eq!(say(&mut higher, "mg k"), "HD");
    assert_open(&mut other_scope);
}

#[test]
fn a_malformed_command_gets_the_usage_and_stops_the_requests_behind_it() {
    let node = start();
    let long = format!("hearth epoch {} 1", "s".repeat(251));
    for bad in [
        "hearth",
        "hearth hello a 1",
        "hearth epoch s -1",
        "hearth fence a b c",
        &long,
    ] {
        assert_closed(after(
            &node,
            &format!("{bad}\r\nmn"),
            "CLIENT_ERROR usage: hearth",
        ));
    }
    assert_open(&mut after(&node, "hearths hello a 1 1", "ERROR"));
}

//! Tests of client logging: nothing by default, connections with `-vv`, requests with `-vvv`, and never
//! values.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use rustix::process::Signal;

use crate::support::{LOOPBACK, node};

/// Starts a node with `flags`, runs `visit` against it and returns its log.
fn log(flags: &[&str], visit: impl Fn(&str)) -> String {
    let mut child = node(&[&LOOPBACK[..], flags].concat())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut ready = String::new();
    let mut out = std::io::BufReader::new(child.stdout.take().unwrap());
    std::io::BufRead::read_line(&mut out, &mut ready).unwrap();
    let address = ready
        .split("tcp=")
        .nth(1)
        .unwrap()
        .split_whitespace()
        .next()
        .unwrap();
    visit(address);
    crate::support::send_signal(child.id(), Signal::TERM);
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

fn say(address: &str, request: &[u8]) -> Vec<u8> {
    let mut client = TcpStream::connect(address).unwrap();
    client.write_all(request).unwrap();
    let mut received = Vec::new();
    client.read_to_end(&mut received).unwrap();
    received
}

#[test]
fn more_v_flags_log_connections_then_requests_but_never_values() {
    let visit = |address: &str| {
        say(
            address,
            b"set greeting 0 0 6\r\nsecret\r\nget greeting other\r\nmg greeting v\r\nquit\r\n",
        );
        let mut get = vec![
            0x80, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        ];
        get.extend_from_slice(b"greeting");
        get.extend_from_slice(&[
            0x80, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        ]);
        say(address, &get);
    };
    let [one, two, three] = ["-v", "-vv", "-vvv"].map(|flag| log(&[flag], visit));
    assert!(!one.contains("client"), "{one}");
    assert_eq!(two.matches("client connected").count(), 2, "{two}");
    assert!(!two.contains("greeting"), "{two}");
    for line in [
        "set greeting 0 0 6",
        "get greeting other",
        "mg greeting v",
        "get greeting client=",
    ] {
        assert!(three.contains(line), "no {line:?} in\n{three}");
    }
    assert!(!three.contains("secret"), "{three}");
}

#[test]
fn health_checks_leave_no_trace_in_the_log() {
    let said = log(&["-v"], |address| {
        for _ in 0..5 {
            drop(TcpStream::connect(address).unwrap());
            // Close with a TCP reset, as HAProxy's health check does.
            let reset = socket2::Socket::from(TcpStream::connect(address).unwrap());
            reset.set_linger(Some(std::time::Duration::ZERO)).unwrap();
            drop(reset);
            assert!(say(address, b"version\r\nquit\r\n").starts_with(b"VERSION "));
            assert_eq!(say(address, b"get nothing\r\nquit\r\n"), b"END\r\n");
        }
    });
    let noise = said
        .lines()
        .filter(|line| line.contains("client") || line.contains("WARN") || line.contains("ERROR"));
    assert_eq!(noise.count(), 0, "{said}");
}

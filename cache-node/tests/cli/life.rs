//! Tests of the node process's startup, serving and shutdown.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

use rustix::process::Signal;

use crate::support::{LOOPBACK, Running, ask, run};

#[test]
fn sigterm_answers_what_was_asked_and_exits_0() {
    let running = Running::start(&LOOPBACK);
    let mut idle = running.connect();
    let mut busy = running.connect();
    ask(&mut idle, b"mn\r\n", b"MN\r\n");
    // The node waits for the rest of a partial request before it stops.
    ask(&mut busy, b"mn\r\nset k 0 0 5\r\nhel", b"MN\r\n");
    running.signal(Signal::TERM);
    assert_eq!(idle.read(&mut [0; 8]).unwrap(), 0, "an idle client is let go");
    ask(&mut busy, b"lo\r\n", b"STORED\r\n");
    assert_eq!(busy.read(&mut [0; 8]).unwrap(), 0);
    assert_eq!(running.exit_code(), Some(0));
}

#[test]
fn a_client_that_never_finishes_does_not_hold_up_the_end() {
    let running = Running::start(&[&LOOPBACK[..], &["--drain-timeout", "100ms"]].concat());
    let mut stuck = running.connect();
    ask(&mut stuck, b"mn\r\nset k 0 0 5\r\nhel", b"MN\r\n");
    running.signal(Signal::INT);
    assert_eq!(stuck.read(&mut [0; 8]).unwrap_or(0), 0);
    assert_eq!(running.exit_code(), Some(0));
}

#[test]
fn the_shutdown_command_stops_the_process_when_allowed() {
    let running = Running::start(&[&LOOPBACK[..], &["-A"]].concat());
    let mut client = running.connect();
    client.write_all(b"shutdown\r\n").unwrap();
    assert_eq!(client.read(&mut [0; 8]).unwrap(), 0);
    assert_eq!(running.exit_code(), Some(0));
}

#[test]
fn a_port_in_use_gives_a_clear_error() {
    let first = Running::start(&LOOPBACK);
    let address = first.address("tcp").to_owned();
    let output = run(&["-l", &address]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains(&address) && error.contains("in use"), "{error}");
}

#[test]
fn a_unix_socket_serves_alone_and_replaces_only_a_dead_one() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.sock");
    let socket = path.to_str().unwrap();
    let running = Running::start(&["-s", socket, "-a", "0600"]);
    assert_eq!(running.ready, format!("ready unix={socket}"));
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);
    ask(
        &mut UnixStream::connect(&path).unwrap(),
        b"version\r\n",
        b"VERSION 1.6.40\r\n",
    );
    let output = run(&["-s", socket]);
    assert_eq!(output.status.code(), Some(2), "somebody listens there");
    running.signal(Signal::KILL);
    drop(running);
    let again = Running::start(&["-s", socket]);
    ask(&mut UnixStream::connect(&path).unwrap(), b"mn\r\n", b"MN\r\n");
    drop(again);
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, "precious").unwrap();
    let output = run(&["-s", socket]);
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
}

#[test]
fn a_client_over_the_limit_gets_an_error_and_the_place_is_free_again_afterwards() {
    let running = Running::start(&[&LOOPBACK[..], &["-c", "2", "-t", "2"]].concat());
    let mut clients = [running.connect(), running.connect()];
    clients
        .iter_mut()
        .for_each(|client| ask(client, b"mn\r\n", b"MN\r\n"));
    let mut received = Vec::new();
    running.connect().read_to_end(&mut received).unwrap();
    assert_eq!(received, b"ERROR Too many open connections\r\n");
    let [first, mut second] = clients;
    drop(first);
    // The node notices the first client's disconnect asynchronously and rejects new clients until then, so
    // retry.
    let mut reply = Vec::new();
    for _attempt in 0..10_000 {
        let mut newcomer = running.connect();
        reply.clear();
        let _turned_away = newcomer.write_all(b"quit\r\n");
        if newcomer.read_to_end(&mut reply).is_ok() && reply.is_empty() {
            break;
        }
    }
    assert_eq!(reply, b"", "no place became free");
    ask(&mut second, b"mn\r\n", b"MN\r\n");
}

#[test]
fn silent_clients_are_closed_and_busy_ones_are_not() {
    let running = Running::start(&[&LOOPBACK[..], &["-o", "idle_timeout=1"]].concat());
    let mut silent = running.connect();
    ask(&mut silent, b"mn\r\n", b"MN\r\n");
    assert_eq!(silent.read(&mut [0; 8]).unwrap(), 0, "still open");
    let is_counted = |_| {
        let mut client = running.connect();
        client.write_all(b"stats\r\nquit\r\n").unwrap();
        let mut stats = String::new();
        client.read_to_string(&mut stats).unwrap();
        stats.contains("STAT idle_kicks 1\r\n")
    };
    // Poll, because the node increments `idle_kicks` shortly after it closes the connection.
    assert!((0..10_000).any(is_counted), "idle_kicks is not 1");
}

#[test]
fn the_admin_endpoint_serves_health_and_metrics() {
    let running = Running::start(&[&LOOPBACK[..], &["--admin", "127.0.0.1:0"]].concat());
    ask(&mut running.connect(), b"get missing\r\n", b"END\r\n");
    let fetch = |path: &str| {
        let mut stream = TcpStream::connect(running.address("admin")).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        reply
    };
    assert!(fetch("/healthz").starts_with("HTTP/1.1 200"));
    assert!(fetch("/readyz").starts_with("HTTP/1.1 200"));
    assert!(fetch("/nowhere").starts_with("HTTP/1.1 404"));
    let metrics = fetch("/metrics");
    assert!(
        metrics.contains("cache_node_commands_total{command=\"get\",result=\"miss\"} 1\n"),
        "{metrics}"
    );
    assert!(metrics.contains("memcached_up 1\n"), "{metrics}");
}

#[test]
fn clients_are_spread_over_all_threads() {
    let running = Running::start(&[&LOOPBACK[..], &["-t", "4"]].concat());
    // Eight clients are spread over four worker threads. Each must be able to read what another one stored.
    let mut clients: Vec<TcpStream> = (0..8).map(|_| running.connect()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let value = number.to_string();
        ask(
            client,
            format!("set k{number} 0 0 1\r\n{value}\r\n").as_bytes(),
            b"STORED\r\n",
        );
    }
    for (number, client) in clients.iter_mut().enumerate() {
        let other = (number + 3) % 8;
        let reply = format!("VALUE k{other} 0 1\r\n{other}\r\nEND\r\n");
        ask(client, format!("get k{other}\r\n").as_bytes(), reply.as_bytes());
    }
}

#[test]
fn a_pid_file_lives_as_long_as_the_process() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.pid");
    let running = Running::start(&[&LOOPBACK[..], &["-P", path.to_str().unwrap()]].concat());
    let pid = std::fs::read_to_string(&path).unwrap();
    assert_eq!(pid.trim(), running.child.id().to_string());
    running.signal(Signal::TERM);
    assert_eq!(running.exit_code(), Some(0));
    assert!(!path.exists());
}

#[test]
fn a_port_named_beside_a_unix_socket_opens_no_tcp() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.sock");
    let socket = path.to_str().unwrap();
    for tcp in ["0", "11211"] {
        let running = Running::start(&["-s", socket, "-p", tcp]);
        assert_eq!(running.ready, format!("ready unix={socket}"), "-p {tcp}");
    }
}

#[test]
fn a_daemon_serves_after_the_command_has_returned() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.pid");
    let pid_file = path.to_str().unwrap();
    let output = run(&[&LOOPBACK[..], &["-d", "-P", pid_file]].concat());
    assert_eq!(output.status.code(), Some(0));
    // The command's output has ended, so the daemon does not hold the caller's pipes open.
    let ready = String::from_utf8(output.stdout).unwrap();
    let address = ready.trim().strip_prefix("ready tcp=").unwrap();
    let mut client = TcpStream::connect(address).unwrap();
    ask(&mut client, b"version\r\n", b"VERSION 1.6.40\r\n");
    let pid = std::fs::read_to_string(&path).unwrap();
    let pid = pid.trim();
    // The sixth field of `/proc/PID/stat` is the session id. The daemon must lead its own session.
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let session = stat.rsplit_once(") ").unwrap().1.split(' ').nth(3);
    assert_eq!(session, Some(pid));
    crate::support::send_signal(pid.parse().unwrap(), Signal::TERM);
    assert_eq!(client.read(&mut [0; 8]).unwrap(), 0, "let go");

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let output = run(&["-d", "-l", &taken]);
    assert_eq!(
        output.status.code(),
        Some(2),
        "a daemon that cannot start says so"
    );
    assert!(String::from_utf8(output.stderr).unwrap().contains(&taken));
}

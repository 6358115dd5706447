//! A short stall of a server or a router logs nobody out, and frees no lock.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use tests::client::Client;
use tests::cluster::server_list;
use tests::eventually;
use tests::process::{DEFAULT_TIMEOUTS, Process, Program};

use crate::operator_mistakes::{TIMEOUT, nodes, router};

/// Runs a script of `tests/bench`, unless the command `probe` shows that its client is missing.
fn loses_nothing(script: &str, args: &[&str], probe: &mut Command) {
    if !probe.output().is_ok_and(|output| output.status.success()) {
        return crate::skipped(script, "the client is not installed");
    }
    let program = Program::Router.locate().expect("the router is built");
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("bench").join(script))
        .args(args)
        .env("HEARTH_BIN_DIR", program.parent().expect("it lies in a folder"))
        .output()
        .expect("python3 starts");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

#[test]
#[ignore = "needs client libraries"]
fn dalli_keeps_all_logins_in_a_pool_with_replicas() {
    loses_nothing(
        "stalls",
        &["--only-hearth", "dalli"],
        Command::new("ruby").args(["-e", "require 'dalli'"]),
    );
}

fn python_with(modules: &str) -> Command {
    let usual = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/clients");
    let clients = std::env::var_os("HEARTH_CLIENTS_DIR").map_or_else(usual, Into::into);
    let mut python = Command::new(clients.join("venv/bin/python"));
    python.args(["-c", &format!("import {modules}")]);
    python
}

#[test]
#[ignore = "needs client libraries"]
fn django_keeps_all_locks_and_rate_limits() {
    loses_nothing("stalls", &["--only-hearth", "django"], &mut python_with("django"));
}

#[test]
#[ignore = "needs client libraries"]
fn the_advice_for_applications_holds_with_a_stalled_and_a_dead_server() {
    loses_nothing("applications", &[], &mut python_with("django, oslo_cache"));
}

#[test]
#[ignore = "waits for a timeout of 2 s"]
fn without_replicas_a_request_waits_two_seconds_and_its_server_is_then_down() {
    let servers = nodes(1);
    let router = Process::start_router_with_defaults(&["--sharded", &server_list(&servers), "-t", "1"]);
    let mut client = Client::behind_router(router.addr());
    eventually(TIMEOUT, "the router serves", || {
        match client.ask("ms session 1\r\nx") {
            reply if reply == "HD" => Ok(()),
            reply => Err(reply),
        }
    });
    servers[0].freeze();
    let mut timeouts = 0;
    loop {
        let sent_at = tests::clock::now();
        let reply = client.ask("touch session 0");
        if reply.contains("tko") {
            break;
        }
        // The first timeout does not count if a firewall may have dropped an idle connection.
        timeouts += 1;
        assert!(
            timeouts > 1 || sent_at.elapsed() >= Duration::from_secs(2),
            "{reply}"
        );
        assert!(timeouts <= 3, "{reply}");
    }
    assert!(timeouts > 0);
}

#[test]
fn an_add_that_times_out_deletes_only_its_own_value_in_each_protocol() {
    let servers = nodes(1);
    let directory = TempDir::new().expect("a scratch folder");
    let list = server_list(&servers);
    let state = directory.path().display().to_string();
    let args = [
        "--sharded",
        &list,
        "--state",
        &state,
        "--set-errors",
        "miss",
        "-t",
        "1",
    ];
    let router = router(&[&DEFAULT_TIMEOUTS[..], &args].concat());
    let mut client = Client::behind_router(router.addr());
    for key in ["t", "m", "b"] {
        eventually(TIMEOUT, "the lock is stored", || {
            match client.ask(&format!("ms {key} 6\r\nholder")) {
                reply if reply == "HD" => Ok(()),
                reply => Err(reply),
            }
        });
    }
    servers[0].freeze();
    let mut binary = Client::connect(router.addr());
    binary.send([&[0x80, 0x02, 0, 1, 8, 0, 0, 0, 0, 0, 0, 10][..], &[0; 20], b"bx"].concat());
    // The second round is not sent, because its keys are in doubt.
    for _ in 0..2 {
        client.exchange(
            "add t 0 0 1\r\nx\r\nms m 1 ME\r\nx\r\nadd free 0 0 1\r\nx\r\n",
            "NOT_STORED\r\nNS\r\nNOT_STORED\r\n",
        );
    }
    assert_ne!(binary.try_read_exact(24).expect("a reply")[7], 0);
    servers[0].signal(Signal::CONT);
    eventually(TIMEOUT, "the free lock can be taken", || {
        match client.ask("add free 0 0 1\r\ny") {
            reply if reply == "STORED" => Ok(()),
            reply => Err(reply),
        }
    });
    for key in ["t", "m", "b"] {
        let found = eventually(TIMEOUT, "the lock is read again", || {
            client.get(key).ok_or(key.to_owned())
        });
        assert_eq!(found, b"holder");
    }
}

#[test]
#[ignore = "opens thousands of connections"]
fn a_router_that_resumes_to_a_long_listen_queue_forgets_all_abandoned_sets() {
    const CLIENTS: usize = 3000;
    let servers = nodes(1);
    let router = router(&["--sharded", &server_list(&servers), "-t", "1"]);
    let mut direct = Client::connect(servers[0].addr());
    let mut routed = Client::behind_router(router.addr());
    eventually(TIMEOUT, "the router serves", || {
        match routed.ask("ms first 1\r\nx") {
            reply if reply == "HD" => Ok(()),
            reply => Err(reply),
        }
    });
    router.freeze();
    let frozen_at = tests::clock::now();
    // A client whose connection the listen queue does not take has nothing to abandon.
    for number in 0..CLIENTS {
        let Ok(mut client) = TcpStream::connect_timeout(&router.addr(), Duration::from_millis(500)) else {
            break;
        };
        write!(client, "set session:{number} 0 0 3\r\nold\r\n").expect("sent");
    }
    eventually(TIMEOUT, "the pause is long enough to count", || {
        (frozen_at.elapsed() > Duration::from_secs(1))
            .then_some(())
            .ok_or(String::new())
    });
    router.signal(Signal::CONT);
    // This connection is the last one in the listen queue.
    Client::behind_router(router.addr()).exchange("set last 0 0 1\r\nx\r\n", "STORED\r\n");
    let stored = (0..CLIENTS).filter(|number| direct.get(&format!("session:{number}")).is_some());
    assert_eq!(stored.count(), 0);
}

#[test]
#[ignore = "waits for a stall of 6 s"]
fn a_full_receive_buffer_of_a_stalled_server_frees_no_lock() {
    let servers = nodes(1);
    let router = router(
        &[
            &DEFAULT_TIMEOUTS[..],
            &["--sharded", &server_list(&servers), "-t", "1"],
        ]
        .concat(),
    );
    let mut client = Client::behind_router(router.addr());
    eventually(TIMEOUT, "the lock is stored", || {
        match client.ask("ms lock 6\r\nholder") {
            reply if reply == "HD" => Ok(()),
            reply => Err(reply),
        }
    });
    servers[0].freeze();
    let frozen_at = tests::clock::now();
    client.send("add lock 0 0 6\r\nwaiter\r\n");
    for page in 0..60 {
        client.send(format!("set page:{page} 0 0 10000\r\n{}\r\n", "x".repeat(10_000)));
    }
    let mut reader = Client::behind_router(router.addr());
    eventually(TIMEOUT, "the stall outlasts TCP_USER_TIMEOUT", || {
        reader.get("other");
        (frozen_at.elapsed() > Duration::from_secs(6))
            .then_some(())
            .ok_or(String::new())
    });
    servers[0].signal(Signal::CONT);
    let found = eventually(TIMEOUT, "the lock is read again", || {
        reader.get("lock").ok_or(String::new())
    });
    assert_eq!(found, b"holder");
}

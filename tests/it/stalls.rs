//! A short stall of a server or a router logs nobody out, and frees no lock.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;
use tests::client::Client;
use tests::cluster::server_list;
use tests::eventually;
use tests::process::{DEFAULT_TIMEOUTS, Program};

use crate::operator_mistakes::{PATIENCE, nodes, router};

/// Runs a part of `tests/bench/stalls`, unless the command `probe` shows that its client is missing.
fn loses_nothing(part: &str, probe: &mut Command) {
    if !probe.output().is_ok_and(|output| output.status.success()) {
        return crate::skipped(part, "the client is not installed");
    }
    let program = Program::Router.locate().expect("the router is built");
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/stalls"))
        .args(["--only-hearth", part])
        .env("HEARTH_BIN_DIR", program.parent().expect("it lies in a folder"))
        .output()
        .expect("python3 starts");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

#[test]
#[ignore = "needs client libraries"]
fn dalli_keeps_all_logins_in_a_pool_with_copies() {
    loses_nothing("dalli", Command::new("ruby").args(["-e", "require 'dalli'"]));
}

#[test]
#[ignore = "needs client libraries"]
fn django_keeps_all_locks_and_rate_limits() {
    let usual = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/clients");
    let clients = std::env::var_os("HEARTH_CLIENTS_DIR").map_or_else(usual, Into::into);
    loses_nothing(
        "django",
        Command::new(clients.join("venv/bin/python")).args(["-c", "import django"]),
    );
}

#[test]
fn an_add_that_times_out_deletes_only_its_own_value_in_each_protocol() {
    let (servers, folder) = (nodes(1), TempDir::new().expect("a scratch folder"));
    let (list, state) = (server_list(&servers), folder.path().display().to_string());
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
        eventually(PATIENCE, "the lock is stored", || {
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
    eventually(PATIENCE, "the free lock can be taken", || {
        match client.ask("add free 0 0 1\r\ny") {
            reply if reply == "STORED" => Ok(()),
            reply => Err(reply),
        }
    });
    for key in ["t", "m", "b"] {
        let found = eventually(PATIENCE, "the lock is read again", || {
            client.get(key).ok_or(key.to_owned())
        });
        assert_eq!(found, b"holder");
    }
}

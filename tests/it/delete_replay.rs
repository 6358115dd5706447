//! Pending deletes reach servers of every kind: proxies, which are never flushed, and servers that refuse a delete for a while.

use std::{
    io::Write as _,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::now,
    cluster::server_list,
    eventually,
    fake::FakeServer,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn pending(router: &Process) -> f64 {
    let metrics = scrape::metrics(router.admin());
    scrape::sum(&metrics, "router_invalidations_pending", &[])
}

#[track_caller]
fn await_replayed(router: &Process) {
    eventually(TIMEOUT, "nothing is pending", || match pending(router) {
        0.0 => Ok(()),
        pending => Err(format!("{pending} deletes are pending")),
    });
}

/// Starts a router in front of `inner`. With its replay rate, more than 30 pending deletes make
/// it flush a server that has few items.
fn outer(inner: &Process) -> Process {
    let list = server_list(std::slice::from_ref(inner));
    let args = [
        "--sharded",
        &list,
        "--replay-rate",
        "1",
        "--server-timeout",
        "300ms",
    ];
    Process::start(Program::Router, &args)
}

/// Deletes 40 of 60 keys while the inner router is down. Checks that exactly the other 20 remain after
/// `come_back` and the replay.
fn check(server: &Process, outer: &Process, leave: impl FnOnce(), come_back: impl FnOnce()) {
    let keys: Vec<String> = (0..60).map(|index| format!("key-{index}")).collect();
    let mut client = Client::connect(outer.addr());
    for key in &keys {
        client.set(key, "old");
    }
    let (deleted, kept) = keys.split_at(40);
    leave();
    for key in deleted {
        let reply = client.ask(&format!("delete {key}"));
        assert!(reply.starts_with("SERVER_ERROR"), "{key}: {reply}");
    }
    assert_eq!(pending(outer), 40.0);
    come_back();
    await_replayed(outer);
    let mut direct = Client::connect(server.addr());
    for key in deleted {
        assert_eq!(direct.get(key), None, "{key} was deleted");
    }
    for key in kept {
        assert_eq!(direct.get(key), Some(b"old".to_vec()), "{key} was not deleted");
    }
}

#[test]
#[ignore = "needs a release build for its short timeouts"]
fn a_router_among_the_servers_gets_deletes_and_no_flush() {
    let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let inner = Process::start(
        Program::Router,
        &["--sharded", &server_list(std::slice::from_ref(&server))],
    );
    let outer = outer(&inner);
    check(&server, &outer, || inner.freeze(), || inner.signal(Signal::CONT));
}

#[test]
#[ignore = "slow"]
fn a_router_that_was_restarted_is_not_taken_for_an_empty_server() {
    let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let list = server_list(std::slice::from_ref(&server));
    let mut inner = Process::start(Program::Router, &["--sharded", &list]);
    let port = inner.addr().port().to_string();
    let outer = outer(&inner);
    let mut restarted = None;
    check(
        &server,
        &outer,
        || inner.kill(),
        || {
            let missed = now();
            // Wait, so that the restarted router's uptime (in whole seconds) clearly shows that it started
            // after the missed deletes.
            eventually(TIMEOUT, "the deletes are older than it", || {
                match missed.elapsed() > Duration::from_secs(3) {
                    true => Ok(()),
                    false => Err("not yet".to_owned()),
                }
            });
            let args = [
                "-p",
                &port,
                "-l",
                "127.0.0.1",
                "--admin",
                "127.0.0.1:0",
                "--sharded",
                &list,
            ];
            restarted = Some(eventually(TIMEOUT, "it starts on its old port", || {
                Process::try_start(Program::Router, &args)
            }));
        },
    );
}

/// A fake server that hits on every key. It fails deletes while `busy` is set, and replies to every set with
/// `set_error`.
fn refusing(busy: &Arc<AtomicBool>, set_error: &'static str) -> FakeServer {
    let busy = Arc::clone(busy);
    FakeServer::start(move |line, stream| {
        let mut words = line.split(' ');
        match (words.next(), words.next()) {
            (Some("get"), Some(key)) if !key.starts_with("__") => {
                write!(stream, "VALUE {key} 0 3\r\nold\r\nEND\r\n")
            }
            (Some("get"), _) => stream.write_all(b"END\r\n"),
            (Some("stats"), _) => stream.write_all(b"STAT uptime 100\r\nSTAT curr_items 1\r\nEND\r\n"),
            (Some("delete"), _) if busy.load(Ordering::Relaxed) => {
                stream.write_all(b"SERVER_ERROR out of memory\r\n")
            }
            (Some("delete"), _) => stream.write_all(b"DELETED\r\n"),
            (Some("set"), _) => write!(stream, "{set_error}\r\n"),
            (Some("new"), None) => Ok(()),
            _ => stream.write_all(b"ERROR\r\n"),
        }
    })
}

#[test]
fn a_delete_that_the_server_refuses_is_pending() {
    let directory = TempDir::new().expect("a scratch folder");
    let state = directory.path().display().to_string();
    let durable = ["--state", &state, "--replica-read-lease", "0ms"];
    for (more, reply) in [(&durable[..], "NOT_FOUND"), (&[], "SERVER_ERROR out of memory")] {
        let busy = Arc::new(AtomicBool::new(true));
        let server = refusing(&busy, "");
        let list = format!("n0={}", server.addr());
        let args: Vec<&str> = ["--sharded", &list]
            .into_iter()
            .chain(more.iter().copied())
            .collect();
        let router = Process::start(Program::Router, &args);
        let mut client = Client::connect(router.addr());
        assert_eq!(client.get("k"), Some(b"old".to_vec()));
        assert_eq!(client.ask("delete k"), reply);
        assert_eq!(client.get("k"), None, "the server still has it");
        assert_eq!(client.get("other"), Some(b"old".to_vec()));
        assert_eq!(pending(&router), 1.0);
        busy.store(false, Ordering::Relaxed);
        await_replayed(&router);
        assert_eq!(client.get("k"), Some(b"old".to_vec()), "it is read again");
    }
}

#[test]
fn a_set_that_a_proxy_refuses_leaves_no_old_value() {
    for (error, deletes) in [
        ("SERVER_ERROR timeout", 1.0),
        ("SERVER_ERROR Connection timed out", 1.0),
        ("SERVER_ERROR object too large for cache", 0.0),
        ("SERVER_ERROR out of memory storing object", 0.0),
    ] {
        let busy = Arc::new(AtomicBool::new(true));
        let server = refusing(&busy, error);
        let router = Process::start(Program::Router, &["--sharded", &server.addr().to_string()]);
        let mut client = Client::connect(router.addr());
        assert_eq!(client.ask("set k 0 0 3\r\nnew"), error);
        assert_eq!(pending(&router), deletes, "{error}");
        // After memcached's own errors the key stays readable, because memcached removes the old value
        // itself.
        assert_eq!(client.get("k").is_none(), deletes > 0.0, "{error}");
        busy.store(false, Ordering::Relaxed);
        await_replayed(&router);
    }
}

#[test]
#[ignore = "slow"]
fn a_long_replay_spares_a_server_with_many_items_and_empties_one_with_few() {
    for (items, is_kept) in [(400, true), (50, false)] {
        let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
        let router = outer(&server);
        let mut client = Client::connect(router.addr());
        for index in 0..items {
            client.set(&format!("key-{index}"), "old");
        }
        server.freeze();
        for index in 0..40 {
            client.ask(&format!("delete key-{index}"));
        }
        assert_eq!(pending(&router), 40.0);
        server.signal(Signal::CONT);
        await_replayed(&router);
        // Ask the server itself. The router may still count it as down, and answer with a miss.
        let mut direct = Client::connect(server.addr());
        assert_eq!(direct.get("key-0"), None);
        assert_eq!(direct.get("key-49").is_some(), is_kept, "{items} items");
    }
}

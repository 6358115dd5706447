//! The router's log says what has happened, why, and what it has cost, in one line for each event.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    process::{DEFAULT_TIMEOUTS, Process, Program},
    scrape, settle,
};

use crate::operator::hearth;

const TIMEOUT: Duration = Duration::from_secs(90);

fn node() -> Process {
    Process::start(Program::CacheNode, &["-m", "64", "-t", "1"])
}

fn events(router: &Process, event: &str) -> Vec<Value> {
    let log = router.stderr();
    let whole = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let lines = whole.map(|line| serde_json::from_str::<Value>(line).expect(line));
    lines.filter(|line| line["event"] == event).collect()
}

/// Reads and writes through several connections until the log has an `event`. Returns its first line.
#[track_caller]
fn work_until(router: &Process, event: &str) -> Value {
    eventually(TIMEOUT, event, || {
        for key in 0..8 {
            let mut client = Client::connect(router.addr());
            client.try_get(&format!("k{key}")).expect("a reply").ok();
            client.try_set(&format!("k{key}"), 0, b"v").expect("a reply");
        }
        events(router, event)
            .into_iter()
            .next()
            .ok_or_else(|| router.stderr())
    })
}

#[test]
#[ignore = "waits for the router's rounds"]
fn a_crash_is_logged_once_with_its_error_and_its_loss_even_without_an_admin_address() {
    for admin in [&["--admin", "127.0.0.1:0"][..], &[]] {
        let mut server = node();
        let list = format!("a={}", server.addr());
        let args = ["-p", "0", "-t", "3", "--log-format", "json", "--sharded", &list];
        let router = Process::try_start(Program::Router, &[&args, admin].concat()).expect("a router");
        let mut direct = Client::connect(server.addr());
        // A restart shows in the start time of the server, which is known only to some seconds.
        eventually(TIMEOUT, "the server is in use, and has run for a while", || {
            let reply = Client::connect(router.addr())
                .try_set("k0", 0, b"v")
                .expect("a reply");
            (reply == "STORED" && direct.stat("uptime") > 8)
                .then_some(())
                .ok_or(reply)
        });
        server.kill();
        let down = work_until(&router, "server_down");
        assert!(
            down["server"] == "a" && down["cause"].to_string().contains("refused"),
            "{down}"
        );
        let _server = Process::restart_node(server.addr());
        let up = work_until(&router, "server_up");
        assert!(up["failed_requests"].as_u64() > Some(0), "{up}");
        let restart = work_until(&router, "server_restarted");
        assert_eq!(restart["message"], "a restarted empty");
        let done = work_until(&router, "deletes_done");
        assert!(done["pending_deletes"].as_u64() > Some(0), "{done}");
        assert!(up["pending_deletes"].as_u64() > Some(0), "{up}");
        assert_eq!(events(&router, "server_down").len(), 1, "{}", router.stderr());
    }
}

#[test]
#[ignore = "waits for timeouts, and for the hit rate"]
fn a_stall_is_logged_with_its_cause_and_its_whole_length_and_cost_across_a_restart_of_the_router() {
    let server = node();
    let state = tempfile::tempdir().expect("a directory");
    let list = format!("a={}", server.addr());
    let state = state.path().display().to_string();
    let args = ["--log-format", "json", "--sharded", &list, "--state", &state];
    let start = || Process::start(Program::Router, &[&args[..], &DEFAULT_TIMEOUTS].concat());
    let mut first = start();
    settle(&first);
    eventually(TIMEOUT, "the server is in use", || {
        let reply = Client::connect(first.addr())
            .try_set("k0", 0, b"v")
            .expect("a reply");
        (reply == "STORED").then_some(()).ok_or(reply)
    });
    server.freeze();
    let down = work_until(&first, "server_down");
    assert!(down["cause"].to_string().contains("time"), "{down}");
    let (status, screen) = hearth(&first, "status");
    assert!(status == 1 && screen.contains("paused"), "{screen}");
    first.signal(Signal::TERM);
    assert!(first.wait(TIMEOUT).success());
    let so_far = events(&first, "server_still_down")
        .pop()
        .expect("a line at the stop");
    // The silence lasts 2 s before the server is marked down, and `status` has waited as long.
    assert!(so_far["seconds"].as_u64() >= Some(3), "{so_far}");

    let second = start();
    work_until(&second, "server_still_down");
    server.signal(Signal::CONT);
    let up = work_until(&second, "server_up");
    assert!(
        up["seconds"].as_u64() > so_far["seconds"].as_u64(),
        "{up} {so_far}"
    );
    // The failed requests of the last seconds are a problem too.
    eventually(TIMEOUT, "status has no problem", || {
        match hearth(&second, "status") {
            (0, _) => Ok(()),
            (_, screen) => Err(screen),
        }
    });
    eventually(TIMEOUT, "the outage has a cost", || {
        work_until(&second, "cost");
        let is_it = |cost: &Value| {
            cost["message"].to_string().contains("a is down") && cost["hits_lost"].as_u64() > Some(0)
        };
        let is_logged = events(&second, "cost").iter().any(is_it);
        is_logged.then_some(()).ok_or_else(|| second.stderr())
    });
    assert!(events(&second, "server_down").is_empty(), "{}", second.stderr());
}

#[test]
#[ignore = "waits for a resize"]
fn a_resize_is_logged_with_its_servers() {
    let servers = [node(), node()];
    let new = node();
    let args = ["--log-format", "json", "--sharded", &server_list(&servers)];
    let router = Process::start(Program::Router, &args);
    settle(&router);
    let (old, new) = (format!("n1={}", servers[1].addr()), format!("n1={}", new.addr()));
    let (code, text) = hearth(&router, &format!("replace {new} --yes"));
    assert_eq!(code, 0, "{text}");
    let (began, ended) = (
        work_until(&router, "resize_began"),
        work_until(&router, "resize_ended"),
    );
    let named = [
        &began["joining"],
        &began["leaving"],
        &ended["joined"],
        &ended["left"],
    ];
    assert_eq!(named, [&*new, &old, &new, &old], "{}", router.stderr());
}

#[test]
#[ignore = "waits for the router's rounds"]
fn a_flush_is_an_event_only_at_the_servers_that_accept_it() {
    let refusing = || Process::start(Program::CacheNode, &["-t", "1", "-F"]);
    for (servers, expected) in [
        ([refusing(), refusing()], None),
        ([node(), refusing()], Some("A client emptied n0 (flush_all)")),
        ([node(), node()], Some("A client emptied all servers (flush_all)")),
    ] {
        let list = server_list(&servers);
        let args = [
            "--log-format",
            "json",
            "--flush-all-policy",
            "broadcast",
            "--sharded",
            &list,
        ];
        let router = Process::start(Program::Router, &args);
        settle(&router);
        // Each round reports the servers' items, so a new count shows that a round has ended.
        let mut items = 0.0;
        let mut await_round = |prefix: &str| {
            let mut direct = Client::connect(servers[1].addr());
            (0..100).for_each(|key| direct.set(&format!("{prefix}{key}"), "x"));
            let counted = || scrape::sum(&scrape::metrics(router.admin()), "router_server_items", &[]);
            items = eventually(TIMEOUT, "a round", || {
                Client::connect(router.addr()).get("absent");
                Some(counted())
                    .filter(|now| *now >= items + 50.0)
                    .ok_or(String::new())
            });
        };
        await_round("before");
        Client::connect(router.addr()).ask("flush_all");
        let messages = || {
            Vec::from_iter(
                events(&router, "flush")
                    .iter()
                    .map(|line| line["message"].to_string()),
            )
        };
        match expected {
            Some(_) => drop(work_until(&router, "flush")),
            None => ["after", "later"].into_iter().for_each(await_round),
        }
        assert_eq!(
            messages(),
            Vec::from_iter(expected.map(|text| format!("{text:?}")))
        );
    }
}

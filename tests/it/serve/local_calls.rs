//! A member calls its own server without a socket, and asks few other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use tests::client::Client;
use tests::eventually;
use tests::process::{Process, on_path};

use super::site::{KEYS, Site, TIMEOUT, hits};

/// A machine that is alone, so that each key is local.
fn alone(options: &str) -> Site {
    let mut site = Site::new(&[]);
    site.options = options.to_owned();
    site.boot(&[(1, "")]);
    site.status_says(1, 0, &["All is well"]);
    site
}

fn links(site: &Site, at: u8) -> usize {
    let connections = Client::connect(site.server(at)).stats("conns");
    let is_link = |(name, value): &(&String, &String)| name.ends_with(":addr") && *value == "local";
    connections.iter().filter(is_link).count()
}

/// The system calls that the only worker of a member's router makes during `work`, or why they cannot be traced.
fn system_calls(site: &Site, member: &Process, work: impl FnOnce()) -> Result<Vec<String>, String> {
    let threads = fs::read_dir(format!("/proc/{}/task", member.pid())).map_err(|error| error.to_string())?;
    let worker = threads
        .map(|thread| thread.expect("a thread").path())
        .find(|thread| fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "router-0\n"))
        .expect("the router has a worker");
    let trace = site.path("trace");
    let mut strace = Command::new(on_path("strace")?)
        .args(["-o", &trace, "-p"])
        .arg(worker.file_name().expect("its id"))
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| error.to_string())?;
    let is_attached = eventually(TIMEOUT, "strace attaches or ends", || {
        let status = fs::read_to_string(worker.join("status")).expect("the worker runs");
        match strace.try_wait().expect("a child") {
            Some(_) => Ok(false),
            None if status.contains("TracerPid:\t0\n") => Err(status),
            None => Ok(true),
        }
    });
    if !is_attached {
        return Err("strace may not attach".to_owned());
    }
    work();
    kill_process(Pid::from_child(&strace), Signal::INT).expect("it runs");
    strace.wait().expect("a child");
    let trace = fs::read_to_string(trace).expect("a trace");
    Ok(trace.lines().map(str::to_owned).collect())
}

/// How often each system call was made, but for those that wait.
fn counts(calls: &[String]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for (name, _) in calls.iter().filter_map(|call| call.split_once('(')) {
        *counts.entry(name).or_default() += 1;
    }
    counts.retain(|name, _| !name.starts_with("epoll_") && *name != "clock_gettime");
    counts
}

#[test]
#[ignore = "needs strace"]
fn a_local_get_makes_no_system_call_but_those_for_its_client() {
    for (options, sockets) in [("", 1), ("--dial-own-server", 2)] {
        let site = alone(options);
        let mut client = site.client(1);
        site.store(1, "1");
        assert_eq!(links(&site, 1), 2 - sockets);
        let work = || (0..5).for_each(|_| assert_eq!(hits(&mut client, "1"), KEYS));
        let calls = match system_calls(&site, &site.running[&1], work) {
            Ok(calls) => calls,
            Err(why) => return crate::skipped("system calls", &why),
        };
        // A get has one read and one write for each socket. The margin is for the control loop.
        let all = counts(&calls).values().sum::<usize>();
        let gets = 5 * KEYS;
        assert_eq!((all + gets / 2) / gets, 2 * sockets, "{:?}", counts(&calls));
    }
}

#[test]
#[ignore = "slow"]
fn large_values_and_items_on_flash_come_back_whole() {
    let mut site = Site::new(&[]);
    fs::create_dir(site.path("flash")).expect("a directory");
    site.options = format!("-m 16 --server-args=--flash={}:128m", site.path("flash"));
    site.boot(&[(1, "")]);
    let mut client = site.client(1);
    let value =
        |key: usize| vec![b"abcdefg"[key % 7]; if key.is_multiple_of(50) { 1_000_000 } else { 50_000 }];
    for key in 0..600 {
        client.set(&format!("key:{key}"), value(key));
        assert!(
            client
                .get(&format!("key:{key}"))
                .is_none_or(|found| found == value(key))
        );
    }
    let mut found_bytes = 0;
    for key in 0..600 {
        if let Some(found) = client.get(&format!("key:{key}")) {
            assert!(found == value(key), "key {key} has {} bytes", found.len());
            found_bytes += found.len();
        }
    }
    client.set("large", value(0));
    assert!(client.get("large") == Some(value(0)));
    let read_from_flash = Client::connect(site.server(1)).stat("get_extstore");
    assert!(
        found_bytes > 0 && read_from_flash > 0,
        "{found_bytes} {read_from_flash}"
    );
    assert_eq!(links(&site, 1), 1);
}

#[test]
#[ignore = "slow"]
fn a_server_that_stops_before_its_router_saves_each_acknowledged_write() {
    let mut site = alone("--server-args=-A");
    site.store(1, "1");
    let acknowledged = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let mut client = site.client(1);
    thread::scope(|threads| {
        threads.spawn(|| {
            while !is_over.load(Relaxed) {
                let next = acknowledged.load(Relaxed) + 1;
                match client.try_set(&format!("written:{next}"), 0, b"1") {
                    Ok(reply) if reply == "STORED" => acknowledged.store(next, Relaxed),
                    _ => return,
                }
            }
        });
        eventually(TIMEOUT, "writes run", || {
            (acknowledged.load(Relaxed) > 100)
                .then_some(())
                .ok_or_else(String::new)
        });
        Client::connect(site.linked(1)).send("shutdown\r\n");
        site.running.remove(&1).expect("it runs").wait(TIMEOUT);
        is_over.store(true, Relaxed);
    });
    site.boot(&[(1, "")]);
    site.status_says(1, 0, &["All is well"]);
    site.has_keys("1");
    let mut client = site.client(1);
    for key in 1..=acknowledged.into_inner() {
        assert!(client.get(&format!("written:{key}")).is_some(), "{key} is lost");
    }
}

#[test]
#[ignore = "slow"]
fn a_multiget_asks_one_of_two_other_machines_and_both_get_their_share() {
    let site = Site::warm(&[2, 3, 4]);
    site.has_servers("web2=2 web3=3 web4=4");
    let keys = Vec::from_iter((0..KEYS).map(|key| format!("key:{key}")));
    let mut client = site.client(2);
    let mut servers = [3, 4].map(|at| Client::connect(site.server(at)));
    let mut asked = Vec::new();
    for _ in 0..60 {
        let before = servers.each_mut().map(|server| server.stat("get_hits"));
        let values = client.try_get_all(&keys).expect("a reply").expect("no error");
        assert!(values.iter().all(Option::is_some));
        let after = servers.each_mut().map(|server| server.stat("get_hits"));
        // About 67 keys are not local.
        asked.push(BTreeSet::from_iter(
            (0..2).filter(|server| after[*server] - before[*server] > 20),
        ));
    }
    // A server that is late, as on a busy machine, makes the router ask the other one too.
    let alone = |server| {
        asked
            .iter()
            .filter(|asked| **asked == BTreeSet::from([server]))
            .count()
    };
    assert!(alone(0) > 0 && alone(1) > 0, "{asked:?}");
}

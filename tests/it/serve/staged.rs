//! Members write a key in one round trip, and finish the writes of a router that has died.
//!
//! On a busy machine, any write may take the leader path. So these tests repeat their work until none has.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use tests::client::Client;
use tests::process::Process;
use tests::{eventually, scrape};

use super::site::{Site, TIMEOUT};

fn writes(site: &Site, label: &str) -> f64 {
    let name = "router_replicated_writes_total";
    let of_member = |member: &Process| scrape::sum(&scrape::metrics(member.admin()), name, &[label]);
    site.running.values().map(of_member).sum()
}

/// Repeats `work` until no write of it has taken the leader path. Returns its result, and the number of its writes.
fn once_staged<T>(site: &Site, mut work: impl FnMut() -> T) -> (T, f64) {
    eventually(TIMEOUT, "all writes are staged", || {
        let staged_before = writes(site, r#"path="staged""#);
        let others_before = writes(site, r#"path="leader""#);
        let result = work();
        let others = writes(site, r#"path="leader""#) - others_before;
        if others > 0.0 {
            return Err(format!("{others} took the leader path"));
        }
        Ok((result, writes(site, r#"path="staged""#) - staged_before))
    })
}

#[test]
fn each_command_is_staged_and_another_machine_reads_its_result_at_once() {
    let site = Site::warm(&[1, 2, 3]);
    let mut writer = site.client(1);
    let mut readers = [site.client(2), site.client(3)];
    let commands = [
        ("add KEY 0 0 1\r\n1", "STORED", Some("1")),
        ("set KEY 0 0 1\r\n5", "STORED", Some("5")),
        ("incr KEY 4", "9", Some("9")),
        ("decr KEY 2", "7", Some("7")),
        ("append KEY 0 0 1\r\n1", "STORED", Some("71")),
        ("prepend KEY 0 0 1\r\n2", "STORED", Some("271")),
        ("replace KEY 0 0 1\r\n3", "STORED", Some("3")),
        ("touch KEY 1000", "TOUCHED", Some("3")),
        ("ms KEY 1 T1000\r\n4", "HD", Some("4")),
        ("ma KEY", "HD", Some("5")),
        ("md KEY", "HD", None),
        ("incr KEY 1", "NOT_FOUND", None),
        ("set KEY 0 0 1\r\n6", "STORED", Some("6")),
        ("delete KEY", "DELETED", None),
    ];
    // Six keys have all pairs of machines as their replicas, with a high probability.
    let mut number = 0;
    let ((), staged) = once_staged(&site, || {
        for _ in 0..6 {
            number += 1;
            let key = format!("fresh:{number}");
            for (command, reply, value) in commands {
                assert_eq!(writer.ask(&command.replace("KEY", &key)), reply, "{command}");
                for reader in &mut readers {
                    assert_eq!(reader.get(&key).as_deref(), value.map(str::as_bytes), "{command}");
                }
            }
        }
    });
    assert_eq!(staged.to_string(), (6 * commands.len()).to_string());
}

#[test]
fn a_staged_cas_takes_a_unique_of_another_machine_once() {
    let site = Site::warm(&[1, 2, 3]);
    let mut reader = site.client(2);
    let mut writer = site.client(1);
    let mut number = 0;
    once_staged(&site, || {
        for _ in 0..6 {
            number += 1;
            let key = format!("fresh:{number}");
            writer.set(&key, "1");
            let reply = reader.ask(&format!("mg {key} c"));
            let unique = reply.strip_prefix("HD c").expect("a hit");
            assert_eq!(writer.ask(&format!("cas {key} 0 0 1 {unique}\r\n2")), "STORED");
            assert_eq!(writer.ask(&format!("cas {key} 0 0 1 {unique}\r\n3")), "EXISTS");
            assert_eq!(reader.get(&key).as_deref(), Some(&b"2"[..]));
        }
    });
}

#[test]
fn gets_beside_a_loop_of_increments_neither_miss_nor_go_back() {
    let site = Site::warm(&[1, 2, 3]);
    let mut writer = site.client(1);
    let mut reader = site.client(2);
    let (counts, _) = once_staged(&site, || {
        writer.set("counter", "0");
        let is_read = AtomicBool::new(false);
        thread::scope(|threads| {
            threads.spawn(|| {
                while !is_read.load(Relaxed) {
                    writer.ask("incr counter 1");
                }
            });
            let values = Vec::from_iter((0..100).map(|_| reader.try_get("counter")));
            is_read.store(true, Relaxed);
            values
        })
    });
    let number = |value: Vec<u8>| String::from_utf8_lossy(&value).parse::<u64>().expect("a number");
    let counts = counts
        .into_iter()
        .map(|reply| reply.expect("a reply").expect("no error"));
    let counts = Vec::from_iter(counts.map(|value| number(value.expect("a hit"))));
    assert!(counts.is_sorted(), "{counts:?}");
}

#[test]
fn gets_beside_a_loop_of_touches_of_a_large_item_never_miss() {
    let site = Site::warm(&[1, 2, 3]);
    let mut writer = site.client(1);
    let mut reader = site.client(2);
    let value = "v".repeat(200_000);
    writer.set("large", &value);
    let (values, _) = once_staged(&site, || {
        let is_read = AtomicBool::new(false);
        thread::scope(|threads| {
            threads.spawn(
                || {
                    while writer.ask("touch large 1000") == "TOUCHED" && !is_read.load(Relaxed) {}
                },
            );
            let values = Vec::from_iter((0..50).map(|_| reader.try_get("large")));
            is_read.store(true, Relaxed);
            values
        })
    });
    for reply in values {
        assert!(reply.expect("a reply").expect("no error").expect("a hit") == value.as_bytes());
    }
}

fn abandon_set(site: &Site, key: &str, value: &str) {
    abandon(site, key, &format!("set {key} 0 0 {}\r\n{value}", value.len()));
}

/// Leaves a command staged at both servers, as a router does that dies after its reply.
fn abandon(site: &Site, key: &str, command: &str) {
    let id = u64::MAX;
    let time_us = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let step = format!("prepare {id} {time_us}\r\n{command}\r\n");
    let request = format!("ms hearth.turn.{key} {} ME T-1 F1213355091\r\n{step}", step.len());
    for number in site.running.keys() {
        let answer = Client::connect(site.linked(*number)).ask(&request);
        assert!(answer.starts_with("VA ") && answer.contains(" Os"), "{answer}");
    }
}

#[test]
fn an_abandoned_write_is_finished_by_a_get_by_a_write_and_without_a_request() {
    let site = Site::warm(&[1, 2]);
    let mut client = site.client(2);
    let large = "v".repeat(900_000);
    client.set("touched", &large);
    // The leader path has no step after its reply, so no stage of that set is left.
    abandon(&site, "touched", "touch touched 1000");
    abandon_set(&site, "read", "20");
    abandon_set(&site, "written", "30");
    abandon_set(&site, "unused", "40");
    assert_eq!(client.get("read").as_deref(), Some(&b"20"[..]));
    assert_eq!(client.ask("incr written 1"), "31");
    assert!(client.get("touched").as_deref() == Some(large.as_bytes()));
    for number in [1, 2] {
        let mut server = Client::connect(site.server(number));
        eventually(TIMEOUT, "the stages are recovered", || {
            match server.stat("hearth_stages") {
                0 => Ok(()),
                stages => Err(format!("{stages} are left")),
            }
        });
    }
    assert_eq!(client.get("unused").as_deref(), Some(&b"40"[..]));
}

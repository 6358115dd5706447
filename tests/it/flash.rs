//! Tests `cache-node --flash`. It holds far more items than fit in memory, keeps them across clean restarts,
//! and never returns a stale value.

use std::{
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    thread,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rustix::process::Signal;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

const EXIT_DEADLINE: Duration = Duration::from_secs(60);

fn start(directory: &Path, args: &[&str]) -> Process {
    let flash = format!("{}:64m", directory.display());
    let all = [&["-m", "8", "-t", "2", "-v", "--flash", &flash], args].concat();
    Process::start(Program::CacheNode, &all)
}

fn stop(process: &mut Process) {
    process.signal(Signal::TERM);
    assert!(process.wait(EXIT_DEADLINE).success(), "{}", process.stderr());
}

fn value_of(index: usize) -> Vec<u8> {
    // One value in a hundred is large enough to be stored in several pieces.
    let len = if index.is_multiple_of(100) { 100_000 } else { 700 };
    let text = format!("{index}:").into_bytes();
    text.into_iter().cycle().take(len).collect()
}

const ITEMS: usize = 8_000;

fn fill(process: &Process) {
    let mut client = Client::connect(process.addr());
    for index in 0..ITEMS {
        client.set(&format!("key{index}"), value_of(index));
    }
}

/// Counts the test items that are still cached, and checks that each has the right value.
fn held(process: &Process) -> usize {
    let mut client = Client::connect(process.addr());
    let mut held = 0;
    for first in (0..ITEMS).step_by(100) {
        let keys: Vec<String> = (first..first + 100).map(|index| format!("key{index}")).collect();
        let values = client
            .try_get_all(&keys)
            .expect("the node answers")
            .expect("values");
        for (index, value) in (first..).zip(values) {
            let Some(value) = value else { continue };
            assert!(value == value_of(index), "key{index} has another value");
            held += 1;
        }
    }
    held
}

/// Waits until more than `least` items can be read. While a busy drive does not answer in time, its items are misses.
fn held_above(process: &Process, least: usize) -> usize {
    eventually(EXIT_DEADLINE, "the items can be read", || match held(process) {
        held if held > least => Ok(held),
        held => Err(format!("{held} of {ITEMS}")),
    })
}

#[test]
#[ignore = "slow"]
fn items_outlive_memory_and_an_orderly_restart_but_no_crash() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = start(directory.path(), &[]);
    fill(&node);
    // Sets do not wait for the drive, so a slow drive can lose some items while they are being written.
    let before = held_above(&node, ITEMS / 2);
    let counted = Client::connect(node.addr()).stat("curr_items");
    let mut client = Client::connect(node.addr());
    assert_eq!(client.ask("delete key7"), "DELETED");
    stop(&mut node);

    let mut node = start(directory.path(), &[]);
    let mut client = Client::connect(node.addr());
    let after = client.stat("curr_items");
    assert!(
        after * 100 >= counted * 99,
        "{after} of {counted} after a restart"
    );
    held_above(&node, before / 2);
    assert_eq!(client.get("key7"), None);
    client.send("lru_crawler metadump all\r\n");
    let mut listed = 0;
    while client.read_line() != "END" {
        listed += 1;
    }
    assert_eq!(listed, client.stat("curr_items"), "the list has each item once");
    let metrics = scrape::metrics(node.admin());
    assert!(metrics["cache_node_flash_items"] > 1_000.0);
    assert_eq!(client.ask("flush_all"), "OK");
    assert_eq!(held(&node), 0);
    fill(&node);
    node.kill();

    let node = start(directory.path(), &[]);
    assert_eq!(held(&node), 0, "after a crash nothing can be trusted");
}

#[test]
fn items_on_flash_are_counted_from_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = start(directory.path(), &[]);
    let mut client = Client::connect(node.addr());
    for key in ["a", "b", "c"] {
        client.set(key, "value");
    }
    stop(&mut node);

    // The restarted node must count its items on flash. A router drops the pending deletes of a restarted
    // node that reports no items.
    let node = start(directory.path(), &[]);
    let mut client = Client::connect(node.addr());
    assert_eq!(client.stat("curr_items"), 3);
    assert_eq!(client.stats("items")["items:1:number"], "3");
    let metrics = scrape::metrics(node.admin());
    for name in ["memcached_current_items", "cache_node_items"] {
        assert_eq!(metrics[name].to_string(), "3", "{name}");
    }
    client.set("a", "another value");
    assert_eq!(client.stat("curr_items"), 3, "a replaced item counts once");
    assert_eq!(client.ask("delete b"), "DELETED");
    assert_eq!(client.stat("curr_items"), 2);
}

/// Returns the id of the node's contents, their generation, and whether the node restored items at its start.
fn identity(node: &Process) -> [u64; 3] {
    let mut client = Client::connect(node.addr());
    ["contents_id", "contents_generation", "contents_restored"].map(|name| client.stat(name))
}

#[test]
fn the_contents_id_stays_exactly_as_long_as_the_items() {
    let directory = tempfile::tempdir().unwrap();
    let [persist, flash] = ["one", "both"].map(|name| directory.path().join(name).display().to_string());
    let [ssd, file] = ["a", "b"].map(|name| format!("ext_path={}/{name}:16m", directory.path().display()));
    let options: [&[&str]; 3] = [
        &["--persist", &persist],
        &["-o", &ssd],
        &["--persist", &flash, "-o", &file],
    ];
    for options in options {
        let mut node = Process::start(Program::CacheNode, options);
        let [id, generation, restored] = identity(&node);
        assert!(id != 0 && (generation, restored) == (1, 0), "{options:?}");
        Client::connect(node.addr()).set("key", "value");
        let hello = Client::connect(node.addr()).ask("hearth hello router run 1");
        stop(&mut node);
        let mut node = Process::start(Program::CacheNode, options);
        assert_eq!(identity(&node), [id, 3, 1], "{options:?}");
        let saved_by = Client::connect(node.addr()).stat("contents_saved_by");
        assert_eq!(hello, format!("HELLO {saved_by}"), "{options:?}");
        node.kill();
        let [other, generation, restored] = identity(&Process::start(Program::CacheNode, options));
        assert!(other != id && (generation, restored) == (1, 0), "{options:?}");
    }
}

#[test]
fn an_unusable_drive_is_refused_unless_it_is_optional() {
    let directory = tempfile::tempdir().unwrap();
    let missing = format!(
        "ext_path={}/none/file:1G,ext_threads=4",
        directory.path().display()
    );
    for more in ["--check-config", "-v"] {
        let (code, _told, log) = run_to_end(Program::CacheNode, &["-p", "0", "-o", &missing, more]);
        assert!(code == Some(2) && log.contains("none/file"), "{code:?} {log}");
    }
    let optional = ["-o", &missing, "--flash-optional"];
    let (code, told, log) = run_to_end(Program::CacheNode, &[&optional[..], &["--check-config"]].concat());
    assert!(code == Some(0) && told == "config ok\n", "{code:?} {told}");
    assert!(log.contains("no flash tier"), "{log}");
    let node = Process::start(Program::CacheNode, &optional);
    let mut client = Client::connect(node.addr());
    client.set("key", "value");
    assert_eq!(client.get("key").as_deref(), Some(&b"value"[..]));
    assert!(
        node.stderr()
            .contains("no flash tier: the node keeps items in memory only"),
        "{}",
        node.stderr()
    );
}

/// The number of keys per writer. No two writers share a key.
const KEYS: usize = 4_000;
const WRITERS: usize = 3;

/// For each key, the latest version whose set or delete has been acknowledged.
struct Versions(Vec<AtomicU64>);

/// Sets and deletes one writer's keys until `ends` is set.
fn write(node: &Process, versions: &Versions, writer: usize, seed: u64, ends: &AtomicBool) {
    let mut rng = SmallRng::seed_from_u64(seed * 10 + writer as u64);
    let mut client = Client::connect(node.addr());
    while !ends.load(SeqCst) {
        let key = rng.random_range(0..KEYS) * WRITERS + writer;
        let version = versions.0[key].load(SeqCst) + 1;
        if rng.random_ratio(1, 5) {
            client.ask(&format!("delete key{key}"));
        } else {
            let value = format!("{version} ").repeat(rng.random_range(1..300));
            client.set(&format!("key{key}"), value);
        }
        versions.0[key].store(version, SeqCst);
    }
}

/// Reads random keys and checks their versions until `ends` is set. Returns the number of hits.
fn read(node: &Process, versions: &Versions, seed: u64, ends: &AtomicBool) -> u64 {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut client = Client::connect(node.addr());
    let mut hits = 0;
    while !ends.load(SeqCst) {
        let keys: Vec<usize> = (0..rng.random_range(1..20))
            .map(|_key| rng.random_range(0..KEYS * WRITERS))
            .collect();
        let known: Vec<u64> = keys.iter().map(|key| versions.0[*key].load(SeqCst)).collect();
        let names: Vec<String> = keys.iter().map(|key| format!("key{key}")).collect();
        let values = client.try_get_all(&names);
        let values = values.expect("the node answers").expect("values");
        for ((key, known), value) in keys.iter().zip(known).zip(values) {
            let Some(value) = value else { continue };
            let text = String::from_utf8(value).expect("text");
            let version = text.split(' ').next().and_then(|version| version.parse().ok());
            let version: u64 = version.expect("a version");
            assert!(version >= known, "key{key} has version {version}, after {known}");
            hits += 1;
        }
    }
    hits
}

#[test]
#[ignore = "slow"]
fn no_client_reads_an_old_value_while_others_write_and_the_node_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let versions = Versions((0..KEYS * WRITERS).map(|_key| AtomicU64::new(0)).collect());
    let mut hits = 0;
    for round in 0..4 {
        let mut node = start(directory.path(), &[]);
        let ends = AtomicBool::new(false);
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                let node = &node;
                let versions = &versions;
                let ends = &ends;
                scope.spawn(move || write(node, versions, writer, round, ends));
            }
            let readers: Vec<_> = (0..2)
                .map(|reader| {
                    let node = &node;
                    let versions = &versions;
                    let ends = &ends;
                    scope.spawn(move || read(node, versions, round * 2 + reader, ends))
                })
                .collect();
            tests::clock::pause(Duration::from_secs(3));
            ends.store(true, SeqCst);
            hits += readers
                .into_iter()
                .map(|reader| reader.join().unwrap())
                .sum::<u64>();
        });
        if round % 2 == 0 {
            stop(&mut node);
        } else {
            node.kill();
        }
    }
    assert!(hits > 1_000, "{hits} hits");
}

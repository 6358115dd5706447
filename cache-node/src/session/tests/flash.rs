//! Tests that an item on flash behaves like any other, and survives what it should.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use bytes::BytesMut;
use flash::Device;
use protocol::UnixSeconds;

use super::{START, Talk};
use crate::clock::Clock;
use crate::config::{Config, FlashFile};
use crate::directories::Moment;
use crate::node::{Node, NodeError, Secrets};
use crate::session::stream::{DumpFormat, ReplyStream, StreamProgress, StreamRequest};
use crate::ttl::Jitter;

/// A flash file whose reads and writes fail while the test sets `fails`.
struct Faulty {
    file: File,
    fails: Arc<AtomicBool>,
}

impl Faulty {
    fn check(&self) -> io::Result<()> {
        if self.fails.load(Ordering::Relaxed) {
            return Err(io::Error::other("the test says so"));
        }
        Ok(())
    }
}

impl Device for Faulty {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        // Simulate a failed write that has already written half of its data.
        if let Err(error) = self.check() {
            Device::write(&self.file, &bytes[..bytes.len() / 2], offset)?;
            return Err(error);
        }
        Device::write(&self.file, bytes, offset)
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.check()?;
        Device::read(&self.file, bytes, offset)
    }

    fn read_cached(&self, bytes: &mut [u8], offset: u64) -> bool {
        self.check().is_ok() && self.file.read_cached(bytes, offset)
    }

    fn settle(&self) -> io::Result<()> {
        self.check()
    }
}

/// A flash file of 16 MiB in this directory.
pub(super) fn drive(directory: &Path) -> FlashFile {
    FlashFile {
        path: directory.join("items"),
        size_bytes: 16 << 20,
    }
}

/// A node with 2 MiB of memory and one drive.
pub(super) fn config(directory: &Path) -> Config {
    Config {
        ttl_jitter: Jitter::NONE,
        memory_limit_bytes: 2 << 20,
        flash: Some(drive(directory)),
        ..Config::embedded()
    }
}

/// Starts a node with its clock at `now`. Its drives fail while `fails` is set.
pub(super) fn try_start(
    config: Config,
    now: UnixSeconds,
    fails: &Arc<AtomicBool>,
) -> Result<Talk, NodeError> {
    let device = |file| -> Arc<dyn Device> {
        Arc::new(Faulty {
            file,
            fails: Arc::clone(fails),
        })
    };
    let node = Node::with_drives(config, Secrets::default(), Clock::manual(now), |locked| {
        locked.start_through(device)
    });
    node.map(Talk::of)
}

fn start(directory: &Path, now: UnixSeconds) -> Talk {
    try_start(config(directory), now, &Arc::default()).unwrap()
}

impl Talk {
    pub(super) fn text(&mut self, request: &str) -> String {
        String::from_utf8(self.send(request.as_bytes()).0).unwrap()
    }

    pub(super) fn spill(&self) {
        self.node.store.spill(self.node.store.seconds(self.node.now()));
    }

    fn stop(self) {
        self.node.save().unwrap();
    }

    fn cas(&mut self, key: &str) -> u64 {
        let reply = self.text(&format!("mg {key} c\r\n"));
        reply.trim_end().strip_prefix("HD c").unwrap().parse().unwrap()
    }
}

#[test]
fn a_delayed_flush_still_applies_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut talk = start(directory.path(), START);
    talk.text("set key 0 0 1\r\nx\r\nflush_all 10\r\n");
    talk.stop();
    let mut talk = start(directory.path(), UnixSeconds(START.0 + 5));
    assert_eq!(talk.text("mg key\r\n"), "HD\r\n");
    talk.node.advance_clock(5);
    assert_eq!(talk.text("mg key\r\n"), "EN\r\n");
}

#[test]
fn deleted_values_stay_away_after_a_start_without_the_mounted_drive() {
    // The directory is the mount point itself, or lies below it. It holds the flash file or the saved memory.
    for (name, is_flash) in [
        ("ssd", true),
        ("ssd", false),
        ("ssd/a", false),
        ("ssd/a/b", false),
    ] {
        let scratch = tempfile::tempdir().unwrap();
        let at = |name: &str| scratch.path().join(name);
        let config = Config {
            persist: (!is_flash).then(|| at(name)),
            flash: is_flash.then(|| drive(&at(name))),
            ..config(scratch.path())
        };
        let run = |request: &str| {
            let mut talk = try_start(config.clone(), START, &Arc::default()).unwrap();
            let reply = talk.text(request);
            talk.stop();
            reply
        };
        // Mounts or unmounts the drive: each hides what was at the mount point.
        let swap = || {
            for (from, to) in [("ssd", "moved"), ("hidden", "ssd"), ("moved", "hidden")] {
                fs::rename(at(from), at(to)).unwrap();
            }
        };
        for name in ["ssd/lost+found", "hidden"] {
            fs::create_dir_all(at(name)).unwrap();
        }
        run("set key 0 0 3\r\nold\r\n");
        for _swap in 0..3 {
            assert!(run("get key\r\n").contains("old"), "{name}");
            swap();
            assert_eq!(
                run("get key\r\nset key 0 0 3\r\nold\r\n"),
                "END\r\nSTORED\r\n",
                "{name}"
            );
        }
    }
}

#[test]
fn times_to_live_survive_a_corrected_clock_and_cas_uniques_grow() {
    for jump in [3_600, -3_600] {
        let directory = tempfile::tempdir().unwrap();
        let mut talk = start(directory.path(), START);
        talk.text("set key 0 100 1\r\nx\r\n");
        let before = talk.cas("key");
        let wall = (START.0 + 10).saturating_add_signed(jump);
        talk.node.advance_clock(10);
        talk.node.save_at(Moment { wall, boot: None }).unwrap();
        drop(talk);
        let mut talk = start(directory.path(), UnixSeconds(wall + 20));
        talk.text("set other 0 0 1\r\nx\r\n");
        assert!(talk.cas("other") > before);
        assert_eq!(talk.text("mg key t\r\n"), "HD t70\r\n");
    }
}

#[test]
fn a_write_that_cannot_read_its_item_removes_it() {
    let writes = [
        "touch key -1",
        "replace key 0 0 1\r\ny",
        "append key 0 0 1\r\ny",
        "cas key 0 0 1 1\r\ny",
        "incr key 1",
        "gat -1 key",
        "delete key",
        "md key I",
        "mg key T-1",
        "ma key",
    ];
    let (directory, fails) = (tempfile::tempdir().unwrap(), Arc::<AtomicBool>::default());
    let key = |number: usize| format!("key{number}");
    let mut talk = start(directory.path(), START);
    (0..=writes.len()).for_each(|number| drop(talk.text(&format!("set {} 0 0 1\r\n1\r\n", key(number)))));
    talk.stop();
    let mut talk = try_start(config(directory.path()), START, &fails).unwrap();
    fails.store(true, Ordering::Relaxed);
    for (number, write) in writes.iter().enumerate() {
        talk.text(&format!("{}\r\n", write.replace("key", &key(number))));
    }
    let read = format!("mg {}\r\n", key(writes.len()));
    assert_eq!(talk.text(&read), "EN\r\n");
    fails.store(false, Ordering::Relaxed);
    for (number, write) in writes.iter().enumerate() {
        assert_eq!(talk.text(&format!("mg {}\r\n", key(number))), "EN\r\n", "{write}");
    }
    assert_eq!(talk.text(&read), "HD\r\n", "a read removes nothing");
}

#[test]
fn an_item_counts_once_and_is_not_deleted_after_its_expiry() {
    let directory = tempfile::tempdir().unwrap();
    let mut talk = start(directory.path(), START);
    talk.text("set token 0 3 1\r\nx\r\nset key 0 0 1\r\nx\r\n");
    for _round in 0..2 {
        talk.spill();
        assert_eq!(talk.node.items(), 2);
        talk.text("get key\r\n");
        assert_eq!((talk.node.store.counters().items, talk.node.items()), (1, 2));
    }
    talk.node.advance_clock(3);
    assert_eq!(
        talk.text("delete token\r\ndelete key\r\n"),
        "NOT_FOUND\r\nDELETED\r\n"
    );
    assert_eq!(talk.node.items(), 0);
}

#[test]
fn a_key_list_has_the_items_that_clients_take_into_memory_meanwhile() {
    let directory = tempfile::tempdir().unwrap();
    let mut talk = start(directory.path(), START);
    talk.text("set read 0 0 1\r\nx\r\nset touched 0 0 1\r\nx\r\n");
    talk.spill();
    // Store more keys than fit in one piece of a key dump, so that the items on flash are read while the dump
    // is still being sent.
    (0..20_000).for_each(|number| drop(talk.text(&format!("set {number} 0 0 1\r\nx\r\n"))));
    let mut out = BytesMut::new();
    let Some(ReplyStream::Dump(dump)) = ReplyStream::begin(
        StreamRequest::Dump(DumpFormat::MetaGet),
        None,
        &talk.node,
        &mut out,
    ) else {
        panic!("a key list begins");
    };
    let mut list = ReplyStream::Dump(dump);
    let mut pieces = 0;
    while list.go_on(&talk.node, &mut out, Waker::noop()) != StreamProgress::Done {
        pieces += 1;
        if pieces == 2 {
            talk.text("get read\r\ntouch touched 100\r\n");
        }
    }
    let lines: HashSet<&str> = str::from_utf8(&out).unwrap().lines().collect();
    assert!(
        ["mg read", "mg touched", "mg 7", "EN"]
            .iter()
            .all(|line| lines.contains(line))
    );
}

#[test]
fn a_multiget_reads_each_long_value_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut talk = start(directory.path(), START);
    let value = "x".repeat(200_000);
    (0..6).for_each(|number| drop(talk.text(&format!("set {number} 0 0 200000\r\n{value}\r\n"))));
    talk.stop();
    let mut talk = start(directory.path(), START);
    let values: String = (0..6)
        .map(|number| format!("VALUE {number} 0 200000\r\n{value}\r\n"))
        .collect();
    assert!(talk.text("get 0 1 none 2 3 4 5\r\n") == values + "END\r\n");
    assert_eq!(talk.node.flash.as_ref().unwrap().figures().reads, 6);
}

#[test]
fn a_stop_that_cannot_save_all_items_saves_those_that_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let large = Config {
        memory_limit_bytes: 64 << 20,
        ..config(directory.path())
    };
    let mut talk = try_start(large, START, &Arc::default()).unwrap();
    let value = "x".repeat(100_000);
    (0..400).for_each(|number| drop(talk.text(&format!("set {number} 0 0 100000\r\n{value}\r\n"))));
    let hot: String = (0..10).map(|number| format!("mg {}\r\n", number * 40)).collect();
    talk.text(&hot);
    talk.stop();
    assert_eq!(start(directory.path(), START).text(&hot), "HD\r\n".repeat(10));
}

#[test]
fn a_start_leaves_the_restored_items_the_memory_that_earlier_releases_gave_them() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config {
        memory_limit_bytes: 256 << 20,
        ..config(directory.path())
    };
    let talk = try_start(config, START, &Arc::default()).unwrap();
    assert!(talk.node.store.memory_limit() > 251 << 20);
}

#[test]
fn what_every_earlier_format_stored_opens_whole() {
    for name in ["flash-1", "flash-2"] {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../tests/stored")
            .join(name);
        let directory = tempfile::tempdir().unwrap();
        let items = File::open(stored.join("items.flash.gz")).unwrap();
        let mut copy = File::create(directory.path().join("items")).unwrap();
        io::copy(&mut flate2::read::GzDecoder::new(items), &mut copy).unwrap();
        fs::copy(
            stored.join("items.flash.index"),
            directory.path().join("items.index"),
        )
        .unwrap();
        let saved_at = match fs::read(stored.join("items.flash.contents")) {
            Ok(stamp) => {
                fs::write(directory.path().join("items.contents"), &stamp).unwrap();
                let stamp: serde_json::Value = serde_json::from_slice(&stamp).unwrap();
                stamp["saved"]["stop"]["moment"]["wall"].as_u64()
            }
            Err(_none) => flash::saved_mark(&directory.path().join("items")),
        };
        for restart in 0..2 {
            let mut talk = start(directory.path(), UnixSeconds(saved_at.unwrap()));
            let first_generation = if name == "flash-1" { 1 } else { 3 };
            assert_eq!(talk.node.identity.generation, first_generation + 2 * restart);
            assert!(talk.node.identity.is_restored);
            has_the_stored_items(&mut talk);
            talk.stop();
        }
    }
}

/// Asserts that the node returns the 200 items that the script `tests/stored/make-memory-image` stores.
fn has_the_stored_items(talk: &mut Talk) {
    for number in 0..200_usize {
        let len = if number.is_multiple_of(50) {
            9000
        } else {
            number % 50
        };
        let flags = [0, 1, 32, u32::MAX][number % 4];
        let value = format!("{number}:").repeat(len)[..len].to_owned();
        let (reply, _next) = talk.send(format!("get key:{number}\r\n").as_bytes());
        let expected = format!("VALUE key:{number} {flags} {len}\r\n{value}\r\nEND\r\n");
        assert!(
            reply == expected.as_bytes(),
            "key:{number}: {}",
            reply.escape_ascii()
        );
    }
}

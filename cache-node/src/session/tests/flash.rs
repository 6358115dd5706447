//! Tests that clients never read a stale value from flash, despite drive errors and restarts.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use flash::{Device, Flash};
use protocol::UnixSeconds;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{START, Talk};
use crate::clock::Clock;
use crate::config::{Config, FlashFile};
use crate::fetches::Fetches;
use crate::flash_tier;
use crate::node::{Node, Secrets};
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
}

/// The expected value and expiry of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    value: Vec<u8>,
    expires: Option<UnixSeconds>,
}

/// A randomized test run: one client, and a node that is restarted, killed and given flash errors.
struct History<'f> {
    seed: u64,
    folder: &'f Path,
    rng: SmallRng,
    talk: Talk,
    fails: Arc<AtomicBool>,
    known: HashMap<u32, Known>,
    writes: u32,
    hits: u32,
}

/// Starts a node with 2 MiB of memory and 16 MiB of flash, with its clock at `now`.
fn start(folder: &Path, now: UnixSeconds, fails: &Arc<AtomicBool>) -> Talk {
    let config = Config {
        ttl_jitter: Jitter::NONE,
        memory_limit_bytes: 2 << 20,
        flash: Some(FlashFile {
            path: folder.join("items"),
            size_bytes: 16 << 20,
        }),
        ..Config::embedded()
    };
    let settings = flash_tier::settings(config.flash.as_ref().unwrap(), &config);
    let fails = Arc::clone(fails);
    let device = |file| -> Arc<dyn Device> { Arc::new(Faulty { file, fails }) };
    let flash = Arc::new(Flash::open_through(settings, device).unwrap());
    let plain = Config {
        flash: None,
        ..config
    };
    let mut talk = Talk::of(Node::new(plain, Secrets::default(), Clock::manual(now)).unwrap());
    talk.node.store.use_flash(&flash);
    talk.node.flash = Some(flash);
    talk.fetches = Some(Fetches::default());
    talk
}

impl History<'_> {
    fn ask(&mut self, request: &[u8]) -> String {
        let (reply, _next) = self.talk.send(request);
        String::from_utf8(reply).unwrap()
    }

    /// A numeric value that identifies its write.
    fn value(&mut self) -> Vec<u8> {
        self.writes += 1;
        let repeats = if self.rng.random_ratio(1, 300) {
            self.rng.random_range(1_000..60_000)
        } else {
            self.rng.random_range(1..200)
        };
        format!("{:07}", self.writes).repeat(repeats).into_bytes()
    }

    /// The expected state of the key, unless it was evicted.
    fn current(&mut self, key: u32) -> Option<Known> {
        let now = self.talk.node.now();
        let known = self.known.get(&key)?;
        if known.expires.is_some_and(|expires| expires <= now) {
            self.known.remove(&key);
            return None;
        }
        Some(known.clone())
    }

    fn read(&mut self, key: u32) {
        let reply = self.ask(format!("get {key}\r\n").as_bytes());
        if reply == "END\r\n" {
            return;
        }
        let known = self.current(key).map(|known| known.value).unwrap_or_default();
        let expected = format!(
            "VALUE {key} 0 {}\r\n{}\r\nEND\r\n",
            known.len(),
            String::from_utf8_lossy(&known)
        );
        assert!(
            reply == expected,
            "seed {}, write {}: key {key} has {:.40}, not {:.40}",
            self.seed,
            self.writes,
            reply,
            expected
        );
        self.hits += 1;
    }

    fn write(&mut self, verb: &str, key: u32) {
        let value = self.value();
        let seconds = if self.rng.random_ratio(1, 4) {
            self.rng.random_range(1..100)
        } else {
            0
        };
        let mut request = format!("{verb} {key} 0 {seconds} {}\r\n", value.len()).into_bytes();
        request.extend_from_slice(&value);
        request.extend_from_slice(b"\r\n");
        let reply = self.ask(&request);
        let expires = (seconds > 0).then(|| UnixSeconds(self.talk.node.now().0 + seconds));
        match (verb, reply.as_str()) {
            ("set" | "add", "STORED\r\n") => {
                self.known.insert(key, Known { value, expires });
            }
            ("append", "STORED\r\n") => {
                let before = self.current(key).expect("there is something to append to");
                let value = [before.value, value].concat();
                self.known.insert(key, Known { value, ..before });
            }
            ("set", _too_large) => {
                self.known.remove(&key);
            }
            ("add", "NOT_STORED\r\n") => assert!(self.current(key).is_some(), "seed {}", self.seed),
            _unchanged => {}
        }
    }

    fn change(&mut self, key: u32) {
        let reply = self.ask(format!("touch {key} 50\r\n").as_bytes());
        if reply == "TOUCHED\r\n" {
            let now = self.talk.node.now();
            let before = self.current(key).expect("there is something to touch");
            let expires = Some(UnixSeconds(now.0 + 50));
            self.known.insert(key, Known { expires, ..before });
        }
    }

    fn restart(&mut self, is_orderly: bool) {
        if is_orderly {
            self.talk.node.save().unwrap();
        }
        let now = self.talk.node.now();
        // The old node must release the flash file before the new node opens it.
        self.talk.node.flash = None;
        self.talk = Talk::new();
        self.talk = start(self.folder, now, &self.fails);
    }

    fn step(&mut self) {
        let key = self.rng.random_range(0..6_000);
        match self.rng.random_range(0..10_000) {
            0..3 => self.restart(true),
            3 => self.restart(false),
            4 => {
                assert_eq!(self.ask(b"flush_all\r\n"), "OK\r\n");
                self.known.clear();
            }
            5..10 => self.fails.store(self.rng.random_ratio(1, 3), Ordering::Relaxed),
            10..60 => self.talk.node.advance_clock(1),
            60..3_500 => self.write("set", key),
            3_500..4_000 => self.write("add", key),
            4_000..4_300 => self.write("append", key),
            4_300..4_800 => {
                self.ask(format!("delete {key}\r\n").as_bytes());
                self.known.remove(&key);
            }
            4_800..5_100 => self.change(key),
            _most => self.read(key),
        }
    }
}

#[test]
fn a_delayed_flush_still_applies_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let fails = Arc::default();
    let mut talk = start(folder.path(), START, &fails);
    talk.send(b"set key 0 0 1\r\nx\r\nflush_all 10\r\n");
    talk.node.save().unwrap();
    drop(talk);
    let mut talk = start(folder.path(), START, &fails);
    talk.node.advance_clock(20);
    assert_eq!(talk.send(b"get key\r\n").0, b"END\r\n");
}

/// Set `HEARTH_FLASH_SEEDS` to run more seeds.
#[test]
fn no_client_reads_an_old_value_whatever_the_drive_and_restarts_do() {
    let seeds = std::env::var("HEARTH_FLASH_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let folder = tempfile::tempdir().unwrap();
        let fails = Arc::new(AtomicBool::new(false));
        let mut history = History {
            seed,
            folder: folder.path(),
            rng: SmallRng::seed_from_u64(seed),
            talk: start(folder.path(), START, &fails),
            fails,
            known: HashMap::new(),
            writes: 0,
            hits: 0,
        };
        for _step in 0..20_000 {
            history.step();
        }
        assert!(history.hits > 500, "seed {seed}: {} hits", history.hits);
    }
}

#[test]
fn what_every_earlier_format_stored_opens_whole() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored/flash-1");
    let folder = tempfile::tempdir().unwrap();
    let items = File::open(stored.join("items.flash.gz")).unwrap();
    let mut copy = File::create(folder.path().join("items")).unwrap();
    io::copy(&mut flate2::read::GzDecoder::new(items), &mut copy).unwrap();
    std::fs::copy(
        stored.join("items.flash.index"),
        folder.path().join("items.index"),
    )
    .unwrap();
    let mut talk = start(folder.path(), START, &Arc::new(AtomicBool::new(false)));
    let saved_at = talk.node.flash.as_ref().unwrap().mark().expect("the index opens");
    talk.node
        .advance_clock(saved_at.checked_sub(START.0).expect("it was saved later"));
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

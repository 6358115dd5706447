//! The flash history checker. A seed chooses the node's drives, the commands and the faults. No reply may show an
//! item that was replaced, deleted or flushed, that has expired, or that a write has reported as missing.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use protocol::UnixSeconds;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::flash::{config, drive, try_start};
use super::{START, Talk};
use crate::config::Config;
use crate::directories::Moment;

const KEYS: u32 = 1_500;
const STEPS: u32 = 12_000;

/// The expected state of a key. Times count the seconds of the history, whatever the node's clock shows.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    value: String,
    expires: Option<u64>,
}

/// One client, and a node that is restarted and killed, and whose directories and drives fail.
struct History<'f> {
    seed: u64,
    directory: &'f Path,
    config: Config,
    rng: SmallRng,
    talk: Talk,
    fails: Arc<AtomicBool>,
    known: HashMap<u32, Known>,
    /// The largest cas unique seen for each key, since the contents id last changed.
    uniques: HashMap<u32, u64>,
    seconds: u64,
    flush_at: Option<u64>,
    writes: u32,
    hits: u32,
}

impl History<'_> {
    /// A numeric value that identifies its write.
    fn value(&mut self) -> String {
        self.writes += 1;
        let repeats = match self.rng.random_range(0..300) {
            0 => self.rng.random_range(1_000..60_000),
            1..60 => 1,
            _most => self.rng.random_range(1..800),
        };
        format!("1{:06}", self.writes).repeat(repeats)
    }

    /// Returns the expected state of a key that the node has reported as present. Panics if the key should be
    /// missing or expired.
    fn found(&self, key: u32) -> Known {
        let known = self
            .known
            .get(&key)
            .filter(|known| known.expires.is_none_or(|at| at > self.seconds));
        known
            .unwrap_or_else(|| panic!("seed {}, write {}: key {key} is back", self.seed, self.writes))
            .clone()
    }

    fn check_values(&mut self, reply: &str) {
        let mut lines = reply.lines();
        while let Some(words) = lines.next().and_then(|line| line.strip_prefix("VALUE ")) {
            let words: Vec<u64> = words.split(' ').map(|word| word.parse().unwrap()).collect();
            let key = u32::try_from(words[0]).unwrap();
            let seed = self.seed;
            assert!(
                lines.next() == Some(&self.found(key).value),
                "seed {seed}: key {key} has an old value"
            );
            if let Some(&unique) = words.get(3) {
                assert!(
                    self.uniques.insert(key, unique) <= Some(unique),
                    "seed {seed}: the cas unique of {key} fell"
                );
            }
            self.hits += 1;
        }
    }

    fn read(&mut self, key: u32) {
        let verb = ["get", "gets"][self.rng.random_range(0..2)];
        let more: String = (0..self.rng.random_range(0..3))
            .map(|more| format!(" {}", key + more + 1))
            .collect();
        let reply = self.talk.text(&format!("{verb} {key}{more}\r\n"));
        self.check_values(&reply);
    }

    fn write(&mut self, verb: &str, key: u32) {
        let value = self.value();
        let seconds = if self.rng.random_ratio(1, 4) {
            self.rng.random_range(1..60)
        } else {
            0
        };
        let unique = self.uniques.get(&key).filter(|_unique| verb == "cas");
        let unique = unique.map_or(if verb == "cas" { " 1" } else { "" }.to_owned(), |unique| {
            format!(" {unique}")
        });
        let reply = self.talk.text(&format!(
            "{verb} {key} 0 {seconds} {}{unique}\r\n{value}\r\n",
            value.len()
        ));
        let expires = (seconds > 0).then_some(self.seconds + seconds);
        let after = match (verb, reply.trim_end()) {
            ("set" | "add", "STORED") => Some(Known { value, expires }),
            ("replace" | "cas", "STORED") => {
                Some(Known { value, expires }).inspect(|_new| drop(self.found(key)))
            }
            ("append" | "prepend", "STORED") => {
                let before = self.found(key);
                let value = if verb == "append" {
                    before.value + &value
                } else {
                    value + &before.value
                };
                Some(Known { value, ..before })
            }
            ("add", "NOT_STORED") | ("cas", "EXISTS") => Some(self.found(key)),
            // An append or prepend also gets `NOT_STORED` if the combined value would be too large.
            ("append" | "prepend", "NOT_STORED")
                if self
                    .known
                    .get(&key)
                    .is_some_and(|old| old.value.len() + value.len() > 900_000) =>
            {
                return;
            }
            ("set", _) | (_, "NOT_STORED" | "NOT_FOUND") => None,
            _no_memory => return,
        };
        self.note(key, after);
    }

    fn note(&mut self, key: u32, known: Option<Known>) {
        match known {
            Some(known) => self.known.insert(key, known),
            None => self.known.remove(&key),
        };
    }

    fn change(&mut self, key: u32) {
        let request = [
            "touch {} 50",
            "touch {} -1",
            "gat 50 {}",
            "mg {} T50",
            "incr {} 1",
            "delete {}",
            "md {}",
            "md {} x",
        ];
        let request = request[self.rng.random_range(0..request.len())];
        let reply = self
            .talk
            .text(&(request.replace("{}", &key.to_string()) + "\r\n"));
        self.check_values(&reply);
        let after = match (request, reply.trim_end()) {
            (_, "NOT_FOUND" | "END" | "EN" | "NF") => None,
            (_, error) if error.contains("_ERROR") => return,
            ("incr {} 1", sum) => {
                let before = self.found(key);
                assert_eq!(
                    before.value.parse::<u64>().map(|number| number + 1),
                    sum.parse(),
                    "seed {}",
                    self.seed
                );
                Some(Known {
                    value: sum.to_owned(),
                    ..before
                })
            }
            ("md {} x", _) => Some(Known {
                value: String::new(),
                expires: None,
            })
            .inspect(|_new| drop(self.found(key))),
            (touch, _) => {
                let found = self.found(key);
                touch.contains("50").then_some(Known {
                    expires: Some(self.seconds + 50),
                    ..found
                })
            }
        };
        self.note(key, after);
    }

    fn pass(&mut self, seconds: u64) {
        self.seconds += seconds;
        if self.flush_at.take_if(|at| *at <= self.seconds).is_some() {
            self.known.clear();
        }
    }

    /// Ends the node, lets `meanwhile` change its directories, and starts it again. The wall clock may have been corrected.
    fn restart(&mut self, is_orderly: bool, meanwhile: impl FnOnce(&mut Self)) {
        let jump = [0, 0, 3_600, -3_600][self.rng.random_range(0..4)];
        let wall = self.talk.node.now().0.saturating_add_signed(jump);
        if is_orderly {
            self.talk.node.save_at(Moment { wall, boot: None }).unwrap();
        }
        let before = std::mem::replace(&mut self.talk, Talk::new()).node.identity;
        meanwhile(self);
        let away = self.rng.random_range(0..5);
        self.pass(away);
        self.talk = try_start(self.config.clone(), UnixSeconds(wall + away), &self.fails).unwrap();
        let after = self.talk.node.identity;
        if after.id == before.id {
            assert!(after.generation > before.generation, "seed {}", self.seed);
        } else {
            // The contents id has changed, so expect an empty cache. Routers rely on this too: such a node is
            // empty, or the router empties it.
            self.uniques.clear();
            self.known.clear();
            self.flush_at = None;
        }
    }

    /// Starts once while the first drive is not mounted.
    fn start_without_drive(&mut self) {
        let (there, away) = (self.directory.join("ssd"), self.directory.join("away"));
        let was_optional = self.config.flash_optional;
        self.restart(true, |history| {
            fs::rename(&there, &away).unwrap();
            history.config.flash_optional = false;
            assert!(try_start(history.config.clone(), START, &history.fails).is_err());
            history.config.flash_optional = true;
        });
        (0..100).for_each(|_request| self.request());
        self.restart(true, |history| {
            fs::rename(&away, &there).unwrap();
            history.config.flash_optional = was_optional;
        });
    }

    /// Copies one of the node's directories, serves more requests, and then restores the old copy. The node must
    /// detect from its other directories that the copy is outdated.
    fn restore_snapshot(&mut self) {
        let name = if self.config.persist.is_some() && self.rng.random() {
            "memory"
        } else {
            "ssd"
        };
        let (directory, snapshot) = (self.directory.join(name), self.directory.join("snapshot"));
        self.restart(true, |_history| {
            fs::create_dir(&snapshot).unwrap();
            let entries = fs::read_dir(&directory).unwrap().map(Result::unwrap);
            for file in entries.filter(|entry| entry.path().is_file()) {
                fs::copy(file.path(), snapshot.join(file.file_name())).unwrap();
            }
        });
        (0..100).for_each(|_request| self.request());
        let is_orderly = self.rng.random();
        self.restart(is_orderly, |_history| {
            fs::remove_dir_all(&directory).unwrap();
            fs::rename(&snapshot, &directory).unwrap();
        });
    }

    /// Simulates a downgrade in which an earlier release serves and crashes. That release invalidates the
    /// saved files, but leaves the stamp file unchanged.
    fn roll_back(&mut self) {
        self.restart(true, |history| {
            let saved = if history.config.persist.is_some() {
                "memory/superblock"
            } else {
                "ssd/items.index"
            };
            if fs::remove_file(history.directory.join(saved)).is_ok() {
                history.known.clear();
            }
        });
    }

    fn request(&mut self) {
        let key = self.rng.random_range(0..KEYS);
        match self.rng.random_range(0..100) {
            0..35 => self.write("set", key),
            verb @ 35..50 => self.write(["add", "replace", "append", "prepend", "cas"][verb % 5], key),
            50..65 => self.change(key),
            _most => self.read(key),
        }
    }

    fn step(&mut self) {
        let has_two_directories = self.config.persist.is_some() || !self.config.more_flash.is_empty();
        match self.rng.random_range(0..12_000) {
            0..5 => self.restart(true, |_history| {}),
            5 => self.restart(false, |_history| {}),
            6 => self.start_without_drive(),
            7 if has_two_directories && !self.fails.load(Ordering::Relaxed) => self.restore_snapshot(),
            8 => self.roll_back(),
            9 | 10 => {
                let delay = self.rng.random_range(0..2) * 10;
                assert_eq!(self.talk.text(&format!("flush_all {delay}\r\n")), "OK\r\n");
                self.flush_at = Some(self.seconds + delay);
                self.pass(0);
            }
            11..20 => self.fails.store(self.rng.random_ratio(1, 3), Ordering::Relaxed),
            20..25 => self.talk.spill(),
            25..130 => {
                self.talk.node.advance_clock(1);
                self.pass(1);
            }
            _most => self.request(),
        }
    }
}

/// Set `HEARTH_FLASH_SEEDS` to run more seeds.
/// They start at `HEARTH_FLASH_FIRST_SEED`, or at 0.
#[test]
fn no_client_reads_an_old_value_whatever_drives_directories_and_clocks_do() {
    let seeds = std::env::var("HEARTH_FLASH_SEEDS").map_or(5, |seeds| seeds.parse().unwrap());
    let first = std::env::var("HEARTH_FLASH_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + seeds {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        ["ssd", "other"]
            .iter()
            .for_each(|name| fs::create_dir(directory.join(name)).unwrap());
        let config = Config {
            persist: [1, 3, 4].contains(&(seed % 5)).then(|| directory.join("memory")),
            more_flash: [2, 3]
                .contains(&(seed % 5))
                .then(|| drive(&directory.join("other")))
                .into_iter()
                .collect(),
            flash_optional: seed % 5 == 4,
            ..config(&directory.join("ssd"))
        };
        let fails = Arc::default();
        let mut history = History {
            seed,
            directory,
            rng: SmallRng::seed_from_u64(seed),
            talk: try_start(config.clone(), START, &fails).unwrap(),
            config,
            fails,
            known: HashMap::new(),
            uniques: HashMap::new(),
            seconds: 0,
            flush_at: None,
            writes: 0,
            hits: 0,
        };
        (0..STEPS).for_each(|_step| history.step());
        assert!(history.hits > 300, "seed {seed}: {} hits", history.hits);
    }
}

//! Tests how the marker `.hearth-contents-*` treats items that an earlier release saved without a contents id.
//! They are served only if they were saved after the last start at their path.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

use super::flash::{config, drive, try_start};
use super::{START, Talk};
use crate::config::Config;

/// Where the node saves its items.
#[derive(Debug, Clone, Copy)]
enum Saves {
    Flash,
    Persist,
    Both,
}

const ALL: [Saves; 3] = [Saves::Flash, Saves::Persist, Saves::Both];
/// When the earlier release has saved its items, in milliseconds after `START`.
const SAVED_MS: i64 = 500;

/// A machine with a drive that is mounted at `ssd`. The present release has run once, and has left its markers.
struct Machine {
    root: TempDir,
    saves: Saves,
}

fn set_time(file: &Path, after_start_ms: i64) {
    let since = Duration::from_millis((START.0 * 1_000).saturating_add_signed(after_start_ms));
    let file = File::open(file).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH + since).unwrap();
}

impl Machine {
    fn new(saves: Saves) -> Self {
        let root = tempfile::tempdir().unwrap();
        let machine = Self { root, saves };
        for name in ["ssd", "hidden"] {
            fs::create_dir(machine.at(name)).unwrap();
        }
        machine.run("set key 0 0 3\r\nold\r\n");
        machine
    }

    fn at(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn start(&self, ssd: &Path) -> Talk {
        let config = Config {
            persist: (!matches!(self.saves, Saves::Flash)).then(|| ssd.to_owned()),
            flash: (!matches!(self.saves, Saves::Persist)).then(|| drive(ssd)),
            ..config(ssd)
        };
        try_start(config, START, &Arc::default()).unwrap()
    }

    /// Starts the present release, sends it `request`, and stops it.
    fn run(&self, request: &str) -> String {
        let mut talk = self.start(&self.at("ssd"));
        let reply = talk.text(request);
        talk.node.save().unwrap();
        reply
    }

    /// Replaces the saved files as an earlier release does. It changes neither stamp files nor markers.
    fn roll_back(&self) {
        let elsewhere = tempfile::tempdir().unwrap();
        let mut talk = self.start(elsewhere.path());
        talk.text("set key 0 0 8\r\nrollback\r\n");
        if let Some(drives) = &talk.node.flash {
            talk.spill();
            drives.iter().for_each(|drive| drive.close(START.0).unwrap());
        }
        if let Some(persist) = &talk.node.directory {
            persist.save(&talk.node.store, START, START).unwrap();
        }
        drop(talk);
        for file in fs::read_dir(elsewhere.path()).unwrap().map(Result::unwrap) {
            if !file.file_name().to_string_lossy().ends_with("contents") {
                set_time(&file.path(), SAVED_MS);
                fs::rename(file.path(), self.at("ssd").join(file.file_name())).unwrap();
            }
        }
    }

    fn set_time_of_markers(&self, after_start_ms: i64) {
        let entries = fs::read_dir(self.root.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let markers: Vec<_> = entries.filter(|path| path.is_file()).collect();
        assert!(!markers.is_empty(), "{:?}", self.saves);
        markers.iter().for_each(|marker| set_time(marker, after_start_ms));
    }

    /// Mounts or unmounts the drive: each hides what was at the mount point.
    fn swap(&self) {
        for (from, to) in [("ssd", "moved"), ("hidden", "ssd"), ("moved", "hidden")] {
            fs::rename(self.at(from), self.at(to)).unwrap();
        }
    }

    fn assert_two_starts_serve(&self, expected: &str, case: &str) {
        for _start in 0..2 {
            assert_eq!(self.run("mg key v\r\n"), expected, "{:?}, {case}", self.saves);
        }
    }
}

const HIT: &str = "VA 8\r\nrollback\r\n";
const MISS: &str = "EN\r\n";

#[test]
fn items_of_an_earlier_release_are_served_only_if_they_are_newer_than_the_marker() {
    for saves in ALL {
        for (marker_ms, expected) in [
            (-60_000, HIT),
            (SAVED_MS - 100, HIT),
            (SAVED_MS + 100, MISS),
            (60_000, MISS),
        ] {
            let machine = Machine::new(saves);
            machine.roll_back();
            machine.set_time_of_markers(marker_ms);
            machine.assert_two_starts_serve(expected, &format!("marker at {marker_ms} ms"));
        }
    }
}

#[test]
fn a_start_without_the_drive_outdates_the_items_of_an_earlier_release() {
    for saves in ALL {
        for (substitute, starts_before) in [("an empty substitute", 0), ("a substitute with items", 1)] {
            let machine = Machine::new(saves);
            for _start in 0..starts_before {
                machine.swap();
                machine.run("set other 0 0 1\r\nx\r\n");
                machine.swap();
            }
            machine.set_time_of_markers(-60_000);
            machine.roll_back();
            machine.swap();
            machine.run("delete key\r\n");
            machine.swap();
            machine.assert_two_starts_serve(MISS, substitute);
        }
    }
}

#[test]
fn a_damaged_stamp_file_is_reported_as_damage() {
    for (saves, damages_flash) in [(Saves::Persist, false), (Saves::Both, false), (Saves::Both, true)] {
        let machine = Machine::new(saves);
        let ssd = machine.at("ssd");
        let stamp = match damages_flash {
            true => drive(&ssd).path.with_added_extension("contents"),
            false => ssd.join("contents"),
        };
        assert!(stamp.exists());
        fs::write(stamp, "{").unwrap();
        let mut talk = machine.start(&ssd);
        assert_eq!(talk.text("mg key v\r\n"), MISS);
        let outcome = talk
            .node
            .directory
            .as_ref()
            .map(|directory| directory.restored.outcome);
        assert_eq!(outcome, Some("damaged"), "{saves:?}");
    }
}

//! Tests of the whole flash tier against a model map.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::segments::SEGMENT_BYTES;

fn settings(directory: &Path, size_mib: u64) -> Settings {
    Settings {
        file: directory.join("items"),
        size_bytes: size_mib << 20,
        readers: 2,
        reads_waiting_max: 64,
        write_buffer_bytes: 4 << 20,
        index_bytes_max: u64::MAX,
        pause_after_error: Duration::from_millis(5),
    }
}

fn store(flash: &Flash, key: &[u8], value: &[u8]) -> bool {
    let attributes = Attributes {
        flags: 7,
        expires: 0,
        accessed: 5,
        cas: value.len() as u64,
        marks: 3,
    };
    // Supply the value in pieces, as the store does for large values.
    flash.store(key, &attributes, value.len(), |put| {
        value.chunks(1000).for_each(put)
    })
}

fn get(flash: &Flash, key: &[u8]) -> Option<Vec<u8>> {
    let place = flash.find(key)?;
    let record = match flash.read(key, place) {
        Read::Done(record) => record,
        Read::Waiting(pending) => pending.wait(),
        Read::Refused => None,
    }?;
    assert_eq!(record.key(), key);
    assert_eq!(record.attributes().cas, record.value().len() as u64);
    Some(record.value().to_vec())
}

/// Waits until the writer thread has written all full segments to the drive.
fn settle(flash: &Flash) {
    let began = clock::now();
    while flash.shared.log.lock().waiting() > 0 {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "the writer thread ended"
        );
        thread::yield_now();
    }
}

/// An in-memory device that fails on demand.
#[derive(Default)]
struct Faulty {
    bytes: Mutex<Vec<u8>>,
    fails: AtomicBool,
    is_cached: AtomicBool,
}

impl Device for Faulty {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let mut disk = self.bytes.lock();
        let fails = self.fails.load(Ordering::Relaxed);
        // Simulate a failed write that has already put a third of its data on the drive.
        let len = if fails { bytes.len() / 3 } else { bytes.len() };
        let end = disk.len().max(start + bytes.len());
        disk.resize(end, 0);
        disk[start..start + len].copy_from_slice(&bytes[..len]);
        if fails {
            return Err(io::Error::other("the test says so"));
        }
        Ok(())
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if self.fails.load(Ordering::Relaxed) {
            return Err(io::Error::other("the test says so"));
        }
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let disk = self.bytes.lock();
        let part = disk.get(start..start + bytes.len());
        bytes.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn read_cached(&self, bytes: &mut [u8], offset: u64) -> bool {
        self.is_cached.load(Ordering::Relaxed) && self.read(bytes, offset).is_ok()
    }
}

/// Builds a value of random length that repeats the write's number, so that a stale value is recognised.
fn value(rng: &mut SmallRng, write: u32) -> Vec<u8> {
    let len = if rng.random_ratio(1, 200) {
        rng.random_range(0..1_500_000)
    } else {
        rng.random_range(0..5_000)
    };
    write
        .to_le_bytes()
        .iter()
        .copied()
        .cycle()
        .take(len + 4)
        .collect()
}

#[test]
fn no_read_returns_an_old_value_whatever_the_drive_does() {
    let mut hits = 0;
    for seed in 0..6 {
        let directory = tempfile::tempdir().unwrap();
        let device = Arc::new(Faulty::default());
        let flash = Flash::on_device(settings(directory.path(), 16), Arc::<Faulty>::clone(&device)).unwrap();
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut current: HashMap<u32, Vec<u8>> = HashMap::new();
        for write in 0..15_000 {
            let number = rng.random_range(0..4_000_u32);
            let key = format!("key:{number}");
            match rng.random_range(0..1_000) {
                0 => {
                    flash.remove_all();
                    current.clear();
                }
                1 => device.fails.store(rng.random(), Ordering::Relaxed),
                2 if write % 2 == 0 => flash.tick(write),
                2 => device.is_cached.store(rng.random(), Ordering::Relaxed),
                3..300 => {
                    let value = value(&mut rng, write);
                    store(&flash, key.as_bytes(), &value);
                    current.insert(number, value);
                }
                300..400 => {
                    flash.remove(key.as_bytes());
                    current.remove(&number);
                }
                _read => {
                    if let Some(found) = get(&flash, key.as_bytes()) {
                        assert!(
                            current.get(&number) == Some(&found),
                            "seed {seed}, step {write}: {key}"
                        );
                        hits += 1;
                    }
                }
            }
        }
    }
    assert!(hits > 1_000, "only {hits} reads found their item");
}

#[test]
fn an_orderly_restart_keeps_the_items() {
    let directory = tempfile::tempdir().unwrap();
    let size_mib = 32;
    let key = |number: u32| format!("key:{number}").into_bytes();
    let value = |number: u32| vec![u8::try_from(number % 251).unwrap(); 900];
    let items = 20_000;
    {
        let flash = Flash::open(settings(directory.path(), size_mib)).unwrap();
        for number in 0..items {
            // Retry when the write buffer is full.
            while !store(&flash, &key(number), &value(number)) {
                settle(&flash);
            }
        }
        assert!(flash.remove(&key(5)));
        flash.close(7).unwrap();
    }
    let flash = Flash::open(settings(directory.path(), size_mib)).unwrap();
    assert_eq!(flash.mark(), Some(7));
    assert_eq!(get(&flash, &key(5)), None);
    let found = (0..items)
        .filter(|number| get(&flash, &key(*number)) == Some(value(*number)))
        .count();
    assert!(found >= 19_900, "{found} of {items}");
    assert!(flash.figures().items >= 19_900);
    drop(flash);
    // The previous instance was dropped without `close`, so the tier starts empty.
    let flash = Flash::open(settings(directory.path(), size_mib)).unwrap();
    assert_eq!(
        (0..items)
            .filter(|number| flash.find(&key(*number)).is_some())
            .count(),
        0
    );
}

#[test]
fn a_damaged_index_or_another_size_starts_an_empty_tier() {
    for damage in ["bytes", "length", "size"] {
        let directory = tempfile::tempdir().unwrap();
        let flash = Flash::open(settings(directory.path(), 16)).unwrap();
        store(&flash, b"key", b"value");
        flash.close(7).unwrap();
        drop(flash);
        let index = directory.path().join("items.index");
        let mut bytes = std::fs::read(&index).unwrap();
        let last = bytes.len() - 1;
        match damage {
            "bytes" => bytes[last] ^= 1,
            "length" => bytes.truncate(last),
            _size => {}
        }
        std::fs::write(&index, bytes).unwrap();
        let size_mib = if damage == "size" { 17 } else { 16 };
        let flash = Flash::open(settings(directory.path(), size_mib)).unwrap();
        assert_eq!(get(&flash, b"key"), None, "{damage}");
        assert!(store(&flash, b"key", b"new"));
        assert_eq!(get(&flash, b"key").as_deref(), Some(&b"new"[..]));
    }
}

#[test]
fn a_scan_visits_every_item_that_can_be_found_once() {
    let directory = tempfile::tempdir().unwrap();
    let flash = Flash::open(settings(directory.path(), 16)).unwrap();
    let mut rng = SmallRng::seed_from_u64(3);
    for write in 0..12_000 {
        let number = rng.random_range(0..6_000_u32);
        let value = value(&mut rng, write);
        while !store(&flash, format!("key:{number}").as_bytes(), &value) {
            settle(&flash);
        }
    }
    // The cleaner may still move or drop items, and a scan visits a moved item twice. Repeat the scan until
    // the log does not change during it.
    let state = || {
        let head = flash.shared.log.lock().head();
        (head, flash.figures().items)
    };
    let (seen, known, items) = loop {
        let before = state();
        let mut seen: HashMap<Vec<u8>, u32> = HashMap::new();
        let mut next = Some(0);
        while let Some(from) = next {
            next = flash
                .scan(from, |record| {
                    *seen.entry(record.key().to_vec()).or_default() += 1
                })
                .unwrap();
        }
        let known = (0..6_000)
            .filter(|number| get(&flash, format!("key:{number}").as_bytes()).is_some())
            .count();
        if state() == before {
            break (seen, known, before.1);
        }
    };
    assert!(known > 1_000, "{known}");
    assert_eq!(seen.len(), known);
    assert!(seen.values().all(|times| *times == 1));
    assert_eq!(items, known as u64);
}

#[test]
fn a_drive_that_refuses_writes_is_left_alone_for_a_while() {
    let directory = tempfile::tempdir().unwrap();
    let device = Arc::new(Faulty::default());
    let patient = Settings {
        pause_after_error: Duration::from_secs(1_000),
        ..settings(directory.path(), 16)
    };
    let flash = Flash::on_device(patient, Arc::<Faulty>::clone(&device)).unwrap();
    device.fails.store(true, Ordering::Relaxed);
    let value = vec![1; 100_000];
    while flash.figures().write_errors == 0 {
        store(&flash, b"key", &value);
        thread::yield_now();
    }
    settle(&flash);
    let refused = flash.figures().refused;
    assert!(!store(&flash, b"key", b"later"));
    assert_eq!(flash.figures().refused, refused + 1);
    assert_eq!(get(&flash, b"key"), None, "the value before must not come back");
}

#[test]
fn one_file_serves_one_process_and_must_fit() {
    let directory = tempfile::tempdir().unwrap();
    let _first = Flash::open(settings(directory.path(), 16)).unwrap();
    assert!(matches!(
        Flash::open(settings(directory.path(), 16)),
        Err(OpenError::InUse(_))
    ));
    assert!(matches!(
        Flash::open(settings(directory.path(), 15)),
        Err(OpenError::Size(_))
    ));
    let elsewhere = directory.path().join("no such folder");
    assert!(matches!(
        Flash::open(settings(&elsewhere, 16)),
        Err(OpenError::Io { .. })
    ));
}

#[test]
fn the_index_stays_within_its_limit_and_keeps_the_newest_items() {
    let directory = tempfile::tempdir().unwrap();
    let limit = 256 << 10;
    let small = Settings {
        index_bytes_max: limit,
        ..settings(directory.path(), 64)
    };
    let flash = Flash::open(small).unwrap();
    let key = |number: u32| format!("key:{number}").into_bytes();
    let mut most = 0;
    for number in 0..400_000 {
        while !store(&flash, &key(number), b"small") {
            settle(&flash);
        }
        most = most.max(flash.shared.index_bytes.load(Ordering::Relaxed));
    }
    assert!(most < limit + limit / 4, "{most} bytes");
    let newest = (390_000..400_000)
        .filter(|number| get(&flash, &key(*number)).is_some())
        .count();
    assert!(newest > 9_900, "{newest} of 10,000");
    flash.limit_index(limit / 2);
    for number in 400_000..500_000 {
        while !store(&flash, &key(number), b"small") {
            settle(&flash);
        }
    }
    let bytes = flash.shared.index_bytes.load(Ordering::Relaxed);
    assert!(bytes < limit * 3 / 4, "{bytes} bytes after the limit was halved");
}

#[test]
fn reads_that_wait_hold_no_memory_for_their_records() {
    let directory = tempfile::tempdir().unwrap();
    let device = Arc::new(Faulty::default());
    let flash = Flash::on_device(settings(directory.path(), 16), Arc::<Faulty>::clone(&device)).unwrap();
    let value = vec![7; 900_000];
    for key in [b"first", b"other"] {
        assert!(store(&flash, key, &value));
    }
    flash.shared.log.lock().seal_rest();
    flash.shared.sealed.notify_one();
    settle(&flash);
    let place = flash.find(b"first").unwrap();
    let excerpt = flash.shared.log.lock().excerpt(place);
    assert_eq!(excerpt.bytes.capacity(), 0);
    assert_eq!(get(&flash, b"first"), Some(value));
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = clock::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(60), "{what}");
        thread::yield_now();
    }
}

fn on_faulty(size_mib: u64) -> (Flash, Arc<Faulty>) {
    let device = Arc::new(Faulty::default());
    let flash = Flash::on_device(settings(Path::new(""), size_mib), Arc::<Faulty>::clone(&device));
    (flash.unwrap(), device)
}

/// Stores 10 KB that expire at `expires`, and waits for the writer.
fn store_until(flash: &Flash, key: &str, expires: u32) {
    let attributes = Attributes {
        expires,
        cas: 10_000,
        ..Attributes::default()
    };
    while !flash.store(key.as_bytes(), &attributes, 10_000, |put| put(&[7; 10_000])) {
        settle(flash);
    }
    settle(flash);
}

#[test]
fn dead_space_is_used_before_live_items_are_given_up() {
    // The test stores 15 MB, of which a tenth stays live. The other items expire or are removed.
    for expires in [100, 0] {
        let (flash, _device) = on_faulty(16);
        for number in 0..1_500 {
            store_until(
                &flash,
                &format!("old:{number}"),
                if number % 10 == 0 { 0 } else { expires },
            );
        }
        for number in (0..1_500).filter(|number| number % 10 != 0 && expires == 0) {
            assert!(flash.remove(format!("old:{number}").as_bytes()));
        }
        let mut now = 100;
        for number in 0..700 {
            eventually("the cleaner frees slots", || {
                now += 1;
                flash.tick(now);
                flash.shared.log.lock().segments.free_slots() >= 2
            });
            store_until(&flash, &format!("new:{number}"), 0);
        }
        let keys = (0..150).map(|number| format!("old:{}", number * 10));
        let keys = keys.chain((0..700).map(|number| format!("new:{number}")));
        // The cleaner may move a record between the look-up and the read. Keys may share an entry of the index.
        let lost = keys
            .filter(|key| (0..3).all(|_try| get(&flash, key.as_bytes()).is_none()))
            .count();
        assert!(lost <= 2, "{lost} items are lost");
        assert_eq!((flash.figures().dropped, flash.figures().damaged), (0, 0));
    }
}

#[test]
fn a_damaged_record_is_counted_once() {
    let (flash, device) = on_faulty(16);
    (0..200).for_each(|number| store_until(&flash, &format!("key:{number}"), 0));
    device.bytes.lock()[..SEGMENT_BYTES].fill(b'?');
    assert_eq!((get(&flash, b"key:3"), get(&flash, b"key:3")), (None, None));
    assert_eq!(flash.figures().damaged, 1);
}

#[test]
fn a_read_that_hangs_ends_at_its_deadline() {
    let (flash, device) = on_faulty(16);
    (0..200).for_each(|number| store_until(&flash, &format!("key:{number}"), 0));
    let hanging = device.bytes.lock();
    let Read::Waiting(pending) = flash.read(b"key:3", flash.find(b"key:3").unwrap()) else {
        panic!("the record is on the drive");
    };
    (0..5).for_each(|_tick| flash.tick(0));
    assert_eq!(flash.figures().reads_late, 1);
    assert!(pending.wait().is_none());
    drop(hanging);
    eventually("the item stays", || get(&flash, b"key:3").is_some());
    eventually("no bytes stay counted", || flash.shared.readers.held_bytes() == 0);
}

#[test]
fn the_largest_record_fits_the_smallest_tier_and_the_budget_limits_writes() {
    let (flash, _device) = on_faulty(16);
    let value = vec![7; (7 << 20) - 44 - 3];
    assert!(!store(&flash, b"long", &value) && store(&flash, b"key", &value));
    settle(&flash);
    assert!(get(&flash, b"key") == Some(value));
    flash.allow_writes(0, 1_000);
    assert!(store(&flash, b"a", &[7; 600]) && !store(&flash, b"b", &[7; 600]));
    flash.allow_writes(600, 1_000);
    assert!(store(&flash, b"b", &[7; 600]));
    assert_eq!(flash.figures().over_budget, 1);
}

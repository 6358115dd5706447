//! Tests that a saved store is restored completely and only once, or not at all, whatever happened to its
//! files. Covers disks (copied) and tmpfs (mapped).

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use protocol::UnixSeconds;
use tempfile::TempDir;

use super::{Dir, PersistDir, PersistError, Saved, is_in_memory};
use crate::store::{Change, Item, NewItem, Read, Seconds, Store, StoreConfig};
use bytes::BytesMut;

const START: UnixSeconds = UnixSeconds(1_750_000_000);
const ITEMS: u32 = 5000;

fn later(seconds: u64) -> UnixSeconds {
    UnixSeconds(START.0 + seconds)
}

fn open(path: &Path, config: &StoreConfig, now: UnixSeconds) -> Result<(Store, PersistDir), PersistError> {
    let mut directory = PersistDir::lock(path)?;
    Ok((
        directory.load(Saved::Valid { set_back_seconds: 0 }, config, now)?,
        directory,
    ))
}

fn config() -> StoreConfig {
    StoreConfig {
        memory_limit_bytes: 16 << 20,
        shards: Some(4),
        threads: 2,
        ..StoreConfig::default()
    }
}

/// Fills the store with numbered items. One in a hundred is large.
fn fill(store: &Store) {
    let now = store.seconds(START);
    for n in 0..ITEMS {
        let value = vec![n.to_le_bytes()[0]; if n % 100 == 0 { 50_000 } else { 100 }];
        let stored = store.update(store.lookup(&n.to_le_bytes()), now, Read::Plain, &value, |_| {
            (Change::Put(NewItem::new(&value)), ())
        });
        stored.unwrap();
    }
}

/// Counts the items of `fill` that the store still has, and checks their values.
fn held(store: &Store, at: UnixSeconds) -> u32 {
    let now = store.seconds(at);
    let is_held = |n: &u32| {
        store.get(store.lookup(&n.to_le_bytes()), now, Read::Plain, |item| {
            item.is_some_and(|item| {
                item.value
                    .for_each_chunk(|chunk| assert!(chunk.iter().all(|&byte| byte == n.to_le_bytes()[0])));
                true
            })
        })
    };
    u32::try_from((0..ITEMS).filter(is_held).count()).unwrap()
}

/// Returns the directories to test in: one on disk, and one on tmpfs if the system has it.
fn places() -> Vec<PathBuf> {
    let disk = std::env::current_exe().unwrap().parent().unwrap().to_owned();
    let memory = Path::new("/dev/shm");
    let is_tmpfs = fs::File::open(memory).is_ok_and(|directory| is_in_memory(&directory).unwrap_or(false));
    let memory = is_tmpfs.then(|| memory.to_owned());
    std::iter::once(disk).chain(memory).collect()
}

/// An unlocked directory with a saved, filled store.
fn saved() -> (TempDir, PathBuf) {
    saved_in(&places()[0])
}

fn saved_in(place: &Path) -> (TempDir, PathBuf) {
    let scratch = TempDir::new_in(place).unwrap();
    let path = scratch.path().join("made/here");
    let (store, directory) = open(&path, &config(), START).unwrap();
    assert_eq!(directory.restored.outcome, "first");
    fill(&store);
    directory.save(&store, START, START).unwrap();
    (scratch, path)
}

fn start(path: &Path, at: UnixSeconds) -> (Store, PersistDir) {
    open(path, &config(), at).unwrap()
}

/// Asserts that the node starts empty with this outcome, and that it can then save and restart warm.
#[track_caller]
fn starts_empty(path: &Path, config: &StoreConfig, at: UnixSeconds, outcome: &str) {
    let (store, directory) = open(path, config, at).unwrap();
    assert_eq!((directory.restored.outcome, held(&store, at)), (outcome, 0));
    assert_eq!(store.counters().items, 0);
    let left = fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().metadata().unwrap());
    let left_bytes: u64 = left
        .filter(fs::Metadata::is_file)
        .map(|left| left.blocks() * 512)
        .sum();
    let used_bytes = if directory.in_memory {
        store.counters().used_bytes
    } else {
        0
    };
    assert!(
        left_bytes <= used_bytes,
        "what cannot be used takes no room: {left_bytes} bytes"
    );
    fill(&store);
    directory.save(&store, at, at).unwrap();
    drop((store, directory));
    let (store, directory) = open(path, config, at).unwrap();
    assert_eq!((directory.restored.outcome, held(&store, at)), ("warm", ITEMS));
}

#[test]
fn all_items_are_restored_but_only_once() {
    for place in places() {
        let (_scratch, path) = saved_in(&place);
        let (store, directory) = start(&path, later(5));
        assert_eq!(
            (directory.restored.outcome, directory.restored.items),
            ("warm", u64::from(ITEMS))
        );
        assert!(directory.restored.bytes > 2_000_000);
        assert_eq!(held(&store, later(5)), ITEMS);
        // Simulate a crash. The restored items must not be restored a second time, because they may be stale
        // by then.
        drop((store, directory));
        starts_empty(&path, &config(), later(10), "unclean");
    }
}

#[test]
fn a_store_on_tmpfs_is_served_in_place_and_survives_many_restarts() {
    let Some(place) = places().into_iter().nth(1) else {
        return;
    };
    let (_scratch, path) = saved_in(&place);
    let inodes = || {
        let inode = |number| fs::metadata(path.join(format!("shard-{number}"))).unwrap().ino();
        (0..4).map(inode).collect::<Vec<_>>()
    };
    let before = inodes();
    for round in 0..5 {
        let at = later(round);
        let (store, directory) = start(&path, at);
        assert_eq!(
            (directory.restored.outcome, held(&store, at)),
            ("warm", ITEMS),
            "{round}"
        );
        // Store more items, so that the restored store must grow beyond the memory that it used before.
        let value = vec![b'm'; 50_000];
        for n in 0..20 {
            let key = format!("more-{round}-{n}");
            let stored = store.update(
                store.lookup(key.as_bytes()),
                store.seconds(at),
                Read::Plain,
                &value,
                |_| (Change::Put(NewItem::new(&value)), ()),
            );
            stored.unwrap();
        }
        let items = store.counters().items;
        assert_eq!(items, u64::from(ITEMS) + 20 * (round + 1));
        directory.save(&store, at, at).unwrap();
        assert_eq!(inodes(), before, "the same files, not copies");
    }
}

#[test]
fn links_in_the_directory_are_neither_read_nor_written_through() {
    for place in places() {
        let (scratch, path) = saved_in(&place);
        let somebodys = scratch.path().join("somebody's");
        fs::write(&somebodys, b"text").unwrap();
        let leave_links = |names: &[&str]| {
            for name in names {
                let _replaced = fs::remove_file(path.join(name));
                symlink(&somebodys, path.join(name)).unwrap();
            }
        };
        leave_links(&["superblock", "superblock.new", "serving", "tables-1", "shard-2"]);
        let (store, directory) = start(&path, START);
        assert_eq!(directory.restored.outcome, "damaged");
        leave_links(&["superblock", "superblock.new", "serving", "tables-1", "shard-9"]);
        directory.save(&store, START, START).unwrap();
        drop((store, directory));
        assert_eq!(fs::read(&somebodys).unwrap(), b"text");
        fs::hard_link(&somebodys, path.join("superblock.new")).unwrap();
        assert_eq!(start(&path, START).1.restored.outcome, "warm");
        assert_eq!(fs::read(&somebodys).unwrap(), b"text");
    }
}

#[test]
fn a_directory_moved_between_disk_and_tmpfs_is_restored() {
    let places = places();
    for (from, to) in places
        .iter()
        .zip(places.iter().skip(1))
        .chain(places.iter().skip(1).zip(&places))
    {
        let (_scratch, path) = saved_in(from);
        let scratch = TempDir::new_in(to).unwrap();
        for entry in fs::read_dir(&path).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), scratch.path().join(entry.file_name())).unwrap();
        }
        let (store, directory) = start(scratch.path(), START);
        assert_eq!((directory.restored.outcome, held(&store, START)), ("warm", ITEMS));
    }
}

#[test]
fn an_unwritable_directory_is_an_error_and_keeps_the_saved_items() {
    let (_scratch, path) = saved();
    // Permissions do not stop root, so make the write fail by putting a directory at the file's path.
    fs::create_dir(path.join("superblock.new")).unwrap();
    assert!(matches!(
        open(&path, &config(), START),
        Err(PersistError::System { .. })
    ));
    fs::remove_dir(path.join("superblock.new")).unwrap();
    assert_eq!(
        start(&path, START).1.restored.outcome,
        "warm",
        "all is still there"
    );
}

#[test]
fn an_interrupted_save_is_not_restored() {
    // Simulate a save that stopped before the superblock was written, or before it was renamed.
    let (_scratch, path) = saved();
    fs::remove_file(path.join("superblock")).unwrap();
    fs::write(path.join("serving"), b"").unwrap();
    starts_empty(&path, &config(), START, "unclean");
    let (_scratch, path) = saved();
    fs::rename(path.join("superblock"), path.join("superblock.new")).unwrap();
    fs::write(path.join("serving"), b"").unwrap();
    starts_empty(&path, &config(), START, "unclean");
}

/// Returns the total size in bytes of the saved store's files in a directory.
fn sizes(path: &Path) -> u64 {
    let entries = fs::read_dir(path).unwrap().map(|entry| entry.unwrap());
    let files = entries.filter(|entry| entry.file_name() != "serving");
    let files = files
        .map(|entry| entry.metadata().unwrap())
        .filter(fs::Metadata::is_file);
    files.map(|file| file.len()).sum()
}

#[test]
fn nothing_is_restored_if_any_file_is_damaged_truncated_or_missing() {
    let names = |path: &Path| {
        let names = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        names
            .filter(|path| !path.ends_with("serving"))
            .collect::<Vec<_>>()
    };
    for place in places() {
        let (_scratch, path) = saved_in(&place);
        let count = names(&path).len();
        assert_eq!(count, 9, "two files for each of four shards, and a superblock");
        for number in 0..count {
            for damage in [
                "flip the first",
                "flip a middle",
                "flip the last",
                "shorten",
                "lengthen",
                "remove",
            ] {
                let (_scratch, path) = saved_in(&place);
                let name = &names(&path)[number];
                let bytes = fs::read(name).unwrap();
                let flip = |at: usize| {
                    let file = fs::OpenOptions::new().write(true).open(name).unwrap();
                    file.write_all_at(&[bytes[at] ^ 4], at as u64).unwrap();
                };
                match damage {
                    "flip the first" => flip(0),
                    "flip a middle" => flip(bytes.len() / 2),
                    "flip the last" => flip(bytes.len() - 1),
                    "shorten" => fs::write(name, &bytes[..bytes.len() - 1]).unwrap(),
                    "lengthen" => fs::write(name, [&bytes[..], b"x"].concat()).unwrap(),
                    _remove => fs::remove_file(name).unwrap(),
                }
                let left: u64 = sizes(&path);
                let (store, directory) = start(&path, START);
                assert_eq!(
                    (directory.restored.outcome, store.counters().items),
                    ("damaged", 0),
                    "{damage} of {}",
                    name.display()
                );
                // The files that were moved aside may be larger than before, because mapping extends them.
                assert!(sizes(&path.join("kept-1")) >= left, "nothing is deleted");
            }
        }
    }
}

#[test]
fn shards_of_another_save_are_not_restored() {
    for place in places() {
        let ((_one, path), (_two, other)) = (saved_in(&place), saved_in(&place));
        fs::copy(other.join("shard-2"), path.join("shard-2")).unwrap();
        starts_empty(&path, &config(), START, "damaged");
    }
}

#[test]
fn another_configuration_format_or_clock_starts_empty_and_says_which() {
    let (_scratch, path) = saved();
    let other = StoreConfig {
        item_size_max_bytes: 2 << 20,
        ..config()
    };
    starts_empty(&path, &other, START, "config");
    let (_scratch, path) = saved();
    let other = StoreConfig {
        shards: Some(2),
        ..config()
    };
    starts_empty(&path, &other, START, "config");
    let (_scratch, path) = saved();
    let mut bytes = fs::read(path.join("superblock")).unwrap();
    bytes[8] ^= 3;
    fs::write(path.join("superblock"), bytes).unwrap();
    starts_empty(&path, &config(), START, "version");
    let (_scratch, path) = saved();
    starts_empty(&path, &config(), UnixSeconds(START.0 - 60), "clock");
    let (_scratch, path) = saved();
    assert_eq!(start(&path, UnixSeconds(START.0 - 5)).1.restored.outcome, "warm");
}

#[test]
fn a_directory_serves_one_node_at_a_time() {
    let (_scratch, path) = saved();
    let (_store, directory) = start(&path, START);
    assert!(matches!(
        open(&path, &config(), START),
        Err(PersistError::InUse { .. })
    ));
    drop(directory);
    assert!(open(&path, &config(), START).is_ok());
}

#[test]
fn a_path_that_is_a_file_is_an_error_and_the_file_stays() {
    let scratch = TempDir::new().unwrap();
    let path = scratch.path().join("file");
    fs::write(&path, b"somebody's").unwrap();
    assert!(matches!(
        open(&path, &config(), START),
        Err(PersistError::NotAFolder { .. })
    ));
    assert_eq!(fs::read(&path).unwrap(), b"somebody's");
}

#[test]
fn a_failed_save_leaves_nothing_to_restore() {
    let (_scratch, path) = saved();
    let (store, directory) = start(&path, START);
    // Put a directory at the path of one shard's file, so that the save fails after other shards were written.
    fs::create_dir(path.join("tables-3")).unwrap();
    let failed = directory.save(&store, START, START);
    assert!(
        failed
            .unwrap_err()
            .to_string()
            .contains("the next start will be empty")
    );
    fs::remove_dir(path.join("tables-3")).unwrap();
    drop((store, directory));
    starts_empty(&path, &config(), START, "unclean");
}

#[test]
fn restored_ttls_survive_a_jump_of_the_wall_clock() {
    let scratch = TempDir::new().unwrap();
    let (store, directory) = open(scratch.path(), &config(), START).unwrap();
    let expires = Some(store.seconds(later(100)));
    let stored = store.update(
        store.lookup(b"k"),
        store.seconds(START),
        Read::Plain,
        b"v",
        |_| {
            let item = NewItem {
                expires,
                ..NewItem::new(b"v")
            };
            (Change::Put(item), ())
        },
    );
    stored.unwrap();
    // The wall clock was set forward by an hour while the node ran; 10 of the 100 seconds have passed.
    directory.save(&store, later(10), later(3610)).unwrap();
    drop((store, directory));
    let (store, _directory) = start(scratch.path(), later(3612));
    let is_there = |at| {
        store.get(store.lookup(b"k"), store.seconds(at), Read::Peek, |item| {
            item.is_some()
        })
    };
    assert!(is_there(later(3699)) && !is_there(later(3700)));
}

#[test]
fn a_restore_is_retried_after_two_killed_starts_but_not_after_three() {
    let (_scratch, path) = saved();
    fs::write(path.join("opening"), "..").unwrap();
    let (store, directory) = start(&path, START);
    assert_eq!((directory.restored.outcome, held(&store, START)), ("warm", ITEMS));
    drop((store, directory));
    let (_scratch, path) = saved();
    fs::write(path.join("opening"), "...").unwrap();
    let all = sizes(&path) - 3;
    starts_empty(&path, &config(), START, "damaged");
    assert_eq!(sizes(&path.join("kept-1")), all);
}

#[test]
fn files_that_a_kubelet_opened_to_the_group_of_the_node_are_restored() {
    for place in places() {
        for (mode, outcome) in [(0o660, "warm"), (0o662, "damaged")] {
            let (_scratch, path) = saved_in(&place);
            for entry in fs::read_dir(&path).unwrap() {
                fs::set_permissions(entry.unwrap().path(), fs::Permissions::from_mode(mode)).unwrap();
            }
            let (_store, directory) = start(&path, START);
            assert_eq!(directory.restored.outcome, outcome, "{mode:o}");
            // On a tmpfs, the files are now the node's memory.
            if let Ok(shard) = fs::metadata(path.join("shard-0")) {
                assert_eq!(shard.permissions().mode() & 0o777, 0o600);
            }
        }
    }
}

#[test]
fn only_the_newest_unreadable_files_are_kept() {
    let (_scratch, path) = saved();
    for (directory, file) in [
        ("kept-2", "shard-0"),
        ("kept-10", "shard-0"),
        ("kept-10", "notes"),
    ] {
        fs::create_dir_all(path.join(directory)).unwrap();
        fs::write(path.join(directory).join(file), "x").unwrap();
    }
    fs::write(path.join("superblock"), "damaged").unwrap();
    drop(start(&path, START));
    let is_left = ["kept-2", "kept-10/shard-0", "kept-10/notes", "kept-11/shard-0"]
        .map(|name| path.join(name).exists());
    assert_eq!(is_left, [false, false, true, true]);
}

#[test]
fn a_start_that_ends_while_it_reads_leaves_all_items_to_the_next_on_a_disk_and_on_tmpfs() {
    for place in places() {
        let (_scratch, path) = saved_in(&place);
        for _killed in 0..2 {
            let mut directory = PersistDir::lock(&path).unwrap();
            let superblock = directory.read_superblock().unwrap().unwrap();
            let attempt = directory.begin_opening().unwrap();
            let restored = directory.restore(&superblock, attempt, &config(), START);
            assert!(restored.unwrap().is_some());
        }
        let (store, directory) = start(&path, START);
        assert_eq!(
            (directory.restored.outcome, held(&store, START)),
            ("warm", ITEMS),
            "{}",
            path.display()
        );
    }
}

#[test]
fn a_file_that_a_later_start_would_refuse_is_noticed_when_it_is_new() {
    let scratch = TempDir::new().unwrap();
    let dir = Dir::open(scratch.path()).unwrap();
    let path = scratch.path().join("new");
    dir.create("new").unwrap();
    assert!(dir.check_new_file("new").is_ok());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
    assert!(
        dir.check_new_file("new")
            .unwrap_err()
            .to_string()
            .contains("mode 777")
    );
    // Only root can give a file away.
    if std::os::unix::fs::chown(&path, Some(50_000), None).is_ok() {
        assert!(
            dir.check_new_file("new")
                .unwrap_err()
                .to_string()
                .contains("user 50000")
        );
    }
}

#[test]
fn no_restart_discards_items_for_the_age_of_their_store() {
    const YEAR: u64 = 365 * 86_400;
    for place in places() {
        let (_scratch, path) = saved_in(&place);
        for at in [5, 10, 20].map(|years| later(years * YEAR)) {
            let (store, directory) = start(&path, at);
            assert_eq!((directory.restored.outcome, held(&store, at)), ("warm", ITEMS));
            let key = store.lookup(b"lock");
            let now = store.seconds(at);
            let lock = NewItem {
                expires: Some(Seconds(now.0 + 5)),
                ..NewItem::new(b"held")
            };
            let taken = store.update(key, now, Read::Plain, b"", |old| {
                (Change::Put(lock), old.is_none())
            });
            assert!(taken.unwrap().result, "the last lock has ended");
            directory.save(&store, at, at).unwrap();
            drop((store, directory));
            let (store, directory) = start(&path, at);
            let expires = store.get(store.lookup(b"lock"), now, Read::Peek, |item| item?.expires);
            assert_eq!(expires, Some(Seconds(now.0 + 5)));
            directory.save(&store, at, at).unwrap();
        }
    }
}

/// Offset of the save time in a superblock.
const SAVED_AT: usize = 76;

/// Returns the value, flags and TTL that `tests/stored/make-memory-image` stored for this key number.
fn stored(number: u32) -> (Vec<u8>, u32, Option<u64>) {
    let len = match number % 50 {
        0 => 9000,
        short => short as usize,
    };
    let value = format!("{number}:").repeat(len).into_bytes()[..len].to_vec();
    let flags = [0, 1, 32, u32::MAX][number as usize % 4];
    // The five-year TTL was sent to the node as an absolute Unix time.
    let ttl = [None, Some(86_400), Some(5 * 365 * 86_400)][number as usize % 3];
    (value, flags, ttl)
}

#[test]
fn what_every_earlier_format_stored_opens_whole() {
    let directories = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored");
    for name in [
        "memory-image-2",
        "memory-image-3",
        "memory-image-4",
        "memory-image-5",
    ] {
        let superblock = fs::read(directories.join(name).join("superblock")).unwrap();
        let saved_at = u64::from_le_bytes(*superblock[SAVED_AT..].first_chunk().unwrap());
        let saved_at = UnixSeconds(saved_at);
        for place in places() {
            let scratch = TempDir::new_in(&place).unwrap();
            for entry in fs::read_dir(directories.join(name)).unwrap() {
                let entry = entry.unwrap();
                let copy = scratch.path().join(entry.file_name());
                fs::copy(entry.path(), &copy).unwrap();
                fs::set_permissions(&copy, fs::Permissions::from_mode(0o600)).unwrap();
            }
            let config = StoreConfig {
                memory_limit_bytes: 1 << 20,
                threads: 1,
                ..StoreConfig::default()
            };
            let config = StoreConfig {
                item_size_max_bytes: config.memory_limit_bytes / 2,
                ..config
            };
            let (store, directory) = open(scratch.path(), &config, saved_at).unwrap();
            assert_eq!(
                (directory.restored.outcome, directory.restored.items),
                ("warm", 200),
                "{name}"
            );
            for number in 0..200 {
                let key = format!("key:{number}");
                let (value, flags, ttl) = stored(number);
                let now = store.seconds(saved_at);
                store.get(store.lookup(key.as_bytes()), now, Read::Peek, |item| {
                    let item = item.unwrap_or_else(|| panic!("{name}: no {key}"));
                    let mut found = Vec::new();
                    item.value.for_each_chunk(|chunk| found.extend_from_slice(chunk));
                    assert_eq!((found, item.flags), (value, flags), "{name}: {key}");
                    let left = item.expires.map(|at| store.unix_seconds(at).0 - saved_at.0);
                    // The store was saved within a minute, and distant expiries are rounded to 32 seconds.
                    let is_right = match (left, ttl) {
                        (Some(left), Some(ttl)) => (ttl - 100..=ttl).contains(&left),
                        (left, ttl) => left == ttl,
                    };
                    assert!(is_right, "{name}: {key} lives for {left:?} of {ttl:?}");
                });
            }
            directory.save(&store, saved_at, saved_at).unwrap();
            drop((store, directory));
            let (store, directory) = open(scratch.path(), &config, saved_at).unwrap();
            assert_eq!(
                (directory.restored.outcome, directory.restored.items),
                ("warm", 200),
                "{name} again"
            );
            assert_large_values_outlive_their_segments(&store, store.seconds(saved_at));
        }
    }
}

/// Writes twice the memory of a stored directory's store, while its large values are read.
fn assert_large_values_outlive_their_segments(store: &Store, now: Seconds) {
    for number in 0..2000 {
        for large in [0, 50, 100, 150] {
            let key = format!("key:{large}");
            let mut found = BytesMut::new();
            store.get(store.lookup(key.as_bytes()), now, Read::Plain, |item| {
                item.expect("it is read too often to be evicted")
                    .value
                    .copy_to(&mut found);
            });
            assert!(found == stored(large).0, "{key}");
        }
        let key = format!("new:{number}");
        let value = [0; 1000];
        let put = |_old: Option<Item<'_>>| (Change::Put(NewItem::new(&value)), ());
        store
            .update(store.lookup(key.as_bytes()), now, Read::Plain, &value, put)
            .unwrap();
    }
}

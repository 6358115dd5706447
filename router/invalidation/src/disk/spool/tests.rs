//! Tests of which pending deletes are found on disk after a router stops or crashes.

use std::io::Write as _;
use std::path::Path;

use host::disk::Disk;

use super::{Spool, SpoolError};
use crate::disk::record::Record;

fn disk() -> Disk {
    Disk::start().expect("a thread")
}

fn open(directory: &Path) -> Spool {
    Spool::open(disk().files(), directory).expect("a spool")
}

fn enqueued(sequence: u64, key: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    Record::Enqueued {
        sequence,
        since_unix: 1,
        key: key.as_bytes(),
    }
    .write(&mut bytes);
    bytes
}

/// Reopens the state directory. Returns the keys of its pending deletes, and whether a file is damaged.
fn found(directory: &Path) -> (Vec<String>, bool) {
    let recovered = open(directory).load(disk().files()).expect("readable");
    let keys = recovered
        .iter()
        .flat_map(|(recovered, _)| &recovered.enqueued)
        .map(|(_, _, key)| String::from_utf8_lossy(key).into_owned())
        .collect();
    (keys, recovered.iter().any(|(recovered, _)| recovered.damaged))
}

fn segment_files(directory: &Path) -> Vec<std::path::PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).expect("there") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(segment_files(&path));
        } else if path.extension().is_some_and(|ext| ext == "debt") {
            files.push(path);
        }
    }
    files.sort();
    files
}

#[test]
fn what_was_pending_is_pending_after_a_restart_and_what_was_replayed_is_not() {
    let directory = tempfile::tempdir().expect("a folder");
    {
        let spool = open(directory.path());
        let mut segments = spool.segments("n1");
        for (sequence, key) in [(1, "a"), (2, "b"), (3, "c")] {
            segments
                .append(disk().files(), &enqueued(sequence, key), sequence)
                .expect("room");
        }
        let mut replayed = Vec::new();
        Record::Replayed { sequence: 2 }.write(&mut replayed);
        segments.append(disk().files(), &replayed, 0).expect("room");
        segments.replayed(disk().files(), 2);
    }
    assert_eq!(found(directory.path()), (vec!["c".to_owned()], false));
    assert_eq!(
        open(directory.path()).load(disk().files()).expect("readable")[0]
            .0
            .server,
        "n1"
    );
}

#[test]
fn a_torn_end_is_cut_off_and_written_on_from() {
    let directory = tempfile::tempdir().expect("a folder");
    {
        let spool = open(directory.path());
        let mut segments = spool.segments("n1");
        segments
            .append(disk().files(), &enqueued(1, "a"), 1)
            .expect("room");
    }
    let file = segment_files(directory.path()).pop().expect("a file");
    let torn = enqueued(2, "torn");
    std::fs::OpenOptions::new()
        .append(true)
        .open(&file)
        .and_then(|mut file| file.write_all(&torn[..torn.len() - 1]))
        .expect("written");
    assert_eq!(found(directory.path()), (vec!["a".to_owned()], false));
    {
        let spool = open(directory.path());
        let (_, mut segments) = spool
            .load(disk().files())
            .expect("readable")
            .pop()
            .expect("a server");
        segments
            .append(disk().files(), &enqueued(2, "b"), 2)
            .expect("room");
    }
    assert_eq!(
        found(directory.path()),
        (vec!["a".to_owned(), "b".to_owned()], false)
    );
}

#[test]
fn damage_in_the_middle_is_no_torn_end() {
    let directory = tempfile::tempdir().expect("a folder");
    {
        let spool = open(directory.path());
        spool
            .segments("n1")
            .append(disk().files(), &enqueued(1, "a"), 1)
            .expect("room");
        let (_, mut again) = spool
            .load(disk().files())
            .expect("readable")
            .pop()
            .expect("a server");
        again.append(disk().files(), &enqueued(2, "b"), 2).expect("room");
    }
    let file = segment_files(directory.path()).remove(0);
    let mut bytes = std::fs::read(&file).expect("there");
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    std::fs::write(&file, bytes).expect("written");
    assert_eq!(found(directory.path()), (vec!["b".to_owned()], true));
}

/// A crash can cut off only the last write. A damaged record before valid ones was already acknowledged, so
/// it must be reported as damage.
#[test]
fn damage_before_other_records_of_the_newest_file_is_no_torn_end() {
    let directory = tempfile::tempdir().expect("a folder");
    {
        let mut segments = open(directory.path()).segments("n1");
        for (sequence, key) in [(1, "a"), (2, "b"), (3, "c")] {
            let record = enqueued(sequence, key);
            segments.append(disk().files(), &record, sequence).expect("room");
        }
    }
    let file = segment_files(directory.path()).remove(0);
    let mut bytes = std::fs::read(&file).expect("there");
    let second = bytes.len() - enqueued(3, "c").len() - 1;
    bytes[second] ^= 1;
    std::fs::write(&file, bytes).expect("written");
    assert_eq!(found(directory.path()), (vec!["a".to_owned()], true));
}

#[test]
fn segments_are_removed_when_all_in_them_is_replayed() {
    let directory = tempfile::tempdir().expect("a folder");
    let spool = open(directory.path());
    let mut segments = spool.segments("n1");
    segments
        .append(disk().files(), &enqueued(1, "a"), 1)
        .expect("room");
    segments
        .append(disk().files(), &enqueued(2, "b"), 2)
        .expect("room");
    segments.replayed(disk().files(), 1);
    assert_eq!(segment_files(directory.path()).len(), 1);
    segments.replayed(disk().files(), 2);
    assert_eq!(segment_files(directory.path()).len(), 0);
    segments
        .append(disk().files(), &enqueued(3, "c"), 3)
        .expect("room");
    assert_eq!(segments.disk_bytes(), 2 * 23 + 1 + 2);
}

#[test]
fn one_spool_is_one_routers() {
    let directory = tempfile::tempdir().expect("a folder");
    let mut first = open(directory.path());
    assert!(matches!(
        Spool::open(disk().files(), directory.path()),
        Err(SpoolError::Locked { .. })
    ));
    let id = first.router_id(disk().files(), 7).expect("an id");
    drop(first);
    assert_eq!(
        open(directory.path())
            .router_id(disk().files(), 8)
            .expect("an id"),
        id
    );
}

//! A set of keys in a file of the spool's folder, for parts of the router that must know after a restart which keys they had. The
//! records are those of pending deletes; a key that was removed is named by a later record. Every change is one `write`, so the
//! file is right whenever the process ends.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use ahash::AHashSet;
use atomic_file::Survives;
use tracing::{error, warn};

use super::super::record;
use super::super::record::{Next, Record};

/// The file is written anew when it has grown to this, and to [`WASTE_MAX`] times the bytes of the keys in it.
const REWRITE_MIN_BYTES: u64 = 1024 * 1024;
const WASTE_MAX: u64 = 4;

/// The file of one set.
#[derive(Debug)]
pub struct KeySet {
    path: PathBuf,
    name: String,
    file: File,
    length: u64,
    /// Bytes of the records whose keys are in the set.
    live_bytes: u64,
    syncs: bool,
}

/// What a file said when the router started.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FoundKeys {
    pub keys: Vec<Box<[u8]>>,
    /// Part of the file is damaged: any key may have been in the set.
    pub damaged: bool,
}

fn record_of(key: &[u8]) -> u64 {
    (record::HEAD_BYTES + key.len()) as u64
}

impl KeySet {
    /// Opens the set `name` in `folder`, where nobody else may have it open: the spool's lock sees to that. `syncs`: each change is
    /// on the disk before its method returns.
    pub fn open(folder: &Path, name: &str, syncs: bool) -> io::Result<(Self, FoundKeys)> {
        fs::create_dir_all(folder)?;
        let path = folder.join(format!("{name}.keys"));
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let found = read(&bytes, &path);
        let mut set = Self {
            file: OpenOptions::new().create(true).append(true).open(&path)?,
            path,
            name: name.to_owned(),
            length: 0,
            live_bytes: 0,
            syncs,
        };
        set.replace(found.keys.iter().map(|key| &**key))?;
        Ok((set, found))
    }

    /// The key is in the set from now on. After an error it may be.
    pub fn insert(&mut self, key: &[u8]) -> io::Result<()> {
        self.live_bytes += record_of(key);
        self.append(&Record::Enqueued {
            sequence: 0,
            since_unix: 0,
            key,
        })
    }

    /// The key, which was in the set, is not any more.
    pub fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.live_bytes = self.live_bytes.saturating_sub(record_of(key));
        self.append(&Record::Removed { key })
    }

    /// Whether most of the file is of no use any more: then [`KeySet::replace`] is to be called.
    pub fn is_wasteful(&self) -> bool {
        self.length > REWRITE_MIN_BYTES.max(self.live_bytes.saturating_mul(WASTE_MAX))
    }

    /// Writes the file anew with these keys. The old one stays until the new one is complete.
    pub fn replace<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> io::Result<()> {
        let mut bytes = Vec::new();
        let replica = self.name.as_bytes();
        Record::Of { replica }.write(&mut bytes);
        let header = bytes.len();
        for key in keys {
            let (sequence, since_unix) = (0, 0);
            Record::Enqueued {
                sequence,
                since_unix,
                key,
            }
            .write(&mut bytes);
        }
        atomic_file::replace(&self.path, &bytes, Survives::PowerFailure)?;
        self.file = OpenOptions::new().append(true).open(&self.path)?;
        self.length = bytes.len() as u64;
        self.live_bytes = (bytes.len() - header) as u64;
        Ok(())
    }

    fn append(&mut self, record: &Record<'_>) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(record::HEAD_BYTES + 64);
        record.write(&mut bytes);
        let written = self.file.write_all(&bytes);
        if let Err(error) = written {
            // Half a record would hide those behind it.
            self.file.set_len(self.length)?;
            return Err(error);
        }
        self.length += bytes.len() as u64;
        if self.syncs {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

fn read(bytes: &[u8], path: &Path) -> FoundKeys {
    let mut keys: AHashSet<&[u8]> = AHashSet::new();
    let mut damaged = false;
    let mut at = 0;
    loop {
        match record::next(&bytes[at..]) {
            Next::End => break,
            Next::Broken if record::is_torn(&bytes[at..]) => {
                warn!(path = %path.display(), at, "a file in the --state folder has an incomplete last record: the record is removed");
                break;
            }
            Next::Broken => {
                error!(path = %path.display(), at, "a file in the --state folder is damaged: the router treats all keys as if they were in it");
                damaged = true;
                break;
            }
            Next::Record { record, length } => {
                at += length;
                match record {
                    Record::Enqueued { key, .. } => drop(keys.insert(key)),
                    Record::Removed { key } => drop(keys.remove(key)),
                    Record::Of { .. } | Record::Replayed { .. } => {}
                }
            }
        }
    }
    let mut keys: Vec<Box<[u8]>> = keys.into_iter().map(Into::into).collect();
    keys.sort_unstable();
    FoundKeys { keys, damaged }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::{FoundKeys, KeySet};

    fn found(folder: &Path) -> (String, bool) {
        let (_, FoundKeys { keys, damaged }) = KeySet::open(folder, "test", false).expect("readable");
        let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
        (keys.join(" "), damaged)
    }

    #[test]
    fn the_keys_are_there_after_a_restart_and_those_removed_are_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut set, found_first) = KeySet::open(folder.path(), "test", true).expect("a set");
        assert_eq!(found_first, FoundKeys::default());
        for key in ["a", "b", "c", "b"] {
            set.insert(key.as_bytes()).expect("room");
        }
        set.remove(b"b").expect("room");
        drop(set);
        assert_eq!(found(folder.path()), ("a c".to_owned(), false));
        assert_eq!(found(folder.path()), ("a c".to_owned(), false), "written anew");
    }

    #[test]
    fn a_torn_end_costs_one_key_and_damage_before_it_is_told() {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut set, _) = KeySet::open(folder.path(), "test", false).expect("a set");
        for key in ["a", "b", "c"] {
            set.insert(key.as_bytes()).expect("room");
        }
        let path = folder.path().join("test.keys");
        let whole = fs::read(&path).expect("there");
        fs::write(&path, &whole[..whole.len() - 1]).expect("written");
        assert_eq!(found(folder.path()), ("a b".to_owned(), false));
        let mut damaged = whole;
        let middle = damaged.len() - 30;
        damaged[middle] ^= 1;
        fs::write(&path, damaged).expect("written");
        assert!(found(folder.path()).1);
    }

    #[test]
    fn a_file_of_keys_that_come_and_go_does_not_grow_for_ever() {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut set, _) = KeySet::open(folder.path(), "test", false).expect("a set");
        set.insert(b"stays").expect("room");
        for _ in 0..100_000 {
            set.insert(b"goes").expect("room");
            set.remove(b"goes").expect("room");
            if set.is_wasteful() {
                set.replace([&b"stays"[..]].into_iter()).expect("room");
            }
        }
        assert!(set.length <= super::REWRITE_MIN_BYTES + 100);
        assert_eq!(found(folder.path()), ("stays".to_owned(), false));
    }
}

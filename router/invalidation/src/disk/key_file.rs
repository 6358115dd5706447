//! A set of keys that is stored in a file of the state directory, in the same record format as pending deletes.
//!
//! Changes are buffered, and [`KeyFile::run`] appends them in batches on the disk thread.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io, mem};

use host::disk::{Disk, Files, Survives, takes_no_writes};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tracing::{error, warn};

use crate::disk::record::{self, Next, Record};
use crate::disk::spool::if_possible;

/// The file is compacted when it has grown to this size, and to [`GROWTH_MAX`] times its compacted size.
const COMPACT_MIN_BYTES: usize = 1024 * 1024;
const GROWTH_MAX: usize = 4;
/// Limits on the bytes and callbacks that are queued for a slow disk. Above them, changes are not saved.
const UNWRITTEN_MAX_BYTES: usize = 64 * 1024 * 1024;
const WAITERS_MAX: usize = 200_000;

/// A marker that means "any key may be in the set". It is added when part of the set's file is damaged.
pub const EVERY_KEY: &[u8] = b"";

/// A callback that is told whether the key was saved.
type Waiter = Box<dyn FnOnce(bool) + Send>;

/// A file that stores one set of keys.
pub struct KeyFile {
    place: Arc<Place>,
    disk: Disk,
    unwritten: Mutex<Unwritten>,
    changed: Notify,
    opened_bytes: usize,
    /// Whether a key could not be saved since the start.
    has_gaps: AtomicBool,
}

struct Place {
    path: PathBuf,
    name: String,
    survives: Survives,
}

#[derive(Default)]
struct Unwritten {
    records: Vec<u8>,
    waiters: Vec<Waiter>,
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.place.path.fmt(f)
    }
}

impl KeyFile {
    /// Opens the set `name` in a directory that this process has locked, and returns its keys.
    ///
    /// # Errors
    /// The file cannot be read or rewritten.
    pub async fn open(
        directory: &Path,
        name: &str,
        survives: Survives,
        disk: &Disk,
    ) -> io::Result<(Self, Keys)> {
        let directory = directory.to_owned();
        let name = name.to_owned();
        let own = disk.clone();
        disk.run(move |files| Self::load(&directory, &name, survives, own, files))
            .await
    }

    /// Like [`KeyFile::open`], but blocks. For the start of the program.
    ///
    /// # Errors
    /// The file cannot be read or rewritten.
    pub(crate) fn open_at_start(directory: &Path, name: &str, disk: &Disk) -> io::Result<(Self, Keys)> {
        Self::load(
            directory,
            name,
            Survives::PowerFailure,
            disk.clone(),
            disk.files(),
        )
    }

    /// Like [`KeyFile::open_at_start`]. A missing file is created only by the first change.
    pub(crate) fn open_without_creating(
        directory: &Path,
        name: &str,
        disk: &Disk,
    ) -> io::Result<(Self, Keys)> {
        let place = Place::new(directory, name, Survives::PowerFailure);
        match disk.files().read(&place.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok((Self::at(place, disk.clone(), 0), Keys::new()))
            }
            _ => Self::open_at_start(directory, name, disk),
        }
    }

    fn at(place: Place, disk: Disk, opened_bytes: usize) -> Self {
        Self {
            place: Arc::new(place),
            disk,
            unwritten: Mutex::default(),
            changed: Notify::new(),
            opened_bytes,
            has_gaps: AtomicBool::new(false),
        }
    }

    fn load(
        directory: &Path,
        name: &str,
        survives: Survives,
        disk: Disk,
        files: &dyn Files,
    ) -> io::Result<(Self, Keys)> {
        let place = Place::new(directory, name, survives);
        let (keys, opened_bytes) = match files.create_folder(directory) {
            Err(error) if takes_no_writes(&error) => Default::default(),
            created => created.and_then(|()| place.compact(files))?,
        };
        Ok((Self::at(place, disk, opened_bytes), keys))
    }

    /// Adds a key, and calls `saved` with the outcome. The calls come in the order of the inserts, except for
    /// an immediate refusal at a limit.
    pub fn insert(&self, key: &[u8], saved: impl FnOnce(bool) + Send + 'static) {
        let mut unwritten = self.unwritten.lock();
        if unwritten.records.len() >= UNWRITTEN_MAX_BYTES || unwritten.waiters.len() >= WAITERS_MAX {
            drop(unwritten);
            self.has_gaps.store(true, Ordering::Relaxed);
            return saved(false);
        }
        inserted(key).write(&mut unwritten.records);
        if host::without(host::Rule::OneThreadWritesFiles) {
            let records = mem::take(&mut unwritten.records);
            let Place { path, survives, .. } = &*self.place;
            return saved(self.disk.files().append(path, &records, *survives).is_ok());
        }
        unwritten.waiters.push(Box::new(saved));
        self.changed.notify_one();
    }

    /// Removes a key. If that is not saved, the next start finds the key again.
    pub fn remove(&self, key: &[u8]) {
        let mut unwritten = self.unwritten.lock();
        if unwritten.records.len() < UNWRITTEN_MAX_BYTES {
            Record::Removed { key }.write(&mut unwritten.records);
            self.changed.notify_one();
        }
    }

    /// Waits until [`Self::run`] has written all changes so far. Returns whether every key since the start was saved.
    pub(crate) async fn is_complete(&self) -> bool {
        let (tell, told) = oneshot::channel();
        (self.unwritten.lock().waiters).push(Box::new(move |_| tell.send(()).unwrap_or_default()));
        self.changed.notify_one();
        told.await.is_ok() && !self.has_gaps.load(Ordering::Relaxed)
    }

    /// Appends buffered changes of the key set to its file, until the future is dropped.
    pub async fn run(&self) -> std::convert::Infallible {
        let mut length = self.opened_bytes;
        let mut compacted = self.opened_bytes;
        let mut has_failed = false;
        loop {
            self.changed.notified().await;
            let Unwritten { records, waiters } = mem::take(&mut *self.unwritten.lock());
            if records.is_empty() {
                waiters.into_iter().for_each(|saved| saved(true));
                continue;
            }
            length += records.len();
            let place = Arc::clone(&self.place);
            let append = move |files: &dyn Files| files.append(&place.path, &records, place.survives);
            let written = self.disk.run(append).await;
            if let Err(error) = &written
                && !has_failed
            {
                error!(path = %self.place.path.display(), %error, "cannot write to the --state directory");
            }
            has_failed = written.is_err();
            self.has_gaps.fetch_or(has_failed, Ordering::Relaxed);
            waiters.into_iter().for_each(|saved| saved(!has_failed));
            if length > COMPACT_MIN_BYTES.max(compacted * GROWTH_MAX) {
                let place = Arc::clone(&self.place);
                let compact = move |files: &dyn Files| place.compact(files).map(|(_keys, bytes)| bytes);
                length = self.disk.run(compact).await.unwrap_or_else(|error| {
                    error!(path = %self.place.path.display(), %error, "cannot rewrite a file in the --state directory");
                    length
                });
                compacted = length;
            }
        }
    }
}

/// The keys of a file, which may include [`EVERY_KEY`].
pub type Keys = BTreeSet<Box<[u8]>>;

const fn inserted(key: &[u8]) -> Record<'_> {
    Record::Enqueued {
        sequence: 0,
        since_unix: 0,
        key,
    }
}

impl Place {
    fn new(directory: &Path, name: &str, survives: Survives) -> Self {
        Self {
            path: directory.join(format!("{name}.keys")),
            name: name.to_owned(),
            survives,
        }
    }

    /// Rewrites the file without its removed keys. Returns the keys and the new size.
    fn compact(&self, files: &dyn Files) -> io::Result<(Keys, usize)> {
        let keys = match files.read(&self.path) {
            Ok(bytes) => self.read(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Keys::new(),
            Err(error) => return Err(error),
        };
        let mut bytes = Vec::new();
        let replica = self.name.as_bytes();
        Record::Of { replica }.write(&mut bytes);
        keys.iter().for_each(|key| inserted(key).write(&mut bytes));
        // If the old file stays, it has the same keys.
        if_possible(files.replace(&self.path, &bytes, Survives::PowerFailure))?;
        Ok((keys, bytes.len()))
    }

    fn read(&self, mut bytes: &[u8]) -> Keys {
        let mut keys = Keys::new();
        let path = self.path.display();
        loop {
            match record::next(bytes) {
                Next::End => return keys,
                Next::Broken if record::is_torn(bytes) => {
                    warn!(%path, "a file in the --state directory has an incomplete last record: the record is removed");
                    return keys;
                }
                Next::Broken => {
                    error!(%path, "a file in the --state directory is damaged: the router treats all keys as if they were in it");
                    keys.insert(EVERY_KEY.into());
                    return keys;
                }
                Next::Record { record, length } => {
                    bytes = &bytes[length..];
                    match record {
                        Record::Enqueued { key, .. } => drop(keys.insert(key.into())),
                        Record::Removed { key } => drop(keys.remove(key)),
                        _other => {}
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use host::disk::{Disk, Survives};
    use tokio::sync::oneshot;

    use super::{COMPACT_MIN_BYTES, KeyFile};

    async fn open(directory: &Path) -> (KeyFile, String) {
        let disk = Disk::start().expect("a thread");
        let opened = KeyFile::open(directory, "test", Survives::ProcessCrash, &disk).await;
        let (file, keys) = opened.expect("a file");
        let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
        (file, keys.join(","))
    }

    async fn save(file: &KeyFile, key: &str) -> bool {
        let (sender, saved) = oneshot::channel();
        file.insert(key.as_bytes(), |is_saved| {
            sender.send(is_saved).unwrap_or_default()
        });
        saved.await.expect("an outcome")
    }

    async fn running(file: &KeyFile, test: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = test => {}
            never = file.run() => match never {},
        }
    }

    #[tokio::test]
    async fn a_torn_end_costs_one_key_and_damage_stands_for_every_key_at_each_start() {
        let directory = tempfile::tempdir().expect("a folder");
        let (file, _) = open(directory.path()).await;
        running(&file, async {
            for key in ["a", "b", "c", "d"] {
                assert!(save(&file, key).await);
            }
        })
        .await;
        let path = directory.path().join("test.keys");
        let mut whole = fs::read(&path).expect("there");
        fs::write(&path, &whole[..whole.len() - 1]).expect("written");
        assert_eq!(open(directory.path()).await.1, "a,b,c");
        let middle = whole.len() - 30;
        whole[middle] ^= 1;
        fs::write(&path, whole).expect("written");
        for _start in 0..2 {
            assert_eq!(open(directory.path()).await.1, ",a,b");
        }
    }

    #[tokio::test]
    async fn a_file_of_keys_that_come_and_go_stays_small() {
        let directory = tempfile::tempdir().expect("a folder");
        let (file, _) = open(directory.path()).await;
        running(&file, async {
            for _ in 0..10_000 {
                file.insert(&[b'k'; 200], drop);
                file.remove(&[b'k'; 200]);
            }
            assert!(save(&file, "first").await && save(&file, "second").await);
        })
        .await;
        assert!(fs::read(directory.path().join("test.keys")).expect("there").len() < COMPACT_MIN_BYTES);
        assert_eq!(open(directory.path()).await.1, "first,second");
    }

    #[tokio::test]
    async fn the_files_of_an_earlier_release_open() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/stored/router/key-sets-1");
        for (name, keys) in [("gutter.keys", "gutter:1"), ("database.keys", "user:7")] {
            let directory = tempfile::tempdir().expect("a folder");
            fs::copy(stored.join(name), directory.path().join("test.keys")).expect("copied");
            assert_eq!(open(directory.path()).await.1, keys);
        }
    }

    #[tokio::test]
    async fn a_failed_write_is_reported() {
        let directory = tempfile::tempdir().expect("a folder");
        let (file, _) = open(directory.path()).await;
        drop(directory);
        running(&file, async { assert!(!save(&file, "k").await) }).await;
    }
}

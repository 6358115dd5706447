//! Opens a flash tier's file and loads its saved index at startup, and saves the index on close.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread;

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;
use tracing::warn;

use crate::cleaner::clean;
use crate::device::{Device, Uncached};
use crate::index::{Part, tables_for};
use crate::log::Log;
use crate::place::{POSITION_BITS, UNIT_BYTES};
use crate::readers::Readers;
use crate::saved::{self, Head, Saved};
use crate::segments::{SEGMENT_BYTES, Slot};
use crate::writer::{settle_segments, write_segments};
use crate::{Counters, Flash, PARTS, Settings, Shared, add};

/// Allowed sizes of a tier. The maximum is half of the position range, so that an old position is never
/// mistaken for a new one.
pub const SIZES_BYTES: RangeInclusive<u64> = 16 << 20..=(1 << (POSITION_BITS - 1)) * UNIT_BYTES as u64;

/// Why the flash file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The size is out of range.
    #[error("a flash tier needs between 16 MiB and 2 TiB, not {0} bytes")]
    Size(u64),
    /// Another process has locked the flash file.
    #[error("{0}: another process uses this file")]
    InUse(PathBuf),
    /// The file system has too little free space for the flash file.
    #[error("{file}: the file system has no room for {size_bytes} bytes")]
    NoRoom {
        /// The path of the flash file.
        file: PathBuf,
        /// The requested size of the flash file in bytes.
        size_bytes: u64,
    },
    /// Any other I/O error while opening the flash tier.
    #[error("{file}: {cause}")]
    Io {
        /// The path of the file that the error concerns.
        file: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
}

/// A flash file that this process has locked and has room for. Its items and its saved index are untouched.
#[derive(Debug)]
pub struct Locked {
    file: File,
    settings: Settings,
}

impl Locked {
    /// Opens or creates the flash file, locks it and reserves its size.
    ///
    /// # Errors
    /// If the file cannot be used.
    pub fn new(settings: Settings) -> Result<Self, OpenError> {
        if !SIZES_BYTES.contains(&settings.size_bytes) {
            return Err(OpenError::Size(settings.size_bytes));
        }
        Ok(Self {
            file: open_file(&settings)?,
            settings,
        })
    }

    /// Takes over the saved items and starts the tier. Its reads and writes leave nothing in the page cache.
    ///
    /// # Errors
    /// If the saved index cannot be removed, or a thread cannot be started.
    pub fn start(self) -> Result<Flash, OpenError> {
        let path = self.settings.file.clone();
        self.start_through(|file| Arc::new(Uncached::new(file, &path)))
    }

    /// Like `start`, but wraps the file in another device. For tests with a failing drive.
    ///
    /// # Errors
    /// As for `start`.
    pub fn start_through(self, device: impl FnOnce(File) -> Arc<dyn Device>) -> Result<Flash, OpenError> {
        let Self { file, settings } = self;
        let path = settings.file.clone();
        let saved = take_index(&settings).map_err(|cause| OpenError::Io {
            file: index_path(&path),
            cause,
        })?;
        file.set_len(slots_of(&settings) * SEGMENT_BYTES as u64)
            .and_then(|()| Flash::start(settings, device(file), saved))
            .map_err(|cause| OpenError::Io { file: path, cause })
    }
}

impl Flash {
    /// Opens or creates the flash file, and starts the reader and writer threads. A previous process's items
    /// are restored if it called [`Flash::close`] and the size is unchanged.
    ///
    /// # Errors
    /// If the file cannot be used.
    pub fn open(settings: Settings) -> Result<Self, OpenError> {
        Locked::new(settings)?.start()
    }

    /// Starts an empty tier on any device.
    #[cfg(test)]
    pub(crate) fn on_device(settings: Settings, device: Arc<dyn Device>) -> io::Result<Self> {
        Self::start(settings, device, None)
    }

    fn start(settings: Settings, device: Arc<dyn Device>, saved: Option<Saved>) -> io::Result<Self> {
        let sealed_max = (settings.write_buffer_bytes / SEGMENT_BYTES).max(1);
        let mark = saved.as_ref().map(|saved| saved.head.mark);
        let (mut log, seed, parts) = match saved {
            Some(Saved { head, slots, parts }) => (
                Log::new(head.log, slots, (head.number, head.forgotten), sealed_max),
                head.seed,
                parts,
            ),
            None => {
                let tables = tables_for(settings.size_bytes, PARTS);
                let parts = (0..PARTS).map(|_part| Mutex::new(Part::new(tables))).collect();
                let slots = (0..slots_of(&settings)).map(|_slot| Slot::default()).collect();
                (
                    Log::new(rand::random(), slots, (1, 0), sealed_max),
                    rand::random(),
                    parts,
                )
            }
        };
        let mut index_bytes = 0;
        for part in &parts {
            let part: &Part = &part.lock();
            index_bytes += part.memory_bytes() as u64;
            for place in part.places(log.tail()) {
                if log.holds(place) {
                    log.segments.add(place);
                }
            }
        }
        let threads = settings.readers.max(1);
        let shared = Arc::new(Shared {
            parts,
            id: log.id,
            log: Mutex::new(log),
            readers: Readers::new(threads, settings.reads_waiting_max, settings.write_buffer_bytes),
            index_bytes_max: AtomicU64::new(settings.index_bytes_max),
            settings,
            now: AtomicU32::new(0),
            allowed_bytes: AtomicU64::new(u64::MAX),
            index_bytes: AtomicU64::new(index_bytes),
            sealed: Condvar::new(),
            written: Condvar::new(),
            dirty: Condvar::new(),
            is_closing: AtomicBool::new(false),
            seed,
            device,
            counters: Counters::default(),
        });
        let flash = Self {
            shared,
            threads: Mutex::default(),
            mark,
        };
        flash.spawn("flash-write", write_segments)?;
        flash.spawn("flash-settle", settle_segments)?;
        flash.spawn("flash-clean", clean)?;
        for thread in 0..threads {
            flash.spawn("flash-read", move |shared| {
                shared.readers.run(thread, |job, charge| shared.read(job, charge));
            })?;
        }
        Ok(flash)
    }

    fn spawn(&self, name: &str, run: impl FnOnce(&Shared) + Send + 'static) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().name(name.to_owned());
        self.threads.lock().push(thread.spawn(move || run(&shared))?);
        Ok(())
    }

    /// The number that the previous process passed to [`close`](Self::close) to identify its saved index.
    /// `None` if the flash tier started empty.
    #[must_use]
    pub const fn mark(&self) -> Option<u64> {
        self.mark
    }

    /// Writes the buffered items and the index, so that the next process finds all items. `mark` is saved
    /// with the index. Call this only when the tier is no longer in use.
    ///
    /// # Errors
    /// If the index cannot be written. The next process then starts with an empty tier.
    pub fn close(&self, mark: u64) -> io::Result<()> {
        let Shared {
            log,
            settings,
            parts,
            device,
            ..
        } = &*self.shared;
        {
            // Stop the cleaner from moving records. A record moved after this point would stay in the open
            // segment and never be written.
            let mut log = log.lock();
            self.shared.allowed_bytes.store(0, Ordering::Relaxed);
            log.seal_rest();
        }
        self.stop();
        device.settle()?;
        let log = log.lock();
        let head = Head {
            log: log.id,
            seed: self.shared.seed,
            slots: slots_of(settings),
            number: log.segments.newest(),
            forgotten: log.tail(),
            tables: tables_for(settings.size_bytes, PARTS) as u64,
            mark,
        };
        saved::save(&index_path(&settings.file), &head, parts, &log)
    }

    /// Stops and joins the reader and writer threads. The writer first writes all full segments.
    fn stop(&self) {
        {
            let _log = self.shared.log.lock();
            self.shared.is_closing.store(true, Ordering::Relaxed);
        }
        let Shared {
            sealed,
            written,
            dirty,
            readers,
            ..
        } = &*self.shared;
        for waiting in [sealed, written, dirty] {
            waiting.notify_all();
        }
        readers.close();
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                add(&self.shared.counters.write_errors, 1);
            }
        }
    }
}

impl Drop for Flash {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Reads the identifying number that was saved with the index of this flash file, without loading or removing
/// the index.
#[must_use]
pub fn saved_mark(file: &Path) -> Option<u64> {
    saved::mark(&File::open(index_path(file)).ok()?)
}

fn slots_of(settings: &Settings) -> u64 {
    settings.size_bytes / SEGMENT_BYTES as u64
}

/// Returns where an orderly stop saves the index of the flash file `file`.
#[must_use]
pub fn index_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".index");
    name.into()
}

/// Opens and locks the flash file, and reserves its full size. Its length stays as it is.
fn open_file(settings: &Settings) -> Result<File, OpenError> {
    let path = || settings.file.clone();
    let failed = |cause| OpenError::Io { file: path(), cause };
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = atomic_file::private::open(&settings.file, &mut options).map_err(failed)?;
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => OpenError::InUse(path()),
        TryLockError::Error(cause) => failed(cause),
    })?;
    let size_bytes = slots_of(settings) * SEGMENT_BYTES as u64;
    match reserve(&file, size_bytes) {
        Ok(()) => {}
        Err(Errno::NOSPC | Errno::DQUOT) => {
            // The file system is full, so release the disk space that the failed call has already reserved.
            let _stays_reserved = file.metadata().and_then(|found| file.set_len(found.len()));
            return Err(OpenError::NoRoom {
                file: path(),
                size_bytes,
            });
        }
        // The file system does not support preallocation. Continue anyway: writes will fail later if space
        // runs out.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => {}
        Err(errno) => return Err(failed(errno.into())),
    }
    Ok(file)
}

/// Reserves disk space for `file` without changing its length.
#[cfg(target_os = "linux")]
fn reserve(file: &File, size_bytes: u64) -> Result<(), Errno> {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, size_bytes)
}

#[cfg(not(target_os = "linux"))]
const fn reserve(_file: &File, _size_bytes: u64) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

/// Loads the saved index and deletes its file, which would be stale after a crash of this process.
fn take_index(settings: &Settings) -> io::Result<Option<Saved>> {
    let path = index_path(&settings.file);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    fs::remove_file(&path)?;
    if let Some(directory) = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
    {
        File::open(directory)?.sync_all()?;
    }
    let saved = saved::load(&file, slots_of(settings), tables_for(settings.size_bytes, PARTS));
    if saved.is_none() {
        warn!(file = %path.display(), "the index of the flash tier is damaged or belongs to another size; it starts empty");
    }
    Ok(saved)
}

//! Opens a flash tier's file and loads its saved index at startup, and saves the index on close.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use parking_lot::{Condvar, Mutex};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
#[cfg(target_os = "linux")]
use tracing::info;
use tracing::warn;

use crate::device::Device;
use crate::index::{Part, tables_for};
use crate::log::{Log, SEGMENT_BYTES};
use crate::place::{POSITION_BITS, UNIT_BYTES};
use crate::readers::Readers;
use crate::saved::{self, Head};
use crate::writer::write_segments;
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

impl Flash {
    /// Opens or creates the flash file, and starts the reader and writer threads. A previous process's items
    /// are restored if it called [`Flash::close`] and the size is unchanged.
    ///
    /// # Errors
    /// If the file cannot be used.
    pub fn open(settings: Settings) -> Result<Self, OpenError> {
        Self::open_through(settings, |file| Arc::new(file))
    }

    /// Like `open`, but wraps the file in another device. For tests with a failing drive.
    ///
    /// # Errors
    /// If the file cannot be used.
    pub fn open_through(
        settings: Settings,
        device: impl FnOnce(File) -> Arc<dyn Device>,
    ) -> Result<Self, OpenError> {
        if !SIZES_BYTES.contains(&settings.size_bytes) {
            return Err(OpenError::Size(settings.size_bytes));
        }
        let file = open_file(&settings)?;
        let saved = take_index(&settings).map_err(|cause| OpenError::Io {
            file: index_path(&settings.file),
            cause,
        })?;
        Self::start(settings, device(file), saved).map_err(|(file, cause)| OpenError::Io { file, cause })
    }

    /// Starts an empty tier on any device.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn on_device(settings: Settings, device: Arc<dyn Device>) -> io::Result<Self> {
        Self::start(settings, device, None).map_err(|(_file, cause)| cause)
    }

    fn start(
        settings: Settings,
        device: Arc<dyn Device>,
        saved: Option<(Head, Vec<Mutex<Part>>)>,
    ) -> Result<Self, (PathBuf, io::Error)> {
        let sealed_max = (settings.write_buffer_bytes / SEGMENT_BYTES).max(1);
        let slots = slots_of(&settings);
        let mark = saved.as_ref().map(|(head, _parts)| head.mark);
        let (log, seed, parts) = match saved {
            Some((head, parts)) => {
                let mut log = Log::new(head.log, slots, sealed_max);
                log.continue_at(head.number, head.forgotten, head.items);
                (log, head.seed, parts)
            }
            None => {
                let tables = tables_for(settings.size_bytes, PARTS);
                let parts = (0..PARTS).map(|_part| Mutex::new(Part::new(tables))).collect();
                (Log::new(rand::random(), slots, sealed_max), rand::random(), parts)
            }
        };
        let index_bytes = parts
            .iter()
            .map(|part: &Mutex<Part>| part.lock().memory_bytes() as u64)
            .sum();
        let shared = Arc::new(Shared {
            parts,
            tail: AtomicU64::new(log.tail()),
            head: AtomicU64::new(log.head()),
            log: Mutex::new(log),
            index_bytes: AtomicU64::new(index_bytes),
            sealed: Condvar::new(),
            written: Condvar::new(),
            is_closing: AtomicBool::new(false),
            is_refusing: AtomicBool::new(false),
            seed,
            device,
            counters: Counters::default(),
        });
        let flash = Self {
            readers: Arc::new(Readers::new(settings.reads_waiting_max)),
            shared,
            threads: Mutex::default(),
            settings,
            mark,
        };
        flash
            .start_threads()
            .map_err(|cause| (flash.settings.file.clone(), cause))?;
        Ok(flash)
    }

    fn start_threads(&self) -> io::Result<()> {
        let mut threads = self.threads.lock();
        let shared = Arc::clone(&self.shared);
        let pause = self.settings.pause_after_error;
        threads.push(
            thread::Builder::new()
                .name("flash-write".to_owned())
                .spawn(move || write_segments(&shared, pause))?,
        );
        for _reader in 0..self.settings.readers.max(1) {
            let shared = Arc::clone(&self.shared);
            threads.push(
                self.readers
                    .start(Arc::clone(&self.shared.device), move |cause| {
                        if shared.counters.read_errors.fetch_add(1, Ordering::Relaxed) == 0 {
                            warn!(%cause, "the flash tier cannot be read; such items are misses");
                        }
                    })?,
            );
        }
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
        self.shared.log.lock().seal_rest();
        self.stop();
        let log = self.shared.log.lock();
        let ends = self.shared.publish(&log);
        let head = Head {
            log: log.id,
            seed: self.shared.seed,
            slots: slots_of(&self.settings),
            number: log.number(),
            forgotten: log.forgotten(),
            tables: tables_for(self.settings.size_bytes, PARTS) as u64,
            mark,
            items: log.items_by_slot().to_vec(),
        };
        saved::save(&index_path(&self.settings.file), &head, &self.shared.parts, ends)
    }

    /// Stops and joins the reader and writer threads. The writer first writes all full segments.
    fn stop(&self) {
        {
            let _log = self.shared.log.lock();
            self.shared.is_closing.store(true, Ordering::Relaxed);
        }
        self.shared.sealed.notify_all();
        self.readers.close();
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

fn index_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".index");
    name.into()
}

/// Opens and locks the flash file, and preallocates its full size.
fn open_file(settings: &Settings) -> Result<File, OpenError> {
    let path = || settings.file.clone();
    let failed = |cause| OpenError::Io { file: path(), cause };
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        // The file holds cached values, so only its owner may access it.
        .mode(0o600)
        .open(&settings.file)
        .map_err(failed)?;
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => OpenError::InUse(path()),
        TryLockError::Error(cause) => failed(cause),
    })?;
    let size_bytes = slots_of(settings) * SEGMENT_BYTES as u64;
    match fallocate(&file, FallocateFlags::empty(), 0, size_bytes) {
        Ok(()) => {}
        Err(Errno::NOSPC) => {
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
    file.set_len(size_bytes).map_err(failed)?;
    read_no_further(&file);
    Ok(file)
}

/// Disables the kernel's read-ahead for the flash file. Records are read at random, so read-ahead would only
/// load the drive.
#[cfg(target_os = "linux")]
fn read_no_further(file: &File) {
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random) {
        info!(%error, "the system reads ahead in the file of the flash tier");
    }
}

#[cfg(not(target_os = "linux"))]
fn read_no_further(_file: &File) {}

/// Loads the saved index and deletes its file, which would be stale after a crash of this process.
fn take_index(settings: &Settings) -> io::Result<Option<(Head, Vec<Mutex<Part>>)>> {
    let path = index_path(&settings.file);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    fs::remove_file(&path)?;
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        File::open(folder)?.sync_all()?;
    }
    let saved = saved::load(&file, slots_of(settings), tables_for(settings.size_bytes, PARTS));
    if saved.is_none() {
        warn!(file = %path.display(), "the index of the flash tier is damaged or belongs to another size; it starts empty");
    }
    Ok(saved)
}

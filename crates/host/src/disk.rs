//! The files of a program. One thread writes them all, so that a slow disk delays no other work.

use std::any::Any;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, thread};

pub use atomic_file::Survives;
use atomic_file::private;
use tokio::sync::{mpsc, oneshot};

pub use crate::files::Files;
use crate::files::Job;

/// Whether the error says that a disk is full or read-only. Its files can still be read.
#[must_use]
pub fn takes_no_writes(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
}

/// A file that only takes room. If the disk is full, it gives some up for a write in its directory or below.
pub const RESERVE: &str = "hearth.reserve";

/// Runs `write` once more if the disk is full and there is a [`RESERVE`]. That shrinks only by about the `bytes` that are
/// needed, because the program that has filled the disk would take the rest.
fn with_reserve(path: &Path, bytes: usize, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    /// For partly used blocks, and for the directory.
    const MARGIN_BYTES: u64 = 32 * 1024;
    let shrink = || {
        let open = |directory: &Path| OpenOptions::new().write(true).open(directory.join(RESERVE)).ok();
        let reserve = path.ancestors().skip(1).find_map(open)?;
        let length = reserve.metadata().ok()?.len();
        reserve
            .set_len(length.saturating_sub(bytes as u64 + MARGIN_BYTES))
            .ok()
    };
    match write() {
        Err(error) if takes_no_writes(&error) && shrink().is_some() => write(),
        written => written,
    }
}

/// The most jobs that can be queued for the disk thread. When the queue is full, callers wait.
const JOBS_MAX: usize = 1024;

/// A handle of the thread that writes files. The thread ends with the last handle.
#[derive(Clone)]
pub struct Disk {
    files: Arc<dyn Files>,
    jobs: mpsc::Sender<Job>,
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

impl Disk {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start() -> io::Result<Self> {
        let (jobs, mut queue) = mpsc::channel::<Job>(JOBS_MAX);
        #[cfg(feature = "simulation")]
        if crate::simulation::is_running() {
            let files = crate::simulation::serve_disk(queue);
            return Ok(Self { files, jobs });
        }
        thread::Builder::new().name("disk".to_owned()).spawn(move || {
            while let Some(job) = queue.blocking_recv() {
                job(&SystemFiles);
            }
        })?;
        let files = Arc::new(SystemFiles);
        Ok(Self { files, jobs })
    }

    /// Runs `job` after all earlier jobs. A job that is queued runs even if this future is dropped. If the job
    /// panics, the caller does.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce(&dyn Files) -> T + Send + 'static) -> T {
        let (done, result) = oneshot::channel();
        let job: Job = Box::new(move |files| {
            // Ignore a failed send, because the caller may have stopped waiting for the job's result.
            let _ = done.send(catch_unwind(AssertUnwindSafe(|| job(files))));
        });
        let _ = self.jobs.send(job).await;
        match result.await.expect("the disk's thread outlives its handles") {
            Ok(value) => value,
            Err(panic) => resume_unwind(panic),
        }
    }

    /// Direct access to the file operations, bypassing the disk thread. For blocking calls at program start.
    pub fn files(&self) -> &dyn Files {
        &*self.files
    }
}

fn append(path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()> {
    let mut file = private::open(path, OpenOptions::new().create(true).append(true))?;
    let length = file.metadata()?.len();
    let written = file.write_all(bytes).and_then(|()| {
        if survives == Survives::PowerFailure {
            file.sync_data()?;
        }
        // Sync the directory entry of a new file now. A later append may have to survive a power failure, and
        // cannot tell that the file is new.
        if length == 0 { sync_name(path) } else { Ok(()) }
    });
    if written.is_err() {
        // Undo the failed append. Ignore an error here, so that the caller gets the error of the append.
        let _ = match length {
            0 => fs::remove_file(path),
            _ => file.set_len(length),
        };
    }
    written
}

struct SystemFiles;

impl Files for SystemFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
        let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn replace(&self, path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()> {
        with_reserve(path, bytes.len(), || atomic_file::replace(path, bytes, survives))
    }

    fn replace_if_room(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        atomic_file::replace(path, bytes, Survives::ProcessCrash)
    }

    fn append(&self, path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()> {
        with_reserve(path, bytes.len(), || append(path, bytes, survives))
    }

    fn truncate(&self, path: &Path, length: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path)?;
        file.set_len(length)?;
        file.sync_data()
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_folder(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        let missing = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.is_dir();
        let new: Vec<&Path> = path.ancestors().take_while(missing).collect();
        with_reserve(path, 0, || private::create_directory(path))?;
        new.into_iter().try_for_each(sync_name)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        let mut options = OpenOptions::new();
        let file = match private::open(path, options.create(true).truncate(false).write(true)) {
            Err(error) if takes_no_writes(&error) => File::open(path).map_err(|_missing| error)?,
            file => file?,
        };
        file.try_lock()?;
        Ok(Box::new(file))
    }
}

/// Waits until the entry of `path` in its directory is on the disk.
fn sync_name(path: &Path) -> io::Result<()> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

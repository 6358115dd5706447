//! A disk in memory that can be slow or full, and that knows what was synced.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use atomic_file::Survives;
use tokio::sync::mpsc;

use super::disk_image::{DiskImage, DiskState};
use super::machine_state::Machine;
use super::world::with;
use crate::files::{Files, Job};

thread_local! {
    static ARE_FILES_FORBIDDEN: Cell<bool> = const { Cell::new(false) };
}

/// Runs a task that must never wait for a disk. It panics if it reads or writes a file itself.
pub async fn without_files<T>(task: impl Future<Output = T>) -> T {
    struct Allow;
    impl Drop for Allow {
        fn drop(&mut self) {
            ARE_FILES_FORBIDDEN.set(false);
        }
    }
    let mut task = pin!(task);
    poll_fn(|cx| {
        ARE_FILES_FORBIDDEN.set(true);
        let _also_after_a_panic = Allow;
        task.as_mut().poll(cx)
    })
    .await
}

/// Runs the disk jobs of `queue` in a task of the current simulated process. Returns that process's access to
/// its files.
pub(crate) fn serve_disk(mut queue: mpsc::Receiver<Job>) -> Arc<dyn Files> {
    let files = Arc::new(with(|world| ProcessFiles {
        machine: world.current,
        process: world.here().process,
        locks: Mutex::default(),
    }));
    let own = Arc::clone(&files);
    tokio::task::spawn_local(async move {
        while let Some(job) = queue.recv().await {
            let takes = with(|world| match world.here().disk_state {
                DiskState::Slow(takes) => takes,
                DiskState::Fine | DiskState::Full => world.here().dice.millis_up_to(2),
            });
            tokio::time::sleep(takes).await;
            job(&*own);
        }
    });
    files
}

struct ProcessFiles {
    machine: Machine,
    process: u64,
    locks: Mutex<BTreeMap<PathBuf, Weak<()>>>,
}

/// Whether a file operation only reads the simulated disk, frees space on it, or needs space.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Shrink,
    Grow,
}

impl ProcessFiles {
    fn access<T>(&self, access: Access, work: impl FnOnce(&mut DiskImage) -> io::Result<T>) -> io::Result<T> {
        assert!(
            !ARE_FILES_FORBIDDEN.get(),
            "a thread that serves clients uses a file"
        );
        with(|world| {
            let state = &world.machines[self.machine.0];
            let is_alive = state.is_alive && state.process == self.process;
            if !is_alive || access != Access::Read && !world.step(self.machine) {
                return Err(io::Error::other("the process has crashed"));
            }
            let state = &mut world.machines[self.machine.0];
            if access == Access::Grow && state.disk_state == DiskState::Full {
                return Err(ErrorKind::StorageFull.into());
            }
            work(&mut state.disk)
        })
    }
}

fn found<T>(entry: Option<T>) -> io::Result<T> {
    entry.ok_or_else(|| ErrorKind::NotFound.into())
}

impl Files for ProcessFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.access(Access::Read, |disk| {
            Ok(found(disk.files.get(path))?.bytes.clone())
        })
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.access(Access::Read, |disk| {
            found(disk.directories.get(directory))?;
            let all = disk.files.keys().chain(&disk.directories);
            let mut paths: Vec<_> = all
                .filter(|path| path.parent() == Some(directory))
                .cloned()
                .collect();
            paths.sort();
            Ok(paths)
        })
    }

    fn replace(&self, path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()> {
        self.access(Access::Grow, |disk| {
            disk.create(path)?.write(survives, |file| bytes.clone_into(file));
            Ok(())
        })
    }

    fn append(&self, path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()> {
        self.access(Access::Grow, |disk| {
            disk.create(path)?
                .write(survives, |file| file.extend_from_slice(bytes));
            Ok(())
        })
    }

    fn truncate(&self, path: &Path, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        self.access(Access::Shrink, |disk| {
            found(disk.files.get_mut(path))?.write(Survives::PowerFailure, |file| file.truncate(length));
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.access(Access::Shrink, |disk| found(disk.files.remove(path)).map(drop))
    }

    fn remove_folder(&self, path: &Path) -> io::Result<()> {
        self.access(Access::Shrink, |disk| {
            found(disk.directories.get(path))?;
            disk.files.retain(|file, _| !file.starts_with(path));
            disk.directories.retain(|directory| !directory.starts_with(path));
            Ok(())
        })
    }

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        if self.access(Access::Read, |disk| Ok(disk.directories.contains(path)))? {
            return Ok(());
        }
        self.access(Access::Grow, |disk| {
            disk.directories.extend(path.ancestors().map(Path::to_owned));
            Ok(())
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        self.access(Access::Shrink, |disk| disk.create(path).map(drop))?;
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        if locks.get(path).is_some_and(|lock| lock.strong_count() > 0) {
            return Err(ErrorKind::WouldBlock.into());
        }
        let lock = Arc::new(());
        locks.insert(path.to_owned(), Arc::downgrade(&lock));
        Ok(Box::new(lock))
    }
}

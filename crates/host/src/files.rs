//! The operations on files that real and simulated disks share.

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};

use atomic_file::Survives;

/// Blocking operations on files. Each fails with the error of the operating system.
pub trait Files: Send + Sync {
    /// The whole contents of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// The paths of the files and directories in `directory`, sorted.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
    /// Replaces or creates a file in one step.
    fn replace(&self, path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()>;
    /// Like [`Self::replace`], for a file that may be lost. It is not synced, and takes no reserve of a full disk.
    fn replace_if_room(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.replace(path, bytes, Survives::ProcessCrash)
    }
    /// Appends to a file, which it creates if needed. A failed append leaves nothing.
    fn append(&self, path: &Path, bytes: &[u8], survives: Survives) -> io::Result<()>;
    /// Keeps only the first `length` bytes of a file.
    fn truncate(&self, path: &Path, length: u64) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with everything in it.
    fn remove_folder(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents, unless they exist.
    fn create_folder(&self, path: &Path) -> io::Result<()>;
    /// Creates a file and locks it until the result is dropped. Fails with `WouldBlock` if it is locked.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>>;
}

/// A blocking file operation that is queued for the disk thread.
pub(crate) type Job = Box<dyn FnOnce(&dyn Files) + Send>;

//! Regions of memory: new memory, or parts of a mapped file. The contents of a mapped file stay when the process ends.
//! This is the only crate of the workspace with `unsafe` code. It has one such call.

use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use memmap2::{MmapMut, MmapOptions};
use rustix::fs::{FallocateFlags, fallocate};

/// A piece of memory, aligned to pages and zero where nothing was written. Pages never touched are not resident.
#[derive(Debug)]
pub struct Region {
    bytes: MmapMut,
    /// Keeps the file's lock for as long as its bytes can be reached.
    _file: Option<Arc<File>>,
}

impl Region {
    /// New memory that only this process uses.
    ///
    /// # Errors
    /// If the system has no memory.
    pub fn anonymous(len_bytes: usize) -> io::Result<Self> {
        let bytes = MmapOptions::new().len(len_bytes).map_anon()?;
        Ok(Self { bytes, _file: None })
    }
}

impl Deref for Region {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Region {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

/// A file that only this process uses. It stays locked until the `MappedFile` and all its regions are dropped. Regions
/// are taken from the start of the file on and never overlap.
#[derive(Debug)]
pub struct MappedFile {
    file: Arc<File>,
    /// Bytes handed out as regions.
    mapped_bytes: u64,
}

impl MappedFile {
    /// Locks a file. It must be open for reading and writing, and only its owner may have write permission.
    ///
    /// # Errors
    /// If another process has locked it.
    pub fn new(file: File) -> io::Result<Self> {
        file.try_lock()?;
        Ok(Self {
            file: Arc::new(file),
            mapped_bytes: 0,
        })
    }

    /// Creates and locks a file that only its owner can read. An existing file is emptied after it is locked.
    ///
    /// # Errors
    /// The file cannot be opened, or it is already locked.
    #[deprecated(note = "open the file and use `MappedFile::new`")]
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).mode(0o600);
        let mapped = Self::new(options.open(path)?)?;
        mapped.file.set_len(0)?;
        Ok(mapped)
    }

    /// Opens and locks an existing file.
    ///
    /// # Errors
    /// The file cannot be opened, or it is already locked.
    #[deprecated(note = "open the file and use `MappedFile::new`")]
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::new(File::options().read(true).write(true).open(path)?)
    }

    /// The length of the file.
    ///
    /// # Errors
    /// If the system cannot read it.
    pub fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Reserves memory for these bytes. Without this, the system may have no memory when a page is first used, and then
    /// it kills the process.
    ///
    /// # Errors
    /// If the file system is full.
    pub fn reserve(&self, from: u64, len_bytes: u64) -> io::Result<()> {
        Ok(fallocate(&*self.file, FallocateFlags::empty(), from, len_bytes)?)
    }

    /// Maps the next bytes of the file as a region. A shorter file becomes longer.
    ///
    /// # Errors
    /// If the system refuses to map them, or `len_bytes` is zero.
    pub fn map_next(&mut self, len_bytes: usize) -> io::Result<Region> {
        let end = self.mapped_bytes + len_bytes as u64;
        if self.len_bytes()? < end {
            self.file.set_len(end)?;
        }
        let mut options = MmapOptions::new();
        options.offset(self.mapped_bytes).len(len_bytes);
        #[expect(
            unsafe_code,
            reason = "a map of a file has no safe form; this is the only one"
        )]
        // SAFETY: the bytes of a mapping must change through it alone. In this process they do: `mapped_bytes` never
        // goes back, so each byte is in one mapping at most, nothing here writes the file otherwise, and the lock, held
        // by every region, keeps a second `MappedFile` of the same file from being made. Other processes that keep to
        // the lock are kept out by it, those that do not by the file's mode; root can break this as it can write to
        // any process. The file is not shortened while a region of it lives: only `finish` does that, which checks.
        let bytes = unsafe { options.map_mut(&*self.file)? };
        self.mapped_bytes = end;
        Ok(Region {
            bytes,
            _file: Some(Arc::clone(&self.file)),
        })
    }

    /// Closes the file with this length.
    ///
    /// # Errors
    /// If a region of it is still in use, or the system refuses.
    pub fn finish(self, len_bytes: u64) -> io::Result<()> {
        let file = Arc::try_unwrap(self.file)
            .map_err(|_shared| io::Error::new(io::ErrorKind::ResourceBusy, "a region is still in use"))?;
        file.set_len(len_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 64 << 10;

    fn open(path: &Path) -> io::Result<MappedFile> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        MappedFile::new(file)
    }

    #[test]
    fn fresh_memory_is_zero_and_ours_to_write() {
        let mut region = Region::anonymous(PAGE).unwrap();
        assert!(region.iter().all(|&byte| byte == 0));
        region[PAGE - 1] = 7;
        assert_eq!(region[PAGE - 1], 7);
    }

    #[test]
    fn what_is_written_is_there_after_the_next_opening() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bytes");
        let mut file = open(&path).unwrap();
        file.reserve(0, PAGE as u64).unwrap();
        let (mut first, mut second) = (file.map_next(PAGE).unwrap(), file.map_next(PAGE).unwrap());
        first[0] = 1;
        second[0] = 2;
        assert_eq!((first[0], file.len_bytes().unwrap()), (1, 2 * PAGE as u64));
        drop((first, second));
        file.finish(PAGE as u64 + 1).unwrap();

        let mut file = open(&path).unwrap();
        assert_eq!(file.len_bytes().unwrap(), PAGE as u64 + 1);
        let (first, second) = (file.map_next(PAGE).unwrap(), file.map_next(PAGE).unwrap());
        assert_eq!((first[0], second[0], second[1]), (1, 2, 0));
    }

    #[test]
    fn a_file_is_one_users_until_its_last_region_is_gone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bytes");
        let mut file = open(&path).unwrap();
        let region = file.map_next(PAGE).unwrap();
        assert!(open(&path).is_err());
        assert!(file.finish(0).is_err(), "not under a region");
        assert!(open(&path).is_err(), "the region alone keeps it");
        assert_eq!(std::fs::metadata(&path).unwrap().len(), PAGE as u64, "untouched");
        drop(region);
        assert!(open(&path).is_ok());
    }
}

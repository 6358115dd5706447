//! Regions of memory: new memory, or parts of a mapped file. The contents of a mapped file stay when the process ends.
//! Each of the crate's `unsafe` calls says why it is sound.

mod allocator;
mod gather;

use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut, Range};
use std::sync::Arc;

use memmap2::{MmapMut, MmapOptions, UncheckedAdvice};
use rustix::fs::{FallocateFlags, fallocate};

pub use allocator::map_large_allocations;
pub use gather::Gather;

/// A page-aligned region of mapped memory. Unwritten bytes are zero, and untouched pages are not resident.
#[derive(Debug)]
pub struct Region {
    bytes: MmapMut,
    /// Keeps the backing file open and locked for as long as the region exists.
    file: Option<Arc<File>>,
}

impl Region {
    /// Maps a zeroed region of anonymous memory that is private to this process.
    ///
    /// # Errors
    /// If the system has no memory.
    pub fn anonymous(len_bytes: usize) -> io::Result<Self> {
        let bytes = MmapOptions::new().len(len_bytes).map_anon()?;
        Ok(Self { bytes, file: None })
    }

    /// Like [`Self::anonymous`], but never with huge pages, so that a region that is partly used takes little memory.
    ///
    /// # Errors
    /// If the system has no memory.
    pub fn with_small_pages(len_bytes: usize) -> io::Result<Self> {
        let region = Self::anonymous(len_bytes)?;
        #[cfg(target_os = "linux")]
        let _has_no_huge_pages = region.bytes.advise(memmap2::Advice::NoHugePage);
        Ok(region)
    }

    /// Returns the whole pages in `range` to the system. Their contents are then unspecified. For a region of a
    /// file, call [`MappedFile::reserve`] before they are used again.
    ///
    /// # Errors
    /// If the system refuses, for example because the memory is locked.
    pub fn release(&mut self, range: Range<usize>) -> io::Result<()> {
        let page = rustix::param::page_size();
        let end = range.end.min(self.bytes.len()) / page * page;
        let start = range.start.min(end).next_multiple_of(page);
        if start >= end {
            return Ok(());
        }
        let advice = match &self.file {
            #[cfg(target_os = "linux")]
            Some(_) => UncheckedAdvice::Remove,
            _anonymous => UncheckedAdvice::DontNeed,
        };
        #[expect(unsafe_code, reason = "giving pages back has no safe form")]
        // SAFETY: the advice may replace the bytes of these pages with zeros, which is a write. `&mut self` shows
        // that no reference to them exists, and the range lies within the mapping.
        unsafe {
            self.bytes.unchecked_advise_range(advice, start, end - start)
        }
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

/// An exclusively locked file from which memory regions are mapped. It stays locked until the `MappedFile`
/// and all its regions are dropped. Regions are mapped consecutively from the start of the file, and never
/// overlap.
#[derive(Debug)]
pub struct MappedFile {
    file: Arc<File>,
    /// The bytes of the file mapped so far, which is the offset of the next region.
    mapped_bytes: u64,
}

impl MappedFile {
    /// Locks a file for mapping. The file must be open for reading and writing, and only its owner may have
    /// write permission.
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

    /// Returns the current length of the mapped file in bytes.
    ///
    /// # Errors
    /// If the file's metadata cannot be read.
    pub fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Allocates file system space for a byte range of the file. Without this, the first access to a mapped
    /// page kills the process if the file system is full.
    ///
    /// # Errors
    /// If the file system is full.
    pub fn reserve(&self, from: u64, len_bytes: u64) -> io::Result<()> {
        Ok(fallocate(&*self.file, FallocateFlags::empty(), from, len_bytes)?)
    }

    /// Maps the next `len_bytes` of the file as a region, extending the file if it is too short.
    ///
    /// # Errors
    /// If the mapping fails, or `len_bytes` is zero.
    pub fn map_next(&mut self, len_bytes: usize) -> io::Result<Region> {
        let end = self.mapped_bytes + len_bytes as u64;
        if self.len_bytes()? < end {
            self.file.set_len(end)?;
        }
        let mut options = MmapOptions::new();
        options.offset(self.mapped_bytes).len(len_bytes);
        #[expect(unsafe_code, reason = "a map of a file has no safe form")]
        // SAFETY: the mapped bytes must change only through this mapping. Within this process that holds:
        // `mapped_bytes` only grows, so each byte is in at most one mapping, and no other code here writes
        // the file. Every region holds the file lock, which prevents a second `MappedFile` of the same file.
        // The lock also excludes cooperating processes, and the file's mode excludes the others. Root can
        // break this, as it can write to any process. The file is not truncated while a region exists: only
        // `finish` truncates it, after checking that there is none.
        let bytes = unsafe { options.map_mut(&*self.file)? };
        self.mapped_bytes = end;
        Ok(Region {
            bytes,
            file: Some(Arc::clone(&self.file)),
        })
    }

    /// Sets the file's final length to `len_bytes` and closes it.
    ///
    /// # Errors
    /// If a region of the file is still in use, or the length cannot be set.
    pub fn finish(self, len_bytes: u64) -> io::Result<()> {
        let file = Arc::try_unwrap(self.file)
            .map_err(|_shared| io::Error::new(io::ErrorKind::ResourceBusy, "a region is still in use"))?;
        file.set_len(len_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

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
    #[cfg(target_os = "linux")]
    fn only_the_whole_pages_of_a_range_are_released() {
        let mut region = Region::anonymous(3 * PAGE).unwrap();
        region.fill(7);
        region.release(PAGE - 1..2 * PAGE + 1).unwrap();
        let seen = [PAGE - 1, PAGE, 2 * PAGE - 1, 2 * PAGE].map(|at| region[at]);
        assert_eq!(seen, [7, 0, 0, 7]);
    }

    #[test]
    fn what_is_written_is_there_after_the_next_opening() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bytes");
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
    fn a_file_stays_locked_until_its_last_region_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bytes");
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

//! The log's interface to the drive. Tests replace it with one that fails.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The storage behind the flash log: a fixed-size file with reads and writes at an offset.
pub trait Device: Send + Sync {
    /// Writes all of `bytes` to the device at `offset`.
    ///
    /// # Errors
    /// Any I/O error from the operating system.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Fills `bytes` with the device's data at `offset`.
    ///
    /// # Errors
    /// Any I/O error from the operating system.
    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;

    /// Fills the buffer from the page cache. Returns `false` if that would block on the drive.
    fn read_cached(&self, bytes: &mut [u8], offset: u64) -> bool;

    /// Waits until the drive has all that was written.
    ///
    /// # Errors
    /// If the system could not write some of it.
    fn settle(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Device for File {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }

    #[cfg(target_os = "linux")]
    fn read_cached(&self, bytes: &mut [u8], offset: u64) -> bool {
        use rustix::io::{Errno, ReadWriteFlags, preadv2};

        let wanted = bytes.len();
        loop {
            let mut buffers = [io::IoSliceMut::new(bytes)];
            match preadv2(self, &mut buffers, offset, ReadWriteFlags::NOWAIT) {
                Ok(read) => return read == wanted,
                Err(Errno::INTR) => {}
                // If the data is not cached or `RWF_NOWAIT` is unsupported, a reader thread does the read.
                Err(_not_now) => return false,
            }
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn read_cached(&self, _bytes: &mut [u8], _offset: u64) -> bool {
        false
    }
}

/// The alignment that `O_DIRECT` reads need for their file offset, length and buffer address.
const BLOCK_BYTES: usize = 4096;

/// A file that leaves nothing in the page cache, which would count against the memory limit of a container.
///
/// Writes go through the cache, which absorbs bursts, until [`Device::settle`] drops them. Reads go around it.
pub(crate) struct Uncached {
    file: File,
    /// The same file with `O_DIRECT`, if the file system has that.
    direct: Option<File>,
}

impl Uncached {
    #[cfg(target_os = "linux")]
    pub(crate) fn new(file: File, path: &Path) -> Self {
        use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

        let _only_advice = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::Random);
        let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        let direct = File::options().read(true).custom_flags(flags).open(path).ok();
        let inode = |file: &File| file.metadata().ok().map(|found| (found.dev(), found.ino()));
        let direct =
            direct.filter(|direct| inode(direct) == inode(&file) && read_blocks(direct, &mut [0], 0).is_ok());
        Self { file, direct }
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn new(file: File, _path: &Path) -> Self {
        Self { file, direct: None }
    }

    /// Drops the file's clean pages from the cache.
    fn drop_pages(&self) {
        #[cfg(target_os = "linux")]
        let _only_advice = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
    }
}

/// Fills `bytes` using reads that are widened to aligned blocks, as `O_DIRECT` requires. It reads about 1 MiB
/// at a time.
fn read_blocks(file: &File, bytes: &mut [u8], mut offset: u64) -> io::Result<()> {
    for piece in bytes.chunks_mut(1 << 20) {
        let lead = usize::try_from(offset % BLOCK_BYTES as u64).unwrap_or(0);
        let len = (lead + piece.len()).next_multiple_of(BLOCK_BYTES);
        let mut room = vec![0; len + BLOCK_BYTES];
        let start = room.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        file.read_exact_at(&mut room[start..start + len], offset - lead as u64)?;
        piece.copy_from_slice(&room[start + lead..][..piece.len()]);
        offset += piece.len() as u64;
    }
    Ok(())
}

impl Device for Uncached {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.direct {
            Some(direct) => read_blocks(direct, bytes, offset),
            None => self.file.read_exact_at(bytes, offset),
        }
    }

    fn read_cached(&self, bytes: &mut [u8], offset: u64) -> bool {
        self.file.read_cached(bytes, offset)
    }

    fn settle(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.drop_pages();
        Ok(())
    }
}

//! The log's interface to the drive. Tests replace it with one that fails.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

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

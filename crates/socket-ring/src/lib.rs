//! Receives from or sends to many sockets in one system call, with io_uring.
//!
//! No transfer waits for its socket, and all have ended when a call returns. So the caller keeps its own
//! event loop, and its buffers are only borrowed. The measurements are in
//! `docs/decisions/0008-sockets-are-served-by-epoll.md`.

#[cfg(not(target_os = "linux"))]
mod elsewhere;
#[cfg(target_os = "linux")]
mod linux;

use std::io;

#[cfg(not(target_os = "linux"))]
pub use elsewhere::Ring;
#[cfg(target_os = "linux")]
pub use linux::Ring;

/// The maximum number of socket reads or writes in one batch. Further ones are not tried.
pub const TRANSFERS_MAX: usize = 32;

/// The result of each socket read or write of one batch: a number of bytes, or a negated `errno`.
#[derive(Debug, Clone, Copy)]
pub struct Results([i32; TRANSFERS_MAX]);

const NOT_TRIED: i32 = i32::MIN;

impl Default for Results {
    #[inline]
    fn default() -> Self {
        Self([NOT_TRIED; TRANSFERS_MAX])
    }
}

impl Results {
    /// The bytes that transfer number `index` has moved, or `None` if it has failed.
    #[inline]
    #[must_use]
    pub fn bytes(&self, index: usize) -> Option<usize> {
        usize::try_from(*self.0.get(index)?).ok()
    }

    /// Returns the byte count of transfer number `index` like [`Self::bytes`], but with the error if it
    /// failed.
    ///
    /// # Errors
    /// Those of `recv` or `send`. A transfer that was not tried has the kind `WouldBlock`.
    pub fn of(&self, index: usize) -> io::Result<usize> {
        match self.0.get(index).copied() {
            Some(bytes @ 0..) => Ok(bytes.unsigned_abs() as usize),
            Some(NOT_TRIED) | None => Err(io::ErrorKind::WouldBlock.into()),
            Some(errno) => Err(io::Error::from_raw_os_error(-errno)),
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;

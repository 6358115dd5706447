//! Receives from or sends to many sockets in one system call, with io_uring.
//!
//! No transfer waits for its socket, and all have ended when a call returns. So the caller keeps its own event loop,
//! and its buffers are only borrowed. Decision 8 has the measurements.

#[cfg(not(target_os = "linux"))]
mod elsewhere;
#[cfg(target_os = "linux")]
mod linux;

use std::io;

#[cfg(not(target_os = "linux"))]
pub use elsewhere::Ring;
#[cfg(target_os = "linux")]
pub use linux::Ring;

/// The most transfers of one call. Further ones are not tried.
pub const TRANSFERS_MAX: usize = 32;

/// The result of each transfer of one call: a number of bytes, or a negated error number.
#[derive(Debug, Clone, Copy, Default)]
pub struct Results([Option<i32>; TRANSFERS_MAX]);

impl Results {
    /// The bytes that transfer number `index` has moved.
    ///
    /// # Errors
    /// Those of `recv` or `send`. A transfer that was not tried has the kind `WouldBlock`.
    #[inline]
    pub fn of(&self, index: usize) -> io::Result<usize> {
        match self.0.get(index).copied().flatten() {
            Some(bytes @ 0..) => Ok(bytes.unsigned_abs() as usize),
            Some(errno) => Err(io::Error::from_raw_os_error(-errno)),
            None => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;

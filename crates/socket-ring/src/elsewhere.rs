//! A stub of `Ring` for systems without io_uring.

use std::io;
use std::os::fd::BorrowedFd;

use crate::Results;

/// A placeholder for the io_uring instance. Creating it always fails on this system.
pub struct Ring(());

impl Ring {
    /// # Errors
    ///
    /// Always fails, because this system has no io_uring.
    pub fn new() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Receives nothing, and reports every transfer as not tried.
    pub fn receive(&mut self, _transfers: &mut [(BorrowedFd<'_>, &mut [u8])]) -> Results {
        Results::default()
    }

    /// Sends nothing, and reports every transfer as not tried.
    pub fn send(&mut self, _transfers: &[(BorrowedFd<'_>, &[u8])]) -> Results {
        Results::default()
    }
}

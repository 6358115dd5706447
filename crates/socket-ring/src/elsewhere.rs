//! Systems without io_uring.

use std::io;
use std::os::fd::BorrowedFd;

use crate::Results;

/// A ring that cannot be created.
pub struct Ring(());

impl Ring {
    /// # Errors
    /// Always.
    pub fn new() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Tries nothing.
    pub fn receive(&mut self, _transfers: &mut [(BorrowedFd<'_>, &mut [u8])]) -> Results {
        Results::default()
    }

    /// Tries nothing.
    pub fn send(&mut self, _transfers: &[(BorrowedFd<'_>, &[u8])]) -> Results {
        Results::default()
    }
}

//! A number of bytes that several threads draw from.

use std::sync::atomic::{AtomicIsize, Ordering};

/// A memory limit and the bytes that are left of it. It can be overdrawn, so that its users decide what to free.
#[derive(Debug)]
pub(crate) struct Budget {
    limit_bytes: usize,
    left_bytes: AtomicIsize,
}

impl Budget {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        let limit_bytes = isize::try_from(limit_bytes).unwrap_or(isize::MAX);
        Self {
            limit_bytes: limit_bytes.unsigned_abs(),
            left_bytes: AtomicIsize::new(limit_bytes),
        }
    }

    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    /// The bytes that are left. The number is negative while the budget is overdrawn.
    #[inline]
    pub(crate) fn left_bytes(&self) -> isize {
        self.left_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.limit_bytes
            .saturating_add_signed(self.left_bytes().saturating_neg())
    }

    /// Draws `bytes`, or returns them if the number is negative. Returns the bytes that are left.
    pub(crate) fn draw(&self, bytes: isize) -> isize {
        self.left_bytes.fetch_sub(bytes, Ordering::Relaxed) - bytes
    }
}

//! A number of bytes that several threads draw from.

use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

/// A memory limit and the bytes that are left of it. It can be overdrawn, so that its users decide what to free.
#[derive(Debug)]
pub(crate) struct Budget {
    limit_bytes: usize,
    left_bytes: AtomicIsize,
    /// The part of the used bytes that holds copies of lent values.
    copied_bytes: AtomicUsize,
}

impl Budget {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        let limit_bytes = isize::try_from(limit_bytes).unwrap_or(isize::MAX);
        Self {
            limit_bytes: limit_bytes.unsigned_abs(),
            left_bytes: AtomicIsize::new(limit_bytes),
            copied_bytes: AtomicUsize::new(0),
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

    pub(crate) fn copied_bytes(&self) -> usize {
        self.copied_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn draw_for_copy(&self, bytes: usize) {
        self.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.draw(bytes.cast_signed());
    }

    pub(crate) fn return_copy(&self, bytes: usize) {
        self.copied_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.draw(-bytes.cast_signed());
    }
}

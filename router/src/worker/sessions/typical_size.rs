//! Estimates the size of a client's next reply or value.

/// A size estimate in bytes. It rises immediately with a larger sample and decays slowly.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TypicalSize(usize);

impl TypicalSize {
    /// The size that is assumed for a client's replies until it has had one. It is large, so that a new
    /// client starts with small batches.
    pub(crate) const UNKNOWN: Self = Self(256 * 1024);

    /// Returns this size estimate, or `otherwise` if no size has been measured yet.
    pub(crate) fn or(self, otherwise: Self) -> Self {
        if self.is_unknown() { otherwise } else { self }
    }

    pub(crate) const fn len_bytes(self) -> usize {
        self.0
    }

    pub(crate) const fn is_unknown(self) -> bool {
        self.0 == Self::UNKNOWN.0
    }

    /// Raises the size estimate to at least `len_bytes`.
    pub(crate) fn at_least(self, len_bytes: usize) -> Self {
        Self(self.0.max(len_bytes))
    }

    /// The estimated total size of `count` items, in bytes.
    pub(crate) const fn times(self, count: usize) -> usize {
        self.0.saturating_mul(count)
    }

    pub(crate) fn learn(&mut self, len_bytes: usize) {
        self.0 = if len_bytes > self.0 || self.is_unknown() {
            len_bytes
        } else {
            (self.0 * 7 + len_bytes) / 8
        }
        .max(64);
    }

    /// Returns how many values or replies of this estimated size fit into `len_bytes`.
    pub(crate) const fn fitting(self, len_bytes: usize) -> usize {
        len_bytes / self.0
    }
}

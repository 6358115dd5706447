//! The sizes by which values are split: from a BigValueRoute, or from the command line.

/// An index has to be smaller than what it stands for.
pub(crate) const THRESHOLD_MIN: usize = 64;

/// Which values are split, and how.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BigValues {
    /// Bytes above which a value is split, and of each chunk.
    pub threshold: usize,
    /// Chunks asked for at a time.
    pub batch: usize,
}

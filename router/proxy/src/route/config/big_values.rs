//! The settings for splitting large values, from a BigValueRoute or the command line.

/// Minimum split threshold in bytes. An index must be smaller than the value that it replaces.
pub const THRESHOLD_MIN: usize = 64;

/// The settings for splitting large values: the size threshold, and how many chunks are requested at once.
#[derive(Debug, Clone, Copy)]
pub struct BigValues {
    /// Size in bytes above which a value is split. It is also the chunk size.
    pub threshold: usize,
    /// Number of chunks requested at a time.
    pub batch: usize,
}

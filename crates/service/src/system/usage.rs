//! What a process has used.

use std::time::Duration;

/// The memory, page faults and CPU times of a process.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub minor_faults: u64,
    pub major_faults: u64,
    pub user: Duration,
    pub system: Duration,
}

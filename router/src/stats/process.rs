//! Memory and CPU usage of this process, read from /proc on demand.

use std::time::Duration;

/// The memory, page faults and CPU times of the router process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Process {
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub minor_faults: u64,
    pub major_faults: u64,
    pub user: Duration,
    pub system: Duration,
}

impl Process {
    /// Reads the current values. Unavailable ones are zero.
    pub(crate) fn read() -> Self {
        let resident_pages: u64 = std::fs::read_to_string("/proc/self/statm")
            .ok()
            .and_then(|statm| statm.split_whitespace().nth(1)?.parse().ok())
            .unwrap_or(0);
        let page = rustix::param::page_size() as u64;
        let tick = rustix::param::clock_ticks_per_second().max(1);
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        // In /proc/self/stat, the program name in parentheses may contain spaces. Split after it, where field
        // number 3 begins.
        let behind = stat.rsplit_once(')').map_or("", |(_, behind)| behind);
        let number = |field: usize| -> u64 {
            let word = behind.split_whitespace().nth(field - 3);
            word.and_then(|word| word.parse().ok()).unwrap_or(0)
        };
        let time = |field| Duration::from_micros(number(field).saturating_mul(1_000_000 / tick));
        Self {
            resident_bytes: resident_pages * page,
            virtual_bytes: number(23),
            minor_faults: number(10),
            major_faults: number(12),
            user: time(14),
            system: time(15),
        }
    }
}

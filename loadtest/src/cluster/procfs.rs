//! Reads a process's CPU time and resident memory from Linux's `/proc`. The functions return `None` if the
//! process is gone.

use std::fs;

/// Returns the CPU time of a process's live threads in nanoseconds, from `schedstat` (the ticks in `stat` are
/// too coarse to divide by requests). Exited threads are not counted, so sample only long-lived servers.
#[must_use]
pub fn cpu_nanos(pid: u32) -> Option<u64> {
    let mut total = 0_u64;
    for task in fs::read_dir(format!("/proc/{pid}/task")).ok()? {
        // A thread may end between the listing and the reading.
        let Ok(text) = fs::read_to_string(task.ok()?.path().join("schedstat")) else {
            continue;
        };
        total += text.split(' ').next()?.parse::<u64>().ok()?;
    }
    Some(total)
}

/// Returns a process's resident memory in bytes.
#[must_use]
pub fn rss_bytes(pid: u32) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    resident_bytes(&statm, rustix::param::page_size() as u64)
}

/// Reads the second number of `statm`, which counts pages. Some ARM systems have pages of 16 or 64 KiB.
fn resident_bytes(statm: &str, page_bytes: u64) -> Option<u64> {
    Some(statm.split(' ').nth(1)?.parse::<u64>().ok()? * page_bytes)
}

#[cfg(test)]
mod tests {
    use super::{cpu_nanos, resident_bytes, rss_bytes};

    #[test]
    fn memory_is_counted_in_pages_of_the_systems_size() {
        assert_eq!(resident_bytes("900 10 3 1 0 80 0\n", 4096), Some(40_960));
        assert_eq!(resident_bytes("900 10 3 1 0 80 0\n", 65_536), Some(655_360));
    }

    #[test]
    fn this_process_uses_cpu_and_memory() {
        let pid = std::process::id();
        assert!(rss_bytes(pid).unwrap() > 1 << 20);
        assert!(cpu_nanos(pid).is_some());
        assert_eq!(cpu_nanos(u32::MAX), None);
    }
}

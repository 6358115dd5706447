//! Reads a process's CPU time, resident memory and listening sockets from Linux's `/proc`. The functions return
//! nothing if the process is gone.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

/// Returns the CPU time of a process's live threads in nanoseconds, from `schedstat` (the ticks in `stat` are
/// too coarse to divide by requests). Exited threads are not counted, so sample only long-lived servers.
#[must_use]
pub(crate) fn cpu_nanos(pid: u32) -> Option<u64> {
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
pub(crate) fn rss_bytes(pid: u32) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    resident_bytes(&statm, rustix::param::page_size() as u64)
}

/// Reads the second number of `statm`, which counts pages. Some ARM systems have pages of 16 or 64 KiB.
fn resident_bytes(statm: &str, page_bytes: u64) -> Option<u64> {
    Some(statm.split(' ').nth(1)?.parse::<u64>().ok()? * page_bytes)
}

/// The other addresses at which the process behind this local address listens. Empty if that process is on another
/// machine, or belongs to another user.
pub(crate) fn other_addresses(address: SocketAddr) -> Vec<SocketAddr> {
    let tables =
        ["tcp", "tcp6"].map(|table| fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default());
    let listening: Vec<(SocketAddr, String)> = tables
        .iter()
        .flat_map(|table| table.lines())
        .filter_map(listener)
        .collect();
    let is_it = |other: &SocketAddr| {
        *other == address
            || (other.port() == address.port() && other.ip().is_unspecified() && address.ip().is_loopback())
    };
    let Some((_, socket)) = listening.iter().find(|(other, _)| is_it(other)) else {
        return Vec::new();
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut files = processes.map(|process| open_files(&process.path()));
    let files = files.find(|files| files.contains(socket)).unwrap_or_default();
    let others = listening
        .iter()
        .filter(|(other, socket)| !is_it(other) && files.contains(socket));
    let reachable = |other: SocketAddr| match other.ip().is_unspecified() {
        true => SocketAddr::new(address.ip(), other.port()),
        false => other,
    };
    others.map(|(other, _)| reachable(*other)).collect()
}

fn open_files(process: &Path) -> Vec<String> {
    let files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    files
        .filter_map(|file| Some(fs::read_link(file.path()).ok()?.to_str()?.to_owned()))
        .collect()
}

/// Reads a line of `/proc/net/tcp` or `tcp6`. Returns the address of a listening socket, and its name as an open file.
fn listener(line: &str) -> Option<(SocketAddr, String)> {
    const LISTEN: &str = "0A";
    let fields: Vec<&str> = line.split_whitespace().collect();
    if fields.get(3) != Some(&LISTEN) {
        return None;
    }
    let (ip, port) = fields.get(1)?.split_once(':')?;
    // The address is written as 32-bit words in the machine's byte order.
    let words = (0..ip.len() / 8).map(|word| u32::from_str_radix(ip.get(8 * word..8 * word + 8)?, 16).ok());
    let bytes: Vec<u8> = words
        .collect::<Option<Vec<u32>>>()?
        .into_iter()
        .flat_map(u32::to_ne_bytes)
        .collect();
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(bytes) => IpAddr::V4(Ipv4Addr::from(bytes)),
        Err(_) => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?)),
    };
    let address = SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?);
    Some((address, format!("socket:[{}]", fields.get(9)?)))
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

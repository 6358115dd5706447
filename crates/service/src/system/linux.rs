//! Reads `/proc`.

use std::net::SocketAddr;
use std::time::Duration;

use procfs::net::TcpState;
use procfs::process::{FDTarget, Process};
use procfs::{CpuInfo, Current as _, Meminfo};

use super::usage::Usage;

/// What this process has used.
pub fn own_usage() -> Option<Usage> {
    let process = Process::myself().ok()?;
    let stat = process.stat().ok()?;
    let time =
        |ticks: u64| Duration::from_micros(ticks.saturating_mul(1_000_000) / procfs::ticks_per_second());
    Some(Usage {
        resident_bytes: resident(&process)?,
        virtual_bytes: stat.vsize,
        minor_faults: stat.minflt,
        major_faults: stat.majflt,
        user: time(stat.utime),
        system: time(stat.stime),
    })
}

/// The CPU time of a process's live threads, from `schedstat`. The ticks in `stat` are too coarse to divide by
/// requests. Threads that have ended are not counted, so sample only long-lived servers.
pub fn cpu_nanos(pid: u32) -> Option<u64> {
    let threads = process(pid)?.tasks().ok()?.flatten();
    // A thread may end between the listing and the reading.
    Some(
        threads
            .flat_map(|thread| thread.schedstat())
            .map(|times| times.sum_exec_runtime)
            .sum(),
    )
}

pub fn resident_bytes(pid: u32) -> Option<u64> {
    resident(&process(pid)?)
}

/// The other addresses at which the process behind this local address listens. `None` if that process is on another
/// machine, or belongs to another user.
pub fn other_addresses(address: SocketAddr) -> Option<Vec<SocketAddr>> {
    let sockets = [procfs::net::tcp(), procfs::net::tcp6()]
        .into_iter()
        .flatten()
        .flatten();
    let listening = Vec::from_iter(sockets.filter(|socket| socket.state == TcpState::Listen));
    let is_it = |other: SocketAddr| {
        other == address
            || (other.port() == address.port() && other.ip().is_unspecified() && address.ip().is_loopback())
    };
    let inode = listening.iter().find(|socket| is_it(socket.local_address))?.inode;
    let processes = procfs::process::all_processes().ok()?.flatten();
    let inodes = processes
        .map(|process| socket_inodes(&process))
        .find(|inodes| inodes.contains(&inode))?;
    let others = listening
        .iter()
        .filter(|socket| !is_it(socket.local_address) && inodes.contains(&socket.inode));
    let reachable = |other: SocketAddr| match other.ip().is_unspecified() {
        true => SocketAddr::new(address.ip(), other.port()),
        false => other,
    };
    Some(others.map(|socket| reachable(socket.local_address)).collect())
}

/// The memory of the machine.
pub fn memory_bytes() -> Option<u64> {
    Some(Meminfo::current().ok()?.mem_total)
}

pub fn cpu_model() -> Option<String> {
    CpuInfo::current().ok()?.model_name(0).map(str::to_owned)
}

fn process(pid: u32) -> Option<Process> {
    Process::new(i32::try_from(pid).ok()?).ok()
}

fn resident(process: &Process) -> Option<u64> {
    Some(process.statm().ok()?.resident * procfs::page_size())
}

fn socket_inodes(process: &Process) -> Vec<u64> {
    let files = process.fd().into_iter().flatten().flatten();
    let inodes = files.filter_map(|file| match file.target {
        FDTarget::Socket(inode) => Some(inode),
        _ => None,
    });
    inodes.collect()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{cpu_nanos, memory_bytes, other_addresses, own_usage, resident_bytes};

    #[test]
    fn this_process_uses_cpu_and_memory() {
        let spun = (0..50_000_000_u64).fold(0, |sum: u64, n| sum.wrapping_add(std::hint::black_box(n)));
        std::hint::black_box(spun);
        let usage = own_usage().unwrap();
        assert!(!(usage.user + usage.system).is_zero());
        assert!((1 << 20..memory_bytes().unwrap()).contains(&usage.resident_bytes));
        assert!(resident_bytes(std::process::id()).unwrap() > 1 << 20);
        assert!(cpu_nanos(std::process::id()).is_some());
        assert_eq!(cpu_nanos(u32::MAX), None);
    }

    #[test]
    fn one_address_of_a_process_leads_to_its_others() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [first, second] = listeners
            .each_ref()
            .map(|listener| listener.local_addr().unwrap());
        let others = other_addresses(first).unwrap();
        assert!(others.contains(&second) && !others.contains(&first), "{others:?}");
    }
}

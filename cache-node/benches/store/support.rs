//! Benchmark helpers: CPU time, resident memory, keys and stores.

use std::process::Command;
use std::time::Instant;

use cache_node::store::{Change, Lookup, NewItem, Read, Seconds, Store, StoreConfig};
use protocol::UnixSeconds;
use rustix::time::{ClockId, clock_gettime};

/// Returns the CPU time of this thread in nanoseconds. Other processes on the machine do not affect it.
pub(crate) fn thread_nanos() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// Returns the current instant, for timing an operation.
#[expect(clippy::disallowed_methods, reason = "what is measured here is time itself")]
pub(crate) fn instant() -> Instant {
    Instant::now()
}

/// Returns the resident memory of a process in bytes. `process` is a process id or `self`.
pub(crate) fn resident_bytes(process: &str) -> u64 {
    let path = format!("/proc/{process}/smaps_rollup");
    let text = std::fs::read_to_string(&path).expect("the kernel tells the memory of a process");
    let line = text
        .lines()
        .find(|line| line.starts_with("Rss:"))
        .expect("a line for the resident size");
    line.split_whitespace()
        .nth(1)
        .and_then(|kilobytes| kilobytes.parse::<u64>().ok())
        .expect("a number")
        * 1024
}

/// Runs this program in a fresh process, for a clean memory baseline, and returns its output.
pub(crate) fn run_anew(arguments: &[&str]) -> String {
    let program = std::env::current_exe().expect("a running program has a path");
    let output = Command::new(program)
        .args(arguments)
        .output()
        .expect("it can be started again");
    assert!(
        output.status.success(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("it prints text")
}

/// Maps operation `n` to an item number, in a scattered order that defeats the CPU's prefetcher.
pub(crate) fn scattered(n: u64, items: u64) -> u64 {
    (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20) % items
}

pub(crate) const START: UnixSeconds = UnixSeconds(1_760_000_000);

/// Creates a single-threaded store with the given memory limit.
pub(crate) fn store(memory_limit_bytes: u64) -> Store {
    Store::new(
        StoreConfig {
            memory_limit_bytes,
            threads: 1,
            ..StoreConfig::default()
        },
        START,
    )
}

/// Builds a 32-byte key from a number.
pub(crate) fn key_of(number: u64) -> [u8; 32] {
    let mut key = *b"key:0000000000000000:benchmarks.";
    let mut rest = number;
    for digit in key[4..20].iter_mut().rev() {
        *digit = b"0123456789abcdef"[(rest & 15) as usize];
        rest >>= 4;
    }
    key
}

pub(crate) fn set(store: &Store, key: Lookup<'_>, value: &[u8], now: Seconds) {
    set_until(store, key, value, None, now);
}

pub(crate) fn set_until(
    store: &Store,
    key: Lookup<'_>,
    value: &[u8],
    expires: Option<Seconds>,
    now: Seconds,
) {
    let stored = store.update(key, now, Read::Plain, value, |_| {
        (
            Change::Put(NewItem {
                expires,
                ..NewItem::new(value)
            }),
            (),
        )
    });
    stored.expect("there is room, or something is evicted");
}

//! Fits the router's buffers into the memory limit of its container or service.

use tracing::{info, warn};

use super::workers;
use crate::args::Options;

/// The default of `--client-memory`.
const CLIENT_BYTES_DEFAULT: u64 = 1 << 30;
/// The default of `--spool-limit`.
const PENDING_BYTES_DEFAULT: u64 = 256 << 20;
/// The least memory for clients, and the least that the process needs beside it.
const BYTES_MIN: u64 = 8 << 20;
/// With less memory for its clients, a thread of a member would close some that store and read values of 1 MB.
const MEMBERS_THREAD_BYTES: u64 = 12 << 20;
/// What the router of a member needs beside clients and pending deletes. Its server has counted the process itself.
const MEMBERS_OTHER_BYTES: u64 = 4 << 20;

/// The memory for clients if `asked_bytes` are configured and `free_bytes` are available. By default clients get
/// half.
fn client_bytes(asked_bytes: u64, free_bytes: u64) -> u64 {
    match asked_bytes {
        CLIENT_BYTES_DEFAULT => asked_bytes.min(free_bytes / 2).max(BYTES_MIN),
        _chosen => asked_bytes,
    }
}

/// The same for pending deletes, which get a quarter. The last quarter is for connections to servers and the process
/// itself.
fn pending_bytes(asked_bytes: u64, free_bytes: u64) -> u64 {
    match asked_bytes {
        PENDING_BYTES_DEFAULT => asked_bytes.min(free_bytes / 4).max(BYTES_MIN),
        _chosen => asked_bytes,
    }
}

/// The memory for clients that a thread of a member needs for values of `item_bytes`.
fn thread_bytes(item_bytes: u64) -> u64 {
    MEMBERS_THREAD_BYTES.max(item_bytes.saturating_mul(4))
}

/// Lowers the defaults of `--client-memory` and `--spool-limit`. Returns a closure that logs a warning if the router
/// still does not fit, so that the warning does not precede a startup error.
pub(super) fn fit_memory(options: &mut Options) -> impl FnOnce() + use<> {
    let limit = service::cgroup::memory_limit_bytes().unwrap_or(u64::MAX);
    let nodes = options.embedded.map_or(0, |count| count as u64);
    let items = options
        .embedded_memory
        .saturating_mul(nodes)
        .saturating_mul(1 << 20);
    divide(options, limit.saturating_sub(items));
    let clients = options.client_memory as u64;
    move || {
        if items.saturating_add(clients).saturating_add(BYTES_MIN) > limit {
            warn!(
                limit_mib = limit >> 20,
                clients_mib = clients >> 20,
                embedded_mib = items >> 20,
                "the router does not fit into the memory limit of the container or service: the kernel may kill it; lower --client-memory or --embedded-memory, or raise the limit"
            );
        }
    }
}

fn divide(options: &mut Options, free_bytes: u64) {
    let clients = client_bytes(options.client_memory as u64, free_bytes);
    options.client_memory = usize::try_from(clients).unwrap_or(usize::MAX);
    let pending = pending_bytes(options.spool_limit as u64, free_bytes);
    options.spool_limit = usize::try_from(pending).unwrap_or(usize::MAX);
}

/// The same for the router of a member, whose server needs `server_bytes`. Each thread has buffers of its own, so it also
/// lowers their number.
pub(super) fn fit_member(options: &mut Options, server_bytes: u64) {
    let Some(limit) = service::cgroup::memory_limit_bytes() else {
        return;
    };
    let asked_threads = workers::count(options);
    let needed = divide_for_member(options, limit.saturating_sub(server_bytes)).saturating_add(server_bytes);
    if options.threads < asked_threads {
        info!(
            threads = options.threads,
            limit_mib = limit >> 20,
            "the memory limit leaves room for fewer threads of the router: raise it, or lower -m, to get more"
        );
    }
    if needed > limit {
        warn!(
            limit_mib = limit >> 20,
            needed_mib = needed.div_ceil(1 << 20),
            "the member does not fit into the memory limit of the container or service: the kernel may kill it when it is full; lower -m or raise the limit"
        );
    }
}

/// Returns the memory that the router then needs.
fn divide_for_member(options: &mut Options, free_bytes: u64) -> u64 {
    let is_chosen = options.client_memory as u64 != CLIENT_BYTES_DEFAULT;
    divide(options, free_bytes);
    let thread_bytes = usize::try_from(thread_bytes(options.max_item_size as u64)).unwrap_or(usize::MAX);
    if !is_chosen {
        options.client_memory = options.client_memory.max(thread_bytes);
    }
    options.threads = workers::count(options)
        .min(options.client_memory / thread_bytes)
        .max(1);
    (options.client_memory as u64)
        .saturating_add(options.spool_limit as u64)
        .saturating_add(MEMBERS_OTHER_BYTES)
}

#[cfg(test)]
mod tests {
    use super::{client_bytes, divide_for_member, pending_bytes};
    use crate::args::Options;

    #[test]
    fn a_member_runs_the_threads_that_its_memory_has_room_for() {
        for (free, threads, fits) in [
            (8192, 4, true),
            (100, 4, true),
            (50, 2, true),
            (30, 1, true),
            (20, 1, false),
        ] {
            let words = "router -t 4 -I 1m --sharded a:1".split(' ');
            let mut options = Options::read(words).expect("valid");
            let needed = divide_for_member(&mut options, free << 20);
            assert_eq!(
                (options.threads, needed <= free << 20),
                (threads, fits),
                "{free} MiB"
            );
        }
    }

    #[test]
    fn by_default_pending_deletes_get_at_most_a_quarter_of_the_container() {
        for (asked, free, pending) in [(256, 512, 128), (256, 8192, 256), (256, 0, 8), (300, 512, 300)] {
            assert_eq!(
                pending_bytes(asked << 20, free << 20),
                pending << 20,
                "{asked} in {free}"
            );
        }
    }

    #[test]
    fn by_default_clients_get_at_most_half_of_the_container() {
        for (asked, free, clients) in [
            (1024, 512, 256),
            (1024, 8192, 1024),
            (1024, 0, 8),
            (400, 512, 400),
        ] {
            assert_eq!(
                client_bytes(asked << 20, free << 20),
                clients << 20,
                "{asked} in {free}"
            );
        }
    }
}

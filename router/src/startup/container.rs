//! Fits the router's buffers into the memory limit of its container or service.

use tracing::warn;

use crate::args::Options;

/// The default of `--client-memory`.
const CLIENT_BYTES_DEFAULT: u64 = 1 << 30;
/// The default of `--spool-limit`.
const PENDING_BYTES_DEFAULT: u64 = 256 << 20;
/// The least memory for clients, and the least that the process needs beside it.
const BYTES_MIN: u64 = 8 << 20;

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

/// Lowers the defaults of `--client-memory` and `--spool-limit`. Returns a closure that logs a warning if the router
/// still does not fit, so that the warning does not precede a startup error. The rest of the process needs
/// `other_bytes`.
pub(super) fn fit_memory(options: &mut Options, other_bytes: u64) -> impl FnOnce() + use<> {
    let limit = service::cgroup::memory_limit_bytes().unwrap_or(u64::MAX);
    let nodes = options.embedded.map_or(0, |count| count as u64);
    let items = options
        .embedded_memory
        .saturating_mul(nodes)
        .saturating_mul(1 << 20)
        .saturating_add(other_bytes);
    let clients = client_bytes(options.client_memory as u64, limit.saturating_sub(items));
    options.client_memory = usize::try_from(clients).unwrap_or(usize::MAX);
    let pending = pending_bytes(options.spool_limit as u64, limit.saturating_sub(items));
    options.spool_limit = usize::try_from(pending).unwrap_or(usize::MAX);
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

#[cfg(test)]
mod tests {
    use super::{client_bytes, pending_bytes};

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

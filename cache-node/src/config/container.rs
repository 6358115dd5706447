//! Fits the node into the memory limit of its container or service.

/// The memory of the process apart from items and connections: code, metrics and the page of `--admin`.
const PROCESS_BYTES: u64 = 8 << 20;
/// The stack and the buffers of one worker thread.
const THREAD_BYTES: u64 = 512 << 10;
/// The kernel's page tables take one byte for this many bytes of memory.
const PAGE_TABLE_SHARE: u64 = 512;
/// The least memory for connections. With less, clients of a node that is far from full would be closed.
const CONNECTION_BYTES_MIN: u64 = 8 << 20;

/// The memory that a full node takes apart from its connections.
fn fixed_bytes(memory_bytes: u64, threads: usize) -> u64 {
    memory_bytes + memory_bytes / PAGE_TABLE_SHARE + PROCESS_BYTES + THREAD_BYTES * threads as u64
}

/// The memory for connections that fits into a container beside a store of `memory_bytes`. A third of the free memory
/// is left for the kernel's socket buffers and for gaps in the heap.
pub(super) fn connection_bytes(container_bytes: u64, memory_bytes: u64, threads: usize) -> u64 {
    let free = container_bytes.saturating_sub(fixed_bytes(memory_bytes, threads));
    (free / 3 * 2).max(CONNECTION_BYTES_MIN)
}

/// The same for the server of a member, which gets a quarter of the free memory. Its router divides the rest.
pub(crate) fn members_connection_bytes(container_bytes: u64, memory_bytes: u64, threads: usize) -> u64 {
    let free = container_bytes.saturating_sub(fixed_bytes(memory_bytes, threads));
    (free / 4).max(CONNECTION_BYTES_MIN)
}

/// The least memory limit under which the kernel does not kill a full node.
pub(crate) fn needed_bytes(memory_bytes: u64, connection_bytes: u64, threads: usize) -> u64 {
    fixed_bytes(memory_bytes, threads) + connection_bytes
}

#[cfg(test)]
mod tests {
    use super::{connection_bytes, needed_bytes};

    #[test]
    fn a_node_fits_into_a_container_with_a_fifth_more_than_its_store() {
        for (store, container, fits) in [
            (128, 153, true),
            (256, 307, true),
            (8192, 9830, true),
            (256, 256, false),
        ] {
            let store = store << 20;
            let container = container << 20;
            let needed = needed_bytes(store, connection_bytes(container, store, 4), 4);
            assert_eq!(needed <= container, fits, "{store} in {container}");
        }
    }
}

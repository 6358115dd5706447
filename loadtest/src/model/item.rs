//! The memory that an item takes in a server.

use crate::scenario::Scenario;

/// The bytes that an item takes beside its key and its value: in a cache-node, and in memcached.
pub(crate) const NODE_OVERHEAD_BYTES: f64 = 24.0;
const MEMCACHED_OVERHEAD_BYTES: f64 = 59.0;
/// The part of a cache-node's overhead that is in its index, which `bytes` of `stats` leaves out.
const NODE_INDEX_BYTES: f64 = 12.0;
/// Enough for either of them.
pub(crate) const OVERHEAD_BYTES_MAX: u64 = 64;
/// memcached rounds an item up to the next chunk size, on average by this factor.
const CHUNK_FACTOR: f64 = 1.12;
/// The share of a server's memory that holds items.
const USABLE: f64 = 0.95;

/// The bytes that an item takes in a server of the scenario, beside its key and its value.
pub(crate) fn overhead_bytes(scenario: &Scenario) -> f64 {
    match scenario.cluster.node.program {
        Some(_) => MEMCACHED_OVERHEAD_BYTES,
        None => NODE_OVERHEAD_BYTES,
    }
}

/// The memory of an item whose key and value have `item_len` bytes. `is_cache_node` describes its server.
pub(crate) fn item_bytes(item_len: f64, is_cache_node: bool) -> f64 {
    match is_cache_node {
        true => (item_len + NODE_OVERHEAD_BYTES) / USABLE,
        false => (item_len + MEMCACHED_OVERHEAD_BYTES) * CHUNK_FACTOR / USABLE,
    }
}

/// The length of key and value of an item for which `bytes` of `stats` counts this much.
pub(crate) fn item_len(counted_bytes: f64, is_cache_node: bool) -> f64 {
    let header = match is_cache_node {
        true => NODE_OVERHEAD_BYTES - NODE_INDEX_BYTES,
        false => MEMCACHED_OVERHEAD_BYTES,
    };
    (counted_bytes - header).max(1.0)
}

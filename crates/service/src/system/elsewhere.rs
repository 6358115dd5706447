//! The functions of `linux.rs`, for systems without `/proc`.

use std::net::SocketAddr;

use super::usage::Usage;

pub fn own_usage() -> Option<Usage> {
    None
}

pub fn cpu_nanos(_pid: u32) -> Option<u64> {
    None
}

pub fn resident_bytes(_pid: u32) -> Option<u64> {
    None
}

pub fn other_addresses(_address: SocketAddr) -> Option<Vec<SocketAddr>> {
    None
}

pub fn memory_bytes() -> Option<u64> {
    None
}

pub fn cpu_model() -> Option<String> {
    None
}

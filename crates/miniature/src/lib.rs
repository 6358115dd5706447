//! Predicts how a pool's hit rate would change with other memory, machines or replicas, by miniature simulation
//! (Waldspurger and others, USENIX ATC 2017). Keys are sampled by their hash, and their requests are replayed on servers
//! whose memory is scaled down by the same factor. Those servers store sizes only, and evict by the real policy.
//!
//! ```text
//! each router   requests ─▶ Log ─▶ Excerpt ─┐
//! the one that is asked                     └─▶ Trace ─▶ Cluster of Servers, once for each layout ─▶ Shift ─▶ Estimate
//! ```
//!
//! A sample cannot give the hit rate itself, because a hot key is either in it or not. Hot keys hit in any layout, so
//! a replay yields only the difference from the present layout, which is added to the hit rate that the clients
//! have counted in the same span of time.
//!
//! This crate does no I/O and reads no clock.

mod counts;
mod replicas;

mod estimate;
mod request;

mod log;
mod server;

mod cluster;
mod trace;

mod loops;

mod replay;

pub use cluster::Layout;
pub use counts::Count;
pub use estimate::{Doubt, Estimate, Shift};
pub use log::{Log, level_for};
pub use replay::{Present, Replay};
pub use replicas::{Found, Replicas, get, protect_others};
pub use request::{Excerpt, Kind, Request};
pub use server::INDEX_BYTES;

/// The finalizer of SplitMix64. A replay draws its random numbers from this, so that it can be repeated.
const fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ (number >> 31)
}

/// Whether the draw of `number` falls within `share` of all draws.
fn is_drawn(number: u64, share: f64) -> bool {
    (mix(number) as f64) < share * u64::MAX as f64
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod coverage;

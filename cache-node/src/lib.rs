//! A memcached-compatible cache server: text protocol (classic and meta), bounded memory, TTL jitter.
//!
//! Other programs use this crate through [`embedded`] only. The modules `session` and `execute` parse and execute requests
//! without I/O. The module `net` connects them to sockets.

mod looks;

mod budget;
pub mod clock;
mod counters;
mod discovery;
mod drives;
mod fencing;
mod prefixes;
mod router_counters;
mod staged_command;
mod sync;
pub mod ttl;

pub mod config;
mod latency;
pub mod store;

mod selections;

mod clients;
mod fetches;
mod first_hits;
mod flash_tier;
mod forgetting;
mod log;
mod miss_reasons;
mod reuse;
mod tls;

mod persist;

mod directories;
mod watch;

#[cfg(all(test, feature = "shuttle"))]
mod interleavings;
mod node;

mod contents;

mod execute;
mod metrics;
mod recorder;
mod stats;

mod admin;
mod session;

mod net;

pub mod embedded;
#[cfg(feature = "simulation")]
pub mod simulated;

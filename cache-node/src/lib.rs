//! A memcached-compatible cache server with bounded memory and TTL jitter. Other programs use it through [`embedded`]
//! only. `session` and `execute` do no I/O, and `net` connects them to sockets.
//!
//! ```text
//! socket ─▶ net (one thread per core) ─▶ session (text, meta, binary) ─▶ execute (meaning of a command) ─▶ store
//! ```
//!
//! **Example: `get user:1`.** A worker thread reads everything that the socket holds. `session` parses all complete
//! requests in place. `execute` asks the store, which finds the item in its index and copies the value into the reply.
//! One write sends all replies. A large value stays in the store, and is sent from there in parts (`clients/replies.rs`).
//! If several clients are ready, `net/rounds/` reads for all of them in one system call, and writes in another.
//!
//! **Example: `set user:1`.** The store appends the item to a segment. The same call reclaims a bounded amount of space.
//! The old item is marked as deleted.
//!
//! The store is divided into shards with a lock each. How the store works (`docs/how-it-works/store.md`) describes it.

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

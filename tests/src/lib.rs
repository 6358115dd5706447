//! Helpers for black-box tests with real processes, sockets and clients.
//!
//! This crate does not import the programs under test. It starts their binaries and talks to them over
//! sockets, so the same tests run against stock memcached.
//!
//! Binaries come from `HEARTH_BIN_DIR`, else from the build of the test itself. `cargo test --workspace` builds
//! them. Every socket read has a timeout, so a hanging program fails the test instead of blocking it.

pub mod client;
pub mod clock;
pub mod cluster;
mod config_maps;
pub mod database;
pub mod etcd;
pub mod eventually;
pub mod every_command;
pub mod fake;
pub mod fault;
pub mod files;
pub mod fleet;
pub mod history;
pub mod kubernetes;
pub mod load;
pub mod network;
pub mod old_memcached;
pub mod ports;
pub mod process;
pub mod prometheus;
pub mod relay;
pub mod replicas;
pub mod scrape;
mod settle;
pub mod sockets;
pub mod tab;
pub mod transcript;

pub use eventually::eventually;
pub use settle::settle;

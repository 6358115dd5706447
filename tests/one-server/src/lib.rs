//! Checks that a client cannot tell a cluster from one memcached.
//!
//! A [`Workload`] makes up requests in the text, meta and binary protocols, and records the replies. The replies for
//! each key must then fit some order of its requests that respects real time and the order of each connection. That is
//! linearizability (Herlihy and Wing, 1990). [`Allowances`] lists what a cluster may do beyond that.
//!
//! This crate does no I/O, so the simulation and the tests with real processes share it.

mod command;

mod binary;
mod model;
mod text;

mod history;

mod workload;

pub use model::{Allowances, Faults};
pub use workload::{Connection, Protocol, Violation, Workload};

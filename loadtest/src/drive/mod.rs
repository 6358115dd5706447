//! Generates load and processes replies. The cores (`hammer`, `lookaside`, `backing_store`) hold the logic
//! and receive the time as an argument. `shell` owns the sockets and timers.

pub mod backing_store;
pub mod hammer;
pub mod lookaside;
pub mod shell;
pub mod source;
mod timer;
pub(crate) mod warm_plan;

#[cfg(test)]
mod tests;

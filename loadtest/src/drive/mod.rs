//! Generates load and processes replies. The cores (`load_generator`, `lookaside`, `backing_store`) hold the
//! logic and receive the time as an argument. `io_driver` owns the sockets and timers.

pub mod backing_store;
pub mod io_driver;
pub mod load_generator;
pub mod lookaside;
mod other_keys;
pub mod source;
mod timer;
pub(crate) mod warm_plan;

#[cfg(test)]
mod tests;

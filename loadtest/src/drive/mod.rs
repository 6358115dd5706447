//! Generates load and processes replies. The cores (`load_generator`, `lookaside`, `site`, `backing_store`) hold the
//! logic and receive the time as an argument. `io_driver` owns the sockets and timers.

pub(crate) mod backing_store;
pub(crate) mod clients;
pub(crate) mod io_driver;
pub(crate) mod load_generator;
pub(crate) mod lookaside;
mod other_keys;
pub(crate) mod site;
pub(crate) mod source;
mod timer;
pub(crate) mod warm_plan;

#[cfg(test)]
mod tests;

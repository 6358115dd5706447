//! Protects the database behind a cache that has lost its items.
//!
//! A client that misses a key reads it from the database and stores it in the cache. The time between the
//! miss and the store is the response time of the database, as clients see it. From that time, [`Limit`]
//! derives how many concurrent reads the database handles well. [`Gate`] lets that many misses through, one
//! per key, and makes the other clients wait.
//!
//! This crate has no clock, socket or thread. Callers pass in the time and poll for decisions.
//!
//! Example: two clients miss `user:1` at the same time.
//!
//! ```text
//! Gate::missed   first client    gets the miss and reads the database
//! Gate::missed   second client   waits, because the key is being filled
//! Gate::stored   first client    the time since its miss adjusts the limit
//! Gate::decided                  returns the second client, which now reads the stored value
//! ```

mod clients;
mod limit;
mod repeated_reads;

mod gate;

pub use gate::{Decision, Figures, Gate, LEVELS, Missed, Outcome, Settings};
pub use limit::Limit;

#[cfg(test)]
mod simulation;

#[cfg(test)]
mod tests;

/// A time in microseconds since an arbitrary starting point.
pub type Micros = u64;

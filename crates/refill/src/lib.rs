//! Protects the database behind a cache that has lost its items.
//!
//! A client that misses a key reads it from the database and stores it in the cache. The time between the miss and the store is
//! the response time of the database, as clients see it. [`Limit`] derives from it how many of these reads the database answers
//! well at a time. [`Gate`] gives out that many misses, one for each key, and lets the other clients wait.
//!
//! Nothing here has a clock, a socket or a thread: callers pass the time, and ask for what has been decided.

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

/// A moment in microseconds, counted from any moment in the past.
pub type Micros = u64;

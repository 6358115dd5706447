//! Protects the database behind a cache that has lost its items.
//!
//! A client that misses a key reads it from the database and stores it in the cache. The time between the
//! miss and the store is the response time of the database, as clients see it. When that time shows a queue,
//! [`Limit`] derives how many concurrent reads the database handles well. [`Gate`] lets that many requests
//! miss, and makes the other clients wait. It refuses requests only while the database is slow.
//!
//! This crate has no clock, socket or thread. Callers pass in the time and poll for decisions. No call can fail.
//!
//! Example: two clients miss the key with the hash 7 at the same time.
//!
//! ```
//! use refill::{Decision, Gate, Missed, Outcome, Settings};
//!
//! let mut gate = Gate::new(Settings::default());
//! // The gate learns that clients store what they have missed.
//! for key in 100..120 {
//!     gate.missed(key * 10, Missed { keys: &[key], client: None }, || ("earlier", 0));
//!     gate.stored(key * 10 + 5, key);
//! }
//!
//! // The first client gets the miss and reads the database. The second waits for its value.
//! let miss = Missed { keys: &[7], client: None };
//! assert_eq!(gate.missed(2_000, miss, || ("first", 0)), Decision::Miss);
//! assert_eq!(gate.missed(2_100, miss, || ("second", 0)), Decision::Wait);
//! gate.stored(3_000, 7);
//! assert_eq!(gate.decided().next(), Some(("second", Outcome::Stored)));
//! ```

mod hashed;
mod limit;
mod request;

mod reads;

mod clients;
mod health;

mod gate;

pub use gate::{Decision, Figures, Gate, LEVELS, Missed, Outcome, Settings};
pub use limit::Limit;
pub use request::{Kind, Request};

#[cfg(test)]
mod simulation;

#[cfg(test)]
mod tests;

/// A time in microseconds since an arbitrary starting point.
pub type Micros = u64;

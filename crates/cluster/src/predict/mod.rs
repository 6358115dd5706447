//! Formulas that predict the cost of a resize. The load test plots them next to its measurements.
//!
//! 1. Which share of the keys goes cold? See [`remapped`], or [`shares`] for a server that fails but stays in
//!    the list. [`ring_share_cv`] gives the imbalance of a ring.
//! 2. How do cold keys affect the hit rate ([`mixture`]) and the backing store ([`amplification`])?
//! 3. How long does recovery take? [`Popularity`] gives the warm hit rate (Che's approximation for LRU, and a
//!    similar one for S3-FIFO), the warm-up curve, the requests until recovery, and the total extra misses.
//! 4. What else causes bursts of misses? See [`expiry_peak`] and [`herd`]. [`Overload`] says whether the
//!    system recovers by itself.
//!
//! Rates are in requests per second. Hit rates and shares are from 0 to 1. Times are in seconds, unless the
//! name says requests.

mod event;
mod popularity;
mod remap;
mod s3_fifo;

pub use event::{Overload, amplification, expiry_peak, expiry_steady, herd, mixture};
pub use popularity::Popularity;
pub use remap::{remapped, ring_share_cv, sampled_share_cv, shares};

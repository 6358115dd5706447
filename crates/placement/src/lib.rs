//! Server lists and key placement. This crate does no I/O, reads no clock and does not log.
//!
//! The router uses it to route, and the load test uses it to predict routing, so the two always agree.
//!
//! ```
//! use placement::{HashKind, Placement, Server, Topology};
//!
//! let before = Topology::new(HashKind::Rendezvous, ["n1", "n2", "n3"].map(Server::new));
//! let mut after = before.clone();
//! after.servers.push(Server::new("n4"));
//! after.epoch += 1;
//!
//! let (old, new) = (Placement::new(&before)?, Placement::new(&after)?);
//! let keys: Vec<String> = (0..1000).map(|i| format!("user:{i}")).collect();
//! let moved = placement::diff::moved(&old, &new, keys.iter().map(|key| (key.as_bytes(), 1)));
//! assert!((moved.key_fraction() - placement::predict::remapped(&before, &after)).abs() < 0.06);
//! # Ok::<(), placement::PlacementError>(())
//! ```
//!
//! All hashes are specified and pinned by test vectors, because every release on every machine must pick the
//! same owner for a key. No hash uses a per-process seed.

mod server;
mod spread;

mod hash;

pub mod diff;
pub mod predict;
pub mod selection;
pub mod transition;

pub use hash::ch3::{BUCKETS_MAX as CH3_BUCKETS_MAX, bucket as ch3_bucket};
pub use hash::clients::Client;
pub use hash::error::PlacementError;
pub use hash::hash_stop::hashed_part;
pub use hash::hashing::{Buckets, Hashing};
pub use hash::key_hash::KeyHash;
pub use hash::kind::{HashKind, UnknownHash};
pub use hash::owners::{Owners, PerReplica};
pub use hash::php::PhpClient;
pub use hash::placement::Placement;
pub use hash::preference::Preference;
pub use hash::spooky::spooky64;
pub use hash::topology::Topology;
pub use server::{Server, Weight, WeightError};
pub use spread::Spread;

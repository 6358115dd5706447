//! Cluster membership by gossip. Members announce themselves, detect failed members, and estimate the
//! round-trip times between them. [`join`] is the entry point. The logic is in `member`, which uses no
//! sockets or clocks.
//!
//! Gossip only reports membership and gives no ordering guarantees. Other components decide how to react.

mod coordinate;
mod node;

mod envelope;

mod member;

mod roster;

mod clock;
#[cfg(test)]
mod simulation;

mod reach;

mod shell;

mod figures;

pub use envelope::cluster_name;
pub use figures::Figures;
pub use reach::{Role, own_ip};
pub use roster::{GossipPeer, Standing};
pub use shell::{GossipConfig, Membership, join};

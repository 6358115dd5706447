//! Who is in a cluster, found out by gossip: members that announce themselves, notice who has gone, and learn on the way how far
//! apart they are. [`join`] is the door; inside, `member` decides, and knows neither sockets nor clocks.
//!
//! Gossip says who is there. It orders nothing: what follows from it, others settle.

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
pub use reach::Role;
pub use roster::{GossipPeer, Standing};
pub use shell::{GossipConfig, Membership, join};

/// The former name of [`GossipPeer`].
#[doc(hidden)]
pub type Member = GossipPeer;

/// The former name of [`GossipConfig`].
#[doc(hidden)]
pub type Terms = GossipConfig;

#[cfg(test)]
mod tests {
    use std::any::TypeId;

    #[test]
    fn the_former_names_still_work() {
        assert_eq!(TypeId::of::<crate::Member>(), TypeId::of::<crate::GossipPeer>());
        assert_eq!(TypeId::of::<crate::Terms>(), TypeId::of::<crate::GossipConfig>());
    }
}

//! Gossip membership metrics.

use gossip::Figures;
use service::{exposition::Exposition, metrics};

use super::Sample;

pub(super) fn write(page: &mut Exposition, s: &Sample<'_>) {
    let figures = Figures::of(s.node.membership.get());
    metrics! { page;
        gauge "cache_node_gossip_members" by "state" = figures.members, "Other members of the cluster (--gossip-seed), by state.";
        gauge "cache_node_gossip_isolated" = u8::from(figures.is_alone), "1 while the node has joined a cluster (--gossip-seed) but knows no other member.";
        counter "cache_node_gossip_packets_total" by "direction" = figures.packets, "Gossip packets, by direction.";
        counter "cache_node_gossip_bytes_total" by "direction" = figures.bytes, "Size of gossip packets in bytes, by direction.";
        counter "cache_node_gossip_refused_total" by "reason" = figures.refused, "Gossip packets that the node ignored, by reason.";
    }
}

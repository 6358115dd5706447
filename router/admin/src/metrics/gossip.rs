//! Metrics of clusters that the router has joined (--gossip-seed).

use gossip::Figures;
use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;

pub(super) fn gossip(page: &mut Exposition, shared: &Shared) {
    let clusters = shared.names.clusters().seen();
    let figures = Figures::of(clusters.iter().map(|(_, membership)| membership));
    metrics! { page;
        gauge "router_gossip_members" by "state" = figures.members, "Other members of the joined clusters, by state";
        gauge "router_gossip_isolated" = u8::from(figures.is_alone), "1 if the router has joined a cluster and receives nothing from other members";
        counter "router_gossip_packets_total" by "direction" = figures.packets, "Gossip packets, by direction";
        counter "router_gossip_bytes_total" by "direction" = figures.bytes, "Size of all gossip packets, by direction";
        counter "router_gossip_refused_total" by "reason" = figures.refused, "Gossip packets that were refused, by reason";
    }
}

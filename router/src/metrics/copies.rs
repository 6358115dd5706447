//! Metrics of pools that keep several copies of each key, and of the traffic within and between zones.

use service::exposition::Exposition;
use service::metrics;

use crate::shared::{PoolCopies, Shared};
use crate::stats::zones::Traffic;

pub(super) fn copies(page: &mut Exposition, shared: &Shared) {
    let pools = shared.change.progress.borrow().copies.clone();
    let each = |of: fn(&PoolCopies) -> usize| {
        let pools = pools.iter();
        pools.map(move |(pool, copies)| (pool.as_str(), of(copies) as u64))
    };
    let config = shared.config.load();
    let traffic = config.pools.iter().filter_map(|view| {
        let traffic = Traffic::of(view, &config, &shared.registry)?;
        Some((view.pool.name.as_str(), traffic))
    });
    let traffic: Vec<_> = traffic.collect();
    let bytes = |of: fn(&Traffic) -> u64| traffic.iter().map(move |(pool, traffic)| (*pool, of(traffic)));
    metrics! { page;
        gauge "router_pool_copies" by "pool" = each(|copies| copies.wanted),
            "Copies that a pool should have of each key. Only for pools with several copies";
        gauge "router_pool_full_copies" by "pool" = each(|copies| copies.full),
            "Fewest copies that any key has on servers that answer and lack nothing";
        gauge "router_pool_servers_filling" by "pool" = each(|copies| copies.filling.len()),
            "Servers that get missing copies from the others";
        counter "router_pool_same_zone_bytes_total" by "pool" = bytes(|traffic| traffic.same_zone_bytes),
            "Bytes of requests and replies between this router and the servers in its zone. Needs --zone";
        counter "router_pool_cross_zone_bytes_total" by "pool" = bytes(|traffic| traffic.cross_zone_bytes),
            "Bytes of requests and replies between this router and the servers in other zones. Needs --zone";
    }
}

//! Metrics of the deletes for other regions.

use invalidation::RegionStatus;
use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;

pub(super) fn regions(page: &mut Exposition, shared: &Shared) {
    let regions = shared.proxy.live.outbox.statuses();
    let each = |of: fn(&RegionStatus) -> u64| {
        regions
            .iter()
            .map(move |region| (region.pool.as_str(), of(region)))
    };
    let behind = (regions.iter()).map(|region| (region.pool.as_str(), region.behind.as_secs_f64()));
    metrics! { page;
        gauge "router_region_behind_seconds" by "pool" = behind,
            "Age of the oldest delete that another region has not confirmed. 0 if there is none";
        gauge "router_region_connected" by "pool" = each(|region| region.is_connected.into()),
            "1 if the router has a working connection to a router of another region";
        gauge "router_region_deletes_pending" by "pool" = each(|region| region.pending),
            "Deletes that another region has not confirmed";
        counter "router_region_deletes_delivered_total" by "pool" = each(|region| region.delivered),
            "Deletes and sets that another region has confirmed";
        counter "router_region_deletes_lost_total" by "pool" = each(|region| region.lost),
            "Deletes that will never reach another region. The log has the reason";
    }
}

//! Metrics of the reasons for misses, and of the events that cost hits.

use std::collections::BTreeMap;

use admin_api::misses::EventKind;
use miss_reason::ByReason;
use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;

/// `events` has the number of events of each kind, and the hits that they have cost.
pub(crate) fn misses(
    page: &mut Exposition,
    shared: &Shared,
    mut pools: BTreeMap<String, ByReason>,
    events: &BTreeMap<EventKind, (u64, u64)>,
) {
    for view in &shared.proxy.config.load().pools {
        pools.entry(view.pool.name.clone()).or_default();
    }
    page.metric(
        "router_miss_reasons_total",
        "counter",
        "Misses of clients by their reason, estimated from a sample of keys. The sum is exact, and about a second old",
    );
    for (pool, misses) in &pools {
        for (reason, count) in misses.iter() {
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "a whole number"
            )]
            page.record(&[("pool", pool), ("reason", reason.name())], count as u64);
        }
    }
    let each = |of: fn(&(u64, u64)) -> u64| {
        let kinds = EventKind::ALL.iter();
        kinds.map(move |kind| (kind.name(), events.get(kind).map_or(0, of)))
    };
    metrics! { page;
        counter "router_events_total" by "kind" = each(|(count, _)| *count),
            "Events that can cost hits, such as a restart, a flush or a resize. Each router counts the same event";
        counter "router_event_hits_lost_total" by "kind" = each(|(_, hits)| *hits),
            "Misses of this router's clients that would have been hits without those events, estimated from a sample of keys";
    }
}

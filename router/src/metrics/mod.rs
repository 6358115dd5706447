//! The page /metrics. This directory declares every metric with its description. The names of mcrouter_exporter are
//! there too, so that its dashboards keep working.

mod by;
mod clients;
mod cluster;
mod database;
mod gossip;
mod invalidations;
mod latency;
mod local_reads;
mod mcrouter;
mod misses;
mod pools;
mod prefixes;
mod process;
mod regions;
mod replicas;
mod reported;
mod servers;

use service::exposition::Exposition;

use crate::counters::ConnectionCounters;
use crate::shared::Shared;
use by::By;
pub(crate) use misses::misses;
pub(crate) use pools::servers_needed;
pub(crate) use reported::{Reported, reported};

/// Renamed metrics, as pairs of old and new name. `/metrics` reports both names.
#[rustfmt::skip]
static FORMER_NAMES: &[(&str, &str)] = &[
    ("router_debt_keys", "router_invalidations_pending"),
    ("router_debt_bytes", "router_invalidations_pending_bytes"),
    ("router_debt_oldest_seconds", "router_invalidations_oldest_seconds"),
    ("router_debt_owed_total", "router_invalidations_enqueued_total"),
    ("router_debt_paid_total", "router_invalidations_replayed_total"),
    ("router_debt_forgiven_total", "router_invalidations_discarded_total"),
    ("router_debt_refused_total", "router_invalidations_rejected_total"),
    ("router_debt_untold_total", "router_invalidations_unannounced_total"),
    ("router_spool_waiting", "router_spool_writes_queued"),
    ("router_replica_marked", "router_replica_stale"),
    ("router_replica_unwitnessed_total", "router_replica_reads_without_quorum_total"),
    ("router_lingers_total", "router_batch_delays_total"),
    ("router_composite_requests", "router_suspended_requests"),
    ("router_background_dropped_total", "router_detached_dropped_total"),
    ("router_masked_get_errors_total", "router_get_errors_as_misses_total"),
    ("router_unreported_errors_total", "router_detached_errors_total"),
    ("router_client_rejects_total", "router_protocol_errors_total"),
    ("router_lease_tokens_redirected_total", "router_lease_tokens_rerouted_total"),
    ("router_dns_names_unknown", "router_dns_names_unresolved"),
    ("router_config_bad", "router_config_rejected"),
    ("router_tasks", "router_suspended_requests"),
    ("router_change_phase", "router_resize_phase"),
    ("router_moving_requests_total", "router_resize_requests_total"),
    ("router_gossip_alone", "router_gossip_isolated"),
];

/// The counters of each server by its name, with one entry per thread.
type Destinations = [(String, Vec<ConnectionCounters>)];

/// Builds the complete `/metrics` page.
pub(crate) fn page(shared: &Shared) -> Exposition {
    let mut page = Exposition::with_former_names(FORMER_NAMES);
    process::process(&mut page, shared);
    clients::clients(&mut page, shared);
    prefixes::prefixes(&mut page, shared);
    process::configuration(&mut page, shared);
    let destinations = shared.registry.destinations();
    let servers = destinations
        .iter()
        .map(|(name, counted)| (name.as_str(), counted.iter().collect()));
    let servers = By {
        label: "server",
        groups: servers.collect(),
    };
    let with_zones = pools::pools(&mut page, shared, &destinations);
    servers::servers(&mut page, shared, &servers);
    invalidations::invalidations(&mut page, shared);
    replicas::replicas(&mut page, shared, &with_zones);
    local_reads::local_reads(&mut page, shared);
    regions::regions(&mut page, shared);
    cluster::member(&mut page, shared);
    cluster::cluster(&mut page, shared);
    database::database(&mut page, shared);
    gossip::gossip(&mut page, shared);
    mcrouter::mcrouter(&mut page, shared, &servers);
    page
}

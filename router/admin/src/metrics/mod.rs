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

use by::By;
use control::shared::Shared;
pub(crate) use misses::misses;
pub(crate) use pools::{pool_items, servers_needed};
use proxy::counters::ConnectionCounters;
pub(crate) use reported::{Reported, reported};

/// The counters of each server by its name, with one entry per thread.
type Destinations = [(String, Vec<ConnectionCounters>)];

/// Builds the complete `/metrics` page.
pub(crate) fn page(shared: &Shared) -> Exposition {
    let mut page = Exposition::default();
    process::process(&mut page, shared);
    clients::clients(&mut page, shared);
    prefixes::prefixes(&mut page, shared);
    process::configuration(&mut page, shared);
    let destinations = shared.proxy.registry.destinations();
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

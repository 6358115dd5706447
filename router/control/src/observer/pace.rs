//! How often a router visits its servers. This module does no I/O.

use proxy::route::tree::Config;

/// The most servers that are visited at the same time.
pub const AT_ONCE: usize = 64;
/// The pauses that a router chooses from. Each divides a step of the charts, so that all steps get as many visits.
const PAUSES_SECONDS: [u64; 3] = [1, 2, 5];
/// The pause of an idle router, and of one in a large fleet.
const PAUSE_MAX_SECONDS: u64 = 10;
/// A visit asks for statistics, findings and notes.
const REQUESTS_PER_VISIT: u64 = 3;
/// How many such requests a second a server should get from all routers.
const REQUESTS_PER_SECOND: u64 = 10;

/// The seconds between two rounds. A large cluster has more, which limits the visits per second.
pub fn period_seconds(config: &Config) -> u64 {
    config.servers().count().div_ceil(AT_ONCE).max(1) as u64
}

/// The seconds between two rounds with visits. The more routers share the servers, the longer each one pauses.
pub fn pause_seconds(routers: u64, is_active: bool) -> u64 {
    let is_enough =
        |seconds: &u64| is_active && routers * REQUESTS_PER_VISIT <= seconds * REQUESTS_PER_SECOND;
    PAUSES_SECONDS
        .into_iter()
        .find(is_enough)
        .unwrap_or(PAUSE_MAX_SECONDS)
}

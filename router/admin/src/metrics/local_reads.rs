//! How a router's gets would spread over the servers if all keys were equally popular. With replicas and zones, that is
//! uneven by design, because a router reads the replica in its own zone.

use std::collections::BTreeSet;

use servers::health::ServerState;
use service::exposition::Exposition;

use control::shared::Shared;

pub(super) fn local_reads(page: &mut Exposition, shared: &Shared) {
    page.metric(
        "router_server_expected_read_ratio",
        "gauge",
        "Share of this router's gets that a server would get with even keys and equal weights. Only for pools with replicas and zones",
    );
    let config = shared.proxy.config.load();
    let pools = config.pools.iter();
    for view in pools.filter(|view| view.replicas() > 1 && view.pool.zones.iter().any(Option::is_some)) {
        let servers = Vec::from_iter(view.pool.servers.iter().enumerate().map(|(place, server)| {
            let state = shared.proxy.registry.state(&server.name);
            Replica {
                zone: view.pool.zones.get(place).and_then(Option::as_deref),
                is_up: !matches!(state, ServerState::SoftTko | ServerState::HardTko),
            }
        }));
        let shares = read_shares(&servers, view.replicas(), config.zone.as_deref());
        for (server, share) in view.pool.servers.iter().zip(shares) {
            page.record(&[("pool", &view.pool.name), ("server", &server.name)], share);
        }
    }
}

#[derive(Clone, Copy)]
struct Replica<'z> {
    zone: Option<&'z str>,
    is_up: bool,
}

#[expect(clippy::cast_precision_loss, reason = "a few servers")]
fn read_shares(servers: &[Replica<'_>], replicas: usize, own_zone: Option<&str>) -> Vec<f64> {
    let is_local = |server: &Replica<'_>| own_zone.is_some() && server.zone == own_zone;
    let count = |is: &dyn Fn(&Replica<'_>) -> bool| servers.iter().filter(|server| is(server)).count() as f64;
    let local = count(&|server| server.is_up && is_local(server));
    let remote = count(&|server| server.is_up && !is_local(server));
    // A zone has at most one replica of a key, and has one of each key if there are no more zones than replicas.
    let zones = BTreeSet::from_iter(servers.iter().map(|server| server.zone));
    let local_share = match zones.len() <= replicas {
        _ if remote == 0.0 => 1.0,
        true => local / count(&is_local).max(1.0),
        false => (replicas as f64 * local / servers.len() as f64).min(1.0),
    };
    let share = |server: &Replica<'_>| match (server.is_up, is_local(server)) {
        (false, _) => 0.0,
        (true, true) => local_share / local,
        (true, false) => (1.0 - local_share) / remote,
    };
    servers.iter().map(share).collect()
}

#[cfg(test)]
mod tests {
    use super::{Replica, read_shares};

    #[test]
    fn a_router_reads_all_keys_of_its_zone_there_and_spreads_the_rest() {
        // Each letter is the zone of a server. A capital one is down. The shares are in twelfths.
        for (zones, own_zone, expected) in [
            ("a b c", Some("a"), &[8, 2, 2][..]),
            ("a b c d", Some("a"), &[6, 2, 2, 2]),
            ("a a b b", Some("a"), &[6, 6, 0, 0]),
            ("a b c", Some("x"), &[4, 4, 4]),
            ("a b c", None, &[4, 4, 4]),
            ("a B c", Some("a"), &[8, 0, 4]),
            ("A b c", Some("a"), &[0, 6, 6]),
        ] {
            let lower = zones.to_lowercase();
            let servers = lower
                .split(' ')
                .zip(zones.split(' '))
                .map(|(zone, written)| Replica {
                    zone: Some(zone),
                    is_up: zone == written,
                });
            let shares = read_shares(&Vec::from_iter(servers), 2, own_zone);
            let is_near = |(share, twelfths): (&f64, &u8)| (12.0 * share - f64::from(*twelfths)).abs() < 1e-9;
            assert!(shares.iter().zip(expected).all(is_near), "{zones}: {shares:?}");
        }
    }
}

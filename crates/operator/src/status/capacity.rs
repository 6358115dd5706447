//! How much a replicated pool can hold, and what "in sync" does not cover: each server evicts on its own.

#![expect(clippy::cast_precision_loss, reason = "the capacity is an estimate")]

use std::collections::BTreeMap;

use admin_api::checks::{Overview, Pool, Server};
use service::number::bytes;

use crate::text::{several, time};

/// A note appears if a pool can use less than this share of its servers' memory.
const USABLE_SHARE_MIN: f64 = 0.95;
/// A note names the servers that evict if they are no more than this.
const NAMED_MAX: usize = 3;

/// The size of the items that fit into a pool's memory with all their replicas.
#[derive(Debug)]
pub(crate) struct Capacity<'p> {
    /// At this size, the first server is full.
    pub usable_bytes: u64,
    first_full: &'p Server,
    /// The size if all servers were full at the same time.
    balanced_bytes: u64,
}

impl<'p> Capacity<'p> {
    /// `None` for a pool without replicas, and unless each server that stays has reported its limit.
    #[expect(clippy::cast_possible_truncation, reason = "the capacity is an estimate")]
    pub(crate) fn of(pool: &'p Pool) -> Option<Self> {
        let servers = Vec::from_iter(pool.servers.iter().filter(|server| !server.leaves));
        let replicas = Some(pool.copies.min(servers.len())).filter(|replicas| *replicas > 1)?;
        let limits: Vec<u64> = servers
            .iter()
            .map(|server| server.limit_bytes)
            .collect::<Option<_>>()?;
        let shares = key_shares(&servers, replicas);
        let full_at = limits
            .iter()
            .zip(shares)
            .map(|(limit, share)| (*limit as f64 / share).round() as u64);
        let (usable_bytes, first_full) = full_at.zip(servers).min_by_key(|(size, _)| *size)?;
        Some(Self {
            usable_bytes,
            first_full,
            balanced_bytes: limits.into_iter().fold(0, u64::saturating_add) / replicas as u64,
        })
    }
}

/// The places of the servers, in groups that each have at most one replica of a key: zones if there are enough of them,
/// and otherwise single servers.
pub(super) fn replica_groups(servers: &[&Server], replicas: usize) -> Vec<Vec<usize>> {
    let mut zones = BTreeMap::<_, Vec<usize>>::new();
    for (place, server) in servers.iter().enumerate() {
        zones
            .entry(server.zone.as_deref().ok_or(place))
            .or_default()
            .push(place);
    }
    match zones.len() >= replicas {
        true => Vec::from_iter(zones.into_values()),
        false => (0..servers.len()).map(|place| vec![place]).collect(),
    }
}

/// The share of all keys of which each server has a replica. It follows the weights, but a zone has at most one
/// replica of a key if there are enough zones. With unequal weights or zones, it is an estimate.
pub(super) fn key_shares(servers: &[&Server], replicas: usize) -> Vec<f64> {
    let weight = |place: usize| {
        servers[place]
            .more
            .get("weight")
            .and_then(|weight| weight.as_f64())
            .unwrap_or(1.0)
    };
    let groups = replica_groups(servers, replicas);
    let weighted = |group: Vec<usize>| (group.iter().copied().map(weight).sum::<f64>(), group);
    let mut groups = Vec::from_iter(groups.into_iter().map(weighted));
    // The heaviest group comes first, because the others share what it cannot take.
    groups.sort_by(|a, b| b.0.total_cmp(&a.0));
    let mut replicas_left = replicas as f64;
    let mut weight_left = groups.iter().map(|group| group.0).sum::<f64>();
    let mut shares = vec![1.0; servers.len()];
    for (of_group, group) in groups {
        let share = (replicas_left * of_group / weight_left).min(1.0);
        for place in group {
            shares[place] = share * weight(place) / of_group;
        }
        replicas_left -= share;
        weight_left -= of_group;
    }
    shares
}

/// The end of the pool's line on the screen.
pub(super) fn summary(pool: &Pool) -> String {
    Capacity::of(pool).map_or_else(String::new, |capacity| {
        format!(", usable capacity {}", bytes(capacity.usable_bytes))
    })
}

pub(super) fn notes(cluster: &Overview) -> impl Iterator<Item = String> {
    let pools = cluster
        .pools
        .iter()
        .filter(|pool| pool.copies.min(pool.servers.len()) > 1);
    pools
        .flat_map(|pool| [unequal_memory(pool), evictions(pool)])
        .chain(
            cluster
                .pools
                .iter()
                .map(|pool| idle_evictions(pool, cluster.pools.len())),
        )
        .flatten()
}

/// How long an idle session lasts on the server that evicts soonest. The cluster has `pools` pools.
fn idle_evictions(pool: &Pool, pools: usize) -> Option<String> {
    let seconds = pool
        .servers
        .iter()
        .filter_map(|server| server.idle_eviction_seconds)
        .min()?;
    let place = match pools {
        1 => String::new(),
        _ => format!(" in pool {}", pool.name),
    };
    Some(format!(
        "Items that were in use are evicted after about {} without use{place}. If sessions must last longer, add memory.",
        time(seconds)
    ))
}

fn unequal_memory(pool: &Pool) -> Option<String> {
    let capacity = Capacity::of(pool)?;
    ((capacity.usable_bytes as f64) < capacity.balanced_bytes as f64 * USABLE_SHARE_MIN).then(|| {
        format!(
            "Memory is unequal in pool {}: {} has only {} for its share of the keys, so it evicts once the pool holds about {}, not {}. Give the servers the same -m, and the zones the same number of servers.",
            pool.name,
            capacity.first_full.name,
            bytes(capacity.first_full.limit_bytes.unwrap_or(0)),
            bytes(capacity.usable_bytes),
            bytes(capacity.balanced_bytes),
        )
    })
}

/// No refill restores an evicted replica, so the note outlasts the evictions.
fn evictions(pool: &Pool) -> Option<String> {
    let evicting = pool
        .servers
        .iter()
        .filter(|server| server.evictions.is_some_and(|items| items > 0));
    let names = Vec::from_iter(evicting.map(|server| &*server.name));
    let who = match names.len() {
        0 => return None,
        1..=NAMED_MAX => names.join(", "),
        number => several(number, "server"),
    };
    Some(format!(
        "Items of pool {} were evicted on {who}. Each replica evicts on its own, so a key that is not in use can have a single replica even when all are in sync, and is lost if that server stops.",
        pool.name
    ))
}

#[cfg(test)]
mod tests {
    use admin_api::checks::Overview;
    use serde_json::{from_value, json};

    use super::Capacity;
    use crate::status::{notes, problems, text};

    /// Each server is its limit in MiB, its zone and its weight.
    fn cluster(replicas: usize, servers: &[(u64, Option<&str>, f64)]) -> Overview {
        let servers = servers.iter().zip(1..).map(|((mib, zone, weight), number)| {
            json!({"name": format!("web{number}"), "limit_bytes": mib << 20, "zone": zone, "weight": weight, "evictions": 0})
        });
        from_value(
            json!({"pools": [{"name": "main", "copies": replicas, "servers": Vec::from_iter(servers)}]}),
        )
        .unwrap()
    }

    fn screen(cluster: &Overview) -> String {
        let screen = text(cluster, &problems(cluster), &notes(cluster));
        Vec::from_iter(screen.split_whitespace()).join(" ")
    }

    #[test]
    fn the_server_that_is_full_first_limits_the_capacity() {
        let plain = |mib| (mib, None, 1.0);
        let zoned = |zone| (64, Some(zone), 1.0);
        for (replicas, servers, usable_mib, is_unequal) in [
            (2, vec![plain(64); 3], 96, false),
            (2, vec![plain(16), plain(64), plain(64)], 24, true),
            (3, vec![plain(16), plain(64), plain(64)], 16, true),
            (3, vec![plain(64); 2], 64, false),
            (2, vec![(128, None, 2.0), plain(64), plain(64)], 128, false),
            (2, vec![zoned("a"), zoned("b"), zoned("b")], 64, true),
            (2, vec![zoned("a"); 4], 128, false),
        ] {
            let cluster = cluster(replicas, &servers);
            let capacity = Capacity::of(&cluster.pools[0]).unwrap();
            assert_eq!(capacity.usable_bytes, usable_mib << 20, "{servers:?}");
            let screen = screen(&cluster);
            assert!(
                screen.contains(&format!("usable capacity {usable_mib}")),
                "{screen}"
            );
            assert_eq!(
                screen.contains("unequal in pool main: web1"),
                is_unequal,
                "{screen}"
            );
        }
    }

    #[test]
    fn no_capacity_is_stated_while_a_limit_is_unknown() {
        let mut cluster = cluster(2, &[(64, None, 1.0); 3]);
        cluster.pools[0].servers[1].limit_bytes = None;
        assert!(!screen(&cluster).contains("capacity"));
    }

    #[test]
    fn the_server_that_evicts_soonest_decides_how_long_an_idle_item_lasts() {
        for replicas in [1, 2] {
            let mut cluster = cluster(replicas, &[(64, None, 1.0); 3]);
            assert!(!screen(&cluster).contains("without use"));
            cluster.pools[0].servers[0].idle_eviction_seconds = Some(3000);
            cluster.pools[0].servers[2].idle_eviction_seconds = Some(850);
            let screen = screen(&cluster);
            assert!(
                screen.contains("evicted after about 14 min without use"),
                "{screen}"
            );
        }
    }

    #[test]
    fn evictions_in_a_replicated_pool_are_a_note_and_no_problem() {
        for (replicas, evictions, has_note) in [(2, 0, false), (2, 7, true), (1, 7, false)] {
            let mut cluster = cluster(replicas, &[(64, None, 1.0); 3]);
            cluster.pools[0].servers[1].evictions = Some(evictions);
            let screen = screen(&cluster);
            assert_eq!(screen.contains("evicted on web2"), has_note, "{screen}");
            assert!(problems(&cluster).is_empty(), "{screen}");
        }
    }
}

//! The dry run of a change of servers: which share of the keys would move, and how full each server would be.

use std::collections::BTreeSet;

use admin_api::preview::{self as api, Role};
use discovery::table::Query;
use futures_util::future::join_all;
use servers::server::{Address, Server};

use super::probe::{Contents, is_proxy, lacks_to_give, lacks_to_take, probe};
use control::expected_seconds;
use control::shared::Shared;
use proxy::route::pool::checked::{PoolView, Usage};
use proxy::route::pool::hash::ring::KeyRing;

/// How many made-up keys are placed. The shares are then exact to about half a point.
const SAMPLES: u32 = 20_000;
/// The share of its limit that `bytes` of a full server reaches with large items: of a cache-node, and of memcached,
/// which rounds each item up to a chunk size.
const USABLE: (f64, f64) = (0.95, 0.85);
/// The bytes of each item in a cache-node's index, which `bytes` leaves out.
const INDEX_BYTES: f64 = 12.0;

/// Previews the change of a pool from `before` to `after`. `met` has the addresses that the router has used.
pub(super) async fn of(
    shared: &Shared,
    before: &PoolView,
    after: &PoolView,
    met: &BTreeSet<String>,
) -> api::Pool {
    let has =
        |view: &PoolView, server: &Server| view.pool.servers.iter().any(|one| one.address == server.address);
    let joining = after.pool.servers.iter().filter(|server| !has(before, server));
    let servers: Vec<_> = before.pool.servers.iter().chain(joining).collect();
    let (reports, proxies) = tokio::join!(
        join_all(servers.iter().map(|server| probe(shared, server))),
        join_all(servers.iter().map(|server| is_proxy(shared, server))),
    );
    let memory = |place: usize| reports[place].as_ref().ok().and_then(|report| report.room);
    let foreign_items = |place: usize| match &reports[place] {
        Ok(Contents {
            memory: Some(_),
            items,
            ..
        }) if !proxies[place] && !met.contains(&servers[place].address.to_string()) => *items,
        _ => 0,
    };
    let used = (0..servers.len()).map(|place| (&servers[place].address, memory(place).map(|(used, _)| used)));
    let rings = before.ring().zip(after.ring());
    let outcome = rings.map(|(before, after)| Outcome::of(before, after, &Vec::from_iter(used)));
    let has_unclean = shared.change.progress.borrow().unclean > 0;
    let lacks = servers.iter().enumerate().map(async |(place, server)| {
        if reports[place].is_err() || proxies[place] {
            return None;
        }
        let outcome = outcome.as_ref()?;
        let has_items = reports[place].as_ref().is_ok_and(|report| report.items > 0);
        if outcome.takes[place]
            && let Some(lack) = lacks_to_take(shared, server).await
        {
            return Some(lack);
        }
        let gives = outcome.given[place] > 0.0;
        let may_be_emptied = outcome.takes[place] && has_unclean && has(before, server);
        if !has_items || !gives && !may_be_emptied {
            return None;
        }
        let lack = lacks_to_give(shared, server).await?;
        Some(match lack {
            _ if may_be_emptied => api::Lack::KeyListToClean,
            api::Lack::KeyList if after.usage == Usage::AllServers => api::Lack::KeyListInStep,
            lack => lack,
        })
    });
    let lacks = join_all(lacks).await;
    let held = Vec::from_iter(reports.iter().filter_map(|report| report.as_ref().ok()));
    let demand = |place: usize| {
        let outcome = outcome.as_ref()?;
        let report = reports[place].as_ref().ok()?;
        let kept = if has(before, servers[place]) {
            report.room?.0
        } else {
            0
        };
        Some(Demand::of(
            kept,
            outcome.taken[place],
            report.room?.1,
            usable(report, &held),
        ))
    };
    // The answer may also have come since the configuration was checked.
    let is_asked_for = |query: &Query| shared.names.is_looking_up(query) || shared.names.table().knows(query);
    let described = servers.iter().enumerate().map(|(place, server)| {
        let host = server.address.host();
        let is_being_resolved = server.at.is_empty() && is_asked_for(&Query::Host(host.to_owned()));
        api::Server {
            name: server.name.clone(),
            address: server.address.to_string(),
            change: match (has(before, server), has(after, server)) {
                (false, _) => Role::Joins,
                (true, false) => Role::Leaves,
                (true, true) => Role::Stays,
            },
            error: match is_being_resolved {
                true => Some(format!("the look-up of {host} is still running")),
                false => reports[place].as_ref().err().map(ToString::to_string),
            },
            is_being_resolved,
            is_proxy: proxies[place],
            lacks: lacks[place],
            foreign_items: foreign_items(place),
            is_shared: !shared.proxy.settings.own_keys.are_all(),
            bytes: memory(place).map(|(used, _)| used),
            limit_bytes: memory(place).map(|(_, limit)| limit),
            bytes_after: outcome.as_ref().map(|outcome| outcome.bytes[place]),
            needed_bytes: demand(place).and_then(|demand| demand.needed_bytes),
            evictions: reports[place].as_ref().ok().and_then(|report| report.evictions),
            share_after: outcome.as_ref().map(|outcome| outcome.shares[place]),
        }
    });
    let staying = (0..servers.len()).filter(|place| has(after, servers[*place]));
    let excess = staying.map(|place| Some(demand(place)?.excess_bytes));
    let excess: Option<u64> = excess.sum();
    let feasible = if lacks.iter().all(Option::is_none) {
        outcome.as_ref()
    } else {
        None
    };
    api::Pool {
        name: after.pool.name.clone(),
        copies: after.replicas(),
        moved_share: outcome.as_ref().map(|outcome| outcome.moved),
        has_room: excess.map(|bytes| bytes == 0),
        excess_bytes: excess,
        copy_s: feasible.map(|outcome| {
            let held = |report: &Contents| (report.items, report.room.map_or(0, |(used, _)| used));
            let held = reports.iter().map(|report| report.as_ref().map_or((0, 0), held));
            let moving = outcome.given.iter().zip(held);
            expected_seconds(
                &Vec::from_iter(moving.map(|(share, held)| part_of(held, *share))),
                shared.proxy.settings.warm_rate,
            )
        }),
        servers: Vec::from_iter(described),
    }
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    reason = "an estimate"
)]
fn part_of((items, bytes): (u64, u64), share: f64) -> (u64, u64) {
    ((items as f64 * share) as u64, (bytes as f64 * share) as u64)
}

/// The share of its limit that a server can fill with items like those of `pool`.
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn usable(server: &Contents, pool: &[&Contents]) -> f64 {
    let is_node = |one: &Contents| {
        one.release
            .as_ref()
            .is_some_and(|(program, _)| program == "cache-node")
    };
    let bytes: u64 = pool.iter().filter_map(|one| Some(one.room?.0)).sum();
    let items: u64 = pool.iter().map(|one| one.items).sum();
    let usual = match is_node(server) {
        true => USABLE.0 / (1.0 + INDEX_BYTES * items as f64 / bytes.max(1) as f64),
        false => USABLE.1,
    };
    // Another server of the same program may show that more fits.
    let alike = pool.iter().filter(|one| is_node(one) == is_node(server));
    let shares = alike
        .filter_map(|one| one.room)
        .map(|(used, limit)| used as f64 / limit as f64);
    shares.fold(usual, f64::max).min(1.0)
}

/// What a migration asks of one server. Moved items stay on their former server until the end, so that the change can
/// be aborted. A server therefore needs room for all that it has and all that it takes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Demand {
    /// `None` if the server takes nothing.
    needed_bytes: Option<u64>,
    excess_bytes: u64,
}

impl Demand {
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        reason = "an estimate"
    )]
    fn of(kept_bytes: u64, taken_bytes: u64, limit_bytes: u64, usable: f64) -> Self {
        if taken_bytes == 0 {
            return Self::default();
        }
        let peak = kept_bytes.saturating_add(taken_bytes);
        Self {
            needed_bytes: Some((peak as f64 / usable).round() as u64),
            excess_bytes: peak
                .saturating_sub((limit_bytes as f64 * usable).ceil() as u64)
                .min(taken_bytes),
        }
    }
}

/// The state after a change. The lists have one entry for each server.
#[derive(Debug)]
struct Outcome {
    /// The share of the keys that get a server which does not hold them yet.
    moved: f64,
    /// The share of the keys that each server holds.
    shares: Vec<f64>,
    bytes: Vec<u64>,
    /// The bytes that each server gets from others.
    taken: Vec<u64>,
    /// The replicas that are made of each server's items, as a share of them.
    given: Vec<f64>,
    /// Whether each server gets keys that it does not hold yet.
    takes: Vec<bool>,
}

impl Outcome {
    /// `servers` has the servers of both rings, each with its bytes in use if they are known.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        reason = "an estimate"
    )]
    fn of(before: &KeyRing, after: &KeyRing, servers: &[(&Address, Option<u64>)]) -> Self {
        let owners = |ring: &KeyRing| -> Vec<Vec<usize>> {
            let place = |address| servers.iter().position(|(known, _)| *known == address);
            let places: Vec<Option<usize>> = ring.addresses().map(place).collect();
            let keys = (0..SAMPLES).map(|number| format!("sample:{number}").into_bytes());
            let of = |key: Vec<u8>| {
                ring.owners(&key, &key)
                    .into_iter()
                    .filter_map(|owner| places[owner])
                    .collect()
            };
            keys.map(of).collect()
        };
        let old = owners(before);
        let new = owners(after);
        let mut held = vec![0_u32; servers.len()];
        old.iter().flatten().for_each(|place| held[*place] += 1);
        // Each sample stands for an equal part of its server's bytes.
        let size = |place: usize| {
            if held[place] == 0 {
                return None;
            }
            Some(servers[place].1? as f64 / f64::from(held[place]))
        };
        let mean =
            |sizes: Vec<f64>| (!sizes.is_empty()).then(|| sizes.iter().sum::<f64>() / sizes.len() as f64);
        // The keys of a server that does not answer will be stored again, and are taken to have the usual size.
        let usual = mean((0..servers.len()).filter_map(size).collect()).unwrap_or(0.0);
        let mut moved = 0_u32;
        let mut holds = vec![0_u32; servers.len()];
        let mut bytes = vec![0.0; servers.len()];
        let mut given = vec![0.0; servers.len()];
        let mut takes = vec![false; servers.len()];
        let mut taken = vec![0.0; servers.len()];
        for (old, new) in old.iter().zip(&new) {
            let replicas = new.iter().filter(|place| !old.contains(place)).count() as f64;
            old.iter()
                .for_each(|place| given[*place] += replicas / f64::from(held[*place]));
            moved += u32::from(new.iter().any(|place| !old.contains(place)));
            let copied = mean(old.iter().copied().filter_map(size).collect()).unwrap_or(usual);
            for place in new.iter().copied() {
                holds[place] += 1;
                takes[place] |= !old.contains(&place);
                taken[place] += if old.contains(&place) { 0.0 } else { copied };
                bytes[place] += match size(place) {
                    Some(own_size) if old.contains(&place) => own_size,
                    _ => copied,
                };
            }
        }
        let share = |count: u32| f64::from(count) / f64::from(SAMPLES);
        Self {
            moved: share(moved),
            taken: taken.into_iter().map(|bytes| bytes as u64).collect(),
            given,
            takes,
            shares: holds.into_iter().map(share).collect(),
            bytes: bytes.into_iter().map(|bytes| bytes as u64).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use servers::server::Address;

    use super::Outcome;
    use proxy::route::tree::Config;

    /// The outcome of a change between lists of the servers a to d, of which the old ones hold 3,000 bytes each.
    fn outcome(replicas: usize, before: &str, after: &str) -> Outcome {
        let ring = |names: &str| {
            let servers = Vec::from_iter(names.chars().map(|name| format!("{name}:1")));
            let pool = json!({"servers": servers, "hash": "rendezvous", "copies": replicas});
            let config = Config::for_tests(json!({"pools": {"p": pool}, "route": "PoolRoute|p"})).unwrap();
            config.pools[0].ring().unwrap().clone()
        };
        let all = ['a', 'b', 'c', 'd'].map(|name| (Address::Tcp(format!("{name}:1")), before.contains(name)));
        let used = (all.iter()).map(|(address, is_old)| (address, Some(u64::from(*is_old) * 3000)));
        Outcome::of(&ring(before), &ring(after), &Vec::from_iter(used))
    }

    #[test]
    fn a_preview_has_the_moved_share_and_the_bytes_of_each_server() {
        for (replicas, before, after, moved, bytes) in [
            (1, "abc", "abcd", 0.25, [2250, 2250, 2250, 2250]),
            (1, "abcd", "abc", 0.25, [4000, 4000, 4000, 0]),
            (2, "abcd", "abc", 0.5, [4000, 4000, 4000, 0]),
            (2, "ab", "a", 0.0, [3000, 0, 0, 0]),
        ] {
            let found = outcome(replicas, before, after);
            assert!((found.moved - moved).abs() < 0.02, "{found:?}");
            let is_near = |(found, bytes): (&u64, u64)| found.abs_diff(bytes) < 150;
            assert!(found.bytes.iter().zip(bytes).all(is_near), "{found:?}");
        }
    }
}

//! What a pool holds, with each key counted once, also while servers are down, are refilled, join or leave.
//!
//! Each server has a known share of the keys, so any servers with all their items give the total.

#![expect(clippy::cast_precision_loss, reason = "estimates")]

use admin_api::change::{Change, Move, Phase};
use admin_api::checks::{Overview, Pool, Server};
use serde::Serialize;
use service::number::{bytes, count};

use super::capacity::{Capacity, key_shares, replica_groups};
use super::overview::Cluster as _;
use crate::text::percent;

/// A server that has all items of its share, or is getting them in a resize.
struct Witness<'p> {
    server: &'p Server,
    /// The share of all keys that it can hold: the larger one of those before and after a resize.
    share: f64,
    /// The part of that which the resize adds.
    gain: f64,
}

/// The servers from which the totals of a pool follow.
struct Witnesses<'p> {
    all: Vec<Witness<'p>>,
    /// The share of the keys that have a replica on one of them.
    reachable: f64,
    /// Whether servers still hold the keys that the last resize has taken from them.
    has_leftovers: bool,
}

/// The replication factor before a resize. Routers of earlier releases do not report it.
fn old_replicas(resize: &Move) -> Option<usize> {
    resize.more.get("old_copies")?.as_u64()?.try_into().ok()
}

/// The share of the keys whose replicas are all on the servers that are `missing`.
fn lost_share(servers: &[&Server], replicas: usize, is_missing: impl Fn(&Server) -> bool) -> f64 {
    // Among the ways to choose as many groups as the index says: all, and those that hit only missing servers.
    let mut ways = vec![(0.0, 0.0); replicas + 1];
    ways[0] = (1.0, 1.0);
    for group in replica_groups(servers, replicas) {
        let missing = group.iter().filter(|place| is_missing(servers[**place])).count();
        for chosen in (1..=replicas).rev() {
            let (all, lost) = ways[chosen - 1];
            ways[chosen].0 += all;
            ways[chosen].1 += lost * missing as f64 / group.len() as f64;
        }
    }
    let (all, lost) = ways[replicas];
    lost / f64::max(all, 1.0)
}

impl<'p> Witnesses<'p> {
    fn of(pool: &'p Pool, change: &Change) -> Self {
        let resize = change
            .pools
            .get(&pool.name)
            .filter(|resize| !resize.old.is_empty());
        let is_old = |server: &Server| match resize {
            Some(resize) => resize.old.iter().any(|old| old.address == server.address),
            None => !server.leaves,
        };
        let before = Vec::from_iter(pool.servers.iter().filter(|server| is_old(server)));
        let after = Vec::from_iter(pool.servers.iter().filter(|server| !server.leaves));
        let replicas_before = resize
            .and_then(old_replicas)
            .unwrap_or(pool.copies)
            .min(before.len())
            .max(1);
        let replicas_after = pool.copies.min(after.len()).max(1);
        let shares_before = key_shares(&before, replicas_before);
        let shares_after = key_shares(&after, replicas_after);
        let filling = change.copies.get(&pool.name).map(|replicas| &replicas.filling);
        let is_missing = |server: &Server| {
            let is_filling = is_old(server) && filling.is_some_and(|filling| filling.contains(&server.name));
            server.items.is_none() || server.restart_unnoticed || is_filling
        };
        let witnesses = pool.servers.iter().filter(|server| !is_missing(server));
        let witnesses = witnesses.map(|server| {
            let share_in = |servers: &[&Server], shares: &[f64]| {
                let place = servers.iter().position(|other| std::ptr::eq(*other, server));
                place.map_or(0.0, |place| shares[place])
            };
            let old_share = share_in(&before, &shares_before);
            let new_share = share_in(&after, &shares_after);
            Witness {
                server,
                share: old_share.max(new_share),
                gain: (new_share - old_share).max(0.0),
            }
        });
        let mut all = Vec::from_iter(witnesses.filter(|witness| witness.share > 0.0));
        // If a dead server is removed or a replica is added, all servers gain keys, and only the progress says how many.
        if all.iter().all(|witness| witness.gain > 0.0) {
            let awaited = 1.0 - change.copied.unwrap_or(0.0).clamp(0.0, 1.0);
            all.iter_mut()
                .for_each(|witness| witness.share -= awaited * witness.gain);
            all.retain(|witness| witness.share > 0.0);
        }
        let lost = match change.phase {
            Phase::Settle => lost_share(&after, replicas_after, is_missing),
            _ => lost_share(&before, replicas_before, is_missing),
        };
        let unclean = change.more.get("unclean").and_then(|servers| servers.as_u64());
        Self {
            all,
            reachable: 1.0 - lost,
            has_leftovers: resize.is_none() && unclean > Some(0),
        }
    }

    /// The pool's total of a figure of its servers. `None` without witnesses.
    ///
    /// In a resize, the gaining servers lack the keys that have not migrated, and the others lack those that clients have
    /// written since. So the higher of their two totals is the nearer one.
    #[expect(clippy::cast_possible_truncation, reason = "an estimate")]
    fn total(&self, figure: fn(&Server) -> Option<u64>) -> Option<u64> {
        let total_by = |is_chosen: &dyn Fn(&Witness<'_>) -> bool| {
            let chosen = self.all.iter().filter(|witness| is_chosen(witness));
            let parts = chosen.filter_map(|witness| Some((figure(witness.server)? as f64, witness.share)));
            let (sum, share) = parts.reduce(|sum, part| (sum.0 + part.0, sum.1 + part.1))?;
            Some(sum / share)
        };
        let total = if self.has_leftovers {
            let alone = |witness: &Witness<'_>| Some(figure(witness.server)? as f64 / witness.share);
            self.all.iter().filter_map(alone).reduce(f64::min)
        } else {
            let gaining = total_by(&|witness| witness.gain > 0.0);
            let others = total_by(&|witness| witness.gain <= 0.0);
            gaining.into_iter().chain(others).reduce(f64::max)
        };
        Some((total? * self.reachable).round() as u64)
    }

    fn item_bytes(&self) -> Option<u64> {
        // Routers of earlier releases report only the memory in use.
        self.total(|server| server.item_bytes.or(server.bytes))
    }
}

/// The size of a pool's items without further replicas. `None` if no server is in sync.
#[must_use]
pub fn held_bytes(pool: &Pool, change: &Change) -> Option<u64> {
    Witnesses::of(pool, change).item_bytes()
}

/// The items of a pool without further replicas. `None` if no server is in sync.
#[must_use]
pub fn held_items(pool: &Pool, change: &Change) -> Option<u64> {
    Witnesses::of(pool, change).total(|server| server.items)
}

/// What the pool of members holds, with each key counted once.
#[derive(Debug, Serialize)]
pub(super) struct Held {
    items: u64,
    /// Whether servers have evicted replicas. Some keys then have a single one, so there are more than `items`.
    is_lower_limit: bool,
    bytes: u64,
    /// `None` unless each server has reported its limit.
    usable_bytes: Option<u64>,
    /// The share of its limit that the fullest server uses. That one evicts first.
    full: f64,
}

impl Held {
    /// `None` if no server is in sync.
    pub(super) fn of(cluster: &Overview) -> Option<Self> {
        let pool = cluster.pools.first()?;
        let witnesses = Witnesses::of(pool, &cluster.change());
        let staying = || pool.servers.iter().filter(|server| !server.leaves);
        let is_replicated = pool.copies.min(staying().count()) > 1;
        let full = |server: &Server| Some(server.bytes? as f64 / server.limit_bytes?.max(1) as f64);
        Some(Self {
            items: witnesses.total(|server| server.items)?,
            is_lower_limit: is_replicated && pool.servers.iter().any(|server| server.evictions > Some(0)),
            bytes: witnesses.item_bytes()?,
            usable_bytes: match is_replicated {
                true => Capacity::of(pool).map(|capacity| capacity.usable_bytes),
                false => staying().try_fold(0_u64, |sum, server| sum.checked_add(server.limit_bytes?)),
            },
            full: pool.servers.iter().filter_map(full).reduce(f64::max)?,
        })
    }

    pub(super) fn summary(&self) -> String {
        if self.items == 0 {
            return format!("{} full: no items", percent(self.full));
        }
        format!(
            "{} full: {} {} {} in {}, each counted once",
            percent(self.full),
            if self.is_lower_limit { "at least" } else { "about" },
            count(self.items),
            if self.items == 1 { "item" } else { "items" },
            bytes(self.bytes)
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::Held;

    const DOWN: Option<u64> = None;

    /// The items of a pool with two replicas, whose servers hold these. The servers are named by their places.
    fn total(items: &[Option<u64>], change: &Value, edit: impl FnOnce(&mut Value)) -> u64 {
        let servers = items.iter().zip(0..).map(|(items, place)| {
            let size = items.map(|items| 100 * items);
            json!({"name": format!("{place}"), "address": format!("{place}"), "items": items, "item_bytes": size, "bytes": size.map(|_| 1 << 20), "limit_bytes": size.map(|_| 1 << 26)})
        });
        let mut pool = json!({"name": "main", "copies": 2, "servers": Vec::from_iter(servers)});
        edit(&mut pool);
        let cluster = json!({"pools": [pool], "routers": [{"report": {"change": change}}]});
        let held = Held::of(&from_value(cluster).unwrap()).unwrap();
        assert!(held.bytes.abs_diff(100 * held.items) <= 100, "{held:?}");
        held.items
    }

    fn resize(phase: &str, old: usize) -> Value {
        let old = Vec::from_iter((0..old).map(|place| json!({"address": format!("{place}")})));
        json!({"phase": phase, "pools": {"main": {"old": old, "old_copies": 2}}})
    }

    #[test]
    fn a_removal_counts_each_key_once_from_its_start_to_its_end() {
        for (phase, staying, leaving) in [
            ("pull", 600, 600),
            ("pull", 700, 600),
            ("settle", 800, 600),
            ("settle", 800, 0),
        ] {
            let items = [staying, staying, staying, leaving].map(Some);
            let found = total(&items, &resize(phase, 4), |pool| {
                pool["servers"][3]["leaves"] = json!(true)
            });
            assert_eq!(found, 1200, "{phase} {items:?}");
        }
    }

    #[test]
    fn the_removal_of_a_dead_server_counts_by_its_progress() {
        for (copied, staying) in [(0.0, 600), (0.5, 700), (1.0, 800)] {
            let mut change = resize("pull", 4);
            change["copied"] = json!(copied);
            let items = [Some(staying), Some(staying), Some(staying), DOWN];
            assert_eq!(
                total(&items, &change, |pool| pool["servers"][3]["leaves"] = json!(true)),
                1200
            );
        }
    }

    #[test]
    fn a_join_counts_each_key_once_until_the_old_servers_are_cleaned() {
        let uncleaned = json!({"phase": "steady", "unclean": 3});
        for (change, old, new) in [
            (resize("pull", 3), 800, 0),
            (resize("pull", 3), 800, 300),
            // Clients have rewritten the keys that move.
            (resize("pull", 3), 600, 600),
            (uncleaned, 750, 600),
        ] {
            assert_eq!(
                total(&[old, old, old, new].map(Some), &change, |_| {}),
                1200,
                "{change} {old}"
            );
        }
    }

    #[test]
    fn a_lower_replication_factor_adds_no_keys() {
        let found = total(&[Some(800); 3], &resize("pull", 3), |pool| {
            pool["copies"] = json!(1)
        });
        assert_eq!(found, 1200);
    }

    #[test]
    fn keys_whose_replicas_are_all_missing_do_not_count() {
        let steady = json!({"phase": "steady"});
        assert_eq!(total(&[Some(800), Some(800), DOWN], &steady, |_| {}), 1200);
        assert_eq!(total(&[Some(800), DOWN, DOWN], &steady, |_| {}), 800);
        assert_eq!(total(&[Some(600), Some(600), DOWN, DOWN], &steady, |_| {}), 1000);
        let unreplicated = |pool: &mut Value| pool["copies"] = json!(1);
        assert_eq!(total(&[Some(400), Some(400), DOWN], &steady, unreplicated), 800);
        let in_zones = |pool: &mut Value| {
            for (place, zone) in ["a", "a", "b", "b"].into_iter().enumerate() {
                pool["servers"][place]["zone"] = json!(zone);
            }
        };
        assert_eq!(
            total(&[Some(600), Some(600), DOWN, DOWN], &steady, in_zones),
            1200
        );
    }

    #[test]
    fn a_server_that_has_restarted_empty_lowers_no_total() {
        let items = [800, 800, 0].map(Some);
        let filling = json!({"phase": "steady", "copies": {"main": {"filling": ["2"]}}});
        assert_eq!(total(&items, &filling, |_| {}), 1200);
        let unnoticed = |pool: &mut Value| pool["servers"][2]["restart_unnoticed"] = json!(true);
        assert_eq!(total(&items, &json!({"phase": "steady"}), unnoticed), 1200);
    }
}

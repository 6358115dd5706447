//! Finds the keys that a switch of routes gives back to a pool. Their writes have passed the pool by in the meantime, so
//! it must forget them first. This module does no I/O.
//!
//! Keys that a pool loses stay where they are, because most edits are never undone, and other routers may read them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use proxy::route::pool::hash::ring::KeyRing;
use proxy::route::tree::Config;
use proxy::route::tree::key_ranges::KeyRanges;
use proxy::route::tree::written::{Way, Ways};

pub(super) type KeysOfPools = BTreeMap<String, KeyRanges>;

/// For each pool, the keys whose values there may be old. A router saves this, and passes it to routers that join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Bypassed {
    /// The routes no longer write these keys.
    pub lost: KeysOfPools,
    /// They write these again, and the servers are being cleaned.
    pub regained: KeysOfPools,
}

impl Bypassed {
    pub(super) fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.regained.is_empty()
    }
}

fn add(to: &mut KeysOfPools, pool: &str, keys: &KeyRanges) {
    if !keys.is_empty() {
        let known = to.entry(pool.to_owned()).or_default();
        *known = KeyRanges::union([&*known, keys]);
    }
}

/// The pools of one configuration, each with its only ring and the keys that are written to it.
#[derive(Default)]
struct Pools(BTreeMap<String, (Option<Arc<KeyRing>>, Ways)>);

impl Pools {
    fn of(config: &Config) -> Self {
        let mut written = config.written();
        // The routers of another region keep its pools current.
        let own = (config.pools.iter()).filter(|view| !config.distant_pools.contains(&view.pool.name));
        let pools = own.map(|view| {
            let ways = written.remove(&view.pool.name).unwrap_or_default();
            (view.pool.name.clone(), (view.ring().cloned(), ways))
        });
        Self(pools.collect())
    }

    /// The names of `pool` and of those that have the same items, because they have its `ring`.
    fn twins<'p>(
        &'p self,
        pool: &'p str,
        ring: Option<&'p Arc<KeyRing>>,
    ) -> impl Iterator<Item = &'p String> {
        let is_twin =
            move |own: &Option<Arc<KeyRing>>| own.as_ref().zip(ring).is_some_and(|(a, b)| a.is_same(b));
        let twins = (self.0.iter()).filter(move |(name, (own, _))| *name == pool || is_twin(own));
        twins.map(|(name, _)| name)
    }

    /// What is written to these pools together. Unless `hashes` count, ways that differ only in them are one.
    fn ways<'p>(&self, pools: impl Iterator<Item = &'p String>, hashes: Hashes) -> Ways {
        let mut all = Ways::new();
        for (way, keys) in pools.flat_map(|pool| &self.0[pool].1) {
            let hash = if hashes == Hashes::Count {
                way.hash.clone()
            } else {
                None
            };
            let known = all.entry(Way { hash, ..way.clone() }).or_default();
            *known = KeyRanges::union([&*known, keys]);
        }
        all
    }

    fn is_scattered(&self, pool: &str) -> bool {
        (self.0.get(pool)).is_some_and(|(ring, ways)| ring.is_none() && !ways.is_empty())
    }

    /// The keys of which each write comes to `pool`, at the key's only place there.
    fn current(&self, pool: &str) -> KeyRanges {
        let ring = self.0.get(pool).and_then(|(ring, _)| ring.as_ref());
        if ring.is_none() {
            return KeyRanges::default();
        }
        let mut ways = self.ways(self.twins(pool, ring), Hashes::AreOne);
        ways.remove(&Way::default()).unwrap_or_default()
    }
}

/// The change of a pool's only hash is a change of its servers, which cleans them itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hashes {
    Count,
    AreOne,
}

/// The keys of `these` that `others` do not have in the same way.
fn only_in(these: &Ways, others: &Ways, is_meant: impl Fn(&Way) -> bool) -> KeyRanges {
    let only = |(way, keys): (&Way, &KeyRanges)| {
        others
            .get(way)
            .map_or_else(|| keys.clone(), |regained| keys.without(regained))
    };
    KeyRanges::union(&Vec::from_iter(
        these.iter().filter(|(way, _)| is_meant(way)).map(only),
    ))
}

#[derive(Default)]
pub(super) struct RouteHistory {
    in_use: Pools,
    pub bypassed: Bypassed,
}

impl RouteHistory {
    /// Goes on after a restart. `last` was in use before it.
    pub(super) fn restored(bypassed: Bypassed, last: Option<&Config>) -> Self {
        let in_use = last.map(Pools::of).unwrap_or_default();
        Self { in_use, bypassed }
    }

    /// Notes that the routes of `config` are in use from now on. Returns the keys that pools regain.
    pub(super) fn advance(&mut self, config: &Config) -> KeysOfPools {
        let before = std::mem::replace(&mut self.in_use, Pools::of(config));
        let now = &self.in_use;
        let mut regained = KeysOfPools::new();
        let written = |pools| {
            let Pools(pools): &Pools = pools;
            Vec::from_iter(pools.iter().map(|(name, (_, ways))| (name, ways)))
        };
        if written(&before) == written(now) {
            return regained;
        }
        let earlier = std::mem::take(&mut self.bypassed.lost);
        for (pool, (ring, _)) in &now.0 {
            let former_ring = before.0.get(pool).and_then(|(ring, _)| ring.as_ref());
            let former = Vec::from_iter(
                before
                    .twins(pool, former_ring)
                    .chain(before.twins(pool, ring.as_ref())),
            );
            let hashes = match before.is_scattered(pool) || now.is_scattered(pool) {
                true => Hashes::Count,
                false => Hashes::AreOne,
            };
            let was = before.ways(former.iter().copied(), hashes);
            let is = now.ways(now.twins(pool, ring.as_ref().or(former_ring)), hashes);
            let lost_earlier = KeyRanges::union(
                former
                    .into_iter()
                    .chain([pool])
                    .filter_map(|name| earlier.get(name)),
            );
            let lost = KeyRanges::union([&lost_earlier, &only_in(&was, &is, |_| true)]);
            // A pool that becomes a failover pool is read at once, and its former values get no more deletes.
            let direct = only_in(&is, &was, |way| !way.is_failover).within(&lost_earlier);
            let as_failover = only_in(&is, &was, |way| way.is_failover).within(&lost);
            let is_plain = |way: &Way| {
                *way == Way {
                    hash: way.hash.clone(),
                    ..Way::default()
                }
            };
            let kept = before.current(pool).within(&only_in(&is, &Ways::new(), is_plain));
            let back = KeyRanges::union([&direct, &as_failover.without(&kept)]);
            add(&mut regained, pool, &back);
            add(
                &mut self.bypassed.lost,
                pool,
                &lost.without(&back).without(&now.current(pool)),
            );
        }
        for (pool, keys) in &regained {
            add(&mut self.bypassed.regained, pool, keys);
        }
        regained
    }

    /// Learns what another router with the same routes knows. Returns the regained keys that are new to this one.
    pub(super) fn learn(&mut self, other: &Bypassed) -> KeysOfPools {
        let mut news = KeysOfPools::new();
        other
            .lost
            .iter()
            .for_each(|(pool, keys)| add(&mut self.bypassed.lost, pool, keys));
        for (pool, keys) in &other.regained {
            let known = self.bypassed.regained.get(pool).cloned().unwrap_or_default();
            add(&mut news, pool, &keys.without(&known));
            add(&mut self.bypassed.regained, pool, keys);
        }
        news
    }

    /// Whether every write of these keys comes to `pool`.
    pub(super) fn keeps_current(&self, pool: &str, keys: &KeyRanges) -> bool {
        keys.without(&self.in_use.current(pool)).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::RouteHistory;
    use proxy::route::tree::Config;

    const KEYS: [&str; 4] = ["k", "user:1", "v1:k", "v2:k"];

    /// Which of [`KEYS`] the pools regain by the last of these routes. The router restarts before each edit.
    fn regained(routes: &[&Value]) -> String {
        let pools =
            json!({"A": {"servers": ["a:1", "a:2"]}, "B": {"servers": ["b:1"]}, "twin": {"inherit": "A"}});
        let mut history = RouteHistory::default();
        let mut found = Vec::new();
        for route in routes {
            let config = Config::for_tests(json!({"pools": pools, "route": route})).unwrap();
            let pools = history
                .advance(&config)
                .into_iter()
                .filter(|(pool, _)| pool != "twin");
            found = Vec::from_iter(pools.map(|(pool, keys)| {
                let keys = Vec::from_iter(KEYS.into_iter().filter(|key| keys.has(key.as_bytes())));
                format!(
                    "{pool}: {}",
                    if keys == KEYS {
                        "all".to_owned()
                    } else {
                        keys.join(" ")
                    }
                )
            }));
            let saved = serde_json::to_string(&history.bypassed).unwrap();
            history = RouteHistory::restored(serde_json::from_str(&saved).unwrap(), Some(&config));
        }
        found.join(", ")
    }

    #[test]
    fn a_pool_regains_only_the_keys_whose_writes_have_passed_it_by() {
        let (a, b) = (&json!("PoolRoute|A"), &json!("PoolRoute|B"));
        let users =
            |pool: &Value| json!({"type": "PrefixSelectorRoute", "policies": {"user:": pool}, "wildcard": a});
        let version =
            |prefix: &str| json!({"type": "ModifyKeyRoute", "ensure_key_prefix": prefix, "target": a});
        let over = |kind: &str, children: [&Value; 2]| json!({"type": kind, "children": children});
        let warm_up =
            |deletes: &str| json!({"type": "WarmUpRoute", "cold": b, "warm": a, "deletes": deletes});
        let shadow = |to: f64| json!({"type": "ShadowRoute", "target": b, "shadows": [{"target": a, "key_fraction_range": [0, to]}]});
        let gutter = &over("FailoverRoute", [a, b]);
        let twin = &json!("PoolRoute|twin");
        let salted = &json!({"type": "SaltedFailoverRoute", "pool": "A"});
        let replicas = &json!({"type": "OperationSelectorRoute", "default_policy": "AllSyncRoute|Pool|A",
            "operation_policies": {"get": "RandomRoute|Pool|A"}});
        let cases: [(&[&Value], &str); 18] = [
            (&[a, &users(b)], ""),
            (&[a, &users(b), a], "A: user:1"),
            (&[a, &users(b), a, &users(b)], "B: user:1"),
            (&[a, &users(b), a, gutter, a], ""),
            (&[a, b, &users(b)], "A: k v1:k v2:k"),
            (&[a, &users(twin), a], ""),
            (&[&version("v1:"), &version("v2:"), &version("v1:")], "A: v1:k"),
            (&[a, &over("HashRoute", [a, b]), a], "A: all"),
            (&[a, gutter], ""),
            (&[gutter, a, gutter], "B: all"),
            (&[a, &over("FailoverRoute", [b, a])], "A: all"),
            (&[a, &warm_up("both"), a], ""),
            (&[a, &warm_up("cold"), a], "A: all"),
            (&[a, &shadow(1.0), a], ""),
            (&[a, &shadow(0.1), a], "A: all"),
            (&[a, salted, a, salted], ""),
            (&[a, &over("AllSyncRoute", [a, b]), a], ""),
            (&[replicas, &json!("ReplicatedPoolRoute|A"), replicas], ""),
        ];
        for (routes, expected) in cases {
            assert_eq!(regained(routes), expected, "{}", json!(routes));
        }
    }
}

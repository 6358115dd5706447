//! Finds from the statements of the handles which keys the routes keep current in each pool.

use std::collections::BTreeMap;

use ahash::AHashSet;

use super::key_ranges::KeyRanges;
use crate::route::engine::{Blueprint, Effect};
use crate::wire::request::Op;

/// The most handles that one search visits. Named handles can multiply the ways.
const VISITS_MAX: usize = 200_000;

/// What decides, besides the beginning of a key, whether its writes come to a pool. Only the keys of equal ways can
/// be compared.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Way {
    /// Whether only a failover leads here. It removes no values but its own.
    pub is_failover: bool,
    /// Whether only a routing prefix leads here.
    pub is_named: bool,
    /// The hashes and the changes of the key on the way.
    pub steps: Vec<String>,
    /// The hash that chooses among the pool's servers.
    pub hash: Option<String>,
}

impl Way {
    fn after(&self, step: String) -> Self {
        let mut way = self.clone();
        way.steps.push(step);
        way
    }
}

/// Keys as the servers get them.
pub type Ways = BTreeMap<Way, KeyRanges>;

/// The keys whose sets and deletes come to each pool. `hashes` names the rings of each pool.
pub(super) fn of_pools(root: &Blueprint, hashes: &BTreeMap<String, Vec<String>>) -> BTreeMap<String, Ways> {
    let [sets, deletes] = [Op::Set, Op::Delete].map(|op| {
        let mut search = Search {
            op,
            hashes,
            visited: AHashSet::new(),
            found: BTreeMap::new(),
        };
        search.route(root, &Way::default(), &KeyRanges::all());
        search.found
    });
    let of = |(pool, way): &(&str, Way)| {
        // A delete may take another way to the key, for example to all servers.
        let deleted = deletes
            .range((*pool, Way::default())..)
            .take_while(|((of, _), _)| of == pool);
        let deleted = KeyRanges::union(deleted.flat_map(|(_, keys)| keys));
        KeyRanges::union(sets.get(&(*pool, way.clone())).into_iter().flatten()).within(&deleted)
    };
    let mut pools = BTreeMap::<String, Ways>::new();
    for place @ (pool, way) in sets.keys() {
        let mut keys = of(place);
        if way.is_named {
            let is_named = false;
            keys = keys.without(&of(&(
                pool,
                Way {
                    is_named,
                    ..way.clone()
                },
            )));
        }
        pools
            .entry((*pool).to_owned())
            .or_default()
            .insert(way.clone(), keys);
    }
    pools
}

struct Search<'b> {
    op: Op,
    hashes: &'b BTreeMap<String, Vec<String>>,
    visited: AHashSet<(usize, Way, KeyRanges)>,
    found: BTreeMap<(&'b str, Way), Vec<KeyRanges>>,
}

impl<'b> Search<'b> {
    fn route(&mut self, route: &'b Blueprint, way: &Way, keys: &KeyRanges) {
        let is_open = !keys.is_empty() && !route.effect().is_end() && self.visited.len() < VISITS_MAX;
        if is_open && self.visited.insert((route.identity(), way.clone(), keys.clone())) {
            self.effect(route.effect(), way, keys);
        }
    }

    fn effect(&mut self, effect: &'b Effect, way: &Way, keys: &KeyRanges) {
        match effect {
            Effect::Pool { name, ring, servers } => {
                let hash = ring.and_then(|ring| self.hashes.get(name)?.get(ring).cloned());
                let place = (name.as_str(), Way { hash, ..way.clone() });
                self.found.entry(place).or_default().push(keys.clone());
                servers.iter().for_each(|server| self.route(server, way, keys));
            }
            Effect::OneServer { pool, server, .. } => {
                self.found
                    .entry((pool, way.clone()))
                    .or_default()
                    .push(keys.clone());
                self.route(server, way, keys);
            }
            Effect::ByPrefix { prefixes, routes } => {
                let children = routes.iter().zip(KeyRanges::by_longest(prefixes));
                for (route, own) in children.filter(|(route, _)| !route.effect().is_end()) {
                    self.route(route, way, &own.within(keys));
                }
            }
            Effect::ByRoutingPrefix { routes, .. } => {
                for (place, route) in routes.iter().enumerate() {
                    let is_named = place > 0;
                    self.route(
                        route,
                        &Way {
                            is_named,
                            ..way.clone()
                        },
                        keys,
                    );
                }
            }
            Effect::ByKey { rule, choices } => {
                for (place, choice) in choices.iter().enumerate() {
                    self.effect(choice, &way.after(format!("{rule}: {place}")), keys);
                }
            }
            Effect::Failover(routes) => {
                for (place, route) in routes.iter().enumerate() {
                    let is_failover = way.is_failover || place > 0;
                    self.route(
                        route,
                        &Way {
                            is_failover,
                            ..way.clone()
                        },
                        keys,
                    );
                }
            }
            Effect::OtherKey(change, effect) => match &change.ensures {
                Some(prefix) => {
                    // A key keeps what looks like a routing prefix at its beginning.
                    let kept = [&prefix[..], b"/"].map(|start| KeyRanges::beginning_with(start).within(keys));
                    let changed = KeyRanges::union(kept.iter().chain([&keys.behind(prefix)]));
                    self.effect(effect, &way.after(change.text.clone()), &changed);
                }
                None => {
                    let way = way.after(format!("{} of {keys:?}", change.text));
                    self.effect(effect, &way, &KeyRanges::all());
                }
            },
            Effect::ByOp(effects) => self.effect(&effects[self.op.index()], way, keys),
            Effect::Any(effects) | Effect::All(effects) => {
                effects.iter().for_each(|effect| self.effect(effect, way, keys));
            }
            Effect::Background(effect)
            | Effect::WithOwnKeys(effect)
            | Effect::HashesParts(_, effect)
            | Effect::Remembers(_, effect)
            | Effect::Instead(_, effect)
            | Effect::Breaks(_, effect) => self.effect(effect, way, keys),
            Effect::To(_) | Effect::InStep(_) => {
                effect
                    .routes()
                    .iter()
                    .for_each(|route| self.route(route, way, keys));
            }
            Effect::Server | Effect::Nothing | Effect::Error => {}
        }
    }
}

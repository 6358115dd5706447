//! Finds from the statements of the handles where the keys of each pool lie.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::AHashSet;
use placement::HashKind;

use crate::route::engine::effect::Parts;
use crate::route::engine::{Blueprint, Effect};
use crate::route::pool::checked::{Pool, Usage};
use crate::route::pool::hash::ring::KeyRing;
use crate::route::pool::hash::settings::HashSettings;
use crate::wire::request::Op;

/// One way in which a command comes to the servers of a pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    /// By the ring with this index, which hashes these parts of the key.
    Ring(usize, Vec<Parts>),
    /// A get reads a server of the plain list.
    Read,
    /// An AllSyncRoute writes to the whole list. It is true for a `set`.
    InStep(bool),
    /// A write goes to the server in this place, and to others only if that one fails.
    First(usize),
    Other,
}

/// What the routes do with one pool.
#[derive(Debug, Default)]
pub(super) struct Ways(BTreeSet<Way>);

pub(super) fn of_pools(root: &Blueprint) -> BTreeMap<String, Ways> {
    let mut walk = Walk::default();
    Op::ALL.into_iter().for_each(|op| walk.route(root, op, &[]));
    walk.found
}

#[derive(Default)]
struct Walk {
    found: BTreeMap<String, Ways>,
    /// A named handle can be reached in very many ways.
    visited: AHashSet<(usize, Op, Vec<Parts>)>,
}

impl Walk {
    fn note(&mut self, pool: &str, way: Way) {
        self.found.entry(pool.to_owned()).or_default().0.insert(way);
    }

    fn route(&mut self, route: &Blueprint, op: Op, parts: &[Parts]) {
        if !route.effect().is_end() && self.visited.insert((route.identity(), op, parts.to_vec())) {
            self.effect(route.effect(), op, parts);
        }
    }

    fn effect(&mut self, effect: &Effect, op: Op, parts: &[Parts]) {
        match effect {
            Effect::Pool { name, ring, .. } => {
                self.note(
                    name,
                    ring.map_or(Way::Other, |ring| Way::Ring(ring, parts.to_vec())),
                );
            }
            // A touch changes no value, so it may go to any server.
            Effect::OneServer { pool, .. } if op.is_get() || op == Op::Touch => self.note(pool, Way::Read),
            Effect::OneServer { pool, .. } => self.note(pool, Way::Other),
            Effect::InStep(children) if !op.is_get() => {
                for child in children {
                    match child.effect() {
                        Effect::OneServer { pool, .. } => self.note(pool, Way::InStep(op == Op::Set)),
                        _ => self.route(child, op, parts),
                    }
                }
                return;
            }
            Effect::Failover(children) if op == Op::Set => {
                if let Effect::OneServer { pool, place, .. } = children[0].effect() {
                    self.note(pool, Way::First(*place));
                }
            }
            Effect::ByOp(effects) => self.effect(&effects[op.index()], op, parts),
            Effect::ByKey { choices: effects, .. } | Effect::Any(effects) | Effect::All(effects) => {
                effects.iter().for_each(|effect| self.effect(effect, op, parts));
            }
            // A changed key is hashed as a whole again.
            Effect::OtherKey(_, effect) => self.effect(effect, op, &[]),
            Effect::WithOwnKeys(effect) => [parts, &[]]
                .iter()
                .for_each(|parts| self.effect(effect, op, parts)),
            Effect::HashesParts(next, effect) => self.effect(effect, op, &[parts, &[*next]].concat()),
            Effect::Background(effect)
            | Effect::Remembers(_, effect)
            | Effect::Instead(_, effect)
            | Effect::Breaks(_, effect) => {
                self.effect(effect, op, parts);
            }
            Effect::To(_)
            | Effect::ByPrefix { .. }
            | Effect::ByRoutingPrefix { .. }
            | Effect::InStep(_)
            | Effect::Failover(_)
            | Effect::Server
            | Effect::Nothing
            | Effect::Error => {}
        }
        effect
            .routes()
            .iter()
            .for_each(|route| self.route(route, op, parts));
    }
}

impl Ways {
    /// The usage of `pool`, and its rings for whole keys. `hashed` has the rings that its routes have built.
    pub(super) fn settle(&self, pool: &Pool, hashed: Vec<Arc<KeyRing>>) -> (Usage, Vec<Arc<KeyRing>>) {
        let is_listed = |way: &Way| !matches!(way, Way::Ring(..));
        let in_step = [Way::Read, Way::InStep(false), Way::InStep(true)];
        let is_in_step = self.0.contains(&Way::Read)
            && self.0.contains(&Way::InStep(true))
            && self.0.iter().all(|way| in_step.contains(way));
        if let Some(ring) = is_in_step.then(|| of_all(pool)).flatten() {
            return (Usage::AllServers, vec![ring]);
        }
        let rings = self.0.iter().filter_map(|way| match way {
            Way::Ring(ring, parts) if parts.is_empty() || hashed[*ring].is_replicated() => {
                Some(Arc::clone(&hashed[*ring]))
            }
            Way::Ring(ring, parts) => {
                Some(Arc::new(KeyRing::clone(&hashed[*ring]).with_parts(parts.clone())))
            }
            Way::First(place) => of_one(pool, *place),
            Way::Read | Way::InStep(_) | Way::Other => None,
        });
        match (self.0.iter().any(is_listed), Vec::from_iter(rings)) {
            (true, rings) => (Usage::Listed, rings),
            // No request reaches these routes from this router, but other hosts may choose them.
            (false, rings) if rings.is_empty() && !hashed.is_empty() => (Usage::Hashed, hashed),
            (false, rings) if rings.is_empty() => (Usage::Unused, rings),
            (false, rings) => (Usage::Hashed, rings),
        }
    }
}

/// `None` unless the list has only servers, and each of them once.
fn of_all(pool: &Pool) -> Option<Arc<KeyRing>> {
    let distinct = AHashSet::from_iter(pool.servers.iter().map(|server| &server.address));
    if distinct.len() != pool.names.len() {
        return None;
    }
    let ring = KeyRing::of_all(&pool.servers, pool.zones.clone()).ok();
    ring.map(Arc::new)
}

/// The ring that gives all keys to one server.
fn of_one(pool: &Pool, place: usize) -> Option<Arc<KeyRing>> {
    let server = pool.servers.get(place)?;
    // Without a salt, this ring would equal that of a PoolRoute over one server, and the two would count as one.
    let salt = b"first".to_vec();
    let settings = HashSettings {
        salt,
        ..HashSettings::of(HashKind::Ch3)
    };
    let topology = settings.topology(vec![server.name.clone()], None);
    let ring = KeyRing::new(&settings, &topology, [server.address.clone()].into_iter());
    ring.ok().map(Arc::new)
}

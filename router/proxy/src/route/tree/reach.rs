//! Finds from the statements of the handles whether every write reaches each place that a get can read.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ahash::AHashMap;

use super::neighbours::Neighbours;
use crate::route::engine::{Blueprint, Effect};
use crate::route::pool::checked::PoolView;
use crate::wire::request::Op;

/// The most places that one handle may lead to. Named handles can multiply them.
const PLACES_MAX: usize = 20_000;

/// Begins a change of the key that only concerns its hash.
const HASHES: &str = "hashes ";

/// Which servers of a pool a request for a key goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Servers {
    /// The one of the enclosing pool, which is not known yet.
    Enclosing,
    Ring(usize),
    One(usize),
    All,
    /// No server, but the router's memory.
    Memory,
}

/// Where a request may arrive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// `None` stands for all pools, because a request that fails is not acknowledged.
    pool: Option<Rc<str>>,
    servers: Servers,
    /// The changes of the key on the way, innermost first.
    changes: Vec<Rc<str>>,
    /// The choices by key that lead here, by their rules.
    choices: BTreeMap<Rc<str>, usize>,
    /// Whether a write comes here by a failover, which remembers its key.
    is_failover: bool,
}

impl Place {
    const fn at(pool: Option<Rc<str>>, servers: Servers) -> Self {
        Self {
            pool,
            servers,
            changes: Vec::new(),
            choices: BTreeMap::new(),
            is_failover: false,
        }
    }

    /// Whether a write that is certain to come here also reaches every key at `other`.
    fn covers(&self, other: &Self) -> bool {
        let has_servers = self.servers == other.servers || self.servers == Servers::All;
        let is_there = self.pool == other.pool && has_servers && self.changes == other.changes;
        (self.pool.is_none() || is_there)
            && self
                .choices
                .iter()
                .all(|(rule, at)| other.choices.get(rule) == Some(at))
    }

    /// Whether some key can come to both places.
    fn meets(&self, other: &Self) -> bool {
        (&self.pool, self.servers, &self.changes) == (&other.pool, other.servers, &other.changes)
            && self.agrees(other)
    }

    /// Whether one key can make the choices of both places.
    fn agrees(&self, other: &Self) -> bool {
        (self.choices.iter()).all(|(rule, at)| other.choices.get(rule).is_none_or(|other| other == at))
    }

    /// The pool, and what has become of the key. Where these are equal, a key names the same item.
    fn item(&self) -> Option<(&str, Vec<&Rc<str>>)> {
        let changes = self.changes.iter().filter(|change| !change.starts_with(HASHES));
        if self.servers == Servers::Memory {
            return None;
        }
        Some((self.pool.as_deref()?, changes.collect()))
    }
}

/// The handle that lets a get read a place, and what to use instead.
#[derive(Debug, Clone, Default)]
struct Origin {
    label: Option<Rc<str>>,
    instead: Option<&'static str>,
}

/// What one command does below a handle.
#[derive(Debug, Clone, Default)]
struct Reach {
    /// The places from which a get returns values, or that a write may change.
    possible: BTreeMap<Place, Origin>,
    /// The places that have no old value when a write is acknowledged.
    certain: BTreeSet<Place>,
}

impl Reach {
    fn at(place: Place) -> Self {
        let possible = BTreeMap::from([(place.clone(), Origin::default())]);
        Self {
            possible,
            certain: BTreeSet::from([place]),
        }
    }

    fn refused() -> Self {
        let certain = BTreeSet::from([Place::at(None, Servers::All)]);
        Self {
            certain,
            ..Self::default()
        }
    }

    /// Whether an acknowledged write has reached every key at `read`.
    fn is_certain(&self, read: &Place) -> bool {
        let of = |pool: Option<Rc<str>>| {
            let later = self.certain.range(Place::at(pool.clone(), Servers::Enclosing)..);
            later.take_while(move |place| place.pool == pool)
        };
        of(None)
            .chain(of(read.pool.clone()))
            .any(|place| place.covers(read))
    }

    fn edited(self, edit: impl Fn(&mut Place)) -> Self {
        let edited = |mut place| {
            edit(&mut place);
            place
        };
        Self {
            possible: self
                .possible
                .into_iter()
                .map(|(place, origin)| (edited(place), origin))
                .collect(),
            certain: self.certain.into_iter().map(edited).collect(),
        }
    }

    fn all(parts: impl IntoIterator<Item = Self>) -> Self {
        parts.into_iter().fold(Self::default(), |mut all, part| {
            all.possible.extend(part.possible);
            all.certain.extend(part.certain);
            all
        })
    }

    fn any(parts: impl IntoIterator<Item = Self>) -> Self {
        let any = parts.into_iter().reduce(|mut any, part| {
            let shared = |these: &BTreeSet<Place>, those: &BTreeSet<Place>| {
                Vec::from_iter(
                    these
                        .iter()
                        .filter(|this| those.iter().any(|other| other.covers(this)))
                        .cloned(),
                )
            };
            any.certain = [
                shared(&any.certain, &part.certain),
                shared(&part.certain, &any.certain),
            ]
            .concat()
            .into_iter()
            .collect();
            any.possible.extend(part.possible);
            any
        });
        any.unwrap_or_default()
    }

    fn by_key(rule: &str, choices: Vec<Self>) -> Self {
        let common = Self::any(choices.iter().map(|choice| Self {
            certain: choice.certain.clone(),
            ..Self::default()
        }));
        let rule = Rc::<str>::from(rule);
        let choices = choices.into_iter().enumerate().map(|(at, choice)| {
            choice.edited(|place| {
                place.choices.insert(Rc::clone(&rule), at);
            })
        });
        Self::all(choices.chain([common]))
    }

    /// Names the pool of the servers below.
    fn within(self, pool: &Rc<str>, servers: Servers) -> Self {
        self.edited(|place| {
            if place.servers == Servers::Enclosing {
                place.pool = Some(Rc::clone(pool));
                place.servers = servers;
            }
        })
    }
}

/// Each pool by its name, with the name of the first pool that has the same servers and the same ring. Such pools are
/// one place.
type Twins<'c> = AHashMap<&'c str, (&'c PoolView, Rc<str>)>;

fn twins<'c>(pools: &'c [PoolView], neighbours: &Neighbours<'c>) -> Twins<'c> {
    let of = |view: &'c PoolView| {
        let first = neighbours.of(view).find(|other| other.has_ring_of(view));
        let first = Rc::from(first.unwrap_or(view).pool.name.as_str());
        (view.pool.name.as_str(), (view, first))
    };
    pools.iter().map(of).collect()
}

struct Search<'c> {
    op: Op,
    pools: &'c Twins<'c>,
    known: AHashMap<usize, Reach>,
    is_too_large: bool,
    /// What the command does behind each routing prefix, with the name of that.
    prefixed: Vec<(String, Reach)>,
    /// The AllSyncRoutes that send the command to several places.
    in_step: Vec<InStep>,
}

impl Search<'_> {
    fn name(&self, pool: &str) -> Rc<str> {
        let first = self.pools.get(pool).map(|(_, first)| Rc::clone(first));
        first.unwrap_or_else(|| pool.into())
    }

    fn route(&mut self, route: &Blueprint) -> Reach {
        if let Some(known) = self.known.get(&route.identity()) {
            return known.clone();
        }
        let mut reach = self.effect(route.effect());
        if reach.possible.len().max(reach.certain.len()) > PLACES_MAX {
            self.is_too_large = true;
            reach = Reach::default();
        }
        if let Effect::InStep(children) = route.effect() {
            let leads_somewhere = |child: &&Blueprint| {
                (self.known.get(&child.identity())).is_some_and(|reach| !reach.possible.is_empty())
            };
            let is_of = |pool: &&str| children.iter().all(|child| child.member_of() == Some(pool));
            let pools = reach
                .possible
                .keys()
                .filter_map(|place| Some(place.item()?.0.to_owned()));
            if children.iter().filter(leads_somewhere).count() > 1 {
                self.in_step.push(InStep {
                    label: route.label().map(str::to_owned),
                    pools: pools.collect(),
                    list_of: children[0].member_of().filter(is_of).map(str::to_owned),
                });
            }
        }
        if let Some(label) = route.label().map(Rc::<str>::from) {
            for origin in reach.possible.values_mut() {
                origin.label.get_or_insert_with(|| Rc::clone(&label));
            }
        }
        self.known.insert(route.identity(), reach.clone());
        reach
    }

    fn routes(&mut self, routes: &[Blueprint]) -> Vec<Reach> {
        routes.iter().map(|route| self.route(route)).collect()
    }

    fn effects(&mut self, effects: &[Effect]) -> Vec<Reach> {
        effects.iter().map(|effect| self.effect(effect)).collect()
    }

    /// A list has all servers of a pool or none, so a write to each of its `children` reaches the whole pool.
    fn whole_pools(&self, children: &[Blueprint]) -> Reach {
        let pools = if self.op.is_get() {
            BTreeSet::new()
        } else {
            BTreeSet::from_iter(children.iter().filter_map(Blueprint::member_of))
        };
        Reach::all(
            pools
                .into_iter()
                .map(|pool| Reach::at(Place::at(Some(self.name(pool)), Servers::All))),
        )
    }

    fn effect(&mut self, effect: &Effect) -> Reach {
        match effect {
            Effect::To(route) => self.route(route),
            Effect::Server => Reach::at(Place::at(Some("".into()), Servers::Enclosing)),
            Effect::Pool {
                name,
                ring: Some(ring),
                servers,
            } => {
                let view = self.pools.get(name.as_str());
                let is_whole = view.is_some_and(|(view, _)| view.is_replicated());
                let owners = if is_whole {
                    Servers::All
                } else {
                    Servers::Ring(*ring)
                };
                Reach::any(self.routes(servers)).within(&self.name(name), owners)
            }
            Effect::Pool {
                name,
                ring: None,
                servers,
            } => Reach::by_key(&format!("pool {name}"), self.routes(servers))
                .within(&self.name(name), Servers::Ring(0)),
            Effect::OneServer { pool, place, server } => {
                self.route(server).within(&self.name(pool), Servers::One(*place))
            }
            Effect::Nothing if self.op == Op::Delete => Reach::default(),
            Effect::Nothing | Effect::Error => Reach::refused(),
            Effect::ByKey { rule, choices } => Reach::by_key(rule, self.effects(choices)),
            Effect::ByPrefix { prefixes, routes } => {
                // Each comparison of two places reads the rule, so its length must not grow with the prefixes.
                let digest = placement::spooky64(format!("{prefixes:?}").as_bytes());
                Reach::by_key(&format!("prefixes {digest:x}"), self.routes(routes))
            }
            Effect::ByRoutingPrefix { names, routes } => {
                let each = self.routes(routes);
                self.prefixed = names.iter().cloned().zip(each.clone()).collect();
                Reach::by_key("routing prefix", each)
            }
            Effect::Remembers(name, effect) => {
                let memory = Reach::at(Place::at(Some(format!("memory {name}").into()), Servers::Memory));
                Reach::all([self.effect(effect), memory])
            }
            Effect::ByOp(effects) => self.effect(&effects[self.op.index()]),
            Effect::Any(effects) => Reach::any(self.effects(effects)),
            Effect::All(effects) => Reach::all(self.effects(effects)),
            Effect::InStep(children) => Reach::all(
                self.routes(children)
                    .into_iter()
                    .chain([self.whole_pools(children)]),
            ),
            Effect::Failover(children) => {
                let mut parts = self.routes(children);
                parts.push(self.whole_pools(children));
                for (place, part) in parts.iter_mut().enumerate() {
                    // The write goes on after a child has failed.
                    part.certain.retain(|certain| certain.pool.is_some());
                    if place > 0 && !self.op.is_get() {
                        *part = std::mem::take(part).edited(|place| place.is_failover = true);
                    }
                }
                Reach::all(parts)
            }
            Effect::Background(_) if self.op.is_get() => Reach::default(),
            Effect::Background(effect) => Reach {
                certain: BTreeSet::new(),
                ..self.effect(effect)
            },
            Effect::OtherKey(change, effect) => self.changed(&change.text, effect),
            Effect::HashesParts(parts, effect) => self.changed(&format!("{HASHES}{parts:?}"), effect),
            Effect::Instead(instead, effect) => {
                let mut reach = self.effect(effect);
                for origin in reach
                    .possible
                    .values_mut()
                    .filter(|origin| origin.instead.is_none())
                {
                    *origin = Origin {
                        label: None,
                        instead: Some(instead),
                    };
                }
                reach
            }
            Effect::WithOwnKeys(effect) | Effect::Breaks(_, effect) => self.effect(effect),
        }
    }

    /// The choices below depend on the changed key, so their rules change too.
    fn changed(&mut self, change: &str, effect: &Effect) -> Reach {
        let change = Rc::<str>::from(change);
        self.effect(effect).edited(|place| {
            place.changes.push(Rc::clone(&change));
            let choices = std::mem::take(&mut place.choices).into_iter();
            place.choices = choices
                .map(|(rule, at)| (format!("{rule} after {change}").into(), at))
                .collect();
        })
    }
}

/// A place that gets read, and that a write does not always reach.
#[derive(Debug)]
pub(super) struct Unreached {
    /// `None` stands for the router's memory.
    pub pool: Option<String>,
    /// The handle that reads it.
    pub label: Option<String>,
    pub write: Op,
    /// The routing prefixes of the get and of the write, if they differ.
    pub prefixes: Option<[String; 2]>,
    pub instead: Option<&'static str>,
}

/// An AllSyncRoute with several children.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InStep {
    pub label: Option<String>,
    pools: BTreeSet<String>,
    /// The pool whose servers are the children.
    pub list_of: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// At most one for each handle that reads.
    pub unreached: Vec<Unreached>,
    pub read_pools: BTreeSet<String>,
    /// The AllSyncRoutes that store values which gets read.
    pub in_step: BTreeSet<InStep>,
}

/// What gets read and what each write does, for all keys or behind one routing prefix.
#[derive(Default)]
struct Commands {
    reads: BTreeMap<Place, Origin>,
    writes: Vec<(Op, Reach)>,
}

impl Commands {
    fn add(&mut self, op: Op, reach: Reach) {
        match op.is_get() {
            true => self.reads.extend(reach.possible),
            false => self.writes.push((op, reach)),
        }
    }

    /// The places where a value can be stored without a failover.
    fn direct(&self) -> impl Iterator<Item = &Place> {
        let stores = self.writes.iter().filter(|(op, _)| *op != Op::Delete);
        (stores.flat_map(|(_, write)| write.possible.keys())).filter(|place| !place.is_failover)
    }

    /// A failover removes only the values that a failover has stored, and none of those at `direct`.
    fn limit_failovers(&mut self, direct: &BTreeSet<Place>) {
        for (_, write) in &mut self.writes {
            (write.certain)
                .retain(|place| !place.is_failover || !direct.iter().any(|stored| stored.meets(place)));
        }
    }

    /// Equal for routes that read and write alike.
    fn places(&self) -> Vec<Vec<Place>> {
        let writes = self.writes.iter().flat_map(|(_, write)| {
            [
                write.possible.keys().cloned().collect(),
                write.certain.iter().cloned().collect(),
            ]
        });
        writes.chain([self.reads.keys().cloned().collect()]).collect()
    }
}

impl Findings {
    fn add(&mut self, (read, origin): (&Place, &Origin), write: Op, prefixes: Option<[&String; 2]>) {
        let label = origin.label.as_deref().map(str::to_owned);
        if self.unreached.iter().all(|known| known.label != label) {
            self.unreached.push(Unreached {
                pool: read.item().map(|(pool, _)| pool.to_owned()),
                label,
                write,
                prefixes: prefixes.map(|names| names.map(String::clone)),
                instead: origin.instead,
            });
        }
    }

    /// Two routing prefixes name the same keys if one writes an item that the other reads. Its writes must then reach all
    /// that the other reads for these keys.
    fn compare(&mut self, mut prefixed: Vec<(String, Commands)>, keeps_prefix: impl Fn(&str) -> bool) {
        let mut known = BTreeSet::new();
        prefixed.retain(|(_, commands)| known.insert(commands.places()));
        let direct = prefixed.iter().flat_map(|(_, commands)| commands.direct());
        let direct = BTreeSet::from_iter(direct.cloned());
        prefixed
            .iter_mut()
            .for_each(|(_, commands)| commands.limit_failovers(&direct));
        let mut readers = BTreeMap::<_, BTreeSet<usize>>::new();
        for (number, (_, commands)) in prefixed.iter().enumerate() {
            for item in commands.reads.keys().filter_map(Place::item) {
                readers.entry(item).or_default().insert(number);
            }
        }
        readers.retain(|(pool, _), _| !keeps_prefix(pool));
        for (writer, commands) in &prefixed {
            // Other regions send mostly deletes.
            let (deletes, others) = commands
                .writes
                .iter()
                .partition::<Vec<_>, _>(|(op, _)| *op == Op::Delete);
            for (op, write) in deletes.into_iter().chain(others) {
                let written = write.possible.keys().filter(|place| !place.is_failover);
                let met = written.filter_map(|place| Some((place, readers.get(&place.item()?)?)));
                let met = met.flat_map(|(place, readers)| readers.iter().map(move |number| (place, *number)));
                let met = BTreeMap::from_iter(met.map(|(place, number)| ((&place.choices, number), place)));
                for ((_, number), written) in met {
                    let (reader, Commands { reads, .. }) = &prefixed[number];
                    for read in reads.iter().filter(|(read, _)| read.agrees(written)) {
                        let mut place = read.0.clone();
                        place.choices.extend(written.choices.clone());
                        if !write.is_certain(&place) {
                            let pair = if reader != writer {
                                Some([reader, writer])
                            } else {
                                None
                            };
                            self.add(read, *op, pair);
                        }
                    }
                }
            }
        }
    }
}

/// `None` if the routes have too many ways to examine. A pool that `keeps_prefix` has an item for each routing prefix.
pub(super) fn examine<'c>(
    root: &Blueprint,
    pools: &'c [PoolView],
    neighbours: &Neighbours<'c>,
    keeps_prefix: impl Fn(&str) -> bool,
) -> Option<Findings> {
    let pools = &twins(pools, neighbours);
    let others = Op::ALL
        .into_iter()
        .filter(|op| !op.ignores_item() && *op != Op::Touch);
    let mut all = Commands::default();
    let mut prefixed = Vec::new();
    let mut findings = Findings::default();
    for op in [Op::Set, Op::Delete].into_iter().chain(others) {
        let mut search = Search {
            op,
            pools,
            known: AHashMap::new(),
            is_too_large: false,
            prefixed: Vec::new(),
            in_step: Vec::new(),
        };
        all.add(op, search.route(root));
        if search.is_too_large {
            return None;
        }
        for (number, (name, reach)) in search.prefixed.into_iter().enumerate() {
            if number == prefixed.len() {
                prefixed.push((name, Commands::default()));
            }
            prefixed[number].1.add(op, reach);
        }
        let stores = !op.is_get() && op != Op::Delete;
        if stores {
            findings.in_step.extend(search.in_step);
        }
    }
    all.limit_failovers(&all.direct().cloned().collect());
    for read @ (place, _) in &all.reads {
        findings
            .read_pools
            .extend(place.item().map(|(pool, _)| pool.to_owned()));
        if let Some((write, _)) = all.writes.iter().find(|(_, write)| !write.is_certain(place)) {
            findings.add(read, *write, None);
        }
    }
    (findings.in_step).retain(|handle| !handle.pools.is_disjoint(&findings.read_pools));
    if prefixed.len() > 1 {
        findings.compare(prefixed, keeps_prefix);
    }
    Some(findings)
}

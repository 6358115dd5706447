//! Loads and validates the route configuration. A [`Config`] is always valid.

pub mod explain;
mod fence;
pub mod key_ranges;
mod neighbours;
mod promises;
mod reach;
#[cfg(test)]
pub(crate) mod testing;
mod usage;
pub mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use config_file::DEFAULT_PREFIX;
use discovery::Resolver;
use discovery::table::Query;
use invalidation::{Recipients, Region, ReplicatedPool};
use placement::Topology;
use serde_json::Value;
use servers::clock;
use servers::server::{Address, Server};
use tracing::warn;

use super::config::check::{Checker, ConfigError};
use super::config::defaults::{Defaults, Setup, UnknownPrefix};
use super::config::definition::{Definition, ServerList};
use super::config::live_state::LiveState;
use super::engine::{Blueprint, Effect};
use super::handles::{TABLE, big_value, late_stores, lease, logging, only_gets, read_after, root};
use super::pool::checked::PoolView;
use super::pool::hash::ring::KeyRing;
use crate::database::key_changes::KeyChanges;
use crate::route::config::routing_prefix::routing_prefix;
use crate::route::config::{check, read};
use promises::Promises;

/// A validated configuration, from which each worker can build its routes.
#[derive(Clone)]
pub struct Config {
    pub root: Blueprint,
    pub pools: Vec<PoolView>,
    /// The servers that belong to several pools which do not all use the same hash ring.
    mixed: AHashSet<Address>,
    /// The pools in which a key has several owners.
    pub replicated: Vec<ReplicatedPool>,
    /// The pools of other regions' routers. They are not in `pools`.
    pub regions: Vec<Region>,
    /// The pools to which only the routing prefixes of other regions lead.
    pub distant_pools: BTreeSet<String>,
    /// The zone of this router, if it is known.
    pub zone: Option<String>,
    pub definition: Definition,
    pub key_changes: KeyChanges,
    /// The DNS queries needed to resolve the servers.
    pub queries: BTreeSet<Query>,
    /// The configuration's version, incremented on every change.
    pub epoch: u64,
    /// Warnings about settings that were ignored, as mcrouter would ignore them.
    pub ignored: Vec<String>,
    /// Suggestions for `--check-config`.
    pub advice: BTreeSet<String>,
    /// The pools that some handle takes as `Pool|NAME`.
    listed: BTreeSet<String>,
    /// The hashes of each pool, by the indexes in the statements of its routes.
    hashes: BTreeMap<String, Vec<String>>,
    /// The pools that have the long default timeout.
    long_waiting: BTreeSet<String>,
    is_only_sharded: bool,
    setup: Setup,
    promises: Arc<OnceLock<Promises>>,
}

/// Returns the servers that belong to several of these pools which do not all use the same hash ring.
fn mixed(pools: &[PoolView]) -> AHashSet<Address> {
    let mut rings: AHashMap<&Address, Option<&Arc<KeyRing>>> = AHashMap::new();
    let mut mixed = AHashSet::new();
    for view in pools {
        let ring = view.ring();
        for server in &view.pool.servers {
            let first = *rings.entry(&server.address).or_insert(ring);
            let same = first.zip(ring).is_some_and(|(first, ring)| first.is_same(ring));
            if !same {
                mixed.insert(server.address.clone());
            }
        }
    }
    mixed
}

/// How long loading a configuration waits for unresolved DNS names.
pub const NAMES_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum rounds of DNS resolution. An SRV lookup returns host names that need another round.
pub const NAMES_ROUNDS: usize = 3;

impl Config {
    fn has_effect(&self, is_meant: impl Fn(&Effect) -> bool) -> bool {
        let mut has = false;
        self.root.visit(&mut |_, effect| has |= is_meant(effect));
        has
    }

    pub(crate) fn has_routing_prefixes(&self) -> bool {
        self.has_effect(|effect| matches!(effect, Effect::ByRoutingPrefix { .. }))
    }

    /// Whether the key alone chooses a pool, and no handle keeps or copies items.
    pub(crate) fn has_only_pools(&self) -> bool {
        !self.has_effect(|effect| !effect.only_chooses_by_key())
    }

    /// Whether each write goes to one server and nowhere else: there are no replicas, no other routes and no resize.
    pub(crate) const fn is_only_sharded(&self) -> bool {
        self.is_only_sharded
    }

    pub(crate) const fn has_replicated_pools(&self) -> bool {
        !self.replicated.is_empty()
    }

    /// Whether each key has its item in one pool, so that a cas unique guards a delete. Any write clears what the router
    /// itself remembers.
    pub(crate) fn has_one_item_per_key(&self) -> bool {
        use super::engine::effect::Effect::{Breaks, HashesParts, OtherKey, Remembers};
        !self.has_effect(|effect| {
            !effect.only_chooses_by_key()
                && !matches!(
                    effect,
                    OtherKey(..) | HashesParts(..) | Remembers(..) | Breaks(..)
                )
        })
    }

    pub fn check(
        definition: impl Into<Definition>,
        defaults: &Defaults,
        live: &LiveState,
        epoch: u64,
    ) -> Result<Self, ConfigError> {
        let config = Self::check_with(definition.into(), defaults, live, (epoch, &BTreeSet::new()))?;
        // The pools are read before the routes, which show only then whether a pool must keep the short timeout.
        let backed_up = config.backed_up_pools();
        match backed_up.is_disjoint(&config.long_waiting) {
            true => Ok(config),
            false => Self::check_with(config.definition, defaults, live, (epoch, &backed_up)),
        }
    }

    /// The pools whose requests a replica or another child of a route can answer too.
    fn backed_up_pools(&self) -> BTreeSet<String> {
        let mut pools = BTreeSet::from_iter(self.replicated.iter().map(|pool| pool.name.clone()));
        let mut note = |effect: &Effect| {
            if let Effect::Pool { name, .. } | Effect::OneServer { pool: name, .. } = effect {
                pools.insert(name.clone());
            }
        };
        self.root.visit(&mut |_, effect| {
            if effect.has_alternatives() {
                effect.visit(&mut |part| {
                    (part.routes().iter()).for_each(|route| route.visit(&mut |_, effect| note(effect)));
                });
            }
        });
        pools
    }

    /// Whether the server's timeout is the long default, and not a given one.
    pub(crate) fn waits_long_by_default(&self, defaults: &Defaults, server: &Arc<Server>) -> bool {
        let is_given = |view: &PoolView| {
            !self.long_waiting.contains(&view.pool.name) && view.pool.servers.contains(server)
        };
        defaults.long_timeout == Some(server.server_timeout) && !self.pools.iter().any(is_given)
    }

    fn check_with(
        definition: Definition,
        defaults: &Defaults,
        live: &LiveState,
        (epoch, backed_up): (u64, &BTreeSet<String>),
    ) -> Result<Self, ConfigError> {
        let mut checker = Checker::new(&definition, defaults, live, &TABLE, (epoch, backed_up))?;
        let root = checker.within("", |checker| read_root(definition.written(), checker))?;
        let zone = checker.own_zone();
        let Checker {
            mut pools,
            regions,
            mut placed,
            mut rings,
            replicated,
            listed,
            queries,
            ignored,
            advice,
            key_changes,
            long_waiting,
            ..
        } = checker;
        let names = |rings: &Vec<Arc<KeyRing>>| rings.iter().map(|ring| ring.hash_name()).collect();
        let hashes = rings
            .iter()
            .map(|(pool, rings)| (pool.clone(), names(rings)))
            .collect();
        let mut ways = usage::of_pools(&root);
        let other_regions = regions.take_from(&mut pools);
        let distant_pools = regions.distant;
        let pools = pools.into_iter().map(|(name, pool)| {
            let pool = live
                .pinned
                .0
                .get(&name)
                .map_or(pool, |pinned| pinned.pool.clone());
            let (hashed, topology) = placed.remove(&name).unzip();
            let hashed_rings = rings.remove(&name).unwrap_or_default();
            let (usage, rings) = ways.remove(&name).unwrap_or_default().settle(&pool, hashed_rings);
            let topology = topology.map(|topology| Topology { epoch, ..topology });
            PoolView {
                pool,
                topology,
                hashed,
                rings,
                usage,
            }
        });
        let pools: Vec<PoolView> = pools.collect();
        let mut is_only_sharded = replicated.is_empty() && live.transitions.is_empty();
        root.visit(&mut |_, effect| is_only_sharded &= effect.only_chooses_by_key());
        Ok(Self {
            is_only_sharded,
            root,
            mixed: mixed(&pools),
            pools,
            replicated,
            regions: other_regions,
            distant_pools,
            zone,
            queries,
            epoch,
            ignored,
            advice,
            definition,
            key_changes,
            listed,
            hashes,
            long_waiting,
            setup: defaults.setup,
            promises: Arc::default(),
        })
    }

    /// Validates a configuration as a router would that has just started without options.
    #[cfg(any(test, feature = "simulation"))]
    pub fn for_tests(definition: impl Into<Definition>) -> Result<Self, ConfigError> {
        Self::check(definition, &Defaults::default(), &LiveState::default(), 1)
    }

    /// Resolves a configuration's DNS names, and then validates it. A name that is not resolved in time
    /// counts as having no servers until its answer arrives.
    pub fn check_with_names(
        definition: &Definition,
        defaults: &Defaults,
        live: &LiveState,
        names: &Resolver,
        epoch: u64,
    ) -> Result<Self, ConfigError> {
        let mut live = live.clone();
        let deadline = clock::now() + NAMES_TIMEOUT;
        let mut rounds = 0..NAMES_ROUNDS;
        loop {
            live.names = names.table();
            let config = Self::check(definition.clone(), defaults, &live, epoch)?;
            let known = |query| live.names.knows(query);
            if config.queries.iter().all(known) || rounds.next().is_none() {
                return Ok(config);
            }
            names.ask(&config.queries, deadline.saturating_duration_since(clock::now()));
        }
    }

    /// What these routes keep, with the options of this router.
    pub fn promises(&self) -> &Promises {
        let root = &self.root;
        let pools = &self.pools;
        let definition = &self.definition;
        let setup = self.setup;
        self.promises.get_or_init(|| {
            promises::Routes {
                root,
                pools,
                definition,
                setup,
            }
            .promises()
        })
    }

    /// The keys that the routes keep current in each pool.
    pub fn written(&self) -> BTreeMap<String, written::Ways> {
        written::of_pools(&self.root, &self.hashes)
    }

    /// Logs a warning for each ignored setting.
    pub fn log_ignored(&self) {
        for what in &self.ignored {
            warn!(what, "a part of the configuration has no effect");
        }
    }

    /// Returns every server of the configuration, with its pool's name.
    pub fn servers(&self) -> impl Iterator<Item = (&str, &Arc<Server>)> {
        self.pools.iter().flat_map(|view| {
            let servers = view.pool.servers.iter();
            servers.map(|server| (view.pool.name.as_str(), server))
        })
    }

    /// The servers and replicated pools that can have pending deletes.
    pub fn recipients(&self) -> Recipients {
        let servers = self.servers();
        Recipients {
            is_changing: false,
            replicated: self.replicated.clone(),
            servers: servers
                .map(|(_, server)| (server.address.clone(), Arc::clone(server)))
                .collect(),
        }
    }

    /// Whether every pool has the same servers, addresses and SRV weights in both configurations, and the router the
    /// same zone.
    pub fn has_the_servers_of(&self, other: &Self) -> bool {
        let servers = |config: &Self| -> Vec<_> {
            let pools = config.pools.iter().map(|view| &view.pool);
            pools
                .map(|pool| (pool.servers.clone(), pool.announced.clone()))
                .collect()
        };
        servers(self) == servers(other) && self.regions == other.regions && self.zone == other.zone
    }

    pub fn pool(&self, name: &str) -> Option<&PoolView> {
        self.pools.iter().find(|view| view.pool.name == name)
    }

    /// Whether this pool has a single ring and shares servers only with pools that have the same ring.
    pub fn is_alone(&self, view: &PoolView) -> bool {
        let mut servers = view.pool.servers.iter();
        view.ring().is_some() && !servers.any(|server| self.mixed.contains(&server.address))
    }

    /// Whether only PoolRoutes and ReplicatedPoolRoutes use the pool, and no KeyParseRoute exists.
    pub fn is_plain(&self, view: &PoolView) -> bool {
        let mut rings = self.pools.iter().flat_map(|view| &view.rings);
        !self.listed.contains(&view.pool.name) && rings.all(|ring| ring.is_describable())
    }

    /// Returns this configuration's definition with the server list of `pool` replaced.
    pub fn with_servers(&self, pool: &str, list: ServerList) -> Result<Definition, ConfigError> {
        if !self.definition.has_pool(pool) {
            let known: Vec<&str> = self.pools.iter().map(|view| view.pool.name.as_str()).collect();
            return Err(ConfigError {
                path: "pool".to_owned(),
                message: check::unknown("pool", pool, &known),
            });
        }
        Ok(self.definition.clone().with_list(pool, list))
    }

    /// Returns a checksum of the key placement of all pools. It is equal in two routers that send every key
    /// to the same server.
    pub fn checksum(&self) -> u64 {
        self.pools
            .iter()
            .filter_map(PoolView::checksum)
            .fold(0, |sum: u64, of_pool| sum.rotate_left(1) ^ of_pool)
    }
}

/// The routes of a configuration file.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Routing {
    route: Option<Blueprint>,
    /// Routes by prefix, `{"/a/b/": …}`, or a list of those with several.
    routes: Option<Value>,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Aliased {
    aliases: Vec<String>,
    route: Blueprint,
}

fn read_root(source: &Value, checker: &mut Checker<'_>) -> Result<Blueprint, ConfigError> {
    let routing: Routing = checker.settings(source, &["pools", "named_handles"])?;
    let source = match routing.routes {
        Some(_) => root::Prefixes::Listed,
        None => root::Prefixes::OnlyOwn,
    };
    let (default, prefixed) = match (routing.route, routing.routes) {
        (Some(route), None) => {
            let prefix = checker.defaults().route_prefix.as_ref();
            let prefixed = prefix.map(|prefix| (prefix.clone().into_bytes(), route.clone()));
            (route, prefixed.into_iter().collect())
        }
        (None, Some(routes)) => checker.within(".routes", |checker| read_routes(&routes, checker))?,
        (Some(_), Some(_)) => {
            let why = "give either \"route\" or \"routes\", not both";
            return Err(checker.error_in("routes", why));
        }
        (None, None) => return Err(ConfigError::here("needs \"route\" or \"routes\"")),
    };
    checker.key_changes.strips_routing_prefix =
        !prefixed.is_empty() || checker.defaults().unknown_prefix != UnknownPrefix::PartOfTheKey;
    let defaults = checker.defaults();
    let live = checker.live;
    let fenced = checker
        .pools
        .values()
        .filter(|pool| live.fenced.contains(&pool.name));
    let fenced = fenced
        .flat_map(|pool| &pool.servers)
        .map(|server| server.address.clone());
    let mut route = fence::blueprint(
        root::blueprint(default, prefixed, source, defaults),
        fenced.collect(),
    );
    let plain = route.clone();
    if let Some(positions) = &live.positions {
        route = read_after::max_delay(route, Arc::clone(positions));
    }
    if let Some(limit) = live.guards.of_all_routes() {
        route = lease::protect(route, limit, checker);
    }
    if let Some(terms) = defaults.big_values {
        route = big_value::blueprint(route, terms);
    }
    if defaults.only_gets {
        route = only_gets::blueprint(route);
    }
    if let Some(positions) = &live.positions {
        route = read_after::blueprint(route, Arc::clone(positions));
    }
    if live.has_invalidation_rules {
        route = late_stores::of_rules(route, plain, checker);
    }
    if defaults.log_requests {
        route = logging::blueprint(route);
    }
    Ok(route)
}

/// The default route, and the route for each routing prefix.
type Routes = (Blueprint, Vec<(Vec<u8>, Blueprint)>);

/// Reads the `routes` setting: `[{"aliases": ["/a/b/", …], "route": …}, …]` or `{"/a/b/": …}`. The default
/// route is that of `--route-prefix`, else that of `/././`, else the first one.
fn read_routes(routes: &Value, checker: &mut Checker<'_>) -> Result<Routes, ConfigError> {
    let mut aliased: Vec<Aliased> = Vec::new();
    match routes {
        Value::Object(routes) => {
            for (prefix, route) in routes {
                aliased.push(Aliased {
                    aliases: vec![prefix.clone()],
                    route: checker.read(&read::step(prefix), route)?,
                });
            }
        }
        list => aliased = checker.read("", list)?,
    }
    let mut prefixed = Vec::new();
    for Aliased { aliases, route } in aliased {
        for alias in aliases {
            let prefix = routing_prefix(&alias).map_err(ConfigError::here)?;
            prefixed.push((prefix, route.clone()));
        }
    }
    let own_prefix = checker.defaults().route_prefix.as_deref();
    let wanted = own_prefix.unwrap_or(DEFAULT_PREFIX).as_bytes();
    let found = prefixed.iter().find(|(prefix, _)| prefix == wanted);
    if let (Some(own_prefix), None) = (own_prefix, found) {
        let why = format!("has no route for the default prefix {own_prefix} (--route-prefix)");
        return Err(ConfigError::here(why));
    }
    let default = found
        .or_else(|| prefixed.first())
        .map(|(_, route)| route.clone())
        .ok_or_else(|| ConfigError::here("needs at least one route"))?;
    Ok((default, prefixed))
}

#[cfg(test)]
mod converted;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod unusual_settings;

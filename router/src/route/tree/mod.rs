//! Configuration: where it comes from, and what it is once checked. A [`Config`] is never wrong.

pub(crate) mod explain;
#[cfg(test)]
pub(crate) mod testing;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use cluster::Topology;
use cluster::transition::AlarmingLoss;
use config_file::DEFAULT_PREFIX;
use discovery::Resolver;
use discovery::table::Query;
use invalidation::pending_deletes::replayers::{Recipients, ReplicatedPool};
use serde_json::{Value, json};
use servers::clock;
use servers::server::{Address, Server};
use tracing::warn;

use super::config::check::{Checker, ConfigError};
use super::config::defaults::Defaults;
use super::config::definition::{Definition, ServerList};
use super::engine::Blueprint;
use super::handles::{TABLE, big_value, lease, logging, operation, read_after, root};
use super::pool::checked::PoolView;
use super::pool::cut_off;
use super::pool::hash::ring::KeyRing;
use crate::args::Options;
use crate::route::config::{check, read};

/// A configuration, checked: ready to be made in every worker.
#[derive(Clone)]
pub(crate) struct Config {
    pub root: Blueprint,
    pub pools: Vec<PoolView>,
    /// Servers that hold keys of several pools, not all of them under the same ring.
    mixed: AHashSet<Address>,
    /// Pools whose servers hold every key.
    pub replicated: Vec<ReplicatedPool>,
    pub definition: Definition,
    /// What has to be asked about its servers.
    pub queries: BTreeSet<Query>,
    /// Raised at every change.
    pub epoch: u64,
    /// What was wrong with it and left out of it, because mcrouter would ignore it.
    pub ignored: Vec<String>,
}

/// Servers that hold keys of several of these pools, not all of them under the same ring.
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

/// How long a configuration waits for names that it has and nobody knows yet.
const NAMES_PATIENCE: Duration = Duration::from_secs(5);
/// A service's members are names in turn.
const NAMES_ROUNDS: usize = 3;

impl Config {
    pub(crate) fn check(
        definition: impl Into<Definition>,
        defaults: &Defaults,
        epoch: u64,
    ) -> Result<Self, ConfigError> {
        let definition = definition.into();
        let mut checker = Checker::new(&definition, defaults, &TABLE, epoch)?;
        let root = checker.within("", |checker| read_root(definition.written(), checker))?;
        let root = match defaults.live.is_cut_off {
            true => cut_off::blueprint(root),
            false => root,
        };
        let Checker {
            pools,
            placed,
            mut rings,
            listed,
            replicated,
            queries,
            ignored,
            hashes_parts,
            ..
        } = checker;
        if hashes_parts {
            rings.clear();
        }
        rings.retain(|pool, _| !listed.contains(pool));
        let pools = pools.into_iter().map(|(name, pool)| {
            let hashed = placed.get(&name).cloned();
            let topology = hashed.as_ref().map(|settings| Topology {
                epoch,
                ..pool.topology(settings)
            });
            PoolView {
                pool,
                topology,
                hashed,
                rings: rings.remove(&name).unwrap_or_default(),
            }
        });
        let pools: Vec<PoolView> = pools.collect();
        Ok(Self {
            root,
            mixed: mixed(&pools),
            pools,
            replicated,
            queries,
            epoch,
            ignored,
            definition,
        })
    }

    /// The same, with its names asked for; one that is not answered in time counts as one that stands for nothing, until
    /// it is answered.
    pub(crate) fn check_with_names(
        definition: &Definition,
        defaults: &Defaults,
        names: &Resolver,
        epoch: u64,
    ) -> Result<Self, ConfigError> {
        let mut defaults = defaults.clone();
        let deadline = clock::now() + NAMES_PATIENCE;
        let mut rounds = 0..NAMES_ROUNDS;
        loop {
            defaults.live.names = names.table();
            let config = Self::check(definition.clone(), &defaults, epoch)?;
            let known = |query| defaults.live.names.knows(query);
            if config.queries.iter().all(known) || rounds.next().is_none() {
                return Ok(config);
            }
            names.ask(&config.queries, deadline.saturating_duration_since(clock::now()));
        }
    }

    /// Says in the log what was left out.
    pub(crate) fn log_ignored(&self) {
        for what in &self.ignored {
            warn!(what, "a part of the configuration has no effect");
        }
    }

    /// Every server, with its pool's name.
    pub(crate) fn servers(&self) -> impl Iterator<Item = (&str, &Arc<Server>)> {
        self.pools.iter().flat_map(|view| {
            let servers = view.pool.servers.iter();
            servers.map(|server| (view.pool.name.as_str(), server))
        })
    }

    /// Whom invalidations may be pending for.
    pub(crate) fn recipients(&self) -> Recipients {
        let servers = self.servers();
        Recipients {
            replicated: self.replicated.clone(),
            servers: servers
                .map(|(_, server)| (server.address.clone(), Arc::clone(server)))
                .collect(),
        }
    }

    /// Whether every pool has the same servers at the same addresses, and announced with the same weights.
    pub(crate) fn has_the_servers_of(&self, other: &Self) -> bool {
        let servers = |config: &Self| -> Vec<_> {
            let pools = config.pools.iter().map(|view| &view.pool);
            pools
                .map(|pool| (pool.servers.clone(), pool.announced.clone()))
                .collect()
        };
        servers(self) == servers(other)
    }

    /// Pools of which it can be said whose their keys are, here and in `new`, and which have other owners there.
    pub(crate) fn moves<'c>(&'c self, new: &'c Self) -> Vec<(&'c PoolView, &'c PoolView)> {
        let here: HashMap<_, _> = self.pools.iter().map(|view| (&view.pool.name, view)).collect();
        let pairs = new.pools.iter().filter_map(|after| {
            let before = *here.get(&after.pool.name)?;
            (!before.ring()?.is_same(after.ring()?)).then_some((before, after))
        });
        pairs.collect()
    }

    /// The names of the servers that `new` adds to pools which are here.
    pub(crate) fn joining(&self, new: &Self) -> BTreeSet<String> {
        let here: HashMap<_, _> = self.pools.iter().map(|view| (&view.pool.name, view)).collect();
        let added = new.pools.iter().flat_map(|after| {
            let before = here.get(&after.pool.name).map(|view| &view.pool.servers);
            let is_known = |server: &Server| {
                let mut before = before.into_iter().flatten();
                before.any(|known| known.address == server.address)
            };
            let servers = after.pool.servers.iter().filter(|_| before.is_some());
            servers.filter(|server| !is_known(server)).collect::<Vec<_>>()
        });
        added.map(|server| server.name.clone()).collect()
    }

    /// What is to be said of `new` if it takes much out of a pool at once.
    pub(crate) fn alarming_loss(&self, new: &Self) -> Option<String> {
        let addresses = |view: &PoolView| -> BTreeSet<String> {
            let servers = view.pool.servers.iter();
            servers.map(|server| server.address.to_string()).collect()
        };
        self.pools.iter().find_map(|before| {
            let name = &before.pool.name;
            let after = new.pools.iter().find(|view| view.pool.name == *name)?;
            let loss = AlarmingLoss::between(&addresses(before), &addresses(after))?;
            Some(format!("pool {name}: {loss}"))
        })
    }

    /// Whether no other pool keeps anything on this one's servers, but under the same ring.
    pub(crate) fn is_alone(&self, view: &PoolView) -> bool {
        let mut servers = view.pool.servers.iter();
        view.ring().is_some() && !servers.any(|server| self.mixed.contains(&server.address))
    }

    /// Its definition with another list of servers in one pool.
    pub(crate) fn with_servers(&self, pool: &str, list: ServerList) -> Result<Definition, ConfigError> {
        if !self.definition.has_pool(pool) {
            let known: Vec<&str> = self.pools.iter().map(|view| view.pool.name.as_str()).collect();
            return Err(ConfigError {
                path: "pool".to_owned(),
                message: check::unknown("pool", pool, &known),
            });
        }
        Ok(self.definition.clone().with_list(pool, list))
    }

    /// A fingerprint of all placements: equal in two routers that send every key to the same server.
    pub(crate) fn checksum(&self) -> u64 {
        self.pools
            .iter()
            .filter_map(|view| Some((view.topology.as_ref()?, view.hashed.as_ref()?)))
            .fold(0, |sum: u64, (topology, hashed)| {
                sum.rotate_left(1) ^ topology.checksum() ^ hashed.checksum()
            })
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
    let defaults = checker.defaults();
    let mut route = root::blueprint(default, prefixed, defaults.unknown_prefix);
    if let Some(limit) = defaults.live.guards.of_all_routes() {
        route = lease::protect(route, limit, checker);
    }
    if let Some(terms) = defaults.big_values {
        route = big_value::blueprint(route, terms);
    }
    if defaults.only_gets {
        route = operation::only_gets(&route);
    }
    if let Some(positions) = &defaults.live.positions {
        route = read_after::blueprint(route, Arc::clone(positions));
    }
    if defaults.log_requests {
        route = logging::blueprint(route);
    }
    Ok(route)
}

/// A default route, and the routes of prefixes.
type Routes = (Blueprint, Vec<(Vec<u8>, Blueprint)>);

/// `[{"aliases": ["/a/b/", …], "route": …}, …]` or `{"/a/b/": …}`. The default prefix's (`--route-prefix`, else `/././`,
/// else the first) is the default route.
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
    let said = checker.defaults().route_prefix.as_deref();
    let wanted = said.unwrap_or(DEFAULT_PREFIX).as_bytes();
    let found = prefixed.iter().find(|(prefix, _)| prefix == wanted);
    if let (Some(said), None) = (said, found) {
        let why = format!("has no route for the default prefix {said} (--route-prefix)");
        return Err(ConfigError::here(why));
    }
    let default = found
        .or_else(|| prefixed.first())
        .map(|(_, route)| route.clone())
        .ok_or_else(|| ConfigError::here("needs at least one route"))?;
    Ok((default, prefixed))
}

/// A routing prefix, `/region/cluster/`, whose outer slashes may be missing; or what is wrong with it.
pub(crate) fn routing_prefix(prefix: &str) -> Result<Vec<u8>, String> {
    let parts: Vec<&str> = prefix.trim_matches('/').split('/').collect();
    match parts.as_slice() {
        [region, cluster] if !region.is_empty() && !cluster.is_empty() => {
            Ok(format!("/{region}/{cluster}/").into_bytes())
        }
        _ => Err(format!(
            "{prefix:?} is not a routing prefix of the form /region/cluster/"
        )),
    }
}

/// The configuration that the command line's lists of servers stand for.
pub(crate) fn from_servers(options: &Options, servers: &[String]) -> Value {
    if options.replicated.is_empty() {
        let hash = match options.hash_skip_prefix.as_deref() {
            Some(prefix) => json!({"hash_func": options.hash, "skip_prefix": prefix}),
            None => json!(options.hash),
        };
        json!({
            "pools": {"main": {"servers": servers, "hash": hash}},
            "route": "PoolRoute|main",
        })
    } else {
        json!({
            "pools": {"main": {"servers": servers}},
            "route": "ReplicatedPoolRoute|main",
        })
    }
}

#[cfg(test)]
mod converted;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod unusual_settings;

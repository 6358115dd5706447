//! A validated pool: its servers, the routes to them and its key placement.

use std::sync::Arc;
use std::time::Duration;

use config_file::error::ConfigError;
use invalidation::ReplicatedPool;
use placement::{Topology, Weight};
use servers::health::eject::Ejecting;
use servers::server::{Address, Server};

use super::announced::SrvWeights;
use super::hash::placing::Placing;
use super::hash::ring::KeyRing;
use super::hash::settings::HashSettings;
use super::server;
use crate::route::engine::{Blueprint, Effect, FailureDomain};

/// A validated pool.
#[derive(Clone)]
pub struct Pool {
    pub name: String,
    pub servers: Vec<Arc<Server>>,
    /// The names by which the hash identifies the children. There are more names than servers if the list
    /// contains routes.
    pub(crate) names: Vec<String>,
    pub(crate) weights: Option<Vec<Weight>>,
    /// Weights from DNS SRV records, used if the file sets none.
    pub(crate) announced: Option<SrvWeights>,
    /// Names that rendezvous hashes use instead of the server names.
    pub(crate) tags: Option<Vec<String>>,
    /// The pool's own hash setting. Without one, mcrouter's default applies.
    pub hash: Option<HashSettings>,
    pub(crate) blueprints: Vec<Blueprint>,
    /// Whether those routes put the routing prefix back before each key.
    pub(crate) keeps_routing_prefix: bool,
    pub(crate) error_on_empty: bool,
    /// Number of slots per server for hashes that select by index, from mcrouter's `additional_fanout`.
    pub(crate) slots: usize,
    /// How many servers hold each key, unless the pool is replicated.
    pub replicas: usize,
    /// The zone of each server.
    pub zones: Vec<Option<String>>,
    /// The configured failure domain of each server.
    pub domains: Vec<Option<FailureDomain>>,
    /// The settings for ejecting failing servers from the hash ring, if the pool does that.
    pub eject: Option<Ejecting>,
    /// Maximum age of a stale value that clients get while its key is being filled.
    pub serve_stale: Option<Duration>,
}

impl Pool {
    /// Fails if the pool has `serve_stale`. Routes that address the servers directly call this, because their
    /// deletes would not remove the stale values.
    pub(crate) fn expect_no_stale_values(&self) -> Result<(), ConfigError> {
        match self.serve_stale {
            None => Ok(()),
            Some(_) => Err(ConfigError::here(format_args!(
                "pool {:?} has \"serve_stale\", which needs a PoolRoute or a ReplicatedPoolRoute: move the setting into a LeaseRoute around this route",
                self.name
            ))),
        }
    }

    /// Returns the pool's name and servers, so that the ledger of pending deletes treats these servers as
    /// replicas.
    pub(crate) fn replicated(&self) -> ReplicatedPool {
        ReplicatedPool {
            name: self.name.clone(),
            servers: self.servers.clone(),
        }
    }

    /// Returns a route to each of the pool's servers, in order.
    pub(crate) fn blueprints(&self) -> Vec<Blueprint> {
        self.blueprints.clone()
    }

    /// The same for a handle that takes them as a plain list, and not by the pool's hash.
    pub(crate) fn members(&self) -> Vec<Blueprint> {
        let member = |(place, route): (usize, Blueprint)| {
            let pool = self.name.clone();
            route.stating(|server| Effect::OneServer { pool, place, server })
        };
        self.blueprints().into_iter().enumerate().map(member).collect()
    }

    /// The statement of a route that chooses among the pool's servers by the ring with this index.
    pub(crate) fn effect(&self, ring: Option<usize>) -> Effect {
        let name = self.name.clone();
        let servers = self.blueprints();
        Effect::Pool { name, ring, servers }
    }

    pub(crate) fn has(&self, address: &Address) -> bool {
        self.servers.iter().any(|server| server.address == *address)
    }

    /// The pool as a plain list of other servers. Those that it has keep their routes.
    pub(crate) fn with_servers(&self, servers: &[Arc<Server>]) -> Self {
        let route =
            |other: &Arc<Server>| match self.servers.iter().position(|own| own.address == other.address) {
                Some(place) => self.blueprints[place].clone(),
                None => server::blueprint(Arc::clone(other), None),
            };
        Self {
            names: servers.iter().map(|server| server.name.clone()).collect(),
            blueprints: servers.iter().map(route).collect(),
            servers: servers.to_vec(),
            ..self.clone()
        }
    }

    /// Wraps the route to each server. `around` receives the server's index and its route.
    pub(crate) fn wrap(&mut self, around: impl Fn(usize, Blueprint) -> Blueprint) {
        for (index, blueprint) in self.blueprints.iter_mut().enumerate() {
            *blueprint = around(index, blueprint.clone());
        }
    }

    /// Whether the server list contains routes. A key's owner is then unknown.
    pub(crate) fn has_routes(&self) -> bool {
        self.names.len() > self.servers.len()
    }

    /// Returns the pool's key placement under `settings`.
    pub(crate) fn topology(&self, settings: &HashSettings) -> Topology {
        let announced = || self.announced.as_ref()?.under(settings.kind);
        let weights = self.weights.clone().or_else(announced);
        settings.topology(self.names.clone(), weights.as_deref())
    }
}

/// A pool with its key placement, for admin output and metrics.
#[derive(Clone)]
pub struct PoolView {
    pub pool: Pool,
    /// The pool's key placement, or `None` if it is not hashed, as with a replicated pool.
    pub topology: Option<Topology>,
    /// The hash settings of `topology`.
    pub hashed: Option<HashSettings>,
    /// The current rings, without ejected servers: one for each way in which keys come to a server.
    pub rings: Vec<Arc<KeyRing>>,
    pub usage: Usage,
}

/// How the routes use the servers of a pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Usage {
    #[default]
    Unused,
    /// Only through its rings.
    Hashed,
    /// An AllSyncRoute writes every key to all servers, and gets read any of them. Its one ring says so.
    AllServers,
    /// Some keys can lie on any server, whatever its rings say.
    Listed,
}

impl PoolView {
    /// Whether both pools have one ring, and these place each key on the same servers.
    pub(crate) fn has_ring_of(&self, other: &Self) -> bool {
        let rings = self.ring().zip(other.ring());
        rings.is_some_and(|(own, other)| own.is_same(other))
    }

    /// The pool's ring, if all routes place keys the same way.
    pub fn ring(&self) -> Option<&Arc<KeyRing>> {
        if self.usage == Usage::Listed {
            return None;
        }
        let (first, others) = self.rings.split_first()?;
        others.iter().all(|ring| ring.is_same(first)).then_some(first)
    }

    /// The pool's hash as a configuration names it, if the pool is hashed.
    pub fn hash_name(&self) -> Option<String> {
        self.topology
            .as_ref()
            .and(self.hashed.as_ref())
            .map(HashSettings::name)
    }

    /// A checksum of the key placement, if the pool is hashed.
    pub(crate) fn checksum(&self) -> Option<u64> {
        let of_copies = match self.pool.replicas {
            1 => 0,
            replicas => {
                let zones = self
                    .pool
                    .zones
                    .iter()
                    .map(|zone| zone.as_deref().unwrap_or_default());
                placement::spooky64(format!("{replicas} {}", Vec::from_iter(zones).join(" ")).as_bytes())
            }
        };
        Some(self.topology.as_ref()?.checksum() ^ self.hashed.as_ref()?.checksum() ^ of_copies)
    }

    /// Whether a ReplicatedPoolRoute keeps the servers equal.
    pub fn is_replicated(&self) -> bool {
        self.usage == Usage::Hashed && self.rings.iter().any(|ring| ring.is_replicated())
    }

    /// How many servers should hold each key.
    pub fn replicas(&self) -> usize {
        match self.is_replicated() || self.usage == Usage::AllServers {
            true => self.pool.servers.len(),
            false => self.pool.replicas,
        }
    }

    /// The mapping from keys to servers, if the pool is hashed and has servers.
    pub fn placing(&self) -> Option<Placing> {
        Placing::new(self.hashed.as_ref()?, self.topology.as_ref()?).ok()
    }
}

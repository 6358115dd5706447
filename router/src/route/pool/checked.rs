//! A pool once it is checked: its servers, the routes to them, and who owns which key.

use std::sync::Arc;
use std::time::Duration;

use cluster::{Topology, Weight};
use config_file::error::ConfigError;
use invalidation::pending_deletes::replayers::ReplicatedPool;
use servers::health::eject::Ejecting;
use servers::server::Server;

use super::announced::SrvWeights;
use super::hash::placing::Placing;
use super::hash::ring::KeyRing;
use super::hash::settings::HashSettings;
use crate::route::engine::{Blueprint, FailureDomain};

/// A pool, checked.
#[derive(Clone)]
pub(crate) struct Pool {
    pub name: String,
    pub servers: Vec<Arc<Server>>,
    /// What hashes know its children by: more than there are servers if routes stand among them.
    pub(crate) names: Vec<String>,
    pub(crate) weights: Option<Vec<Weight>>,
    /// What DNS says of weights, where the file says nothing.
    pub(crate) announced: Option<SrvWeights>,
    /// What rendezvous hashes know the servers by, instead of their names.
    pub(crate) tags: Option<Vec<String>>,
    /// The hash the pool names itself, else mcrouter's default where it is used.
    pub hash: Option<HashSettings>,
    pub(crate) blueprints: Vec<Blueprint>,
    pub(crate) error_on_empty: bool,
    /// mcrouter's `additional_fanout` gives each server so many places in a list that is hashed by place.
    pub(crate) copies: usize,
    /// Which servers fail together, as far as the file says.
    pub domains: Vec<Option<FailureDomain>>,
    /// Whether servers that keep failing leave the ring.
    pub eject: Option<Ejecting>,
    /// How old a value may be that clients get while its key is being filled.
    pub serve_stale: Option<Duration>,
}

impl Pool {
    /// For routes that reach its servers in a way of their own: their deletes would not remove the last values.
    pub(crate) fn expect_no_stale_values(&self) -> Result<(), ConfigError> {
        match self.serve_stale {
            None => Ok(()),
            Some(_) => Err(ConfigError::here(format_args!(
                "pool {:?} has \"serve_stale\", which needs a PoolRoute or a ReplicatedPoolRoute: move the setting into a LeaseRoute around this route",
                self.name
            ))),
        }
    }

    /// As what holds every key on every server.
    pub(crate) fn replicated(&self) -> ReplicatedPool {
        ReplicatedPool {
            name: self.name.clone(),
            servers: self.servers.clone(),
        }
    }

    /// The routes to its servers, in order.
    pub(crate) fn blueprints(&self) -> Vec<Blueprint> {
        self.blueprints.clone()
    }

    /// Puts something around the route to each server; `around` is told its place in the list.
    pub(crate) fn wrap(&mut self, around: impl Fn(usize, Blueprint) -> Blueprint) {
        for (index, blueprint) in self.blueprints.iter_mut().enumerate() {
            *blueprint = around(index, blueprint.clone());
        }
    }

    /// Whether routes stand among its servers: then nobody can say whose a key is.
    pub(crate) fn has_routes(&self) -> bool {
        self.names.len() > self.servers.len()
    }

    /// Where its keys are under `settings`.
    pub(crate) fn topology(&self, settings: &HashSettings) -> Topology {
        let announced = || self.announced.as_ref()?.under(settings.kind);
        let weights = self.weights.clone().or_else(announced);
        settings.topology(self.names.clone(), weights.as_deref())
    }
}

/// A pool as operators see it.
#[derive(Clone)]
pub(crate) struct PoolView {
    pub pool: Pool,
    /// Where its keys are; `None` for pools that no hash is applied to (replicated ones).
    pub topology: Option<Topology>,
    /// How they are hashed there.
    pub hashed: Option<HashSettings>,
    /// Who owns them at the moment: without the servers that are out of the ring, and once for each way in which the pool
    /// is hashed. Empty if any server may hold any key, or nobody can say.
    pub rings: Vec<Arc<KeyRing>>,
}

impl PoolView {
    /// Its ring, if it can be said whose its keys are.
    pub(crate) fn ring(&self) -> Option<&Arc<KeyRing>> {
        let (first, others) = self.rings.split_first()?;
        others.iter().all(|ring| ring.is_same(first)).then_some(first)
    }

    /// From its keys to their servers, if it is hashed and has servers.
    pub(crate) fn placing(&self) -> Option<Placing> {
        Placing::new(self.hashed.as_ref()?, self.topology.as_ref()?).ok()
    }
}

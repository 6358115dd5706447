//! Finds the pool and the servers of a key, now and under earlier rings.

use std::collections::BTreeMap;
use std::sync::Arc;

use servers::server::Address;

use proxy::route::engine::Handle;
use proxy::route::pool::hash::ring::KeyRing;
use proxy::route::tree::{Config, explain};
use proxy::wire::request::Op;

/// The ring of each pool that has one.
pub(super) type Rings = Arc<BTreeMap<String, Arc<KeyRing>>>;

pub(super) fn rings(config: &Config) -> Rings {
    let pools = config.pools.iter();
    let rings = pools.filter_map(|view| Some((view.pool.name.clone(), Arc::clone(view.ring()?))));
    Arc::new(rings.collect())
}

/// The servers that hold a copy of `key`.
pub(super) fn owners<'r>(ring: &'r KeyRing, key: &[u8]) -> impl Iterator<Item = &'r Address> + use<'r> {
    let places = ring.owners(key, key).into_iter();
    places.filter_map(|place| ring.addresses().nth(place))
}

/// Where a get looks for its key first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Place {
    /// Empty if the get reaches no server.
    pub pool: String,
    /// The key as the servers get it.
    pub key: Vec<u8>,
    pub servers: Vec<Address>,
}

/// Returns a function that finds the place of a client's key under `config`.
pub(crate) fn finder(config: &Config) -> impl FnMut(&[u8]) -> Place {
    let mut routes: Option<Handle> = None;
    let only = match &config.pools[..] {
        [only] if !config.key_changes.has_rewrite() => only.ring().map(|ring| (&only.pool.name, ring)),
        _ => None,
    };
    move |key| {
        // A routing prefix begins with a slash.
        if let Some((pool, ring)) = only
            && !key.starts_with(b"/")
        {
            return Place {
                pool: pool.clone(),
                key: key.to_vec(),
                servers: owners(ring, key).cloned().collect(),
            };
        }
        let plan = explain::plan_in(
            routes.get_or_insert_with(|| explain::routes(config)),
            Op::Get,
            key,
        );
        let found = plan.places().iter().find_map(|(server, key)| {
            let view = config
                .pools
                .iter()
                .find(|view| view.pool.servers.contains(server))?;
            let servers = match view.ring() {
                Some(ring) => owners(ring, key).cloned().collect(),
                None => vec![server.address.clone()],
            };
            let pool = view.pool.name.clone();
            let key = key.clone();
            Some(Place { pool, key, servers })
        });
        found.unwrap_or_default()
    }
}

//! The route to a pool's servers by hash: which hash, and without the servers that are out of the ring.

use std::sync::Arc;

use cluster::HashKind;
use config_file::error::ConfigError;

use super::check::Checker;
use crate::route::engine::Built;
use crate::route::pool::checked::Pool;
use crate::route::pool::hash::bucket::Buckets;
use crate::route::pool::hash::placing::Placing;
use crate::route::pool::hash::ring::KeyRing;
use crate::route::pool::hash::settings::HashSettings;
use crate::route::pool::{error, hash, null, transition};

impl Pool {
    /// Only the servers at `places`, and `settings` for these.
    fn only(&self, places: &[usize], settings: &HashSettings) -> (Self, HashSettings) {
        let rest = self.clone();
        let pool = Self {
            servers: picked(&rest.servers, places),
            names: picked(&rest.names, places),
            weights: rest.weights.as_deref().map(|weights| picked(weights, places)),
            announced: rest.announced.as_ref().map(|weights| weights.only(places)),
            tags: rest.tags.as_deref().map(|tags| picked(tags, places)),
            blueprints: picked(&rest.blueprints, places),
            ..rest
        };
        let settings = HashSettings {
            weights: settings.weights.as_deref().map(|weights| picked(weights, places)),
            tags: settings.tags.as_deref().map(|tags| picked(tags, places)),
            ..settings.clone()
        };
        (pool, settings)
    }
}

/// Those of `all` that stand at `places`; lists may be shorter than there are servers.
fn picked<T: Clone>(all: &[T], places: &[usize]) -> Vec<T> {
    places
        .iter()
        .filter_map(|place| all.get(*place).cloned())
        .collect()
}

impl<'v> Checker<'v> {
    /// How a pool is hashed: as its route says, or else as it says itself.
    fn hash_of(
        &self,
        pool: &Pool,
        hash: Option<HashSettings>,
        buckets: Option<Arc<Buckets>>,
    ) -> Result<HashSettings, ConfigError> {
        let mut settings = hash.or_else(|| pool.hash.clone()).unwrap_or_default();
        if !settings.named && pool.weights.is_some() {
            settings.kind = HashKind::WeightedCh3;
        }
        if settings.kind.is_by_place() {
            settings.copies = pool.copies;
        }
        if buckets.is_some() && pool.names.len() > 1 {
            // As in mcrouter, whose buckets would also go by the client's address if there were several connections.
            let complaint = match (settings.kind, pool.copies) {
                (HashKind::WeightedCh3, 1) => None,
                (HashKind::WeightedCh3, _) => Some("a pool with additional_fanout has no buckets here"),
                _ => Some("only WeightedCh3 takes buckets"),
            };
            if let Some(why) = complaint {
                return Err(self.error_in("bucketize", why));
            }
            settings.buckets = buckets;
        }
        Ok(settings)
    }

    /// The route to a pool's servers by hash; with buckets, by the hash of the one that stands for the key.
    pub(crate) fn place(
        &mut self,
        pool: &Pool,
        hash: Option<HashSettings>,
        buckets: Option<Arc<Buckets>>,
    ) -> Built {
        let mut settings = self.hash_of(pool, hash, buckets)?;
        if pool.names.is_empty() {
            return Ok(if pool.error_on_empty {
                error::blueprint(&format!("pool {} has no servers", pool.name))
            } else {
                null::blueprint()
            });
        }
        if settings.tags.is_none() {
            settings.tags.clone_from(&pool.tags);
        }
        if let Some(tags) = &settings.tags
            && tags.len() != pool.names.len()
        {
            let why = format!("{} tags for {} servers", tags.len(), pool.names.len());
            return Err(ConfigError::here(why));
        }
        let wrong = |error| ConfigError::here(format_args!("pool {:?}: {error}", pool.name));
        if pool.has_routes() {
            let placing = Placing::new(&settings, &pool.topology(&settings)).map_err(wrong)?;
            let what = format!("PoolRoute {}", pool.name);
            return Ok(hash::blueprint(
                what,
                Arc::new(placing),
                pool.blueprints(),
                Vec::new(),
            ));
        }
        self.placed.insert(pool.name.clone(), settings.clone());
        // Those that are out are connected to all the same: a probe has to bring them back.
        let out = self
            .defaults
            .live
            .ejected
            .get(&pool.name)
            .filter(|_| pool.eject.is_some());
        let is_out = |place: &usize| out.is_some_and(|out| out.contains(&pool.servers[*place].name));
        let (away, here): (Vec<usize>, Vec<usize>) = (0..pool.servers.len()).partition(is_out);
        let probed = picked(&pool.blueprints, &away);
        let whole = (pool.clone(), settings.clone());
        let (pool, settings) = if away.is_empty() || here.is_empty() {
            whole
        } else {
            pool.only(&here, &settings)
        };
        let addresses = pool.servers.iter().map(|server| server.address.clone());
        let ring = KeyRing::new(&settings, &pool.topology(&settings), addresses).map_err(wrong)?;
        let (placing, ring) = (Arc::clone(ring.placing()), Arc::new(ring));
        self.rings
            .entry(pool.name.clone())
            .or_default()
            .push(Arc::clone(&ring));
        let placed = hash::blueprint(
            format!("PoolRoute {}", pool.name),
            placing,
            pool.blueprints(),
            probed,
        );
        Ok(match self.defaults.live.transitions.get(&pool.name) {
            Some((phase, moving)) => transition::blueprint(placed, ring, *phase, moving),
            None => placed,
        })
    }
}

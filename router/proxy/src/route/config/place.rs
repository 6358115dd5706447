//! Builds the route to a pool's servers. It selects the hash and the owners, and leaves out ejected servers.

use std::sync::Arc;

use config_file::error::ConfigError;
use placement::HashKind;
use placement::transition::Phase;
use servers::server::Server;

use super::check::Checker;
use crate::route::config::zone::OwnZone;
use crate::route::engine::{Built, Effect};
use crate::route::pool::checked::Pool;
use crate::route::pool::hash::bucket::Buckets;
use crate::route::pool::hash::placing::Placing;
use crate::route::pool::hash::ring::{KeyRing, Replicas};
use crate::route::pool::hash::settings::HashSettings;
use crate::route::pool::replicas::{self, Reading};
use crate::route::pool::transition::Moving;
use crate::route::pool::{error, hash, null, transition};

impl Pool {
    /// Returns the pool and its hash settings, reduced to the servers at the indexes `places`.
    fn only(&self, places: &[usize], settings: &HashSettings) -> (Self, HashSettings) {
        let rest = self.clone();
        let pool = Self {
            servers: picked(&rest.servers, places),
            names: picked(&rest.names, places),
            zones: picked(&rest.zones, places),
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

/// Returns the elements of `all` at the indexes `places`. Missing elements are skipped, because a list may be
/// shorter than the server list.
fn picked<T: Clone>(all: &[T], places: &[usize]) -> Vec<T> {
    places
        .iter()
        .filter_map(|place| all.get(*place).cloned())
        .collect()
}

impl<'v> Checker<'v> {
    /// Returns the hash settings for a pool. The route's settings override the pool's.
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
            settings.copies = pool.slots;
        }
        if buckets.is_some() && pool.names.len() > 1 {
            // These restrictions follow mcrouter. With several connections, its buckets would also depend on
            // the client's address.
            let complaint = match (settings.kind, pool.slots) {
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

    /// Builds the hashed route to a pool's servers. With `buckets`, the key's bucket is hashed instead of the
    /// key.
    pub(crate) fn place(
        &mut self,
        pool: &Pool,
        hash: Option<HashSettings>,
        buckets: Option<Arc<Buckets>>,
    ) -> Built {
        let pinned = Arc::clone(&self.live.pinned.0);
        let (pool, mut settings) = match pinned.get(&pool.name) {
            Some(view) => (&view.pool, view.hashed.clone().unwrap_or_default()),
            None => (pool, self.hash_of(pool, hash, buckets)?),
        };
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
            let tags = tags.len();
            let servers = pool.names.len();
            let why = format!(
                "{tags} tags for {servers} servers: change the servers and their tags together, in the configuration file"
            );
            return Err(ConfigError::here(why));
        }
        let wrong = |error| ConfigError::here(format_args!("pool {:?}: {error}", pool.name));
        if pool.replicas > 1 {
            expect_distinct_servers(pool)?;
        }
        if pool.has_routes() {
            let placing = Placing::new(&settings, &pool.topology(&settings)).map_err(wrong)?;
            let what = format!("PoolRoute {}", pool.name);
            return Ok(hash::blueprint(
                what,
                pool.effect(None),
                Arc::new(placing),
                pool.blueprints(),
                Vec::new(),
            ));
        }
        self.placed
            .insert(pool.name.clone(), (settings.clone(), pool.topology(&settings)));
        // Keep connections to ejected servers, so that a probe can bring them back.
        let out = if pool.eject.is_some() {
            self.live.ejected.get(&pool.name)
        } else {
            None
        };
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
        let replicas = match pool.replicas {
            1 => Replicas::One,
            count => Replicas::Several(count),
        };
        let ring = Arc::new(ring.with_replicas(replicas, pool.zones.clone()));
        let placing = Arc::clone(ring.placing());
        let effect = self.note_ring(&pool, &ring);
        let change = self.live.transitions.get(&pool.name);
        if ring.has_copies() || change.is_some_and(|(_, moving)| moving.before.has_copies()) {
            return Ok(self
                .with_replicas(pool, ring, Reading::default())
                .blueprint(effect));
        }
        let placed = hash::blueprint(
            format!("PoolRoute {}", pool.name),
            effect,
            placing,
            pool.blueprints(),
            probed,
        );
        Ok(match self.live.transitions.get(&pool.name) {
            Some((phase, moving)) => transition::blueprint(placed, (ring, &pool.servers), *phase, moving),
            None => placed,
        })
    }

    /// Builds the route to a pool in which every server holds every key.
    pub(crate) fn replicate(&mut self, pool: &Pool, reading: Reading) -> Built {
        let pinned = Arc::clone(&self.live.pinned.0);
        let pool = pinned.get(&pool.name).map_or(pool, |view| &view.pool);
        expect_distinct_servers(pool)?;
        if pool.replicas > 1 {
            let why =
                "a replicated pool has a replica on every server: remove \"copies\", or use a PoolRoute";
            return Err(ConfigError::here(why));
        }
        if pool.servers.is_empty() {
            self.replicated.push(pool.replicated());
            return self.place(pool, None, None);
        }
        let ring = KeyRing::of_all(&pool.servers, pool.zones.clone());
        let ring =
            Arc::new(ring.map_err(|error| ConfigError::here(format_args!("pool {:?}: {error}", pool.name)))?);
        let effect = self.note_ring(pool, &ring);
        Ok(self.with_replicas(pool.clone(), ring, reading).blueprint(effect))
    }

    /// Adds a ring to those of its pool, and returns the statement of a route that uses it.
    fn note_ring(&mut self, pool: &Pool, ring: &Arc<KeyRing>) -> Effect {
        let rings = self.rings.entry(pool.name.clone()).or_default();
        let known = rings.iter().position(|known| known.is_same(ring));
        let place = known.unwrap_or(rings.len());
        rings.extend(known.is_none().then(|| Arc::clone(ring)));
        pool.effect(Some(place))
    }

    /// Builds the route of a HashRoute whose children are the servers of `pool`. It ignores how the pool itself places
    /// keys, and knows the servers only by their places in the list.
    pub(crate) fn place_by_list(&mut self, pool: &Pool, hash: HashSettings) -> Built {
        let plain = Pool {
            names: (0..pool.servers.len()).map(|place| place.to_string()).collect(),
            weights: None,
            announced: None,
            tags: None,
            slots: 1,
            eject: None,
            ..pool.clone()
        };
        self.place(&plain, Some(hash), None)
    }

    /// The running change of a pool that has every key on all its servers.
    pub(crate) fn change_of_all(&self, pool: &str) -> Option<&'v (Phase, Arc<Moving>)> {
        self.live
            .transitions
            .get(pool)
            .filter(|(_, moving)| moving.before.is_replicated())
    }

    fn with_replicas(&mut self, pool: Pool, ring: Arc<KeyRing>, reading: Reading) -> replicas::Replicas {
        if !self.replicated.contains(&pool.replicated()) {
            self.replicated.push(pool.replicated());
        }
        replicas::Replicas {
            change: self.live.transitions.get(&pool.name).cloned(),
            zone: self.own_zone(),
            filling: self.live.filling.clone(),
            full_pools: self.live.full_pools.clone(),
            staging: self.live.staging.clone(),
            round_trips: self.live.round_trips.clone(),
            pool,
            ring,
            reading,
        }
    }

    /// The zone of this router, if it is known.
    pub(crate) fn own_zone(&self) -> Option<String> {
        match self.defaults.zone.as_ref()? {
            OwnZone::Named(zone) => Some(zone.clone()),
            OwnZone::Of(source) => {
                let mut members = self.live.names.members(source).iter();
                members.find(|member| member.name == self.host_id())?.zone.clone()
            }
        }
    }
}

/// Fails if the pool's list contains a route handle or the same server twice, because each copy of a key
/// needs its own server.
fn expect_distinct_servers(pool: &Pool) -> Result<(), ConfigError> {
    if pool.has_routes() {
        let why = "a replicated pool, or one with replicas, can only contain servers: remove the route handles from its list";
        return Err(ConfigError::here(why));
    }
    let is_repeated = |(place, server): &(usize, &Arc<Server>)| {
        let mut earlier = pool.servers[..*place].iter();
        earlier.any(|other| other == *server || pool.replicas > 1 && other.address == server.address)
    };
    match pool.servers.iter().enumerate().find(is_repeated) {
        Some((_, server)) => Err(ConfigError::here(format!(
            "server {:?} cannot be two replicas",
            server.name
        ))),
        None => Ok(()),
    }
}

//! Builds the configuration that the workers use: this router's own routes, with each pool's server list and
//! change phase taken from the pool's stored record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use coordination::records::PoolRecord;
use decisions::Deployment;
use placement::transition::Phase;
use servers::server::{Address, Server, unpinned};

use super::error::ChangeError;
use super::layout::{Layout, Placement, Records, SCATTERED, special_kind};
use super::machines::Machines;
use crate::shared::Shared;
use proxy::route::config::check::ConfigError;
use proxy::route::config::definition::{Definition, KnownSettings};
use proxy::route::config::live_state::{LiveState, Pinned};
use proxy::route::pool::checked::PoolView;
use proxy::route::pool::transition::{Moving, Transitions};
use proxy::route::tree::Config;

/// Maximum number of earlier configurations to keep, and of cached placements (hash and server list) per pool.
const EARLIER_MAX: usize = 8;

/// A pool built with one particular hash and server list, and the configuration that it was built from.
#[derive(Clone)]
pub(super) struct Placed {
    placement: Placement,
    pub view: PoolView,
    pub definition: Definition,
}

pub(super) struct Builder {
    shared: Arc<Shared>,
    deployment: Deployment,
    /// The configurations that were in use, oldest first. A pool's record may still refer to the server list of
    /// one of them.
    pub earlier: Vec<Definition>,
    /// The machines that stay in use for host names.
    pub machines: Arc<Machines>,
    /// The settings of servers that only the files of other routers have, or that came through an admin API.
    pub settings: KnownSettings,
    placed: BTreeMap<String, VecDeque<Placed>>,
    /// The changes of servers in progress, by pool record name: the old placement, the new placement and the
    /// state of the key migration.
    moving: BTreeMap<String, (Placement, Placement, Arc<Moving>)>,
}

impl Builder {
    pub(super) fn new(shared: Arc<Shared>, deployment: Deployment, earlier: Vec<Definition>) -> Self {
        Self {
            shared,
            deployment,
            earlier,
            machines: Arc::default(),
            settings: KnownSettings::new(),
            placed: BTreeMap::new(),
            moving: BTreeMap::new(),
        }
    }

    /// Validates a configuration as it is written, ignoring changes of servers in progress and ejected servers.
    pub(super) fn check(&self, definition: &Definition) -> Result<Config, ConfigError> {
        self.check_with(definition, self.shared.proxy.live.clone())
    }

    fn with_names(&self, mut live: LiveState) -> LiveState {
        live.names = self.shared.names.table();
        live.machines = Arc::clone(&self.machines);
        live
    }

    /// Whether cached servers are still where the router would connect to them.
    fn are_current(&self, servers: &[Arc<Server>]) -> bool {
        let live = self.with_names(LiveState::default());
        servers.iter().all(|server| match &server.address {
            Address::Tcp(address) => {
                let at = live.resolve(address);
                at == server.at || at.is_empty() && !self.machines.contains_key(address)
            }
            Address::Unix(_) => true,
        })
    }

    fn check_with(&self, definition: &Definition, live: LiveState) -> Result<Config, ConfigError> {
        let live = self.with_names(live);
        let epoch = self.shared.proxy.config.load().epoch + 1;
        Config::check(
            definition.clone(),
            &self.shared.proxy.settings.defaults,
            &live,
            epoch,
        )
    }

    /// Caches the hashed pools of `config`, so that they can be found later by their hash and server list.
    pub(super) fn remember(&mut self, config: &Config) {
        for view in config.pools.iter().filter(|view| view.ring().is_some()) {
            self.remember_pool(view, &config.definition);
        }
        self.placed.retain(|_, placed| !placed.is_empty());
    }

    fn remember_pool(&mut self, view: &PoolView, definition: &Definition) -> Placed {
        let placed = Placed {
            placement: Placement::of(view, self.deployment),
            view: view.clone(),
            definition: definition.clone(),
        };
        let known = self.placed.entry(view.pool.name.clone()).or_default();
        known.retain(|known| known.placement != placed.placement);
        known.push_front(placed.clone());
        known.truncate(EARLIER_MAX);
        placed
    }

    /// Adds `config` to the history as the configuration in use. Earlier configurations are dropped unless
    /// `earlier_matter` is set.
    pub(super) fn used(&mut self, config: &Config, earlier_matter: bool) {
        self.earlier
            .retain(|earlier| earlier_matter && !earlier.is_same(&config.definition));
        self.earlier.push(config.definition.clone());
        self.earlier
            .drain(..self.earlier.len().saturating_sub(EARLIER_MAX));
        let is_used = |name: &String| config.pools.iter().any(|view| view.pool.name == *name);
        self.placed.retain(|name, _| earlier_matter || is_used(name));
    }

    /// Returns `pool` with the hash and servers of `placement`. The pool's other settings come from `base` or
    /// from an earlier configuration.
    pub(super) fn find(&mut self, base: &Definition, pool: &str, placement: &Placement) -> Option<Placed> {
        let mut known = self.placed.get(pool).into_iter().flatten();
        let known = known.find(|placed| placed.placement == *placement);
        if let Some(placed) = known.filter(|placed| self.are_current(&placed.view.pool.servers)) {
            return Some(placed.clone());
        }
        let known = known.map(|placed| &placed.definition);
        let definitions = known.into_iter().chain([base]).chain(self.earlier.iter().rev());
        let mut definitions = definitions.flat_map(|written| {
            [
                placement.put_into(written.clone(), pool, &self.settings),
                written.clone(),
            ]
        });
        let (view, definition) = definitions.find_map(|definition| {
            let view = self.check(&definition).ok()?.pool(pool)?.clone();
            self.fits(&view, placement).then_some((view, definition))
        })?;
        drop(definitions);
        Some(self.remember_pool(&view, &definition))
    }

    fn fits(&self, view: &PoolView, placement: &Placement) -> bool {
        let found = Placement::of(view, self.deployment);
        let addresses = |placement: &Placement| placement::transition::addresses(&placement.servers);
        // In a cluster, compare only the addresses. Weights may be set in each router's own routes, and are
        // then the same on all routers.
        let is_same_kind =
            special_kind(&found.hash) == special_kind(&placement.hash) || placement.hash == SCATTERED;
        let is_alike =
            addresses(&found) == addresses(placement) && found.spread == placement.spread && is_same_kind;
        found == *placement || self.deployment.has_peers && is_alike
    }

    /// Builds the configuration for the workers: the routes of `base`, with the server lists from `layout` and
    /// from the pool records.
    pub(super) fn build(
        &mut self,
        base: &Definition,
        layout: &Layout,
        records: &Records,
    ) -> Result<Config, ChangeError> {
        // Such a pool keeps its old servers until no router sends requests to them any more.
        let is_fenced = |record: &PoolRecord| record.hash == SCATTERED && record.phase == Phase::Fence;
        let fenced = records
            .iter()
            .filter(|(pool, record)| is_fenced(record) && layout.record_of(pool).is_some());
        let mut live = LiveState {
            fenced: Arc::new(fenced.map(|(pool, _)| pool.clone()).collect()),
            ejected: self.shared.ejected.load_full(),
            transitions: Arc::new(self.transitions(base, layout, records)),
            ..self.shared.proxy.live.clone()
        };
        let recorded = |pool: &str, written: &Placement| {
            let record = records.get(layout.record_of(pool)?)?;
            Some(match record.phase {
                _ if is_fenced(record) => Placement::before(record),
                Phase::Steady => renamed_early(Placement::after(record), written, &self.machines),
                _ => Placement::after(record),
            })
        };
        let mut config = self.check_with(base, live.clone())?;
        let mut patched = base.clone();
        let mut differing = Vec::new();
        for view in &config.pools {
            let name = &view.pool.name;
            let found = Placement::of(view, self.deployment);
            let listed = layout.shape.0.get(name).map(|shape| &shape.servers);
            if let Some(placement) = recorded(name, &found).filter(|placement| *placement != found) {
                patched = placement.put_into(patched, name, &self.settings);
                differing.push((name.clone(), Some(placement)));
            } else if let Some(listed) =
                listed.filter(|listed| !listed.is_empty() && **listed != found.servers)
            {
                patched = patched.with_agreed(name, listed, &found.spread, &self.settings);
                differing.push((name.clone(), None));
            }
        }
        if differing.is_empty() {
            return Ok(config);
        }
        let checked = self.check_with(&patched, live.clone());
        if self.deployment.has_peers {
            config = checked?;
            expect_same_hashes(&Layout::of(&config, self.deployment), records)?;
            return Ok(config);
        }
        let has_it = |config: &Config, name: &str, placement: &Option<Placement>| {
            let fits = |placement| config.pool(name).is_some_and(|view| self.fits(view, placement));
            placement.as_ref().is_none_or(fits)
        };
        if let Ok(config) = checked
            && differing
                .iter()
                .all(|(name, placement)| has_it(&config, name, placement))
        {
            return Ok(config);
        }
        // Replacing the server list was not enough, because the hash or per-server settings differ too. Pin
        // each such pool to the version that matches its record.
        let mut pinned = BTreeMap::new();
        for (name, placement) in differing {
            let placed = placement.and_then(|placement| self.find(base, &name, &placement));
            pinned.extend(placed.map(|placed| (name, placed.view)));
        }
        live.pinned = Pinned(Arc::new(pinned));
        Ok(self.check_with(base, live)?)
    }

    /// Returns the pools that have a change of servers in progress, each with its phase and key migration
    /// state.
    fn transitions(&mut self, base: &Definition, layout: &Layout, records: &Records) -> Transitions {
        let mut known = std::mem::take(&mut self.moving);
        for (name, (before, _, moving)) in &known {
            let is_back =
                |record: &PoolRecord| record.phase == Phase::Steady && Placement::after(record) == *before;
            if records.get(name).is_some_and(is_back) {
                moving
                    .is_taken_back
                    .store(true, std::sync::atomic::Ordering::Relaxed);
            }
        }
        for (name, record) in records.iter().filter(|(_, record)| record.phase != Phase::Steady) {
            let before = Placement::before(record);
            let after = Placement::after(record);
            let moving = match known.remove(name) {
                _ if layout.record_of(name).is_none() || record.hash == SCATTERED => None,
                Some((old, new, moving))
                    if old == before && new == after && self.are_current(&moving.servers) =>
                {
                    Some(moving)
                }
                _ => self.find(base, name, &before).and_then(|placed| {
                    let moving = Moving::new(&placed.view, &self.shared.change.moving)?;
                    // An earlier router process may have crashed while copying keys, and left its placeholders
                    // (placeholder items) on the servers.
                    if record.phase != Phase::Fence && !record.cold {
                        moving.expect_placeholders();
                    }
                    Some(moving)
                }),
            };
            self.moving
                .extend(moving.map(|moving| (name.clone(), (before, after, moving))));
        }
        let transitions = layout.shape.0.keys().filter_map(|pool| {
            let record = layout.record_of(pool)?;
            Some((pool.clone(), (records.get(record)?.phase, self.moving(record)?)))
        });
        transitions.collect()
    }

    pub(super) fn moving(&self, record: &str) -> Option<Arc<Moving>> {
        self.moving.get(record).map(|(.., moving)| Arc::clone(moving))
    }

    /// Returns the key migration state of each change of servers in progress, by pool record name.
    pub(super) fn all_moving(&self) -> impl Iterator<Item = (&String, &Arc<Moving>)> {
        self.moving.iter().map(|(name, (.., moving))| (name, moving))
    }
}

/// Gives a server the address `HOST:PORT` for `HOST/IP:PORT` if another pool uses that machine so. The records are
/// renamed one by one. With two addresses, a machine would have two connections and two lists of pending deletes.
fn renamed_early(mut placement: Placement, written: &Placement, machines: &Machines) -> Placement {
    let [members, written] =
        [&placement, written].map(|list| placement::transition::addresses(&list.servers));
    for server in &mut placement.servers {
        if let Some((plain, ip)) = unpinned(&server.address)
            && machines.get(&plain).is_some_and(|used| *used == [ip])
            && !members.contains(&plain)
            && !written.contains(&server.address)
        {
            server.address = plain;
        }
    }
    placement
}

/// Fails if a pool of `layout` is configured with a different hash function than the one that the cluster has
/// agreed on.
pub(super) fn expect_same_hashes(layout: &Layout, records: &Records) -> Result<(), ChangeError> {
    let pairs = layout
        .pools
        .iter()
        .filter_map(|(name, pool)| Some((name, pool, records.get(name)?)));
    match pairs.into_iter().find(|(_, pool, record)| {
        record.hash != pool.hash && special_kind(&record.hash).or(special_kind(&pool.hash)).is_none()
    }) {
        Some((name, pool, record)) => Err(ChangeError::OtherHash {
            pool: name.clone(),
            agreed: record.hash.clone(),
            configured: pool.hash.clone(),
        }),
        None => Ok(()),
    }
}

//! Going by the servers that all routers of a cluster agree on. Whoever wants others here tells the cluster; what it decides
//! comes back as rings, phase by phase, and all its routers follow.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster::transition::{Phase, ResizeRecord, Server};
use coordination::link::{Cluster, Event, Pool};
use coordination::records::Want;
use discovery::table::{DiscoveredServer, Query};
use servers::clock;
use servers::server::Listed;
use tracing::warn;

use super::change::{Change, PoolChange, hash, servers};
use super::{ChangeError, ControlPlane, Order, SwitchMode};
use crate::old_values::Safety;
use crate::route::config::definition::{Definition, ServerList};
use crate::route::pool::checked::PoolView;
use crate::route::pool::transition::Moving;
use crate::route::tree::Config;

/// How often it is looked whether something is over.
const LOOK: Duration = Duration::from_millis(2);
/// How long whoever wants other servers waits for them: a change may have to wait for a router that is gone.
const AGREE_MAX: Duration = Duration::from_secs(5);

/// Servers wanted, by pool.
pub(super) type Wanted = BTreeMap<String, Vec<Server>>;

/// Pools of a cluster whose servers are discovered. What the cluster agrees on takes the place of their lists in the
/// configuration; here these are kept as they were written, and what is asked about them.
#[derive(Debug, Default)]
pub(super) struct Discovered {
    lists: BTreeMap<String, ServerList>,
    pub(super) queries: BTreeSet<Query>,
}

/// The pools that a cluster can agree on: of which it can be said whose their keys are, and who has lists of their own.
fn pools(config: &Config) -> BTreeMap<String, Pool> {
    let pool = |view: &PoolView| {
        let list = config.definition.servers(&view.pool.name)?;
        let pool = Pool {
            hash: hash(view),
            servers: servers(view),
            is_discovered: list.is_discovered(),
        };
        Some((view.pool.name.clone(), pool))
    };
    let placed = config
        .pools
        .iter()
        .filter(|view| view.pool.eject.is_none() && config.is_alone(view));
    placed.filter_map(pool).collect()
}

impl ControlPlane {
    /// `definition` with the servers that the cluster has. It is told of those that somebody wants instead; and these are what
    /// comes beside it.
    pub(super) fn submit(
        &self,
        definition: Definition,
        order: &Order,
        file: Option<&Path>,
    ) -> Result<(Definition, Wanted), ChangeError> {
        let is_file = file.is_some();
        let mut submitted = Wanted::new();
        let Some(cluster) = &self.shared.cluster else {
            return Ok((definition, submitted));
        };
        // Now: where it is taken into use, it has the cluster's lists instead of its own.
        let config = self
            .check(&definition, &self.shared.ejected.load_full(), None)
            .map_err(|error| self.refused(error, file))?;
        let rings = self.in_force(cluster);
        for (name, pool) in &pools(&config) {
            let Some(ring) = rings.get(name) else { continue };
            self.expect_same_hash(name, pool, ring)?;
            if let Some(list) = definition.servers(name).filter(|_| pool.is_discovered) {
                // What it names now, all routers have to find first.
                self.discovered.lock().lists.insert(name.clone(), list);
                continue;
            }
            // A file that says what it said before wants nothing new, whatever the cluster has decided since.
            let before = match is_file {
                true => cluster
                    .configured
                    .lock()
                    .insert(name.clone(), pool.servers.clone()),
                false => None,
            };
            // Said again, it may still be news that what is on the servers may go.
            let insists = order.safety == Safety::Forced && !ring.unproven.is_empty();
            let is_news = ring.new != pool.servers || insists;
            if is_news && before.as_ref() != Some(&pool.servers) {
                let want = Want {
                    force: order.safety == Safety::Forced,
                    cold: self.is_cold(order),
                    found: match order.is_for_now {
                        true => None,
                        false => cluster.view.lock().found(name).cloned(),
                    },
                    ..Want::nothing_but(pool.servers.clone(), order.cause)
                };
                cluster.tell(Event::Wants(name.clone(), want));
                submitted.insert(name.clone(), pool.servers.clone());
            }
            if is_file {
                self.discovered.lock().lists.remove(name);
            }
        }
        let definition = self.with_agreed(definition);
        self.announce_pools_of(&definition);
        Ok((definition, submitted))
    }

    fn expect_same_hash(&self, name: &str, pool: &Pool, ring: &ResizeRecord) -> Result<(), ChangeError> {
        match ring.hash == pool.hash {
            true => Ok(()),
            false => Err(self.failed(ChangeError::OtherHash {
                pool: name.to_owned(),
                agreed: ring.hash.clone(),
                configured: pool.hash.clone(),
            })),
        }
    }

    /// What the cluster has decided of each pool.
    fn in_force(&self, cluster: &Cluster) -> BTreeMap<String, ResizeRecord> {
        let rings = cluster.rings.lock().clone();
        if !rings.is_empty() {
            return rings;
        }
        // It has not met its cluster: what it goes by is in force until then, and nobody may change that here.
        let pools = pools(&self.shared.config.load());
        let ring = |pool: Pool| ResizeRecord::first(0, pool.hash, pool.servers, String::new());
        pools.into_iter().map(|(name, pool)| (name, ring(pool))).collect()
    }

    /// With the servers that the cluster has decided on. Another change may have done so a moment ago.
    pub(super) fn with_agreed(&self, definition: Definition) -> Definition {
        let rings = self.shared.cluster.as_ref().map(|cluster| self.in_force(cluster));
        let rings = rings.iter().flatten();
        rings.fold(definition, |definition, (pool, ring)| {
            definition.with_agreed(pool, &ring.new)
        })
    }

    /// Tells the cluster which pools this router has, and which servers it finds where these are discovered.
    pub(super) fn announce_pools(&self) {
        self.announce_pools_of(&self.shared.config.load().definition);
    }

    fn announce_pools_of(&self, definition: &Definition) {
        let Some(cluster) = &self.shared.cluster else {
            return;
        };
        let mut definition = definition.clone();
        for (name, list) in &self.discovered.lock().lists {
            definition = definition.with_list(name, list.clone());
        }
        // What is wrong with it is told where it is taken into use.
        if let Ok(config) = self.check(&definition, &self.shared.ejected.load_full(), None) {
            self.discovered.lock().queries.clone_from(&config.queries);
            cluster.tell(Event::Has(pools(&config)));
        }
    }

    /// Says of what the cluster wants and does not dare that it is meant.
    pub(super) fn force_in_cluster(&self) {
        let Some(cluster) = &self.shared.cluster else {
            return;
        };
        let view = Arc::clone(&cluster.view.lock());
        for (pool, want) in &view.wants {
            let force = true;
            let want = want.record.clone();
            cluster.tell(Event::Wants(pool.clone(), Want { force, ..want }));
        }
    }

    /// Takes back what is wanted of the servers of `pool` and has not begun; of all pools without one.
    pub(crate) fn withdraw(&self, pool: Option<&str>) {
        let Some(cluster) = &self.shared.cluster else {
            self.drop_postponed();
            return;
        };
        let view = Arc::clone(&cluster.view.lock());
        let wanted = view
            .wants
            .keys()
            .filter(|name| pool.is_none_or(|pool| pool == *name));
        for (name, ring) in wanted.filter_map(|name| Some((name, view.rings.get(name)?))) {
            let want = Want::nothing_but(ring.record.new.clone(), "withdrawn");
            cluster.tell(Event::Wants(name.clone(), want));
        }
    }

    /// Tells the cluster which pools there are, at the start.
    pub(crate) fn introduce(&self) {
        if let Some(cluster) = &self.shared.cluster {
            let pools = pools(&self.shared.config.load());
            let servers = pools
                .iter()
                .map(|(name, pool)| (name.clone(), pool.servers.clone()));
            *cluster.configured.lock() = servers.collect();
            let definition = &self.shared.config.load().definition;
            let discovered = pools.iter().filter(|(_, pool)| pool.is_discovered);
            let lists = discovered.filter_map(|(name, _)| Some((name.clone(), definition.servers(name)?)));
            self.discovered.lock().lists = lists.collect();
            self.announce_pools();
        }
    }

    /// Waits until this router goes by the servers that were wanted; false if that takes longer.
    pub(super) fn agree(&self, wanted: &Wanted) -> bool {
        let Some(cluster) = &self.shared.cluster else {
            return true;
        };
        let began = clock::now();
        while !wanted.iter().all(|(pool, servers)| cluster.uses(pool, servers)) {
            if began.elapsed() > AGREE_MAX {
                return false;
            }
            std::thread::park_timeout(LOOK);
        }
        true
    }

    /// Goes by these rings from now on.
    pub(crate) fn follow(&self, rings: &BTreeMap<String, ResizeRecord>) -> Result<(), ChangeError> {
        let mut changing = self.changing.lock();
        if !self.is_cut_off.load(Relaxed) && self.goes_by(rings) {
            // Only what is said of them is new.
            for (pool, change) in changing.iter_mut().flat_map(|change| &mut change.pools) {
                change.ring.clone_from(&rings[pool]);
            }
            return Ok(());
        }
        let current = self.shared.config.load_full();
        for (name, pool) in pools(&current) {
            if let Some(ring) = rings.get(&name) {
                self.expect_same_hash(&name, &pool, ring)?;
            }
        }
        let was_cut_off = self.is_cut_off.swap(false, Relaxed);
        let (mut definition, mut before) = (current.definition.clone(), current.definition.clone());
        for (pool, ring) in rings {
            definition = definition.with_agreed(pool, &ring.new);
            let old = if ring.old.is_empty() { &ring.new } else { &ring.old };
            before = before.with_agreed(pool, old);
        }
        let moves = rings.values().any(|ring| ring.phase != Phase::Steady);
        let next = match moves {
            true => Some(self.change_of(rings, &before, changing.as_ref())?),
            false => None,
        };
        let next = next.filter(|change| !change.pools.is_empty());
        let mode = match !was_cut_off && self.is_next(rings) {
            true => SwitchMode::Independent,
            false => SwitchMode::Barrier,
        };
        self.enter(&mut changing, next, &definition, mode)?;
        if let Some(cluster) = &self.shared.cluster {
            let known = std::mem::replace(&mut *cluster.rings.lock(), rings.clone());
            if known.is_empty() {
                self.compare_with_configuration(cluster, rings);
            }
        }
        if !moves {
            self.hold_discovered(rings);
        }
        Ok(())
    }

    /// Says in the log which pools this router was configured with other servers for than its cluster uses.
    fn compare_with_configuration(&self, cluster: &Cluster, rings: &BTreeMap<String, ResizeRecord>) {
        let discovered = self.discovered.lock();
        for (pool, configured) in &*cluster.configured.lock() {
            let others = rings.get(pool).filter(|ring| ring.new != *configured);
            if let Some(ring) = others.filter(|_| !discovered.lists.contains_key(pool)) {
                let names = |servers: &[Server]| {
                    let names: Vec<&str> = servers.iter().map(|server| server.name.as_str()).collect();
                    names.join(", ")
                };
                warn!(
                    pool,
                    cluster = names(&ring.new),
                    configuration = names(configured),
                    "this router's configuration has other servers than its cluster: it uses those of the cluster. To change them, send POST /topology"
                );
            }
        }
    }

    /// The change that `rings` are in the middle of, from the servers in `before`. What is `known` of it goes on.
    fn change_of(
        &self,
        rings: &BTreeMap<String, ResizeRecord>,
        before: &Definition,
        known: Option<&Change>,
    ) -> Result<Change, ChangeError> {
        let old = self
            .check(before, &self.shared.ejected.load_full(), None)
            .map_err(|error| self.failed(error))?;
        let pool = |(name, ring): (&String, &ResizeRecord)| {
            let known = known.and_then(|change| change.pools.get(name));
            let known = known.filter(|known| known.ring.old == ring.old && known.ring.new == ring.new);
            let view = old.pools.iter().find(|view| view.pool.name == *name)?;
            let change = PoolChange {
                ring: ring.clone(),
                moving: match known {
                    Some(known) => Arc::clone(&known.moving),
                    // What an old owner has missed, the other routers cannot know.
                    None => Moving::among_others(view, &self.shared.change.moving)?,
                },
                copying: known.map(|known| Arc::clone(&known.copying)).unwrap_or_default(),
                since: clock::now(),
            };
            if ring.given_up {
                change.copying.stop();
            }
            Some((name.clone(), change))
        };
        let moving = rings.iter().filter(|(_, ring)| ring.phase != Phase::Steady);
        let pools = moving.filter_map(pool).collect();
        let old = Arc::new(old);
        Ok(Change { old, pools })
    }

    /// What the cluster uses is what discovery goes on from, whatever this router found.
    fn hold_discovered(&self, rings: &BTreeMap<String, ResizeRecord>) {
        for (name, list) in &self.discovered.lock().lists {
            if let (Some(ring), [entry]) = (rings.get(name), list.servers.as_slice())
                && let Ok(Listed::Several { source, .. }) = Listed::read(entry)
            {
                let member = |server: &Server| DiscoveredServer {
                    name: server.name.clone(),
                    ..DiscoveredServer::at(server.address.clone())
                };
                self.shared.names.hold(source, ring.new.iter().map(member));
            }
        }
    }

    /// Whether these rings have the servers and the phases that this router goes by.
    fn goes_by(&self, rings: &BTreeMap<String, ResizeRecord>) -> bool {
        let Some(cluster) = &self.shared.cluster else {
            return false;
        };
        let known = cluster.rings.lock();
        let is_same = |(pool, ring): (&String, &ResizeRecord)| {
            let known = known.get(pool);
            known.is_some_and(|known| {
                (known.phase, &known.old, &known.new) == (ring.phase, &ring.old, &ring.new)
            })
        };
        rings.len() == known.len() && rings.iter().all(is_same)
    }

    /// Whether these rings are at most a phase ahead of those that this router goes by.
    fn is_next(&self, rings: &BTreeMap<String, ResizeRecord>) -> bool {
        let known = self.shared.cluster.as_ref().map(|cluster| cluster.rings.lock());
        rings.iter().all(|(pool, ring)| {
            let known = known.as_ref().and_then(|known| known.get(pool));
            known.is_some_and(|known| ring.epoch <= known.epoch + 1)
        })
    }

    /// Whether all requests have ended that go by rings before those in force.
    pub(crate) fn has_followed(&self) -> bool {
        let changing = self.changing.lock();
        changing.as_ref().is_none_or(Change::have_ended_claims) && self.workers.are_left()
    }

    /// Has nobody asked as long as this router does not know whom the others ask.
    pub(crate) fn cut_off(&self, is_cut_off: bool) {
        let changing = self.changing.lock();
        if self.is_cut_off.swap(is_cut_off, Relaxed) == is_cut_off {
            return;
        }
        warn!(is_cut_off, "coordinator");
        let definition = &self.shared.config.load_full().definition;
        match self.check(definition, &self.shared.ejected.load_full(), changing.as_ref()) {
            Ok(config) => drop(self.adopt(&Arc::new(config), SwitchMode::Barrier)),
            Err(error) => drop(self.failed(error)),
        }
    }

    /// Copies what moves in the pool in `epoch` to its new owners, for all routers; waits for it.
    pub(crate) fn copy(&self, pool: &str, epoch: u64) {
        let began = clock::now();
        let is_it = |change: &Change| {
            let change = change.pools.get(pool);
            change.is_some_and(|change| change.ring.epoch == epoch)
        };
        let (copying, servers) = match self.changing.lock().as_ref().filter(|change| is_it(change)) {
            None => return,
            Some(change) => {
                self.start_copying(change, |name| name == pool);
                let change = &change.pools[pool];
                (Arc::clone(&change.copying), change.ring.new.clone())
            }
        };
        while !copying.is_over() && self.changing.lock().as_ref().is_some_and(is_it) {
            let view = self
                .shared
                .cluster
                .as_ref()
                .map(|cluster| Arc::clone(&cluster.view.lock()));
            for (name, want) in view.iter().flat_map(|view| &view.wants) {
                if name != pool || want.record.servers != servers {
                    copying.await_end();
                }
                if name == pool && want.record.cold {
                    copying.stop();
                }
            }
            if began.elapsed() >= self.shared.settings.warm_for {
                copying.stop();
            }
            std::thread::park_timeout(LOOK);
        }
    }
}

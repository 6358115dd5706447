//! A change of servers that is under way: what was before it, what it waits for; and how all threads go by its next phase.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::transition::{self, Phase, ResizeRecord};
use coordination::link::Event;
use coordination::records::Want;
use servers::clock;
use tracing::info;

use super::copy_keys::{Copied, Copying};
use super::{ChangeError, ControlPlane, SwitchMode, copy_keys};
use crate::route::config::definition::Definition;
use crate::route::pool::checked::PoolView;
use crate::route::pool::transition::{Moving, MovingCounters, Transitions};
use crate::route::tree::Config;

/// A pool whose servers change.
pub(crate) struct PoolChange {
    /// How far it is.
    pub ring: ResizeRecord,
    pub moving: Arc<Moving>,
    /// Copies in the background.
    pub copying: Arc<Copying>,
    /// When the phase began.
    pub since: Instant,
}

impl PoolChange {
    /// Whether nobody holds a claim on a key any more that a plain `get` could stumble upon.
    fn has_ended_claims(&self) -> bool {
        self.ring.phase == Phase::Pull || self.copying.is_over() && self.moving.claims_are_over()
    }
}

/// The changes of servers that are under way. Those of a router alone begin and end together.
pub(crate) struct Change {
    /// The configuration before them.
    pub old: Arc<Config>,
    pub pools: BTreeMap<String, PoolChange>,
}

impl Change {
    /// The change from `old` to `new`; `None` if no pool can be changed without losing what its servers hold.
    pub(crate) fn between(
        old: &Arc<Config>,
        new: &Config,
        cause: &str,
        counters: &Arc<MovingCounters>,
    ) -> Option<Self> {
        let copying: Arc<Copying> = Arc::default();
        let pool = |(before, after): (&PoolView, &PoolView)| {
            let are_alone = old.is_alone(before) && new.is_alone(after);
            let moving = Moving::new(before, counters).filter(|_| are_alone)?;
            let ring = ResizeRecord::first(old.epoch, hash(before), servers(before), String::new());
            let change = PoolChange {
                ring: ring.fence(hash(after), servers(after), cause.to_owned()),
                moving,
                copying: Arc::clone(&copying),
                since: clock::now(),
            };
            Some((before.pool.name.clone(), change))
        };
        let pools: BTreeMap<_, _> = old.moves(new).into_iter().filter_map(pool).collect();
        let old = Arc::clone(old);
        (!pools.is_empty()).then_some(Self { old, pools })
    }

    /// The end of a change from `old` in the middle of which this router's predecessor may have been killed. Whatever it had
    /// claimed would be an empty value to a plain `get`.
    pub(crate) fn left_behind(old: Config, new: &Config, counters: &Arc<MovingCounters>) -> Option<Self> {
        let mut change = Self::between(&Arc::new(old), new, "start", counters)?;
        for pool in change.pools.values_mut() {
            pool.ring = pool.ring.advanced().advanced();
            pool.moving.expect_claims();
        }
        Some(change)
    }

    /// That of the pool which is least far.
    pub(crate) fn phase(&self) -> Phase {
        let phases = self.pools.values().map(|pool| pool.ring.phase);
        phases.min().unwrap_or(Phase::Steady)
    }

    /// What the routes of its pools have to know.
    pub(crate) fn transitions(&self) -> Transitions {
        let pools = self
            .pools
            .iter()
            .filter(|(_, pool)| pool.ring.phase != Phase::Steady);
        pools
            .map(|(name, pool)| (name.clone(), (pool.ring.phase, Arc::clone(&pool.moving))))
            .collect()
    }

    pub(super) fn have_ended_claims(&self) -> bool {
        self.pools.values().all(PoolChange::has_ended_claims)
    }

    /// The same change, with all its pools as far as `ring`.
    pub(super) fn at(&self, ring: &ResizeRecord) -> Self {
        let pool = |(name, pool): (&String, &PoolChange)| {
            let next = PoolChange {
                ring: ResizeRecord {
                    epoch: ring.epoch,
                    phase: ring.phase,
                    given_up: ring.given_up,
                    cold: ring.cold,
                    ..pool.ring.clone()
                },
                moving: Arc::clone(&pool.moving),
                copying: Arc::clone(&pool.copying),
                since: clock::now(),
            };
            (name.clone(), next)
        };
        Self {
            old: Arc::clone(&self.old),
            pools: self.pools.iter().map(pool).collect(),
        }
    }

    /// Whether whatever is worth a copy has one, or has had its time.
    pub(super) fn is_copied(&self) -> bool {
        self.pools.values().all(|pool| pool.copying.is_over())
    }

    /// The share of the items to be copied that was looked at.
    pub(crate) fn copied(&self) -> f64 {
        let shares = self.pools.values().map(|pool| pool.copying.done());
        shares.fold(1.0, f64::min)
    }

    /// Another change waits for this one.
    pub(super) fn await_end(&self) {
        self.pools.values().for_each(|pool| pool.copying.await_end());
    }

    /// What is not copied yet is not copied any more.
    pub(super) fn stop_copying(&self) {
        self.pools.values().for_each(|pool| pool.copying.stop());
    }

    /// How long the phase has lasted.
    pub(crate) fn lasted(&self) -> Duration {
        let lasted = self.pools.values().map(|pool| pool.since.elapsed());
        lasted.max().unwrap_or_default()
    }
}

impl ControlPlane {
    /// Has every worker go by `definition`, in the phases of `next`.
    pub(super) fn enter(
        &self,
        changing: &mut Option<Change>,
        next: Option<Change>,
        definition: &Definition,
        mode: SwitchMode,
    ) -> Result<(), ChangeError> {
        let config = self
            .check(definition, &self.shared.ejected.load_full(), next.as_ref())
            .map_err(|error| self.failed(error))?;
        self.adopt(&Arc::new(config), mode)?;
        let phase = next.as_ref().map_or(Phase::Steady, Change::phase);
        info!(phase = phase.name(), "change of servers");
        *self.shared.change.phase.lock() = phase;
        *changing = next;
        self.steady.notify_all();
        Ok(())
    }

    /// Whether servers are being changed, as far as that can be said without waiting.
    pub(crate) fn is_changing(&self) -> bool {
        self.changing
            .try_lock()
            .is_some_and(|changing| changing.is_some())
    }

    /// Copies what moves to its new owners, in the pools that are `meant`.
    pub(super) fn start_copying(&self, change: &Change, meant: impl Fn(&str) -> bool) {
        let config = self.shared.config.load_full();
        let pools = config.pools.iter().filter(|view| meant(&view.pool.name));
        let pools = pools.filter_map(|view| {
            let change = change.pools.get(&view.pool.name)?;
            let copied = Copied {
                moving: Arc::clone(&change.moving),
                after: Arc::clone(view.ring()?),
                targets: view.ring()?.servers_of(&view.pool.servers)?,
            };
            Some((copied, &change.copying))
        });
        let (pools, copying): (Vec<_>, Vec<_>) = pools.unzip();
        let Some(copying) = copying.first() else { return };
        let settings = &self.shared.settings;
        let (rate, tls) = (settings.warm_rate, &settings.tls);
        copy_keys::start(pools, rate, tls, &self.shared.invalidations, copying);
    }

    /// Gives up the changes of servers under way, or those that wait.
    pub(crate) fn abort(&self) -> Result<(), &'static str> {
        if !self.shared.delays().is_empty() {
            self.withdraw(None);
            return Ok(());
        }
        let mut changing = self.changing.lock();
        let Some(change) = changing.as_ref() else {
            return Err("no change of servers is in progress");
        };
        let pools = change.pools.iter();
        let back: BTreeMap<_, _> = pools
            .filter_map(|(name, pool)| Some((name.clone(), pool.ring.taken_back()?)))
            .collect();
        if back.is_empty() {
            return Err(
                "the change is almost complete and cannot be cancelled: send a new server list instead",
            );
        }
        let Some(cluster) = &self.shared.cluster else {
            change.stop_copying();
            self.take_back(&mut changing);
            return Ok(());
        };
        for name in back.into_keys() {
            let want = Want {
                back: true,
                ..Want::nothing_but(change.pools[&name].ring.old.clone(), "POST /change/abort")
            };
            cluster.tell(Event::Wants(name, want));
        }
        Ok(())
    }

    /// The change of servers under way, told by `tell`; nothing while servers are cleaned before it, or a phase begins.
    pub(crate) fn change<T>(&self, tell: impl FnOnce(&Change) -> T) -> Option<T> {
        self.changing.try_lock()?.as_ref().map(tell)
    }
}

/// A fingerprint of how the keys are placed on whichever servers.
pub(super) fn hash(view: &PoolView) -> String {
    let topology = view.topology.as_ref().map(|topology| topology.hash.to_string());
    topology.unwrap_or_default()
}

pub(super) fn servers(view: &PoolView) -> Vec<transition::Server> {
    let weights = view.topology.iter().flat_map(|topology| &topology.servers);
    let servers = view.pool.servers.iter().zip(weights);
    servers
        .map(|(server, placed)| transition::Server {
            name: server.name.clone(),
            address: server.address.to_string(),
            weight: placed.weight,
        })
        .collect()
}

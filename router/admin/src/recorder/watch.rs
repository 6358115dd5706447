//! Takes a snapshot of the router in each round, and reports the events since the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use admin_api::member::Stage;
use parking_lot::Mutex;
use placement::transition::Phase;
use serde_json::Value;
use tokio::time::timeout;

use crate::misses::events::{Event, ServerSnapshot, Snapshot, between, is_down};
use control::shared::Shared;
use proxy::route::tree::Config;

/// How long a poll waits for the progress of the configuration in use, which follows it by a moment.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(200);

/// The pools with a change of servers, and whether it copies their items.
type Warm = BTreeMap<String, bool>;

pub(super) struct Watcher {
    snapshot: Option<Snapshot>,
    /// The changes since the last poll. A short one begins and ends between two polls.
    warm: Arc<Mutex<Warm>>,
    /// Whether this is a member that had no cluster at its start.
    is_newcomer: bool,
}

impl Watcher {
    pub(super) fn start(shared: &Shared) -> Self {
        let warm = Arc::<Mutex<Warm>>::default();
        let mut progress = shared.change.progress.subscribe();
        let seen = Arc::clone(&warm);
        tokio::spawn(async move {
            while progress.changed().await.is_ok() {
                let pools = &progress.borrow().pools;
                seen.lock()
                    .extend(pools.iter().map(|(pool, record)| (pool.clone(), !record.cold)));
            }
        });
        let stage = shared
            .proxy
            .settings
            .member
            .as_ref()
            .map(|own| own.borrow().member.stage);
        Self {
            snapshot: None,
            warm,
            is_newcomer: stage == Some(Stage::Waiting),
        }
    }

    /// The configuration in use, the events since the last poll, and the changes of servers among them. The events
    /// are `None` if there is no earlier state to compare with. The `silent` servers are down, whatever the workers know.
    pub(super) async fn poll(
        &mut self,
        shared: &Shared,
        silent: &BTreeSet<String>,
    ) -> (Arc<Config>, Option<Vec<Event>>, Warm) {
        // A router that has never served has only the servers of its own configuration. It is no event that it gets
        // those of its cluster, and neither is the resize with which a cluster is founded.
        let is_founding = self.is_newcomer && shared.change.progress.borrow().phase != Phase::Steady;
        let has_served = self.snapshot.is_some() || shared.proxy.gate.is_ready() && !is_founding;
        let config = shared.proxy.config.load_full();
        let mut progress = shared.change.progress.subscribe();
        if self
            .snapshot
            .as_ref()
            .is_some_and(|before| before.epoch != config.epoch)
        {
            let follows = progress.wait_for(|progress| progress.epoch >= config.epoch);
            let _is_late = timeout(PROGRESS_TIMEOUT, follows).await.is_err();
        }
        let new = snapshot(shared, &config, silent, self.snapshot.as_ref());
        let events = self.snapshot.as_ref().map(|old| between(old, &new));
        self.snapshot = has_served.then_some(new);
        // A change that began during the wait belongs to the next poll.
        let mut warm = match shared.proxy.config.load().epoch == config.epoch {
            true => std::mem::take(&mut *self.warm.lock()),
            false => self.warm.lock().clone(),
        };
        warm.extend(
            progress
                .borrow()
                .pools
                .iter()
                .map(|(pool, record)| (pool.clone(), !record.cold)),
        );
        // Members resize warm unless an operator says otherwise. A new or paused one can miss a whole resize.
        if shared.proxy.settings.member.is_some() {
            for view in &config.pools {
                warm.entry(view.pool.name.clone()).or_insert(true);
            }
        }
        (config, events, warm)
    }
}

/// Hashes the configuration without its pools' server lists, which can change independently.
fn fingerprint(source: &Value) -> u64 {
    let mut source = source.clone();
    if let Some(pools) = source.get_mut("pools").and_then(Value::as_object_mut) {
        for pool in pools.values_mut().filter_map(Value::as_object_mut) {
            pool.remove("servers");
        }
    }
    let mut hasher = ahash::RandomState::with_seeds(1, 2, 3, 4).build_hasher();
    hasher.write(source.to_string().as_bytes());
    hasher.finish()
}

/// Addresses of servers by pool and name.
fn addresses(config: &Config) -> BTreeMap<String, BTreeMap<String, String>> {
    let pools = config.pools.iter().map(|view| {
        let servers = view.pool.servers.iter();
        let servers = servers.map(|server| (server.name.clone(), server.address.to_string()));
        (view.pool.name.clone(), servers.collect())
    });
    pools.collect()
}

/// The servers that their pools' rings lack, as pool and name.
fn ejected(config: &Config) -> BTreeSet<(String, String)> {
    let ejecting = config.pools.iter().filter(|view| view.pool.eject.is_some());
    let ejected = ejecting
        .filter_map(|view| Some((view, view.ring()?)))
        .flat_map(|(view, ring)| {
            let servers = view.pool.servers.iter();
            let out = servers.filter(|server| ring.addresses().all(|address| *address != server.address));
            out.map(|server| (view.pool.name.clone(), server.name.clone()))
        });
    ejected.collect()
}

fn snapshot(
    shared: &Shared,
    config: &Config,
    silent: &BTreeSet<String>,
    before: Option<&Snapshot>,
) -> Snapshot {
    // Hash the configuration only when its version changes, because that is too costly to do every second for a large
    // one.
    let (pools, ejected, fingerprint) = match before.filter(|before| before.epoch == config.epoch) {
        Some(before) => (
            Arc::clone(&before.pools),
            Arc::clone(&before.ejected),
            before.config,
        ),
        None => (
            Arc::new(addresses(config)),
            Arc::new(ejected(config)),
            fingerprint(&config.definition.to_json()),
        ),
    };
    let drained = shared.proxy.drained.lock().clone();
    let server = |name: &String| {
        let was_down = before.is_some_and(|before| before.servers.get(name).is_some_and(|old| old.is_down));
        // An operator drains a server in order to stop it, so that is no new outage.
        let is_silent = silent.contains(name) && (was_down || !drained.contains(name));
        let counted = shared.proxy.registry.connections_to(name);
        let server = ServerSnapshot {
            is_down: is_silent
                || is_down(shared.proxy.registry.state(name))
                || shared.proxy.registry.still_down.lock().contains_key(name),
            failures: counted.iter().map(|counted| counted.counters.tkos.get()).sum(),
            // The announcement comes before the failures, so it is read after them.
            stop_announced: shared.proxy.registry.stops.lock().get(name).copied(),
        };
        (name.clone(), server)
    };
    let coordinator = shared.role.as_ref().and_then(|role| role.coordinator());
    let coordinator = coordinator.map(|coordinator| match coordinator.name.rsplit_once(':') {
        Some((machine, _port)) if shared.proxy.settings.member.is_some() => machine.to_owned(),
        _ => coordinator.name,
    });
    Snapshot {
        coordinator,
        epoch: config.epoch,
        servers: pools.values().flat_map(BTreeMap::keys).map(server).collect(),
        pools,
        ejected,
        config: fingerprint,
        refused_configs: shared.proxy.status.lock().failures,
        drained,
        is_changing: shared.change.progress.borrow().phase != Phase::Steady,
        delays: shared.delays().into_iter().map(|delay| delay.why).collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::fingerprint;

    #[test]
    fn other_servers_are_no_new_configuration() {
        let config = |server: &str, route: &str| json!({"pools": {"a": {"servers": [server], "hash": "x"}}, "route": route});
        let first = fingerprint(&config("1", "PoolRoute|a"));
        assert_eq!(first, fingerprint(&config("2", "PoolRoute|a")));
        assert_ne!(first, fingerprint(&config("1", "NullRoute")));
    }
}

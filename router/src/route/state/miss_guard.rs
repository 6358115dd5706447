//! Limits the misses that all threads of a router give out: [`Gate`] behind a lock. It is only locked for misses, for
//! stores, and for deletes while misses are being filled.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ahash::RandomState;
use parking_lot::{Mutex, MutexGuard};
use refill::{Decision, Figures, Gate, Micros, Missed, Outcome, Settings};
use servers::server::FailureReply;

use super::last_values::LastValues;
use super::lease_settings::MissLimit;
use crate::args::ProtectDatabase;
use crate::route::engine::task::RemoteWaker;
use crate::wire::ids::ClientId;

/// The limits of this process, by the places of their routes in the configuration. What they have learned outlives a change of the
/// configuration.
#[derive(Debug, Default)]
pub(crate) struct Guards {
    known: Mutex<BTreeMap<String, Weak<Guard>>>,
    /// The limit for all routes together, if there is one.
    of_all_routes: Option<MissLimit>,
}

impl Guards {
    /// Those of a router that was started so.
    pub(crate) fn new(protects: ProtectDatabase, serve_stale: Option<Duration>) -> Arc<Self> {
        let overload = match protects {
            ProtectDatabase::Off if serve_stale.is_none() => None,
            ProtectDatabase::Off | ProtectDatabase::Miss => Some(FailureReply::Miss),
            ProtectDatabase::Error => Some(FailureReply::Error),
        };
        Arc::new(Self {
            of_all_routes: overload.map(|overload| MissLimit::with(overload, serve_stale)),
            ..Self::default()
        })
    }

    /// The limit for all routes together, if there is one.
    pub(crate) fn of_all_routes(&self) -> Option<MissLimit> {
        self.of_all_routes.clone()
    }

    pub(crate) fn at(&self, place: &str, settings: Settings) -> Arc<Guard> {
        let mut guards = self.known.lock();
        if let Some(guard) = guards.get(place).and_then(Weak::upgrade) {
            guard.gate.lock().set(settings);
            return guard;
        }
        let guard = Arc::new(Guard::new(settings));
        guards.retain(|_, guard| guard.strong_count() > 0);
        guards.insert(place.to_owned(), Arc::downgrade(&guard));
        guard
    }

    fn all(&self) -> Vec<Arc<Guard>> {
        self.known.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Servers will flush their items by `time`: none of those that they return until then may outlive that.
    pub(crate) fn expect_flush(&self, time: Micros) {
        for guard in self.all() {
            guard
                .last_values
                .get()
                .inspect(|values| values.distrust_until(time));
        }
    }

    /// The figures of all routes together: sums, and the longest response time.
    pub(crate) fn figures(&self) -> Figures {
        let guards = self.all();
        let figures = guards.iter().map(|guard| guard.gate.lock().figures());
        figures.fold(Figures::default(), Figures::and)
    }
}

/// The misses of one route, in all threads.
#[derive(Debug)]
pub(crate) struct Guard {
    gate: Mutex<Gate<Arc<Wait>>>,
    /// Whether the next miss may have to wait for its turn.
    is_full: AtomicBool,
    /// Whether a store may be the answer to a miss.
    has_fills: AtomicBool,
    hasher: RandomState,
    /// From the first configuration on that has `serve_stale`.
    last_values: OnceLock<Arc<LastValues>>,
}

/// Why a client is about to read the database, with the hashes of its keys.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lacking<'a> {
    Missing(&'a [u64]),
    /// The key's server does not answer.
    Unanswered(u64),
}

/// A request that waits.
#[derive(Debug, Default)]
pub(crate) struct Wait(Mutex<WaitState>);

#[derive(Debug, Default)]
struct WaitState {
    outcome: Option<Outcome>,
    waker: Option<RemoteWaker>,
}

impl Wait {
    /// What has been decided. If nothing has, `waker` is called as soon as that changes.
    pub(crate) fn outcome(&self, waker: impl FnOnce() -> RemoteWaker) -> Option<Outcome> {
        let mut state = self.0.lock();
        if state.outcome.is_none() && state.waker.is_none() {
            state.waker = Some(waker());
        }
        state.outcome
    }

    fn decide(&self, outcome: Outcome) {
        let mut state = self.0.lock();
        state.outcome = Some(outcome);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Guard {
    fn new(settings: Settings) -> Self {
        Self {
            gate: Mutex::new(Gate::new(settings)),
            is_full: AtomicBool::new(false),
            has_fills: AtomicBool::new(false),
            hasher: RandomState::new(),
            last_values: OnceLock::new(),
        }
    }

    pub(crate) fn last_values(&self) -> Arc<LastValues> {
        Arc::clone(self.last_values.get_or_init(|| Arc::new(LastValues::new())))
    }

    /// Whether another client reads a key from the database, or waits for its turn to.
    pub(crate) fn is_taken(&self, now: Micros, key: &[u8], client: Option<u64>) -> bool {
        let mut gate = self.gate.lock();
        let is_taken = gate.is_taken(now, self.hash(key), client);
        tell(gate);
        is_taken
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// What the limit knows a key by.
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    /// The same for a client of a thread.
    pub(crate) fn client(&self, thread: usize, client: ClientId) -> u64 {
        self.hasher.hash_one((thread, client))
    }

    /// A client asked for keys that are not there. Nothing if it gets its misses now.
    pub(crate) fn missed(
        &self,
        now: Micros,
        keys: Lacking<'_>,
        client: Option<u64>,
        level: impl FnOnce() -> usize,
    ) -> Option<Arc<Wait>> {
        let mut wait = None;
        let mut gate = self.gate.lock();
        let ticket = || (Arc::clone(wait.insert(Arc::new(Wait::default()))), level());
        let decision = match keys {
            Lacking::Missing(keys) => gate.missed(now, Missed { keys, client }, ticket),
            Lacking::Unanswered(key) => gate.unanswered(now, key, client, ticket),
        };
        self.is_full.store(gate.is_full(), Ordering::Relaxed);
        tell(gate);
        if decision == Decision::Miss && !self.has_fills.load(Ordering::Relaxed) {
            self.has_fills.store(true, Ordering::Relaxed);
        }
        wait
    }

    /// A store of a key begins. Whether somebody waits for its end, which has to be told then by [`Guard::stored`].
    pub(crate) fn stores(&self, now: Micros, key: &[u8]) -> bool {
        if !self.has_fills.load(Ordering::Relaxed) {
            return false;
        }
        let hash = self.hash(key);
        let mut gate = self.gate.lock();
        let is_awaited = gate.is_awaited(hash);
        if !is_awaited {
            gate.stored(now, hash);
            tell(gate);
        }
        is_awaited
    }

    pub(crate) fn stored(&self, now: Micros, key: &[u8]) {
        let mut gate = self.gate.lock();
        gate.stored(now, self.hash(key));
        tell(gate);
    }

    pub(crate) fn deleted(&self, key: &[u8]) {
        if self.has_fills.load(Ordering::Relaxed) {
            self.gate.lock().deleted(self.hash(key));
        }
    }

    /// Takes the decisions that are due. When the next are, in microseconds from now.
    pub(crate) fn on_time(&self, now: Micros) -> Option<Micros> {
        let mut gate = self.gate.lock();
        gate.on_time(now);
        let next = gate.next_wakeup();
        tell(gate);
        next.map(|next| next.saturating_sub(now))
    }
}

/// Wakes those whose wait has ended, without the lock.
fn tell(mut gate: MutexGuard<'_, Gate<Arc<Wait>>>) {
    if gate.has_decided() {
        let decided: Vec<_> = gate.decided().collect();
        drop(gate);
        for (wait, outcome) in decided {
            wait.decide(outcome);
        }
    }
}

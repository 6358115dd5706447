//! Limits the misses that a router returns across all threads, using a [`Gate`] behind a lock. The lock is
//! taken only for misses, for stores, and for deletes during fills.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ahash::RandomState;
use parking_lot::{Mutex, MutexGuard};
use refill::{Decision, Figures, Gate, Micros, Outcome, Request, Settings};
use servers::server::FailureReply;

use super::last_values::LastValues;
use super::lease_settings::MissLimit;
use crate::route::engine::task::RemoteWaker;

/// The number of requests that [`Waited`] remembers.
const WAITED_PLACES: usize = 16_384;

/// The limiters of concurrent misses in this process, keyed by their route's path in the configuration. What
/// they have learned survives a configuration change.
#[derive(Debug, Default)]
pub struct Guards {
    known: Mutex<BTreeMap<String, Weak<Guard>>>,
    /// The limit on concurrent misses that applies to all routes together, if there is one.
    of_all_routes: Option<MissLimit>,
}

impl Guards {
    /// With `overload`, one limit applies to all routes together, and a miss beyond it gets that reply.
    pub fn new(overload: Option<FailureReply>, serve_stale: Option<Duration>) -> Arc<Self> {
        Arc::new(Self {
            of_all_routes: overload.map(|overload| MissLimit::with(overload, serve_stale)),
            ..Self::default()
        })
    }

    /// Returns the limit on concurrent misses that applies to all routes together, if there is one.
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

    /// Whether no route limits misses.
    pub(crate) fn is_empty(&self) -> bool {
        self.all().is_empty()
    }

    fn all(&self) -> Vec<Arc<Guard>> {
        self.known.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Announces that servers will flush by `time`. Values that they return before then are never served as
    /// stale values.
    pub(crate) fn expect_flush(&self, time: Micros) {
        for guard in self.all() {
            guard
                .last_values
                .get()
                .inspect(|values| values.distrust_until(time));
        }
    }

    /// Returns the statistics of all routes' miss limiters: summed counts and the longest database response
    /// time.
    pub fn figures(&self) -> Figures {
        let guards = self.all();
        let figures = guards.iter().map(|guard| guard.gate.lock().figures());
        figures.fold(Figures::default(), Figures::and)
    }
}

/// The miss limiter of one route, shared by all threads.
#[derive(Debug)]
pub(crate) struct Guard {
    gate: Mutex<Gate<Arc<Wait>>>,
    /// Whether a client has been given a miss yet. Until then, no store can be the refill of a missed key.
    has_fills: AtomicBool,
    hasher: RandomState,
    /// The last known value of each key. It exists once a configuration has set `serve_stale`.
    last_values: OnceLock<Arc<LastValues>>,
}

/// The requests of one worker that have recently waited for a limiter. They do not wait again, neither in a
/// later portion nor in another handle. An entry is needed only briefly, so later ones overwrite it.
#[derive(Debug)]
pub(crate) struct Waited(Box<[Cell<u64>]>);

impl Default for Waited {
    fn default() -> Self {
        Self(vec![Cell::new(0); WAITED_PLACES].into())
    }
}

impl Waited {
    fn place(&self, request: u64) -> &Cell<u64> {
        &self.0[usize::try_from(request % WAITED_PLACES as u64).unwrap_or(0)]
    }

    pub(crate) fn add(&self, request: u64) {
        self.place(request).set(request);
    }

    pub(crate) fn contains(&self, request: u64) -> bool {
        self.place(request).get() == request
    }
}

/// A request that waits for the miss limiter's decision.
#[derive(Debug, Default)]
pub(crate) struct Wait(Mutex<WaitState>);

#[derive(Debug, Default)]
struct WaitState {
    outcome: Option<Outcome>,
    waker: Option<RemoteWaker>,
}

impl Wait {
    /// Returns the miss limiter's decision for this waiting request. If there is none yet, registers `waker`
    /// to be woken when there is.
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
            has_fills: AtomicBool::new(false),
            hasher: RandomState::new(),
            last_values: OnceLock::new(),
        }
    }

    pub(crate) fn last_values(&self) -> Arc<LastValues> {
        Arc::clone(self.last_values.get_or_init(|| Arc::new(LastValues::new())))
    }

    /// Whether another client is reading this key from the database or waiting to do so.
    pub(crate) fn is_taken(&self, now: Micros, key: &[u8], client: Option<u64>) -> bool {
        let mut gate = self.gate.lock();
        let is_taken = gate.is_taken(now, self.hash(key), client);
        wake_decided(gate);
        is_taken
    }

    /// The hash by which the miss limiter identifies a key.
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Reports a client's misses to the miss limiter. Returns a handle to wait on, or `None` if the client gets
    /// its misses now.
    pub(crate) fn missed(
        &self,
        now: Micros,
        request: Request<'_>,
        level: impl FnOnce() -> usize,
    ) -> Option<Arc<Wait>> {
        let mut wait = None;
        let mut gate = self.gate.lock();
        let ticket = || (Arc::clone(wait.insert(Arc::new(Wait::default()))), level());
        let decision = gate.ask(now, request, ticket);
        wake_decided(gate);
        if decision == Decision::Miss && !self.has_fills.load(Ordering::Relaxed) {
            self.has_fills.store(true, Ordering::Relaxed);
        }
        wait
    }

    /// Reports to the miss limiter that a client starts to store a key. Returns true if other clients wait
    /// for that value. The caller must then call [`Guard::stored`] when the store completes.
    pub(crate) fn stores(&self, now: Micros, key: &[u8]) -> bool {
        if !self.has_fills.load(Ordering::Relaxed) {
            return false;
        }
        let hash = self.hash(key);
        let mut gate = self.gate.lock();
        let is_awaited = gate.is_awaited(hash);
        if !is_awaited {
            gate.stored(now, hash);
            wake_decided(gate);
        }
        is_awaited
    }

    pub(crate) fn stored(&self, now: Micros, key: &[u8]) {
        let mut gate = self.gate.lock();
        gate.stored(now, self.hash(key));
        wake_decided(gate);
    }

    pub(crate) fn deleted(&self, key: &[u8]) {
        if self.has_fills.load(Ordering::Relaxed) {
            self.gate.lock().deleted(self.hash(key));
        }
    }

    /// Lets the miss limiter decide about the waiting clients whose time has come. Returns the microseconds
    /// until its next decision.
    pub(crate) fn on_time(&self, now: Micros) -> Option<Micros> {
        let mut gate = self.gate.lock();
        gate.on_time(now);
        let next = gate.next_wakeup();
        wake_decided(gate);
        next.map(|next| next.saturating_sub(now))
    }
}

/// Returns the ID under which all limiters know a connection or a request.
pub(crate) fn id(of: impl Hash) -> u64 {
    RandomState::with_seeds(1, 2, 3, 4).hash_one(of)
}

/// Releases the lock, then wakes the requests whose wait has been decided.
fn wake_decided(mut gate: MutexGuard<'_, Gate<Arc<Wait>>>) {
    if gate.has_decided() {
        let decided: Vec<_> = gate.decided().collect();
        drop(gate);
        for (wait, outcome) in decided {
            wait.decide(outcome);
        }
    }
}

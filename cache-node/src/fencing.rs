//! Tracks router connections by name and epoch, and fences outdated ones. A fenced connection executes no
//! more requests, so a delayed write cannot take effect late.
//!
//! A connection holds the lock of its [`Gate`] while it executes a batch. A fence holds the lock of the
//! [`Registry`] while it waits for that gate, so a second fence cannot answer before the first. A connection
//! therefore never uses the registry while it holds its gate.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use protocol::UnixSeconds;

/// How long the node remembers the highest epoch number of a scope after a router last sent it with `hearth
/// epoch`.
const EPOCH_SECONDS: u64 = 600;
/// Maximum number of scopes (the first argument of `hearth epoch`) for which the node remembers an epoch
/// number.
pub(crate) const SCOPES_MAX: usize = 1024;
/// Maximum number of different scopes for which one connection may send `hearth epoch`.
pub(crate) const CONNECTION_SCOPES_MAX: usize = 16;
/// How many router processes, and how many names of fenced connections, the node remembers. The oldest entry is
/// dropped first.
const REMEMBERED_MAX: usize = 1024;

/// Identifies one router process: the router's name, and an id that changes when the router restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) router: Box<[u8]>,
    pub(crate) id: Box<[u8]>,
}

/// The name that a router gives to one of its connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) number: u64,
    pub(crate) run: Run,
}

/// Identifies a client connection by its worker thread and file descriptor, so that another thread can close
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) worker: usize,
    pub(crate) client: i32,
}

/// Whether a connection may still execute requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gate {
    Open,
    Fenced,
}

/// Why the node refuses a router's `hearth` command and executes no more requests from that connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// This connection, or the name that it sent, was fenced: a router has ordered the node to execute no more
    /// of its requests.
    Fenced,
    /// The epoch number in `hearth epoch` is outdated: the node has already seen a higher one for the same
    /// scope.
    OldEpoch,
    /// `hearth epoch` named a new scope, but the node or the connection already tracks the maximum number of
    /// scopes.
    TooManyScopes,
}

/// The registry of router connections that have sent a `hearth` command. The node uses it to find the
/// connections to fence.
#[derive(Debug, Default)]
pub(crate) struct Registry(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// A random id of this node process, chosen at the first `hearth hello`. It changes when the node restarts.
    own_run: Option<u64>,
    next_serial: u64,
    connections: BTreeMap<u64, Entry>,
    runs: VecDeque<Run>,
    /// Names of recently fenced connections. They are kept because a connection's `hearth hello` can arrive
    /// after the `hearth fence` for it.
    fenced_names: VecDeque<Name>,
    epochs: BTreeMap<Box<[u8]>, Epoch>,
}

#[derive(Debug)]
struct Entry {
    place: Place,
    gate: Arc<Mutex<Gate>>,
    name: Option<Name>,
    epochs: BTreeMap<Box<[u8]>, u64>,
}

#[derive(Debug)]
struct Epoch {
    number: u64,
    forget_at: UnixSeconds,
}

/// A connection's entry in the [`Registry`]. Dropping it removes the entry.
#[derive(Debug)]
pub(crate) struct Registration {
    state: Arc<Mutex<State>>,
    serial: u64,
    gate: Arc<Mutex<Gate>>,
}

impl Registry {
    pub(crate) fn register(&self, place: Place) -> Registration {
        let gate = Arc::new(Mutex::new(Gate::Open));
        let entry = Entry {
            place,
            gate: Arc::clone(&gate),
            name: None,
            epochs: BTreeMap::new(),
        };
        let mut state = self.0.lock();
        let serial = state.next_serial;
        state.next_serial += 1;
        state.connections.insert(serial, entry);
        Registration {
            state: Arc::clone(&self.0),
            serial,
            gate,
        }
    }

    /// Returns the random id of this node process, by which routers detect a restart. `draw` generates it on
    /// first use.
    pub(crate) fn own_run(&self, draw: impl FnOnce() -> u64) -> u64 {
        // The id is saved with the items. Its highest bit tells it from the time that images without an id have there.
        *self.0.lock().own_run.get_or_insert_with(|| draw() | 1 << 63)
    }
}

/// The `hearth` commands of a router connection. Each calls `close` for every other connection that it fences
/// (stops from executing requests).
impl Registration {
    /// Locks the flag that says whether this connection may execute requests. Fencing the connection waits
    /// until the guard is dropped.
    pub(crate) fn gate(&self) -> MutexGuard<'_, Gate> {
        self.gate.lock()
    }

    /// Executes `hearth hello`, which names the connection. A new router process fences that router's other
    /// processes. A known one does not: it may be an old process that is still draining.
    pub(crate) fn hello(&self, name: Name, close: impl Fn(Place)) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.fenced_names.contains(&name) || !state.connections.contains_key(&self.serial) {
            return Err(Refusal::Fenced);
        }
        let run = name.run.clone();
        let is_known =
            state.runs.contains(&run) || (state.connections.values()).any(|entry| entry.run() == Some(&run));
        state.entry(self.serial)?.name = Some(name);
        if !is_known {
            let is_former = |other: &Run| other.router == run.router && other.id != run.id;
            state.fence(self.serial, |entry| entry.run().is_some_and(is_former), close);
            remember(&mut state.runs, run);
        }
        Ok(())
    }

    /// Executes `hearth fence`: connections with this name execute no more requests, including one that sends
    /// the name later.
    pub(crate) fn fence(&self, name: Name, close: impl Fn(Place)) {
        let mut state = self.state.lock();
        state.fence(self.serial, |entry| entry.name.as_ref() == Some(&name), close);
        if !state.fenced_names.contains(&name) {
            remember(&mut state.fenced_names, name);
        }
    }

    /// Executes `hearth epoch`: records the connection's epoch number for `scope`, and fences the connections
    /// that sent a lower number.
    pub(crate) fn epoch(
        &self,
        scope: &[u8],
        number: u64,
        now: UnixSeconds,
        close: impl Fn(Place),
    ) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        state.epochs.retain(|_scope, epoch| now < epoch.forget_at);
        match state.epochs.get(scope) {
            Some(known) if known.number > number => return Err(Refusal::OldEpoch),
            None if state.epochs.len() >= SCOPES_MAX => return Err(Refusal::TooManyScopes),
            _accepted => {}
        }
        let own = &mut state.entry(self.serial)?.epochs;
        if own.len() >= CONNECTION_SCOPES_MAX && !own.contains_key(scope) {
            return Err(Refusal::TooManyScopes);
        }
        own.insert(scope.into(), number);
        let forget_at = UnixSeconds(now.0 + EPOCH_SECONDS);
        state.epochs.insert(scope.into(), Epoch { number, forget_at });
        let is_lower = |entry: &Entry| entry.epochs.get(scope).is_some_and(|named| *named < number);
        state.fence(self.serial, is_lower, close);
        Ok(())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.state.lock().connections.remove(&self.serial);
    }
}

impl State {
    fn entry(&mut self, serial: u64) -> Result<&mut Entry, Refusal> {
        self.connections.get_mut(&serial).ok_or(Refusal::Fenced)
    }

    /// Fences and closes the chosen connections, once each has finished its current batch of requests. The
    /// requesting connection `asker` closes itself after its reply.
    fn fence(&mut self, asker: u64, is_chosen: impl Fn(&Entry) -> bool, close: impl Fn(Place)) {
        self.connections.retain(|serial, entry| {
            if !is_chosen(entry) {
                return true;
            }
            *entry.gate.lock() = Gate::Fenced;
            if *serial != asker {
                close(entry.place);
            }
            false
        });
    }
}

impl Entry {
    fn run(&self) -> Option<&Run> {
        self.name.as_ref().map(|name| &name.run)
    }
}

fn remember<T>(recent: &mut VecDeque<T>, new: T) {
    if recent.len() == REMEMBERED_MAX {
        recent.pop_front();
    }
    recent.push_back(new);
}

//! Requests that run as futures, because they use several servers at once or send requests of their own. The
//! worker polls them in its event loop.
//!
//! A task sends subrequests through its [`TaskContext`]. They start in the same loop iteration, and the task
//! is polled again when a reply arrives. There are no channels or runtime tasks: the worker and the task
//! share a list of replies.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BinaryHeap;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ahash::AHashMap;
use bytes::Bytes;
use invalidation::gutter_keys::GutterKeys;
use invalidation::{Ack, AckOutcome, ServerBacklog};
use parking_lot::Mutex;
use protocol::UnixSeconds;
use servers::clock::{self, Micros};
use servers::health::ServerState;
use servers::server::{FailureReply, Server};
use service::counter::Counter;

use super::reloads::Reloads;
use super::requester::{DROPPED, Requester};
use super::{Answer, Handle, Route};
use crate::counters::closed::ClosedConnections;
use crate::counters::hot_keys::HotKeys;
use crate::counters::keys::KeyCounters;
use crate::counters::{Registry, ServerCounters, WorkerCounters};
use crate::wire::ids::{Attempt, ClientId, PoolId, ReplyTo, TaskId, Watcher};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};

/// How long after a stall its traces can lie on the servers.
const STALL_LINGERS: Duration = Duration::from_secs(5);

/// The name of a pool, and its route if it still has one.
type NamedRoute = (String, Option<Weak<dyn Route>>);

/// A request that runs as a future.
pub(crate) struct Task {
    /// The task's future. It is taken out while it is polled.
    pub answer: Option<Answer>,
    pub subrequests: Subrequests,
    /// The recipient of the task's reply.
    pub to: ReplyTo,
    pub quiet: bool,
    pub request: Rc<OwnedRequest>,
    pub client: Option<ClientId>,
    pub began: Micros,
    /// False while it waits for its client's earlier gets.
    pub has_run: bool,
}

/// The replies to a task's subrequests, in request order. Each is removed when it is read.
pub(crate) type Subrequests = Rc<RefCell<Vec<Option<Reply>>>>;

/// A pending delete that must be recorded before a task continues.
#[derive(Debug)]
pub struct PendingWrite {
    pub task: TaskId,
    pub place: u32,
    pub replica: Arc<ServerBacklog>,
    pub key: Bytes,
}

/// A subrequest that the worker has yet to start for a task.
pub struct Begun {
    pub handle: Handle,
    pub request: Rc<OwnedRequest>,
    pub to: ReplyTo,
}

/// The worker state that handles and tasks can access, and the queues of work that they give the worker.
#[derive(Default)]
pub struct WorkerContext {
    pub pending_writes: RefCell<Vec<PendingWrite>>,
    pub begun: RefCell<Vec<Begun>>,
    /// Tasks that another task on this worker has woken.
    pub woken: RefCell<Vec<TaskId>>,
    timers: RefCell<BinaryHeap<Timer>>,
    /// The route for the current phase of each pool whose servers are changing.
    transitions: RefCell<AHashMap<usize, Weak<dyn Route>>>,
    /// The worker's clock at the start of the current event loop iteration.
    pub now: Cell<Micros>,
    /// The Unix time at which the worker's clock started, in microseconds.
    pub began_unix_us: Cell<u64>,
    /// Tasks that another thread has woken.
    pub mailbox: Arc<Mailbox>,
    /// Handles that are notified of misses: see [`Step::Watch`](super::Step::Watch).
    watchers: RefCell<Vec<(String, Weak<dyn Route>)>>,
    /// The route handle that must be notified if the request that is currently being sent misses.
    pub watcher: Cell<Watcher>,
    /// The name and the current route of each pool that stores keys on several servers, or once did, in order
    /// of `PoolId`.
    pools: RefCell<Vec<NamedRoute>>,
    /// How many routes to such pools this worker has built.
    pub routes_with_replicas: Cell<u64>,
    /// The time limit and the pool to fall back on for the get that is being sent, if another replica could
    /// answer it too.
    pub attempt: Cell<Attempt>,
    /// Differs from one multiget to the next, and is `None` unless the keys of one are being routed.
    pub multiget: Cell<Option<u64>>,
    /// How many keys that multiget has left.
    pub multiget_keys: Cell<usize>,
    /// Whether the request that is being routed is a `set` that leaves a pending delete, because it would take the place
    /// of a get.
    pub sheds_set: Cell<bool>,
    /// When the worker last went on after a pause of the router. Waits whose end would cost an item begin again then.
    pub resumed_at: Cell<Micros>,
    /// Whether the router is a member that does not serve in a minority.
    pub needs_half: bool,
    /// When a request last timed out, or found its server marked down.
    pub stall_seen_at: Cell<Option<Micros>>,
    /// When requests last waited for long at a server that answers.
    pub backlog_seen_at: Cell<Option<Micros>>,
    /// Whether the task that is being polled has joined the line of its key, where no later write can overtake it.
    pub has_joined_line: Cell<bool>,
    /// What the configuration adds to the deadline of each task.
    pub allowed_wait: Cell<Duration>,
    /// How many recache tokens (meta flag `W`) came in replies that were too late, and no client has got yet.
    pub lost_tokens: Cell<u32>,
    /// The highest floor that a server has named. The tokens of writes stay above it, even if this machine's clock is behind.
    pub token_floor: Cell<u64>,
    /// This worker's most requested keys.
    pub hot_keys: HotKeys,
    /// Number of flushes of all servers that went through this process.
    pub flushes: Arc<AtomicU64>,
    pub reloads: Arc<Reloads>,
    /// State that a route handle passes on to the handle of the same name in the next configuration.
    inherited: RefCell<AHashMap<String, Weak<dyn Any>>>,
    /// The keys that were written to failover servers.
    pub gutter_keys: Arc<GutterKeys>,
    pub connections_ended: Rc<ClosedConnections>,
    /// Maximum number of in-flight requests to each shadow route, which receives copies of the traffic.
    pub shadow_requests_max: usize,
    pub counters: Arc<WorkerCounters>,
    /// The counters of one of this worker's connections to each server of the configuration.
    pub server_counters: RefCell<AHashMap<Arc<Server>, Arc<ServerCounters>>>,
    /// How many requests have gone on to a later child of a failover route.
    pub gutter_requests: Cell<u64>,
}

/// A worker's queue of tasks that other threads have woken.
#[derive(Debug)]
pub struct Mailbox {
    has_mail: AtomicBool,
    tasks: Mutex<Vec<TaskId>>,
    /// Wakes the worker's event loop.
    waker: Waker,
}

impl Default for Mailbox {
    fn default() -> Self {
        Self::new(Waker::noop().clone())
    }
}

impl Mailbox {
    pub(crate) fn new(waker: Waker) -> Self {
        Self {
            has_mail: AtomicBool::new(false),
            tasks: Mutex::default(),
            waker,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_mail.load(Ordering::Acquire)
    }

    /// Moves the tasks that other threads have woken into `woken`.
    pub(crate) fn take(&self, woken: &mut Vec<TaskId>) {
        if self.has_mail.swap(false, Ordering::AcqRel) {
            woken.append(&mut self.tasks.lock());
        }
    }
}

/// Wakes a task from any thread.
#[derive(Debug, Clone)]
pub(crate) struct RemoteWaker {
    task: TaskId,
    mailbox: Arc<Mailbox>,
}

impl RemoteWaker {
    pub(crate) fn wake(self) {
        self.mailbox.tasks.lock().push(self.task);
        self.mailbox.has_mail.store(true, Ordering::Release);
        self.mailbox.waker.wake_by_ref();
    }
}

/// The time at which a sleeping task must be polled again.
#[derive(Debug, PartialEq, Eq)]
struct Timer {
    at: Micros,
    task: TaskId,
}

/// The order is reversed, so that the earliest timer is at the top of the max-heap.
impl Ord for Timer {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        other.at.cmp(&self.at)
    }
}

impl PartialOrd for Timer {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl WorkerContext {
    /// Whether a server has had a backlog within the last `span`.
    pub(crate) fn has_seen_backlog(&self, span: Duration) -> bool {
        (self.backlog_seen_at.get()).is_some_and(|at| self.now.get() < at.after(span))
    }

    /// Whether a write that misses this replica holds its key there before it deletes it. A client that gets "not found" in
    /// place of an error relies on the delete.
    pub(crate) fn holds_first(&self, replica: &Server) -> bool {
        self.needs_half && replica.set_failure() == FailureReply::Error
    }

    /// Whether some server has lately been silent. One that is only overloaded goes on answering.
    pub(crate) fn has_seen_stall(&self) -> bool {
        (self.stall_seen_at.get()).is_some_and(|at| self.now.get() < at.after(STALL_LINGERS))
    }

    /// Counts a result of a client's get that only the route of its pool knows.
    #[cold]
    pub(crate) fn count_get(
        &self,
        request: &RequestRef<'_>,
        server: &Server,
        result: fn(&KeyCounters) -> &Counter,
    ) {
        if request.counts_as_get()
            && let Some(counters) = self.server_counters.borrow().get(server)
        {
            result(&counters.keys).add(1);
        }
    }

    /// Whether this worker has marked the server as down because connections fail, and not because of timeouts.
    pub(crate) fn cannot_connect(&self, server: &Server) -> bool {
        let counters = self.server_counters.borrow();
        (counters.get(server)).is_some_and(|counters| counters.state.get() == ServerState::HardTko as u64)
    }

    /// When this worker has last marked the server as down.
    pub(crate) fn marked_down_at(&self, server: &Server) -> Option<Micros> {
        let at = self.server_counters.borrow().get(server)?.down_at.get();
        (at > 0).then_some(Micros(at))
    }

    /// Creates a worker's context and registers its counters in `registry`. `flushes` is the process-wide
    /// flush count.
    pub(crate) fn new(
        registry: &Registry,
        flushes: Arc<AtomicU64>,
        gutter_keys: Arc<GutterKeys>,
        shadow_requests_max: usize,
    ) -> Self {
        let hot_keys = HotKeys::default();
        Self {
            counters: registry.worker(&hot_keys),
            hot_keys,
            flushes,
            gutter_keys,
            shadow_requests_max,
            ..Self::default()
        }
    }

    /// Unix time in microseconds. It is monotonic, even if the system clock is changed.
    pub(crate) fn unix_us(&self) -> u64 {
        self.began_unix_us.get() + self.now.get().0
    }

    /// Registers a handle to be notified of misses. `name` is the same in the next configuration. Returns
    /// `Watcher::NONE` if all watcher slots are in use.
    pub(crate) fn watch(&self, name: &str, handle: &Handle) -> Watcher {
        let mut watchers = self.watchers.borrow_mut();
        let is_full = watchers.len() >= usize::from(u8::MAX);
        // Gets that are on their way may still carry the number of a slot, so it keeps its name if it can.
        let free = watchers
            .iter()
            .position(|(known, watcher)| watcher.strong_count() == 0 && (known == name || is_full));
        let place = free.unwrap_or(watchers.len());
        let Ok(number) = u8::try_from(place + 1) else {
            return Watcher::NONE;
        };
        let entry = (name.to_owned(), Rc::downgrade(handle));
        match watchers.get_mut(place) {
            Some(watcher) => *watcher = entry,
            None => watchers.push(entry),
        }
        Watcher(number)
    }

    /// Returns the handle that watches a get, or its successor if the configuration has changed since.
    pub(crate) fn watching(&self, Watcher(number): Watcher) -> Option<Handle> {
        let place = usize::from(number).checked_sub(1)?;
        let watchers = self.watchers.borrow();
        let (name, watcher) = watchers.get(place)?;
        let mut successors = watchers.iter().filter(|(other, _)| other == name);
        watcher
            .upgrade()
            .or_else(|| successors.find_map(|(_, other)| other.upgrade()))
    }

    /// Returns this worker's id for the pool called `name`, which stores keys on several servers. Assigns a
    /// new id if needed, or returns `PoolId::NONE` if none is left.
    pub(crate) fn pool_id(&self, name: &str) -> PoolId {
        let mut pools = self.pools.borrow_mut();
        let place = pools
            .iter()
            .position(|(known, _)| known == name)
            .unwrap_or(pools.len());
        let id = PoolId(u8::try_from(place + 1).unwrap_or(0));
        if place == pools.len() && id != PoolId::NONE {
            pools.push((name.to_owned(), None));
        }
        id
    }

    pub(crate) fn set_pool(&self, PoolId(number): PoolId, route: &Handle) {
        self.routes_with_replicas.update(|count| count + 1);
        if let Some(place) = usize::from(number).checked_sub(1) {
            self.pools.borrow_mut()[place].1 = Some(Rc::downgrade(route));
        }
    }

    /// Returns the current route to the pool with this id, which stores each key on several servers.
    pub(crate) fn pool(&self, PoolId(number): PoolId) -> Option<Handle> {
        let place = usize::from(number).checked_sub(1)?;
        self.pools.borrow().get(place)?.1.as_ref()?.upgrade()
    }

    /// Sets `route` as the current route for the server list change identified by `change`.
    pub(crate) fn enter_phase(&self, change: usize, route: &Handle) {
        let mut transitions = self.transitions.borrow_mut();
        transitions.retain(|_, route| route.strong_count() > 0);
        transitions.insert(change, Rc::downgrade(route));
    }

    /// Returns the route that has replaced `route` in a later phase of a server list change, if any.
    pub(crate) fn in_next_phase(&self, change: usize, route: &dyn Route) -> Option<Handle> {
        let now = self.transitions.borrow().get(&change)?.upgrade()?;
        (!std::ptr::addr_eq(Rc::as_ptr(&now), route)).then_some(now)
    }

    /// Returns the state that the route handle `name` had in the previous configuration, or new state if there
    /// was no such handle.
    pub(crate) fn inherit<S: Any + Default>(&self, name: &str) -> Rc<S> {
        let mut inherited = self.inherited.borrow_mut();
        let former = inherited.get(name).and_then(Weak::upgrade);
        former.and_then(|state| state.downcast().ok()).unwrap_or_else(|| {
            let state = Rc::<S>::default();
            inherited.retain(|_, state| state.strong_count() > 0);
            inherited.insert(name.to_owned(), Rc::<S>::downgrade(&state));
            state
        })
    }

    /// Extends the [deadline](super::deadline) of all tasks by a wait that the configuration asks for.
    pub(crate) fn allow_wait(&self, wait: Duration) {
        self.allowed_wait.update(|sum| sum.saturating_add(wait));
    }

    /// Counts a failover.
    pub(crate) fn count_failover(&self) {
        self.counters.failovers.add(1);
    }

    /// When the next sleeping task is due.
    pub(crate) fn next_timer(&self) -> Option<Micros> {
        self.timers.borrow().peek().map(|timer| timer.at)
    }

    /// Wakes the tasks whose timers have expired.
    pub(crate) fn on_time(&self) {
        let now = self.now.get();
        let mut timers = self.timers.borrow_mut();
        while timers.peek().is_some_and(|timer| timer.at <= now) {
            if let Some(timer) = timers.pop() {
                self.woken.borrow_mut().push(timer.task);
            }
        }
    }
}

/// The client request to which a get belongs.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub client: ClientId,
    /// The number of the request on its connection. All portions of a multiget have the same.
    pub number: u32,
    /// Whether the client waits for each reply before it sends the next request.
    pub is_in_turn: bool,
    /// Whether other keys of the request may miss at another time.
    pub is_part: bool,
    /// Whether the request has found values so far.
    pub has_hits: bool,
    /// False if the reply cannot be held back.
    pub may_wait: bool,
}

/// A task's access to its worker, used to send subrequests and to sleep.
#[derive(Clone)]
pub struct TaskContext {
    task: TaskId,
    /// The client that sent the request.
    pub client: Option<ClientId>,
    /// The client request that the task works for.
    pub origin: Option<Origin>,
    /// Set if the task works for a write whose client expects a reply.
    pub requester: Option<Requester>,
    subrequests: Subrequests,
    worker: Rc<WorkerContext>,
}

impl TaskContext {
    pub(crate) fn new(
        task: TaskId,
        client: Option<ClientId>,
        subrequests: &Subrequests,
        worker: &Rc<WorkerContext>,
    ) -> Self {
        Self {
            task,
            client,
            origin: None,
            requester: None,
            subrequests: Rc::clone(subrequests),
            worker: Rc::clone(worker),
        }
    }

    fn subrequest(&self) -> (u32, Subrequest) {
        let mut all = self.subrequests.borrow_mut();
        let place = all.len();
        all.push(None);
        let number = u32::try_from(place).expect("a task asks for little");
        let all = Rc::clone(&self.subrequests);
        (number, Subrequest { all, place })
    }

    /// Sends the request to `handle` and returns a future for the reply. The request runs to completion even
    /// if the future is never polled.
    pub fn ask(&self, handle: &Handle, request: &Rc<OwnedRequest>) -> Subrequest {
        let (place, subrequest) = self.subrequest();
        let to = ReplyTo::Task { id: self.task, place };
        self.begin(handle, request, to);
        subrequest
    }

    /// Whether the task's write [must be dropped](Requester::has_given_up).
    pub(crate) fn is_given_up(&self, request: &OwnedRequest) -> bool {
        (self.requester.as_ref()).is_some_and(|requester| requester.has_given_up(request.op))
    }

    /// Like [`Self::ask`], for a task that has only made its request wait.
    pub(crate) fn pass_on(&self, handle: &Handle, request: &Rc<OwnedRequest>) -> Subrequest {
        match self.is_given_up(request) {
            true => self.answered(DROPPED),
            false => self.ask(handle, request),
        }
    }

    /// A subrequest that has its reply already.
    pub(crate) fn answered(&self, reply: Reply) -> Subrequest {
        let (_, subrequest) = self.subrequest();
        self.subrequests.borrow_mut()[subrequest.place] = Some(reply);
        subrequest
    }

    /// Sends the request to each of `handles` and returns a future for each reply.
    pub(crate) fn ask_all<'h>(
        &self,
        handles: impl IntoIterator<Item = &'h Handle>,
        request: &Rc<OwnedRequest>,
    ) -> Vec<Subrequest> {
        handles
            .into_iter()
            .map(|handle| self.ask(handle, request))
            .collect()
    }

    /// Sends the request to `handle` in the background and discards the reply.
    pub(crate) fn detach(&self, handle: &Handle, request: &Rc<OwnedRequest>) {
        self.begin(handle, request, ReplyTo::Discard);
    }

    fn begin(&self, handle: &Handle, request: &Rc<OwnedRequest>, to: ReplyTo) {
        self.worker.begun.borrow_mut().push(Begun {
            handle: Rc::clone(handle),
            request: Rc::clone(request),
            to,
        });
    }

    /// Queues a pending delete of `key` for `replica`. The future resolves once the delete is recorded, or
    /// with a failure if it could not be.
    pub(crate) fn enqueue(&self, replica: &Arc<ServerBacklog>, key: &Bytes) -> Subrequest {
        let (place, subrequest) = self.subrequest();
        self.worker.pending_writes.borrow_mut().push(PendingWrite {
            task: self.task,
            place,
            replica: Arc::clone(replica),
            key: key.clone(),
        });
        subrequest
    }

    /// Passes an ack to `begin` at once, and returns a future for its outcome.
    pub(crate) fn outcome_of<B: FnOnce(Ack)>(&self, begin: B) -> impl Future<Output = AckOutcome> + use<B> {
        let outcome = Arc::new(OnceLock::new());
        let reported = Arc::clone(&outcome);
        let waker = self.remote_waker();
        begin(Ack::new(move |outcome| {
            reported.get_or_init(|| outcome);
            waker.clone().wake();
        }));
        std::future::poll_fn(move |_| outcome.get().copied().map_or(Poll::Pending, Poll::Ready))
    }

    /// Counts a failover.
    pub(crate) fn count_failover(&self) {
        self.worker.count_failover();
    }

    /// The keys that were written to failover servers.
    pub(crate) fn gutter_keys(&self) -> &GutterKeys {
        &self.worker.gutter_keys
    }

    pub(crate) fn worker(&self) -> &WorkerContext {
        &self.worker
    }

    /// Number of this worker's server connections that have closed. While it is unchanged, requests use the
    /// same connections as earlier ones.
    pub(crate) fn connections_ended(&self) -> u64 {
        self.worker.connections_ended.get()
    }

    /// Whether a connection to `server` has closed since [`Self::connections_ended`] returned `ended`.
    pub(crate) fn has_reconnected(&self, server: &ServerBacklog, ended: u64) -> bool {
        self.worker.connections_ended.include(server, ended)
    }

    /// Returns the worker's current time.
    pub(crate) fn now(&self) -> Micros {
        self.worker.now.get()
    }

    /// Sleeps for `span`. The worker's timers have millisecond resolution.
    pub(crate) fn sleep(&self, span: Duration) -> Sleep {
        self.sleep_until(self.now().after(span))
    }

    pub(crate) fn sleep_until(&self, at: Micros) -> Sleep {
        self.worker
            .timers
            .borrow_mut()
            .push(Timer { at, task: self.task });
        Sleep {
            at,
            worker: Rc::clone(&self.worker),
        }
    }

    /// Returns a waker with which another thread can wake this task.
    pub(crate) fn remote_waker(&self) -> RemoteWaker {
        RemoteWaker {
            task: self.task,
            mailbox: Arc::clone(&self.worker.mailbox),
        }
    }

    /// Returns a waker with which another task on this worker can wake this task.
    pub(crate) fn waker(&self) -> TaskWaker {
        TaskWaker::new(self.task, &self.worker)
    }
}

/// The current Unix time in seconds.
pub fn unix() -> UnixSeconds {
    UnixSeconds(clock::unix().as_secs())
}

/// The future for a subrequest's reply. It needs no waker, because the worker polls the task when the reply
/// arrives.
pub struct Subrequest {
    all: Subrequests,
    place: usize,
}

impl Subrequest {
    /// Whether the reply has come and is of this kind.
    pub(crate) fn has_got(&self, kind: Kind) -> bool {
        self.all.borrow()[self.place]
            .as_ref()
            .is_some_and(|reply| reply.kind() == kind)
    }
}

impl Future for Subrequest {
    type Output = Reply;

    fn poll(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Reply> {
        match self.all.borrow_mut()[self.place].take() {
            Some(reply) => Poll::Ready(reply),
            None => Poll::Pending,
        }
    }
}

/// The future that [`TaskContext::sleep`] returns.
pub(crate) struct Sleep {
    at: Micros,
    worker: Rc<WorkerContext>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<()> {
        if self.worker.now.get() >= self.at {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

/// Wakes a task from another task on the same worker.
#[derive(Clone)]
pub(crate) struct TaskWaker {
    task: TaskId,
    worker: Rc<WorkerContext>,
}

impl TaskWaker {
    pub(crate) fn new(task: TaskId, worker: &Rc<WorkerContext>) -> Self {
        let worker = Rc::clone(worker);
        Self { task, worker }
    }

    pub(crate) fn wake(&self) {
        self.worker.woken.borrow_mut().push(self.task);
    }
}

/// Waits for all futures and returns their results in order.
pub async fn join_all<F: Future + Unpin>(mut asked: Vec<F>) -> Vec<F::Output> {
    let mut replies: Vec<Option<F::Output>> = asked.iter().map(|_| None).collect();
    std::future::poll_fn(|cx| {
        let mut waiting = false;
        for (subrequest, reply) in asked.iter_mut().zip(&mut replies) {
            if reply.is_none() {
                match Pin::new(subrequest).poll(cx) {
                    Poll::Ready(answer) => *reply = Some(answer),
                    Poll::Pending => waiting = true,
                }
            }
        }
        if waiting { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    replies.into_iter().flatten().collect()
}

/// Returns the first reply to arrive that `wanted` accepts. If there is none, returns all replies in request
/// order.
pub(crate) async fn first(
    mut asked: Vec<Subrequest>,
    mut wanted: impl FnMut(&Reply) -> bool,
) -> Result<Reply, Vec<Reply>> {
    let mut replies: Vec<Option<Reply>> = asked.iter().map(|_| None).collect();
    let found = std::future::poll_fn(|cx| {
        let mut waiting = false;
        for (subrequest, reply) in asked.iter_mut().zip(&mut replies) {
            if reply.is_none() {
                match Pin::new(subrequest).poll(cx) {
                    Poll::Ready(answer) if wanted(&answer) => return Poll::Ready(Some(answer)),
                    Poll::Ready(answer) => *reply = Some(answer),
                    Poll::Pending => waiting = true,
                }
            }
        }
        if waiting { Poll::Pending } else { Poll::Ready(None) }
    })
    .await;
    found.ok_or_else(|| replies.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::rc::Rc;

    use super::WorkerContext;
    use crate::route::engine::{Explanation, Handle, Route, RouteContext, Step};
    use crate::wire::request::RequestRef;

    struct Watching;

    impl Route for Watching {
        fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
            Step::Nothing
        }

        fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
            None
        }
    }

    #[test]
    fn a_miss_reaches_the_successor_of_a_replaced_handle() {
        let worker = WorkerContext::default();
        let watch = |name| {
            let handle: Handle = Rc::new(Watching);
            (worker.watch(name, &handle), handle)
        };
        let (on_its_way, mut latest) = watch("markers");
        for _ in 0..1000 {
            let (_, _other) = watch("limiter");
            (_, latest) = watch("markers");
            let found = worker.watching(on_its_way).expect("a handle");
            assert!(Rc::ptr_eq(&found, &latest));
        }
        drop(latest);
        assert!(worker.watching(on_its_way).is_none());
    }
}

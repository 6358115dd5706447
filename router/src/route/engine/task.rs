//! Requests that go on as futures, polled by the worker between its sockets: those that ask several servers at once, or one
//! after the other with a question of their own.
//!
//! A task asks handles through its [`TaskContext`]; what it asked is begun within the same turn, and the task is polled
//! again when a reply has come. No channel, no runtime's task: the replies lie in a list that the two share.

use std::cell::{Cell, RefCell};
use std::collections::BinaryHeap;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ahash::AHashMap;
use bytes::Bytes;
use invalidation::pending_deletes::ServerBacklog;
use parking_lot::Mutex;
use protocol::UnixSeconds;
use servers::clock::{self, Micros};

use super::gutter_writes::GutterWrites;
use super::{Answer, Handle, Route};
use crate::counters::hot_keys::HotKeys;
use crate::counters::{Registry, WorkerCounters};
use crate::wire::ids::{ClientId, ReplyTo, TaskId, Watcher};
use crate::wire::reply::Reply;
use crate::wire::request::OwnedRequest;

/// A request that goes on as a future.
pub(crate) struct Task {
    /// Taken out while it is polled.
    pub answer: Option<Answer>,
    pub subrequests: Subrequests,
    /// Whom its reply is for.
    pub to: ReplyTo,
    pub quiet: bool,
    pub request: Rc<OwnedRequest>,
}

/// The replies to what a task asked, in the order in which it asked; taken when read.
pub(crate) type Subrequests = Rc<RefCell<Vec<Option<Reply>>>>;

/// An invalidation to be kept before a task goes on.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    pub task: TaskId,
    pub place: u32,
    pub replica: Arc<ServerBacklog>,
    pub key: Bytes,
}

/// A request to be begun for a task.
pub(crate) struct Begun {
    pub handle: Handle,
    pub request: Rc<OwnedRequest>,
    pub to: ReplyTo,
}

/// What handles and tasks know of their worker, and what they ask of it.
#[derive(Default)]
pub(crate) struct WorkerContext {
    pub pending_writes: RefCell<Vec<PendingWrite>>,
    pub begun: RefCell<Vec<Begun>>,
    /// Tasks that another task has something for.
    pub woken: RefCell<Vec<TaskId>>,
    timers: RefCell<BinaryHeap<Timer>>,
    /// The routes to pools whose servers change, as they are in the phase that is in force.
    transitions: RefCell<AHashMap<usize, Weak<dyn Route>>>,
    /// The time, as of the beginning of the turn.
    pub now: Cell<Micros>,
    /// The time of day when the worker's time began, in microseconds since 1970.
    pub began_unix_us: Cell<u64>,
    /// Tasks that another thread has something for.
    pub mailbox: Arc<Mailbox>,
    /// Handles that want to know of misses: see [`Step::Watch`](super::Step::Watch).
    watchers: RefCell<Vec<Weak<dyn Route>>>,
    /// The one that watches the request that is being sent.
    pub watcher: Cell<Watcher>,
    /// What this worker is asked for most.
    pub hot_keys: HotKeys,
    /// Times all servers were flushed through this process.
    pub flushes: Arc<AtomicU64>,
    /// What requests left where they had failed over to.
    pub strays: Arc<GutterWrites>,
    /// How many connections to servers have ended.
    pub connections_ended: Rc<Cell<u64>>,
    /// Requests that may wait for one shadow.
    pub shadow_requests_max: usize,
    pub counters: Arc<WorkerCounters>,
}

/// Tasks of a worker that another thread has something for.
#[derive(Debug)]
pub(crate) struct Mailbox {
    has_mail: AtomicBool,
    tasks: Mutex<Vec<TaskId>>,
    /// Has the worker look.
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

    /// Adds the tasks to `woken`.
    pub(crate) fn take(&self, woken: &mut Vec<TaskId>) {
        if self.has_mail.swap(false, Ordering::AcqRel) {
            woken.append(&mut self.tasks.lock());
        }
    }
}

/// Has a task polled from any thread.
#[derive(Debug)]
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

/// When a task wants to be polled.
#[derive(Debug, PartialEq, Eq)]
struct Timer {
    at: Micros,
    task: TaskId,
}

/// The nearest is the greatest: so the heap has it on top.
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
    /// Those of a worker that counts in `registry`, in a process that counts its `flushes`.
    pub(crate) fn new(
        registry: &Registry,
        flushes: Arc<AtomicU64>,
        strays: Arc<GutterWrites>,
        shadow_requests_max: usize,
    ) -> Self {
        let hot_keys = HotKeys::default();
        Self {
            counters: registry.worker(&hot_keys),
            hot_keys,
            flushes,
            strays,
            shadow_requests_max,
            ..Self::default()
        }
    }

    /// The time of day in microseconds since 1970. It goes on evenly, whatever happens to the clock.
    pub(crate) fn unix_us(&self) -> u64 {
        self.began_unix_us.get() + self.now.get().0
    }

    /// Has a handle called for misses. Nobody, if there are too many such handles.
    pub(crate) fn watch(&self, handle: &Handle) -> Watcher {
        let mut watchers = self.watchers.borrow_mut();
        let free = watchers.iter().position(|watcher| watcher.strong_count() == 0);
        let place = free.unwrap_or(watchers.len());
        let Ok(number) = u8::try_from(place + 1) else {
            return Watcher::NOBODY;
        };
        match watchers.get_mut(place) {
            Some(watcher) => *watcher = Rc::downgrade(handle),
            None => watchers.push(Rc::downgrade(handle)),
        }
        Watcher(number)
    }

    pub(crate) fn watching(&self, Watcher(number): Watcher) -> Option<Handle> {
        let place = usize::from(number).checked_sub(1)?;
        self.watchers.borrow().get(place)?.upgrade()
    }

    /// A pool whose servers change is routed so from now on; `change` is a number of that change.
    pub(crate) fn enter_phase(&self, change: usize, route: &Handle) {
        let mut transitions = self.transitions.borrow_mut();
        transitions.retain(|_, route| route.strong_count() > 0);
        transitions.insert(change, Rc::downgrade(route));
    }

    /// Takes note that a request went on to another server.
    pub(crate) fn count_failover(&self) {
        self.counters.failovers.add(1);
    }

    /// When the next sleeper is to be woken.
    pub(crate) fn next_timer(&self) -> Option<Micros> {
        self.timers.borrow().peek().map(|timer| timer.at)
    }

    /// Wakes the sleepers whose time has come.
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

/// With which a task asks.
#[derive(Clone)]
pub(crate) struct TaskContext {
    task: TaskId,
    /// Whose request it is.
    pub client: Option<ClientId>,
    /// The same, if that client waits for each reply before it asks again.
    pub client_in_turn: Option<ClientId>,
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
            client_in_turn: None,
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

    /// Has a handle carry out the request, at once; the future is its reply. It is carried out to the end whatever becomes
    /// of the future.
    pub(crate) fn ask(&self, handle: &Handle, request: &Rc<OwnedRequest>) -> Subrequest {
        let (place, subrequest) = self.subrequest();
        let to = ReplyTo::Task { id: self.task, place };
        self.begin(handle, request, to);
        subrequest
    }

    /// The same for several handles.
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

    /// The same with a reply that nobody waits for.
    pub(crate) fn detach(&self, handle: &Handle, request: &Rc<OwnedRequest>) {
        self.begin(handle, request, ReplyTo::Nobody);
    }

    fn begin(&self, handle: &Handle, request: &Rc<OwnedRequest>, to: ReplyTo) {
        self.worker.begun.borrow_mut().push(Begun {
            handle: Rc::clone(handle),
            request: Rc::clone(request),
            to,
        });
    }

    /// Has `replica` owed a delete of `key`; the future is there when that is kept. A failure says that it is not.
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

    /// Takes note that a request went on to another server.
    pub(crate) fn count_failover(&self) {
        self.worker.count_failover();
    }

    /// What requests left where they had failed over to.
    pub(crate) fn strays(&self) -> &GutterWrites {
        &self.worker.strays
    }

    /// The route that has taken the place of `route` in a change of servers, if one has.
    pub(crate) fn in_next_phase<R: Route>(&self, change: usize, route: &Rc<R>) -> Option<Handle> {
        let now = self.worker.transitions.borrow().get(&change)?.upgrade()?;
        (Rc::as_ptr(&now).cast::<()>() != Rc::as_ptr(route).cast::<()>()).then_some(now)
    }

    /// How many of the worker's connections to servers have ended. As long as that stays the same, what is asked of a server
    /// goes over the connection that earlier questions went over.
    pub(crate) fn connections_ended(&self) -> u64 {
        self.worker.connections_ended.get()
    }

    /// The worker's time.
    pub(crate) fn now(&self) -> Micros {
        self.worker.now.get()
    }

    /// Ends when `span` has passed; the worker's timers are as fine as milliseconds.
    pub(crate) fn sleep(&self, span: Duration) -> Sleep {
        let at = self.now().after(span);
        self.worker
            .timers
            .borrow_mut()
            .push(Timer { at, task: self.task });
        Sleep {
            at,
            worker: Rc::clone(&self.worker),
        }
    }

    /// With which another thread has this task polled.
    pub(crate) fn remote_waker(&self) -> RemoteWaker {
        RemoteWaker {
            task: self.task,
            mailbox: Arc::clone(&self.worker.mailbox),
        }
    }

    /// With which another task has this one polled.
    pub(crate) fn waker(&self) -> TaskWaker {
        TaskWaker {
            task: self.task,
            worker: Rc::clone(&self.worker),
        }
    }
}

/// The time of day.
pub(crate) fn unix() -> UnixSeconds {
    UnixSeconds(clock::unix().as_secs())
}

/// A reply to come. The worker polls the task when it has; no waker is needed.
pub(crate) struct Subrequest {
    all: Subrequests,
    place: usize,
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

/// See [`TaskContext::sleep`].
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

/// Has a task polled that waits for another one's doing.
#[derive(Clone)]
pub(crate) struct TaskWaker {
    task: TaskId,
    worker: Rc<WorkerContext>,
}

impl TaskWaker {
    pub(crate) fn wake(&self) {
        self.worker.woken.borrow_mut().push(self.task);
    }
}

/// Waits for all of them.
pub(crate) async fn join_all<F: Future + Unpin>(mut asked: Vec<F>) -> Vec<F::Output> {
    let mut replies: Vec<Option<F::Output>> = asked.iter().map(|_| None).collect();
    std::future::poll_fn(|cx| {
        let mut waiting = false;
        for (subrequest, reply) in asked.iter_mut().zip(&mut replies) {
            if reply.is_none() {
                match Pin::new(subrequest).poll(cx) {
                    Poll::Ready(said) => *reply = Some(said),
                    Poll::Pending => waiting = true,
                }
            }
        }
        if waiting { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    replies.into_iter().flatten().collect()
}

/// The first reply, in the order in which they come, that `wanted` takes; else all of them, in the order asked.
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
                    Poll::Ready(said) if wanted(&said) => return Poll::Ready(Some(said)),
                    Poll::Ready(said) => *reply = Some(said),
                    Poll::Pending => waiting = true,
                }
            }
        }
        if waiting { Poll::Pending } else { Poll::Ready(None) }
    })
    .await;
    found.ok_or_else(|| replies.into_iter().flatten().collect())
}

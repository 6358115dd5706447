//! Moves requests through the route tree. It runs the handles' steps until there is something to send, and
//! resumes when the reply arrives. This module does no I/O: a [`RequestSink`] sends.
//!
//! A handle that waits for a child pushes a [`Frame`]. A request without frames needs only its entry in the
//! server's queue. A request with frames is stored in a [`SuspendedRequest`], whose buffers are reused.
//! Replies, server errors, timeouts and refused sends all return by the same path, so each decision is made
//! in one place.
//!
//! Example: `get user:1` under a `FailoverRoute` with the servers `a` and `b`, where `a` times out.
//!
//! ```text
//! handle           input                 step           effect
//! FailoverRoute    the request           Try(a)         a frame is pushed
//! server a         the request           Send           the request is buffered for `a`, and the walk pauses
//! FailoverRoute    a timeout             Try(b)
//! server b         the request           Send           the request is buffered for `b`
//! FailoverRoute    a value               Accept         the client gets the value
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use protocol::meta::KeyScratch;
use servers::clock::Micros;
use servers::server::FailureReply;

use super::deadline::Deadlines;
use super::requester::Requester;
use super::step::{Beside, Detached, RouteContext, Step, Tried};
use super::task::{Origin, PendingWrite, Task, TaskContext, WorkerContext};
use super::{Handle, own_deletes};
use crate::wire::arena::Arena;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{
    Attempt, CallId, CallTag, ClientId, PoolId, ReplyTo, ServerId, TaskId, TaskTag, Watcher,
};
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{FROM_ROUTER, KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef};

/// Limit on a worker's running tasks. Above it, tasks for background requests and subrequests fail as busy
/// and are counted.
pub(crate) const TASKS_MAX: usize = 65_536;
/// How many spare buffers of suspended requests are kept for reuse, and the largest request buffer that is
/// kept.
const SPARES_MAX: usize = 1024;
const WIRE_KEPT_BYTES: usize = 16 * 1024;

/// The recipient of a reply, and the request details needed to format the reply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyTarget<'a> {
    pub to: ReplyTo,
    pub op: Op,
    pub expect: ReplyFormat,
    /// Whether the normal reply is suppressed (`noreply` or the meta flag `q`).
    pub quiet: bool,
    /// The flags to echo if an `mg` misses.
    pub note: &'a [u8],
}

impl ReplyTarget<'_> {
    /// Creates the reply target for a suspended request that waits for one key of a multiget.
    pub(crate) const fn of_call(call: CallId, op: Op) -> Self {
        Self {
            to: ReplyTo::Call(call),
            op,
            expect: ReplyFormat::Retrieval,
            quiet: false,
            note: &[],
        }
    }
}

/// The I/O side of request routing: sends requests to servers and delivers replies to clients.
pub(crate) trait RequestSink {
    fn calls(&mut self) -> &mut RequestTable;

    /// Checks whether a server accepts a request now.
    fn admits(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
    ) -> Result<(), (UpstreamError, FailureReply)>;

    /// Queues a request for a server, or fails if the server does not accept it.
    fn send(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
        to: ReplyTo,
        quiet: bool,
    ) -> Result<(), (UpstreamError, FailureReply)>;

    /// Delivers a reply to a client, or discards the reply to a background request.
    fn answer(&mut self, target: &ReplyTarget<'_>, reply: ReplyRef<'_>);

    /// Called before `to` gets the error of a `set` or a `delete` that has passed through handles, or was not sent.
    fn overwrite_failed(&mut self, _to: ReplyTo, _request: &RequestRef<'_>, _reply: ReplyRef<'_>) {}

    /// Records a pending delete. The result is reported through [`RequestTable::reply_to_task`].
    fn enqueue(&mut self, pending_writes: PendingWrite);

    /// The client that `to` ultimately replies to, if any.
    fn client(&self, _to: ReplyTo) -> Option<ClientId> {
        None
    }

    /// The client request that `to` ultimately replies to, if any.
    fn origin(&mut self, _to: ReplyTo) -> Option<Origin> {
        None
    }

    /// The client that expects the reply to the write for which `to` works, if any.
    fn requester(&mut self, _to: ReplyTo) -> Option<Requester> {
        None
    }

    /// Closes a client's connection because its request caused a panic and will get no reply.
    fn close_for_bug(&mut self, _to: ReplyTo) {}

    /// Called when a request that replies to `to` starts to run as an asynchronous task. `task_ended` is
    /// called when the task ends.
    fn task_began(&mut self, _id: TaskId, _to: ReplyTo, _request: &Rc<OwnedRequest>) {}
    fn task_ended(&mut self, _id: TaskId) {}

    /// Called when the write that replies to `to` has joined the line of its key.
    fn joined_line(&mut self, _to: ReplyTo) {}

    /// Whether a task that has ended with `reply` has only held its request back. The sink has then routed the request.
    fn routes_held(&mut self, _task: &Task, _reply: &Reply) -> bool {
        false
    }

    /// Whether a new task must wait for its client's earlier requests. The sink then wakes it later.
    fn holds_task(&mut self, _id: TaskId, _to: ReplyTo, _request: &OwnedRequest) -> bool {
        false
    }
}

/// A stack frame for a route handle that is waiting for a child's reply.
struct Frame {
    handle: Handle,
    tried: usize,
    memo: u64,
}

/// A request whose handles are waiting for a reply.
pub(crate) struct SuspendedRequest {
    to: ReplyTo,
    quiet: bool,
    request: StoredRequest,
    /// Whether the key was rewritten, so that the reply must be changed back to the original key.
    renames: bool,
    room: SpareBuffers,
}

/// How a suspended request is stored.
enum StoredRequest {
    /// The request is stored in wire format, in the buffer of its [`SpareBuffers`].
    There {
        from: u64,
    },
    Whole(Rc<OwnedRequest>),
}

/// The reusable buffers of a [`SuspendedRequest`].
#[derive(Default)]
struct SpareBuffers {
    /// The route handles that wait for the request's reply, innermost last.
    frames: Vec<Frame>,
    wire: BytesMut,
}

/// A worker's suspended requests and running tasks.
pub(crate) struct RequestTable {
    pub worker: Rc<WorkerContext>,
    calls: Arena<SuspendedRequest, CallTag>,
    tasks: Arena<Task, TaskTag>,
    /// The route handles that wait for a child's reply to the request that is being routed.
    frames: Vec<Frame>,
    spares: Vec<SpareBuffers>,
    /// The tasks that have received a reply and must be polled.
    woken: Vec<TaskId>,
    deadlines: Deadlines,
}

impl RequestTable {
    pub(crate) fn new(worker: WorkerContext) -> Self {
        Self {
            worker: Rc::new(worker),
            calls: Arena::new(),
            tasks: Arena::new(),
            frames: Vec::new(),
            spares: Vec::new(),
            woken: Vec::new(),
            deadlines: Deadlines::default(),
        }
    }

    /// Whether no task is ready to be polled.
    pub(crate) fn is_idle(&self) -> bool {
        self.woken.is_empty() && self.worker.woken.borrow().is_empty() && self.worker.mailbox.is_empty()
    }

    /// When [`check_tasks`] is due.
    pub(crate) const fn next_check(&self) -> Option<Micros> {
        self.deadlines.next_check()
    }

    /// The client of the task that gets this reply. Unlike [`Self::origin`], it is known for `noreply` too.
    pub(crate) fn client_of_task(&self, to: ReplyTo) -> Option<ClientId> {
        match self.end(to) {
            ReplyTo::Task { id, .. } => self.tasks.get(id)?.client,
            _ => None,
        }
    }

    /// Number of running tasks.
    pub(crate) fn tasks(&self) -> usize {
        self.tasks.len()
    }

    /// Number of running tasks and suspended requests.
    pub(crate) fn under_way(&self) -> usize {
        self.tasks.len() + self.calls.len()
    }

    /// Returns the recipient that gets a reply in the end, after all suspended requests that it passes
    /// through.
    pub(crate) fn end(&self, mut to: ReplyTo) -> ReplyTo {
        while let ReplyTo::Call(id) = to {
            to = self.calls.get(id).map_or(ReplyTo::Discard, |call| call.to);
        }
        to
    }

    /// Returns the recipient of the original request, on whose behalf suspended requests and tasks have sent
    /// this one.
    pub(crate) fn recipient(&self, to: ReplyTo) -> ReplyTo {
        match self.end(to) {
            ReplyTo::Task { id, .. } => match self.tasks.get(id) {
                Some(task) => self.recipient(task.to),
                None => ReplyTo::Discard,
            },
            to => to,
        }
    }

    /// The same, with one value for all requests whose replies nobody reads.
    pub(crate) fn origin(&self, to: ReplyTo) -> ReplyTo {
        match self.recipient(to) {
            ReplyTo::Unread { .. } => ReplyTo::Discard,
            to => to,
        }
    }

    /// Whether the request that replies to `to` is all that the routes have made of a client's request, and no handle waits
    /// to try another child.
    pub(crate) fn is_only_way(&self, to: ReplyTo) -> bool {
        match to {
            ReplyTo::Call(_) => false,
            ReplyTo::Task { id, .. } => (self.tasks.get(id))
                .is_some_and(|task| task.subrequests.borrow().len() == 1 && self.is_only_way(task.to)),
            _ => true,
        }
    }

    /// The key as the client has sent it, if a handle has changed it on the way to the request that replies to `to`.
    pub(crate) fn original_key(&self, mut to: ReplyTo) -> Option<&Bytes> {
        let mut key = None;
        loop {
            let (request, above) = match to {
                ReplyTo::Call(id) => match self.calls.get(id) {
                    Some(SuspendedRequest {
                        request: StoredRequest::Whole(request),
                        to,
                        ..
                    }) => (Some(request), *to),
                    call => (None, call.map_or(ReplyTo::Discard, |call| call.to)),
                },
                ReplyTo::Task { id, .. } if let Some(task) = self.tasks.get(id) => {
                    (Some(&task.request), task.to)
                }
                _ => return key,
            };
            key = request.map(|request| &request.key).or(key);
            to = above;
        }
    }

    /// Stores the reply to a task's subrequest number `place` and wakes the task.
    pub(crate) fn reply_to_task(&mut self, id: TaskId, place: u32, reply: Reply) {
        let Some(task) = self.tasks.get(id) else { return };
        if let Some(place) = task.subrequests.borrow_mut().get_mut(place as usize) {
            *place = Some(reply);
        }
        self.woken.push(id);
    }

    fn suspend(
        &mut self,
        base: usize,
        request: &RequestRef<'_>,
        call: (ReplyTo, bool),
        renames: bool,
    ) -> ReplyTo {
        let mut room = self.spares.pop().unwrap_or_default();
        room.frames.extend(self.frames.drain(base..));
        let kept = if request.is_borrowed() && !renames {
            request.encode(&mut room.wire);
            StoredRequest::There { from: request.from }
        } else {
            StoredRequest::Whole(request.owned())
        };
        let (to, quiet) = call;
        ReplyTo::Call(self.calls.insert_with(|_| SuspendedRequest {
            to,
            quiet,
            request: kept,
            renames,
            room,
        }))
    }

    /// Clears the stack of waiting route handles after a panic during routing.
    pub(crate) fn forget_walk(&mut self) {
        self.frames.clear();
        self.worker.sheds_set.set(false);
        self.worker.attempt.set(Attempt::NONE);
    }

    /// Undoes [`RequestTable::suspend`] for a request that was not sent, and restores its stack of waiting
    /// route handles.
    #[cold]
    fn cancel_suspension(&mut self, call: ReplyTo) {
        if let ReplyTo::Call(id) = call
            && let Some(mut call) = self.calls.remove(id)
        {
            self.frames.append(&mut call.room.frames);
            self.recycle(call.room);
        }
    }

    /// Keeps the buffers of a finished request for reuse.
    fn recycle(&mut self, mut room: SpareBuffers) {
        if self.spares.len() < SPARES_MAX {
            room.wire.clear();
            if room.wire.capacity() > WIRE_KEPT_BYTES {
                room.wire = BytesMut::new();
            }
            self.spares.push(room);
        }
    }

    fn waits(&self, base: usize) -> bool {
        self.frames.len() > base
    }

    fn pop(&mut self, base: usize) -> Option<Frame> {
        if self.waits(base) { self.frames.pop() } else { None }
    }
}

/// The reply from the child that a route handle tried last, either borrowed or owned.
enum Last<'a> {
    None,
    /// The child's reply is borrowed from the buffer in which it arrived.
    There(ReplyRef<'a>),
    Here(Reply),
}

impl Last<'_> {
    fn get(&self) -> Option<ReplyRef<'_>> {
        match self {
            Self::None => None,
            Self::There(reply) => Some(*reply),
            Self::Here(reply) => Some(reply.as_ref()),
        }
    }

    fn into_reply(self) -> Option<Reply> {
        match self {
            Self::None => None,
            Self::There(reply) => Some(reply.to_reply()),
            Self::Here(reply) => Some(reply),
        }
    }
}

/// Runs `part` and catches a panic. After a panic, a waiting handle or task gets a failure reply, and a
/// waiting client is disconnected. Other requests are unaffected.
fn contain<C: RequestSink>(sink: &mut C, to: ReplyTo, part: impl FnOnce(&mut C)) {
    let base = sink.calls().frames.len();
    if catch_unwind(AssertUnwindSafe(|| part(sink))).is_err() {
        sink.calls().frames.truncate(base);
        fail(sink, to);
    }
}

/// The reply for a request that caused a panic. It is unknown whether any server executed the request.
const AFTER_A_BUG: Reply = Reply::Failed {
    error: UpstreamError::Protocol,
    gets: FailureReply::Error,
};

/// Fails a request that caused a panic.
#[cold]
fn fail<C: RequestSink>(sink: &mut C, to: ReplyTo) {
    match to {
        ReplyTo::Call(id) => resume(sink, id, AFTER_A_BUG.as_ref()),
        ReplyTo::Task { id, place } => sink.calls().reply_to_task(id, place, AFTER_A_BUG),
        to => sink.close_for_bug(to),
    }
}

/// How a request reaches its servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// It is in the buffer of its only server, so no later request for the key can overtake it.
    Direct,
    /// A handle may send it again, or to another server.
    InSteps,
}

/// Starts routing a request at `handle`.
pub(crate) fn begin<C: RequestSink>(
    sink: &mut C,
    handle: &Handle,
    request: &RequestRef<'_>,
    to: ReplyTo,
    quiet: bool,
) -> Way {
    if request.from == FROM_ROUTER {
        begin_own(sink, handle, request, (to, quiet));
        return Way::InSteps;
    }
    let mut detached = None;
    let mut here = handle;
    // Fast path: most requests go to one server, and no handle waits for the reply.
    let calls = sink.calls();
    let mut cx = RouteContext {
        request,
        last: None,
        tried: 0,
        memo: 0,
        worker: &calls.worker,
        explains: false,
        detached: &mut detached,
    };
    let mut watch = None;
    let step = loop {
        match here.step(&mut cx) {
            Step::Forward(child) => here = child,
            Step::Watch(child, watcher) if watch.is_none() => {
                watch = Some((here, watcher));
                here = child;
            }
            step => break step,
        }
    };
    let mut way = Way::InSteps;
    if let Step::Send(server) = step {
        way = Way::Direct;
        let sent = match watch {
            None => sink.send(server, request, to, quiet),
            Some((_, watcher)) => {
                calls.worker.watcher.set(watcher);
                let sent = sink.send(server, request, to, quiet);
                sink.calls().worker.watcher.set(Watcher::NONE);
                sent
            }
        };
        if let Err((error, gets)) = sent {
            let watching = watch.map(|(handle, _)| handle);
            let failure = ReplyRef::Failed { error, gets };
            not_sent(sink, watching, failure, request, (to, quiet), &mut detached);
        }
    } else if let Step::Attempt(child, attempt) = step
        && watch.is_none()
        && attempt.pool != PoolId::NONE
        && request.shares_a_line()
        && let Some(server) = child.server()
    {
        let memo = cx.memo;
        if let Err((error, gets)) = send_attempt(sink, (server, attempt), request, (to, quiet)) {
            let failure = ReplyRef::Failed { error, gets };
            resume_attempt(sink, (here, memo), failure, request, (to, quiet));
        }
    } else {
        let at = At {
            here,
            tried: 0,
            memo: cx.memo,
        };
        let base = calls.frames.len();
        if let Some((watcher, _)) = watch {
            calls.frames.push(Frame {
                handle: Rc::clone(watcher),
                tried: 1,
                memo: 0,
            });
        }
        walk(
            sink,
            base,
            (at, step, Last::None),
            request,
            (to, quiet),
            &mut detached,
        );
    }
    if let Some(detached) = detached {
        begin_detached(sink, request, detached);
    }
    way
}

#[inline]
fn send_attempt<C: RequestSink>(
    sink: &mut C,
    (server, attempt): (ServerId, Attempt),
    request: &RequestRef<'_>,
    (to, quiet): (ReplyTo, bool),
) -> Result<(), (UpstreamError, FailureReply)> {
    sink.calls().worker.attempt.set(attempt);
    let sent = sink.send(server, request, to, quiet);
    sink.calls().worker.attempt.set(Attempt::NONE);
    sent
}

/// Continues routing a get after the first replica that was asked gave `reply`. The route handle `here`
/// decides what to do next, such as asking another replica.
pub(crate) fn resume_attempt<C: RequestSink>(
    sink: &mut C,
    (here, memo): (&Handle, u64),
    reply: ReplyRef<'_>,
    request: &RequestRef<'_>,
    whom: (ReplyTo, bool),
) {
    let base = sink.calls().frames.len();
    let mut detached = None;
    let at = At { here, tried: 1, memo };
    back(sink, base, (at, Last::There(reply)), request, whom, &mut detached);
    if let Some(detached) = detached {
        begin_detached(sink, request, detached);
    }
}

/// Starts routing a request that the router issued itself. It skips the fast path, which would not send a
/// delete to [all children that may hold the key](super::Route::holders).
#[cold]
fn begin_own<C: RequestSink>(sink: &mut C, handle: &Handle, request: &RequestRef<'_>, whom: (ReplyTo, bool)) {
    let base = sink.calls().frames.len();
    let mut detached = None;
    back(
        sink,
        base,
        (At::new(handle), Last::None),
        request,
        whom,
        &mut detached,
    );
    if let Some(detached) = detached {
        begin_detached(sink, request, detached);
    }
}

/// Handles a request that the server did not accept. A route handle that watches for misses sees the failure
/// first, because the client may get it as a miss.
#[cold]
fn not_sent<C: RequestSink>(
    sink: &mut C,
    watching: Option<&Handle>,
    failure: ReplyRef<'_>,
    request: &RequestRef<'_>,
    whom: (ReplyTo, bool),
    detached: &mut Beside,
) {
    let Some(here) = watching else {
        return conclude(sink, request, whom, Some(failure));
    };
    let base = sink.calls().frames.len();
    let at = At {
        tried: 1,
        ..At::new(here)
    };
    back(sink, base, (at, Last::There(failure)), request, whom, detached);
}

#[cold]
fn begin_detached<C: RequestSink>(sink: &mut C, request: &RequestRef<'_>, detached: Vec<Detached>) {
    for beside in detached {
        contain(sink, ReplyTo::Discard, |sink| {
            let other = beside.request.as_ref().map(RequestRef::from);
            begin(
                sink,
                &beside.handle,
                other.as_ref().unwrap_or(request),
                ReplyTo::Discard,
                false,
            );
        });
    }
}

/// Delivers a reply to the suspended request, task or client that waits for it.
#[inline(always)]
pub(crate) fn deliver<C: RequestSink>(sink: &mut C, target: &ReplyTarget<'_>, reply: ReplyRef<'_>) {
    match target.to {
        ReplyTo::Call(id) => resume(sink, id, reply),
        ReplyTo::Task { id, place } => sink.calls().reply_to_task(id, place, reply.to_reply()),
        _ => sink.answer(target, reply),
    }
}

/// Resumes a suspended request with its reply.
#[inline(never)]
fn resume<C: RequestSink>(sink: &mut C, id: CallId, reply: ReplyRef<'_>) {
    if let Some(call) = sink.calls().calls.remove(id) {
        contain(sink, call.to, |sink| go_on(sink, call, reply));
    }
}

fn go_on<C: RequestSink>(sink: &mut C, mut call: SuspendedRequest, reply: ReplyRef<'_>) {
    let calls = sink.calls();
    let base = calls.frames.len();
    calls.frames.append(&mut call.room.frames);
    let frame = calls.pop(base);
    let (single, mut scratch);
    let request = match &call.request {
        StoredRequest::There { from } => {
            let read = protocol::request(&call.room.wire);
            single = read
                .as_ref()
                .and_then(KeyRequest::of)
                .expect("kept as it was encoded");
            scratch = KeyScratch::new();
            RequestRef::new(&single, single.key(&mut scratch), *from)
        }
        StoredRequest::Whole(request) => RequestRef::from(request),
    };
    let last = match &call.request {
        StoredRequest::Whole(request) if call.renames => Last::Here(reply.to_reply().naming(request)),
        _ => Last::There(reply),
    };
    let whom = (call.to, call.quiet);
    match frame {
        Some(frame) => {
            let mut detached = None;
            let at = At {
                here: &frame.handle,
                tried: frame.tried,
                memo: frame.memo,
            };
            back(sink, base, (at, last), &request, whom, &mut detached);
            if let Some(detached) = detached {
                begin_detached(sink, &request, detached);
            }
        }
        None => conclude(sink, &request, whom, last.get()),
    }
    sink.calls().recycle(call.room);
}

/// The route handle that a request has reached, and the handle's state for this request.
struct At<'h> {
    here: &'h Handle,
    tried: usize,
    memo: u64,
}

impl<'h> At<'h> {
    const fn new(here: &'h Handle) -> Self {
        Self {
            here,
            tried: 0,
            memo: 0,
        }
    }

    fn step(
        &mut self,
        calls: &RequestTable,
        request: &RequestRef<'_>,
        last: Option<ReplyRef<'_>>,
        detached: &mut Beside,
    ) -> Step<'h> {
        if request.is_own_delete() && self.here.holders(request.key).is_some() {
            return Step::Task;
        }
        let mut cx = RouteContext {
            request,
            last,
            tried: self.tried,
            memo: self.memo,
            worker: &calls.worker,
            explains: false,
            detached,
        };
        let step = self.here.step(&mut cx);
        self.memo = cx.memo;
        step
    }
}

/// Gives a waiting route handle its child's reply, and continues routing the request.
fn back<C: RequestSink>(
    sink: &mut C,
    base: usize,
    (mut at, last): (At<'_>, Last<'_>),
    request: &RequestRef<'_>,
    whom: (ReplyTo, bool),
    detached: &mut Beside,
) {
    let step = at.step(sink.calls(), request, last.get(), detached);
    walk(sink, base, (at, step, last), request, whom, detached);
}

/// Runs route handles until the request is sent, suspended or answered. The request's stack frames start at
/// index `base`.
fn walk<C: RequestSink>(
    sink: &mut C,
    base: usize,
    (at, step, last): (At<'_>, Step<'_>, Last<'_>),
    request: &RequestRef<'_>,
    whom: (ReplyTo, bool),
    detached: &mut Beside,
) {
    let mut answer = match descend(sink, base, (at, step, last), request, whom, detached) {
        Some(answer) => answer,
        None => return,
    };
    while let Some(frame) = sink.calls().pop(base) {
        let mut at = At {
            here: &frame.handle,
            tried: frame.tried,
            memo: frame.memo,
        };
        let step = at.step(sink.calls(), request, answer.get(), detached);
        answer = match descend(sink, base, (at, step, answer), request, whom, detached) {
            Some(answer) => answer,
            None => return,
        };
    }
    conclude(sink, request, whom, answer.get());
}

/// Carries out a route handle's decision, and those of the children that the request then reaches. If a reply
/// is available immediately, returns it for the innermost handle that waits for one.
fn descend<'l, C: RequestSink>(
    sink: &mut C,
    base: usize,
    (mut at, mut step, mut last): (At<'_>, Step<'_>, Last<'l>),
    request: &RequestRef<'_>,
    (to, quiet): (ReplyTo, bool),
    detached: &mut Beside,
) -> Option<Last<'l>> {
    let mut attempt = Attempt::NONE;
    loop {
        let calls = sink.calls();
        let waits = calls.waits(base);
        if let Step::Attempt(_, terms) = step {
            attempt = terms;
            attempt.pool = PoolId::NONE;
        }
        match step {
            Step::Forward(child) => at = At::new(child),
            Step::Try(child) | Step::Watch(child, _) | Step::Attempt(child, _) => {
                calls.frames.push(Frame {
                    handle: Rc::clone(at.here),
                    tried: at.tried + 1,
                    memo: at.memo,
                });
                at = At::new(child);
            }
            Step::Send(server) => {
                let sent = if waits {
                    sink.calls().worker.attempt.set(attempt);
                    let admitted = sink.admits(server, request);
                    sink.calls().worker.attempt.set(Attempt::NONE);
                    admitted.and_then(|()| {
                        // Route handles wait for this request's reply, so the reply must not be suppressed,
                        // even if the client asked for that.
                        let call = sink.calls().suspend(base, request, (to, quiet), false);
                        let sent = send_attempt(sink, (server, attempt), request, (call, false));
                        if sent.is_err() {
                            // The request was not sent, so no reply will come. Give the failure to the
                            // waiting route handles now.
                            sink.calls().cancel_suspension(call);
                        }
                        sent
                    })
                } else {
                    sink.send(server, request, to, quiet)
                };
                return match sent {
                    Ok(()) => None,
                    Err((error, gets)) => Some(Last::Here(Reply::Failed { error, gets })),
                };
            }
            Step::Rewrite(other, child) => {
                let renames = other.key[..] != *request.key;
                let (to, quiet) = if waits || renames {
                    (calls.suspend(base, request, (to, quiet), renames), false)
                } else {
                    (to, quiet)
                };
                contain(sink, to, |sink| {
                    begin(sink, child, &RequestRef::from(&other), to, quiet);
                });
                return None;
            }
            Step::Task => {
                let (to, quiet) = if waits {
                    (calls.suspend(base, request, (to, quiet), false), false)
                } else {
                    (to, quiet)
                };
                let tried = Tried {
                    last: last.into_reply(),
                    memo: at.memo,
                };
                contain(sink, to, |sink| {
                    begin_task(sink, at.here, tried, request.owned(), (to, quiet));
                });
                return None;
            }
            Step::Reply(reply) => return Some(Last::Here(reply)),
            Step::Nothing => {
                calls.worker.counters.dev_null.add(1);
                return Some(Last::Here(request.nothing()));
            }
            Step::Accept => return Some(last),
        }
        last = Last::None;
        step = at.step(sink.calls(), request, None, detached);
    }
}

/// Delivers the route tree's final reply to the request's recipient.
fn conclude<C: RequestSink>(
    sink: &mut C,
    request: &RequestRef<'_>,
    (to, quiet): (ReplyTo, bool),
    reply: Option<ReplyRef<'_>>,
) {
    let mut note = Vec::new();
    if request.expect == ReplyFormat::MetaGet {
        request.note(&mut note);
    }
    let target = ReplyTarget {
        to,
        op: request.op,
        expect: request.expect,
        quiet,
        note: &note,
    };
    if request.op.ignores_item()
        && let Some(reply) = reply.filter(|reply| reply.failed())
    {
        sink.overwrite_failed(to, request, reply);
    }
    match reply {
        Some(reply) => deliver(sink, &target, reply),
        None => deliver(sink, &target, request.nothing().as_ref()),
    }
}

/// Starts the task of `handle` for a request. Returns `None` if the worker has too many.
pub(crate) fn begin_task<C: RequestSink>(
    sink: &mut C,
    handle: &Handle,
    tried: Tried,
    request: Rc<OwnedRequest>,
    (to, quiet): (ReplyTo, bool),
) -> Option<TaskId> {
    let calls = sink.calls();
    if calls.tasks.len() >= TASKS_MAX
        && matches!(
            to,
            ReplyTo::Discard | ReplyTo::Unread { .. } | ReplyTo::Task { .. }
        )
    {
        calls.worker.counters.background_dropped.add(1);
        let busy = ReplyRef::Failed {
            error: UpstreamError::Busy,
            gets: FailureReply::Error,
        };
        conclude(sink, &RequestRef::from(&request), (to, quiet), Some(busy));
        return None;
    }
    let worker = Rc::clone(&calls.worker);
    let subrequests = Rc::default();
    let client = sink.client(to);
    let origin = sink.origin(to);
    let requester = if request.op.is_get() {
        None
    } else {
        sink.requester(to)
    };
    let id = sink.calls().tasks.insert_with(|id| {
        let mut cx = TaskContext::new(id, client, &subrequests, &worker);
        cx.origin = origin;
        cx.requester = requester;
        let is_own = RequestRef::from(&request).is_own_delete();
        let answer = match is_own.then(|| handle.holders(&request.key)).flatten() {
            Some(holders) => own_deletes::everywhere(&holders, Rc::clone(&request), cx),
            None => Rc::clone(handle).task(tried, Rc::clone(&request), cx),
        };
        Task {
            answer: Some(answer),
            subrequests,
            to,
            quiet,
            request: Rc::clone(&request),
            client,
            began: worker.now.get(),
            has_run: false,
        }
    });
    sink.calls().deadlines.task_began(worker.now.get());
    sink.task_began(id, to, &request);
    // Poll immediately, so that the task's first subrequests are queued before the client's next request.
    if !(handle.keeps_order_of_reads() && sink.holds_task(id, to, &request)) {
        poll(sink, id);
    }
    Some(id)
}

/// Polls the woken tasks in the order in which they were woken, so that a client's writes reach each server
/// in order.
pub(crate) fn run_tasks<C: RequestSink>(sink: &mut C) {
    while !sink.calls().is_idle() {
        let calls = sink.calls();
        let mut woken = std::mem::take(&mut calls.woken);
        woken.append(&mut calls.worker.woken.borrow_mut());
        calls.worker.mailbox.take(&mut woken);
        for id in woken {
            poll(sink, id);
        }
    }
}

/// Fails the tasks that have reached [their deadline](super::deadline), and wakes the others that last long.
pub(crate) fn check_tasks<C: RequestSink>(sink: &mut C) {
    let calls = sink.calls();
    let tasks = calls.tasks.iter().map(|(id, task)| (id, task.began));
    let Some(due) = calls.deadlines.check(tasks, &calls.worker) else {
        return;
    };
    let has_run = |id: &TaskId| calls.tasks.get(*id).is_some_and(|task| task.has_run);
    calls.woken.extend(due.lasting.into_iter().filter(has_run));
    for id in due.overdue {
        let Some(task) = sink.calls().tasks.get(id) else {
            continue;
        };
        let to = task.to;
        if !matches!(sink.calls().end(to), ReplyTo::Task { .. }) {
            sink.calls().worker.counters.overdue_requests.add(1);
        }
        end_task(
            sink,
            id,
            Reply::server_error("the request has waited too long inside the router"),
        );
    }
}

fn end_task<C: RequestSink>(sink: &mut C, id: TaskId, reply: Reply) {
    let Some(task) = sink.calls().tasks.remove(id) else {
        return;
    };
    sink.task_ended(id);
    contain(sink, task.to, |sink| {
        let whom = (task.to, task.quiet);
        if !sink.routes_held(&task, &reply) {
            conclude(sink, &RequestRef::from(&task.request), whom, Some(reply.as_ref()));
        }
    });
}

fn poll<C: RequestSink>(sink: &mut C, id: TaskId) {
    let calls = sink.calls();
    let Some(mut answer) = calls.tasks.get_mut(id).and_then(|task| task.answer.take()) else {
        return;
    };
    let polled = catch_unwind(AssertUnwindSafe(|| {
        answer.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }));
    let has_joined_line = calls.worker.has_joined_line.take();
    match polled {
        Ok(Poll::Pending) => {
            if let Some(task) = calls.tasks.get_mut(id) {
                task.answer = Some(answer);
                task.has_run = true;
                if has_joined_line {
                    let to = task.to;
                    sink.joined_line(to);
                }
            }
        }
        Ok(Poll::Ready(reply)) => end_task(sink, id, reply),
        Err(_) => end_task(sink, id, AFTER_A_BUG),
    }
    let worker = Rc::clone(&sink.calls().worker);
    for pending_writes in worker.pending_writes.take() {
        sink.enqueue(pending_writes);
    }
    for begun in worker.begun.take() {
        contain(sink, begun.to, |sink| {
            let request = RequestRef::from(&begun.request);
            begin(sink, &begun.handle, &request, begun.to, false);
        });
    }
}

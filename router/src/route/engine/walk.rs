//! Carries requests through the tree: takes the handles' steps until there is something to send, and again when a reply has
//! come. Sans-io: who sends is a [`RequestSink`].
//!
//! A handle that waits for a child leaves a [`Frame`]. A request without frames needs nothing but its place in the server's
//! queue; one with frames is kept in a [`SuspendedRequest`], whose room is used again. A reply, a timeout and a server that takes nothing
//! all come back the same way, so nothing is decided twice, and an error that a server says is a failure like any other.
//!
//! Example: `get user:1` under a `FailoverRoute` with the servers `a` and `b`, and `a` does not answer.
//!
//! ```text
//! who decides      what it knows         its step       what becomes of it
//! FailoverRoute    the request           Try(a)         a frame remembers that it waits
//! server a         the request           Send           the request goes into the buffer of `a`: the walk pauses
//! FailoverRoute    a timeout             Try(b)
//! server b         the request           Send           … into the buffer of `b`
//! FailoverRoute    a value               Accept         the client gets the value
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use protocol::meta::KeyScratch;
use servers::server::FailureReply;

use super::Handle;
use super::step::{Beside, Detached, RouteContext, Step, Tried};
use super::task::{PendingWrite, Task, TaskContext, WorkerContext};
use crate::wire::arena::Arena;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{CallId, CallTag, ClientId, ReplyTo, ServerId, TaskId, TaskTag, Watcher};
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef};

/// Tasks of one worker under way at a time; what would be begun beside requests beyond that is left out and counted.
pub(crate) const TASKS_MAX: usize = 65_536;
/// Calls whose room is kept, and how much of it for a request.
const SPARES_MAX: usize = 1024;
const WIRE_KEPT_BYTES: usize = 16 * 1024;

/// Whom an answer is for, and what has to be known of the request to tell it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyTarget<'a> {
    pub to: ReplyTo,
    pub op: Op,
    pub expect: ReplyFormat,
    /// Hides the ordinary answer.
    pub quiet: bool,
    /// What a miss of `mg` says.
    pub note: &'a [u8],
}

impl ReplyTarget<'_> {
    /// Handles that wait for one key of a retrieval.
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

/// Who sends, and takes answers.
pub(crate) trait RequestSink {
    fn calls(&mut self) -> &mut RequestTable;

    /// Whether a server takes a request now.
    fn admits(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
    ) -> Result<(), (UpstreamError, FailureReply)>;

    /// Queues a request for a server, if that takes it.
    fn send(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
        to: ReplyTo,
        quiet: bool,
    ) -> Result<(), (UpstreamError, FailureReply)>;

    /// Takes the answer for a client, or for nobody.
    fn answer(&mut self, target: &ReplyTarget<'_>, reply: ReplyRef<'_>);

    /// Has an invalidation kept; [`RequestTable::reply_to_task`] tells how that went.
    fn enqueue(&mut self, pending_writes: PendingWrite);

    /// The client whose request it is that `to` waits for, if there is one.
    fn client(&self, _to: ReplyTo) -> Option<ClientId> {
        None
    }

    /// Whether a client waits for each reply before it asks again.
    fn asks_in_turn(&mut self, _client: ClientId) -> bool {
        true
    }

    /// A client's request has hit a bug, and nobody will answer it.
    fn close_for_bug(&mut self, _to: ReplyTo) {}

    /// A task begins, or ends, that answers `to`.
    fn task_began(&mut self, _id: TaskId, _to: ReplyTo, _request: &Rc<OwnedRequest>) {}
    fn task_ended(&mut self, _id: TaskId) {}
}

/// A handle that waits for a child.
struct Frame {
    handle: Handle,
    tried: usize,
    memo: u64,
}

/// A request for whose reply handles wait.
pub(crate) struct SuspendedRequest {
    to: ReplyTo,
    quiet: bool,
    request: Kept,
    /// The reply names another key than the client's.
    renames: bool,
    room: Room,
}

/// A request as it is kept.
enum Kept {
    /// In the [`Room`], as a server is sent it.
    There {
        from: u64,
    },
    Whole(Rc<OwnedRequest>),
}

/// What of a [`SuspendedRequest`] is used again.
#[derive(Default)]
struct Room {
    /// The innermost last.
    frames: Vec<Frame>,
    wire: BytesMut,
}

/// Requests on their ways.
pub(crate) struct RequestTable {
    pub worker: Rc<WorkerContext>,
    calls: Arena<SuspendedRequest, CallTag>,
    tasks: Arena<Task, TaskTag>,
    /// Handles that wait in the walk under way.
    frames: Vec<Frame>,
    spares: Vec<Room>,
    /// Tasks that have got a reply.
    woken: Vec<TaskId>,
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
        }
    }

    /// Whether no task has anything to do now.
    pub(crate) fn is_idle(&self) -> bool {
        self.woken.is_empty() && self.worker.woken.borrow().is_empty() && self.worker.mailbox.is_empty()
    }

    /// Tasks under way.
    pub(crate) fn tasks(&self) -> usize {
        self.tasks.len()
    }

    /// Requests that handles or tasks wait for.
    pub(crate) fn under_way(&self) -> usize {
        self.tasks.len() + self.calls.len()
    }

    /// Who waits at the end of a chain of calls.
    pub(crate) fn end(&self, mut to: ReplyTo) -> ReplyTo {
        while let ReplyTo::Call(id) = to {
            to = self.calls.get(id).map_or(ReplyTo::Nobody, |call| call.to);
        }
        to
    }

    /// The same, and at the end of a chain of tasks.
    pub(crate) fn origin(&self, to: ReplyTo) -> ReplyTo {
        match self.end(to) {
            ReplyTo::Task { id, .. } => match self.tasks.get(id) {
                Some(task) => self.origin(task.to),
                None => ReplyTo::Nobody,
            },
            to => to,
        }
    }

    /// Gives a task the reply to what it asked `place`-th.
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
            Kept::There { from: request.from }
        } else {
            Kept::Whole(request.owned())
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

    /// Forgets the handles that waited in a walk that a panic has ended.
    pub(crate) fn forget_walk(&mut self) {
        self.frames.clear();
    }

    /// Undoes [`RequestTable::suspend`] for a request that was not sent: its handles stand in the frames again.
    #[cold]
    fn cancel_suspension(&mut self, call: ReplyTo) {
        if let ReplyTo::Call(id) = call
            && let Some(mut call) = self.calls.remove(id)
        {
            self.frames.append(&mut call.room.frames);
            self.recycle(call.room);
        }
    }

    /// Keeps the room of a call that has ended for the next.
    fn recycle(&mut self, mut room: Room) {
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

/// The reply of the child tried last.
enum Last<'a> {
    None,
    /// Where it came in.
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

/// Does a part of a request's way. If that panics, whoever waits for the request hears of a failure: handles and tasks decide what
/// is next, and a client's connection is closed. Nobody else notices.
fn contain<C: RequestSink>(sink: &mut C, to: ReplyTo, part: impl FnOnce(&mut C)) {
    let base = sink.calls().frames.len();
    if catch_unwind(AssertUnwindSafe(|| part(sink))).is_err() {
        sink.calls().frames.truncate(base);
        fail(sink, to);
    }
}

/// What becomes of a request that has hit a bug: nobody knows what servers have done of it.
const AFTER_A_BUG: Reply = Reply::Failed {
    error: UpstreamError::Protocol,
    gets: FailureReply::Error,
};

/// Nobody will answer a request, because of a bug.
#[cold]
fn fail<C: RequestSink>(sink: &mut C, to: ReplyTo) {
    match to {
        ReplyTo::Call(id) => resume(sink, id, AFTER_A_BUG.as_ref()),
        ReplyTo::Task { id, place } => sink.calls().reply_to_task(id, place, AFTER_A_BUG),
        to => sink.close_for_bug(to),
    }
}

/// Has `handle` carry out a request.
pub(crate) fn begin<C: RequestSink>(
    sink: &mut C,
    handle: &Handle,
    request: &RequestRef<'_>,
    to: ReplyTo,
    quiet: bool,
) {
    let mut detached = None;
    let mut here = handle;
    // Most requests come down to one server, and nobody waits but their client.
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
    if let Step::Send(server) = step {
        let sent = match watch {
            None => sink.send(server, request, to, quiet),
            Some((_, watcher)) => {
                calls.worker.watcher.set(watcher);
                let sent = sink.send(server, request, to, quiet);
                sink.calls().worker.watcher.set(Watcher::NOBODY);
                sent
            }
        };
        if let Err((error, gets)) = sent {
            let (watching, failure) = (watch.map(|(handle, _)| handle), ReplyRef::Failed { error, gets });
            not_sent(sink, watching, failure, request, (to, quiet), &mut detached);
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
}

/// A server takes no request. Whoever watches the request decides about that: its client may get a miss.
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
        contain(sink, ReplyTo::Nobody, |sink| match &beside.request {
            Some(other) => begin(sink, &beside.handle, &other.into(), ReplyTo::Nobody, false),
            None => begin(sink, &beside.handle, request, ReplyTo::Nobody, false),
        });
    }
}

/// Gives a reply to whom it is for.
pub(crate) fn deliver<C: RequestSink>(sink: &mut C, target: &ReplyTarget<'_>, reply: ReplyRef<'_>) {
    match target.to {
        ReplyTo::Call(id) => resume(sink, id, reply),
        ReplyTo::Task { id, place } => sink.calls().reply_to_task(id, place, reply.to_reply()),
        _ => sink.answer(target, reply),
    }
}

/// The reply has come that handles wait for.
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
        Kept::There { from } => {
            let read = protocol::request(&call.room.wire);
            single = read
                .as_ref()
                .and_then(KeyRequest::of)
                .expect("kept as it was encoded");
            scratch = KeyScratch::new();
            RequestRef::new(&single, single.key(&mut scratch), *from)
        }
        Kept::Whole(request) => RequestRef::from(request),
    };
    let last = match &call.request {
        Kept::Whole(request) if call.renames => Last::Here(reply.to_reply().naming(request)),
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

/// Where in the tree a request is, and what its handle remembers.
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

/// A handle decides about the reply that it waited for.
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

/// Takes steps until the request is sent, kept or answered. Handles that wait stand in the frames from `base` on.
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

/// Carries out a step and those of the children that it leads to. The answer, if there is one already: it is for the
/// innermost handle that waits.
fn descend<'l, C: RequestSink>(
    sink: &mut C,
    base: usize,
    (mut at, mut step, mut last): (At<'_>, Step<'_>, Last<'l>),
    request: &RequestRef<'_>,
    (to, quiet): (ReplyTo, bool),
    detached: &mut Beside,
) -> Option<Last<'l>> {
    loop {
        let calls = sink.calls();
        let waits = calls.waits(base);
        match step {
            Step::Forward(child) => at = At::new(child),
            Step::Try(child) | Step::Watch(child, _) => {
                calls.frames.push(Frame {
                    handle: Rc::clone(at.here),
                    tried: at.tried + 1,
                    memo: at.memo,
                });
                at = At::new(child);
            }
            Step::Send(server) => {
                let sent = if waits {
                    sink.admits(server, request).and_then(|()| {
                        // Whoever waits hears every answer.
                        let call = sink.calls().suspend(base, request, (to, quiet), false);
                        let sent = sink.send(server, request, call, false);
                        if sent.is_err() {
                            // Nobody will answer the call: the handles decide now about the failure.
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

/// Gives the answer of a whole walk to whom it is for.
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
    match reply {
        Some(reply) => deliver(sink, &target, reply),
        None => deliver(sink, &target, request.nothing().as_ref()),
    }
}

/// Has `handle` carry a request on as a future.
pub(crate) fn begin_task<C: RequestSink>(
    sink: &mut C,
    handle: &Handle,
    tried: Tried,
    request: Rc<OwnedRequest>,
    (to, quiet): (ReplyTo, bool),
) {
    let calls = sink.calls();
    if calls.tasks.len() >= TASKS_MAX && matches!(to, ReplyTo::Nobody | ReplyTo::Task { .. }) {
        calls.worker.counters.background_dropped.add(1);
        let busy = ReplyRef::Failed {
            error: UpstreamError::Busy,
            gets: FailureReply::Error,
        };
        return conclude(sink, &RequestRef::from(&request), (to, quiet), Some(busy));
    }
    let (worker, subrequests) = (Rc::clone(&calls.worker), Rc::default());
    let client = sink.client(to);
    let asks_in_turn = client.is_some_and(|client| sink.asks_in_turn(client));
    let id = sink.calls().tasks.insert_with(|id| {
        let mut cx = TaskContext::new(id, client, &subrequests, &worker);
        cx.client_in_turn = client.filter(|_| asks_in_turn);
        Task {
            answer: Some(Rc::clone(handle).task(tried, Rc::clone(&request), cx)),
            subrequests,
            to,
            quiet,
            request: Rc::clone(&request),
        }
    });
    sink.task_began(id, to, &request);
    // At once: what it asks first is queued before whatever the client asks next.
    poll(sink, id);
}

/// Goes on with the tasks that have got something, in the order in which they did: what one client wrote first reaches each
/// server first.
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

fn poll<C: RequestSink>(sink: &mut C, id: TaskId) {
    let calls = sink.calls();
    let Some(mut answer) = calls.tasks.get_mut(id).and_then(|task| task.answer.take()) else {
        return;
    };
    let polled = catch_unwind(AssertUnwindSafe(|| {
        answer.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }));
    if let Ok(Poll::Pending) = polled {
        if let Some(task) = calls.tasks.get_mut(id) {
            task.answer = Some(answer);
        }
    } else if let Some(task) = calls.tasks.remove(id) {
        sink.task_ended(id);
        let reply = match polled {
            Ok(Poll::Ready(reply)) => reply,
            _ => AFTER_A_BUG,
        };
        contain(sink, task.to, |sink| {
            let whom = (task.to, task.quiet);
            conclude(sink, &RequestRef::from(&task.request), whom, Some(reply.as_ref()));
        });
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

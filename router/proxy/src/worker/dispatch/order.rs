//! Keeps a client's requests for one key in the order in which it sent them, behind every route.
//!
//! | earlier request | later request | what waits |
//! |---|---|---|
//! | goes straight to one server | any | nothing, because the server keeps the order |
//! | a write that runs as a task | any | the client's connection |
//! | a get that takes several steps | any | only that request, before it enters the route tree |

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use host::Rule;
use protocol::Request;
use protocol::meta::KeyScratch;

use crate::route::engine::walk::{self, Way};
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef};
use crate::worker::Core;
use crate::worker::sessions::flow::Hold;
use crate::worker::sessions::reads::SharedGet;

/// A write that runs as a task has about so many requests at one server.
const REQUESTS_PER_WRITE: usize = 4;

impl Core {
    /// Whether a request must wait for the client's earlier write of the same key, which is still running as
    /// a task. This gives clients read-your-writes on every route.
    pub(super) fn has_to_wait(&mut self, id: ClientId, request: &Request<'_>) -> bool {
        let keys_max = self.writes_max();
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return false;
        };
        if client.writes.is_empty() {
            return false;
        }
        if client.writes.are_many(keys_max) || matches!(request, Request::FlushAll(_)) {
            client.flow.hold(Hold::AllWrites);
            return true;
        }
        let waits = match request {
            Request::Get(get) => get
                .keys
                .into_iter()
                .any(|key| client.awaits_write(key.as_bytes())),
            request => KeyRequest::of(request)
                .is_some_and(|single| client.awaits_write(single.key(&mut KeyScratch::new()))),
        };
        client.has_waited |= waits && matches!(request, Request::Arith(_));
        waits
    }

    /// How many writes of one client may run as tasks. While all clients together have many, each gets one at a time.
    pub(super) fn writes_max(&self) -> usize {
        let most = (self.settings.upstream.max_inflight / REQUESTS_PER_WRITE).min(walk::TASKS_MAX / 2);
        if self.calls.under_way() > most { 1 } else { most }
    }

    /// Routes a client's request for one key, or one key of its multiget. `seq` is the place of the reply.
    /// `may_wait` comes from [`OpenGets::begin_request`](crate::worker::sessions::reads::OpenGets::begin_request).
    #[inline(always)]
    pub(super) fn route_in_order(
        &mut self,
        (id, seq, may_wait): (ClientId, Option<u32>, bool),
        root: &Handle,
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) {
        if self.is_abandoned(request, (to, quiet)) {
            return self.refuse(request, (to, quiet));
        }
        let held = may_wait.then(|| self.behind_gets(id, root, request)).flatten();
        if !request.op.is_get() {
            return self.begin_write((id, held.is_some()), root, request, (to, quiet));
        }
        if !self.backpressure.servers.is_empty()
            && let Some((seq, client)) = seq.zip(self.sessions.clients.get_mut(id))
        {
            client.delayed_keys.note(seq, request.key);
        }
        let (route, shared) = held.unzip();
        let route = route.as_ref().unwrap_or(root);
        if walk::begin(self, route, request, to, quiet) == Way::InSteps
            && let Some((seq, client)) = seq.zip(self.sessions.clients.get_mut(id))
        {
            client.gets.note(seq, request.key, shared.flatten());
        }
    }

    /// The route for a request that must wait for an earlier get of its key, and the reply that it shares.
    #[inline(never)]
    fn behind_gets(
        &self,
        id: ClientId,
        root: &Handle,
        request: &RequestRef<'_>,
    ) -> Option<(Handle, Option<Rc<SharedGet>>)> {
        let waits =
            !host::without(Rule::WritesWaitForEarlierGets) && !host::without(Rule::WritesWaitAtTheRoot);
        if !waits {
            return None;
        }
        let client = self.sessions.clients.get(id)?;
        let last = client.gets.last_of(request.key, &client.queue)?;
        let is_plain = matches!(request.op, Op::Get | Op::Gets) && request.expect == ReplyFormat::Retrieval;
        let is_same =
            |get: &Rc<SharedGet>| !get.has_begun.get() && get.op == request.op && *get.key == *request.key;
        let shared = is_plain.then(|| {
            last.shared.clone().filter(is_same).unwrap_or_else(|| {
                Rc::new(SharedGet {
                    key: request.key.into(),
                    op: request.op,
                    has_begun: Cell::new(false),
                    reply: OnceCell::new(),
                })
            })
        });
        let route = Rc::new(AfterReads {
            root: Rc::clone(root),
            shared: shared.clone(),
        });
        Some((route, shared))
    }
}

/// Passes a get to the route tree when its client's earlier gets of the key have ended.
struct AfterReads {
    root: Handle,
    shared: Option<Rc<SharedGet>>,
}

impl Route for AfterReads {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let Some(shared) = &self.shared else {
                return cx.ask(&self.root, &request).await;
            };
            if let Some(reply) = shared.reply.get() {
                return reply.clone();
            }
            shared.has_begun.set(true);
            let reply = cx.ask(&self.root, &request).await;
            shared.reply.get_or_init(|| reply).clone()
        })
    }

    fn keeps_order_of_reads(&self) -> bool {
        true
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

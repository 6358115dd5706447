//! Keeps a client's requests for one key in the order in which it sent them, behind every route.
//!
//! | earlier request | later request | what waits |
//! |---|---|---|
//! | goes straight to one server | any | nothing, because the server keeps the order |
//! | a write that runs as a task | any | the client's connection |
//! | a get that takes several steps | a write | only the write, before it enters the route tree |

use std::borrow::Cow;
use std::rc::Rc;

use bytes::Bytes;
use protocol::Request;
use protocol::meta::KeyScratch;

use crate::route::engine::walk::{self, Way};
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{KeyRequest, Op, OwnedRequest, RequestRef};
use crate::worker::Core;
use crate::worker::sessions::replies::Reads;

impl Core {
    /// Whether a request must wait for the client's earlier write of the same key, which is still running as
    /// a task. This gives clients read-your-writes on every route.
    pub(super) fn has_to_wait(&mut self, id: ClientId, request: &Request<'_>) -> bool {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return false;
        };
        if client.writes.is_empty() {
            return false;
        }
        let writes = &client.writes;
        let copy = |key: &[u8]| writes.include(key).then(|| Bytes::copy_from_slice(key));
        client.waits_for = match request {
            Request::Get(get) => get.keys.into_iter().find_map(|key| copy(key.as_bytes())),
            Request::FlushAll(_) => Some(Bytes::new()),
            request => KeyRequest::of(request).and_then(|single| copy(single.key(&mut KeyScratch::new()))),
        };
        client.has_waited |= client.waits_for.is_some() && matches!(request, Request::Arith(_));
        client.waits_for.is_some()
    }

    /// Routes a client's request for one key. `has_reads` is false if the client has no get in several steps.
    #[inline]
    pub(super) fn route_in_order(
        &mut self,
        (id, has_reads): (ClientId, bool),
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) {
        let root = match has_reads && self.would_overtake(id, request) {
            true => Rc::new(AfterReads(Rc::clone(&self.root))),
            false => Rc::clone(&self.root),
        };
        if walk::begin(self, &root, request, to, quiet) == Way::InSteps && request.op.is_get() {
            self.note_read(to, Reads::key(request.key));
        }
    }

    #[cold]
    fn would_overtake(&mut self, id: ClientId, request: &RequestRef<'_>) -> bool {
        let changes_item = !matches!(request.op, Op::Get | Op::Gets) || request.asks_for_lease();
        let client = self.sessions.clients.get_mut(id).filter(|_| changes_item);
        client.is_some_and(|client| !client.queue.open_reads(Some(request.key)).is_empty())
    }

    /// Records that the reply for `to` is that of a get in several steps.
    pub(super) fn note_read(&mut self, to: ReplyTo, reads: Reads) {
        let slot = match to {
            ReplyTo::Client { id, seq } => Some((id, seq)),
            ReplyTo::Frame(frame) => self.sessions.awaited.get(frame).map(|frame| (frame.client, frame.seq)),
            _ => None,
        };
        if let Some((id, seq)) = slot
            && let Some(client) = self.sessions.clients.get_mut(id)
        {
            client.queue.note_reads(seq, reads);
        }
    }
}

/// Passes a write to the route tree when its client's earlier gets have ended.
struct AfterReads(Handle);

impl Route for AfterReads {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move { cx.ask(&self.0, &request).await })
    }

    fn keeps_order_of_reads(&self) -> bool {
        true
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

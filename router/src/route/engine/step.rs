//! The interface of a route handle: the inputs of one routing step and its possible decisions.

use std::borrow::Cow;
use std::rc::Rc;

use super::task::{TaskContext, WorkerContext};
use super::{Answer, Explanation, Handle, ready_reply};
use crate::wire::ids::{ClientId, ServerId, Watcher};
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{OwnedRequest, RequestRef};

/// A handle's decision about a request.
pub(crate) enum Step<'r> {
    /// Send the request to this server and return its reply.
    Send(ServerId),
    /// Pass the request to this child and return its reply. This handle is not called again.
    Forward(&'r Handle),
    /// Send the request to this child, then call this handle again with the reply.
    Try(&'r Handle),
    /// Like `Forward`, and as cheap on a hit, but this handle learns of a miss. It gets another step, or a
    /// call to [`Route::missed`] if no other handle waits for the reply.
    Watch(&'r Handle, Watcher),
    /// Send the child this request instead of the original. The reply carries the client's original key.
    Rewrite(Rc<OwnedRequest>, &'r Handle),
    /// Return this reply.
    Reply(Reply),
    /// Drop the request and return a miss or "not stored".
    Nothing,
    /// Return the reply of the child that was tried last.
    Accept,
    /// Continue as a future in [`Route::task`].
    Task,
}

/// The inputs of a routing step. An explanation runs the same steps, so a handle must check
/// [`RouteContext::explains`] before any side effect.
pub(crate) struct RouteContext<'a> {
    pub request: &'a RequestRef<'a>,
    /// The reply from the child that this route handle tried last.
    pub last: Option<ReplyRef<'a>>,
    /// Number of children that this handle has tried for this request.
    pub tried: usize,
    /// Scratch state of the handle, preserved while it waits for a child.
    pub memo: u64,
    pub worker: &'a WorkerContext,
    /// Dry run: send nothing and change nothing.
    pub explains: bool,
    pub detached: &'a mut Beside,
}

/// The background requests that a step started. Usually `None`, which is free to create and drop.
pub(crate) type Beside = Option<Vec<Detached>>;

/// A background request whose reply is discarded.
pub(crate) struct Detached {
    pub handle: Handle,
    /// The request to send, or `None` for the original request.
    pub request: Option<Rc<OwnedRequest>>,
}

impl RouteContext<'_> {
    /// Also sends the current request to `handle`, in the background.
    pub(crate) fn detach(&mut self, handle: &Handle) {
        self.detached.get_or_insert_default().push(Detached {
            handle: Rc::clone(handle),
            request: None,
        });
    }

    /// Sends `request` to `handle` in the background.
    pub(crate) fn detach_request(&mut self, handle: &Handle, request: Rc<OwnedRequest>) {
        self.detached.get_or_insert_default().push(Detached {
            handle: Rc::clone(handle),
            request: Some(request),
        });
    }

    /// Counts a failover, except in a dry run.
    pub(crate) fn count_failover(&self) {
        if !self.explains {
            self.worker.count_failover();
        }
    }
}

/// The last child reply that a handle received before it continued as a task.
#[derive(Debug, Default)]
pub(crate) struct Tried {
    pub last: Option<Reply>,
}

/// A route handle: a node of the route tree. Each worker has its own instances.
pub(crate) trait Route {
    /// Decides what to do with a request. Called when the request arrives and after each tried child replies.
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r>;

    /// Continues a request as a future after [`Step::Task`].
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, _cx: TaskContext) -> Answer {
        debug_assert!(false, "no step of it is a task");
        ready_reply(Reply::nothing(&request))
    }

    /// Called before a client gets misses for keys that this handle [watches](Step::Watch). Returns whether
    /// to send the misses now. If false, [`Route::task`] is called immediately for one of the keys, and the
    /// client waits for its reply. `client` is set only if the client does not pipeline.
    fn missed(&self, _keys: &[&[u8]], _client: Option<ClientId>) -> bool {
        true
    }

    /// Whether this handle may delay the misses that it watches.
    fn holds_back(&self) -> bool {
        false
    }

    /// Describes in one line of an explanation what this handle does with the request. With `None`, no line
    /// is added and the children are not followed.
    fn about(&self, request: &RequestRef<'_>, into: &mut Explanation) -> Option<Cow<'static, str>>;

    /// The children that may receive the request, first choice first. Explanations need this for handles that
    /// choose at random or run as a task.
    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        None
    }

    /// The children that receive the write `request`. Implemented by handles that only fan out a write or
    /// only select a child.
    fn written_to(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        None
    }

    /// All children from which a client could read `key`, if a client's delete does not wait for each of them.
    /// The router's [own deletes](super::own_deletes) go there instead of taking a step. List a child before
    /// those that it fills.
    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        None
    }

    /// Whether this handle answers every request with an error.
    fn refuses_all(&self) -> bool {
        false
    }

    /// The connection that all requests go to, if this is a server's route with one connection. A parent may
    /// send there directly.
    fn server(&self) -> Option<ServerId> {
        None
    }

    /// The index of the child that `key` hashes to, if this handle selects by hash.
    fn chosen(&self, _key: &[u8]) -> Option<usize> {
        None
    }
}

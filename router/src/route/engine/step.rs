//! One decision of a route handle: what it knows, and what it may decide.

use std::borrow::Cow;
use std::rc::Rc;

use super::task::{TaskContext, WorkerContext};
use super::{Answer, Explanation, Handle, ready_reply};
use crate::wire::ids::{ClientId, ServerId, Watcher};
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{OwnedRequest, RequestRef};

/// What becomes of a request.
pub(crate) enum Step<'r> {
    /// This server's reply is the answer.
    Send(ServerId),
    /// The child's answer is the answer: this handle is done.
    Forward(&'r Handle),
    /// The child is asked, and this handle decides again with its reply.
    Try(&'r Handle),
    /// The child is asked, and its answer is the answer unless that is a miss. Then this handle decides again, or is asked by
    /// [`Route::missed`] if nobody but it waited for the reply. A hit costs no more than with `Forward`.
    Watch(&'r Handle, Watcher),
    /// The child is asked another request in place of this one. The client hears of the key that it asked for.
    Rewrite(Rc<OwnedRequest>, &'r Handle),
    /// This is the answer.
    Reply(Reply),
    /// Nowhere: a miss, or "not stored".
    Nothing,
    /// The reply of the child tried last is the answer.
    Accept,
    /// From here on it is a future: [`Route::task`].
    Task,
}

/// What a handle knows when it decides. Whatever it spends, counts or sends goes by [`RouteContext::explains`]: an
/// explanation takes the same steps and does nothing.
pub(crate) struct RouteContext<'a> {
    pub request: &'a RequestRef<'a>,
    /// The reply of the child tried last.
    pub last: Option<ReplyRef<'a>>,
    /// Children that this handle has tried for this request.
    pub tried: usize,
    /// A number of the handle's own, kept while it waits for a child.
    pub memo: u64,
    pub worker: &'a WorkerContext,
    /// Nobody is asked: it is only to be told what would be done.
    pub explains: bool,
    pub detached: &'a mut Beside,
}

/// What is carried out beside a request. Mostly nothing, which costs nothing to make and to drop.
pub(crate) type Beside = Option<Vec<Detached>>;

/// A request that is carried out beside another; nobody waits for it.
pub(crate) struct Detached {
    pub handle: Handle,
    /// `None`: the same request.
    pub request: Option<Rc<OwnedRequest>>,
}

impl RouteContext<'_> {
    /// Has another handle carry out the same request, too.
    pub(crate) fn detach(&mut self, handle: &Handle) {
        self.detached.get_or_insert_default().push(Detached {
            handle: Rc::clone(handle),
            request: None,
        });
    }

    /// Has another handle carry out this.
    pub(crate) fn detach_request(&mut self, handle: &Handle, request: Rc<OwnedRequest>) {
        self.detached.get_or_insert_default().push(Detached {
            handle: Rc::clone(handle),
            request: Some(request),
        });
    }

    /// Takes note that a request goes on to another server.
    pub(crate) fn count_failover(&self) {
        if !self.explains {
            self.worker.count_failover();
        }
    }
}

/// What a handle has tried before it goes on as a task.
#[derive(Debug, Default)]
pub(crate) struct Tried {
    pub last: Option<Reply>,
}

/// A node of the route tree, in one worker.
pub(crate) trait Route {
    /// What to do with a request: when it comes, and again after each child that was tried.
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r>;

    /// Carries a request on after [`Step::Task`].
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, _cx: TaskContext) -> Answer {
        debug_assert!(false, "no step of it is a task");
        ready_reply(Reply::nothing(&request))
    }

    /// A client is about to get misses of these keys, which this handle [watches](Step::Watch). Whether it gets them now. If not,
    /// [`Route::task`] follows at once, with a request for one of the keys, and the client waits for its reply. The client is
    /// named if it waits for each reply before it asks again.
    fn missed(&self, _keys: &[&[u8]], _client: Option<ClientId>) -> bool {
        true
    }

    /// Whether clients may have to wait for misses that this handle watches.
    fn holds_back(&self) -> bool {
        false
    }

    /// What it does with the request, in a line of an explanation; nothing if that says it all by itself.
    fn about(&self, request: &RequestRef<'_>, into: &mut Explanation) -> Option<Cow<'static, str>>;

    /// Whom it may ask, first choice first, where steps do not tell: they draw lots, or go on as a task.
    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        None
    }

    /// All children that are given what `request` writes, or the one that this handle chooses for it and does nothing else about.
    fn written_to(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        None
    }

    /// The one server that everything goes to, if this is that server's: who is above may send there at once.
    fn server(&self) -> Option<ServerId> {
        None
    }

    /// Which of its children a hash chooses, if this is one.
    fn chosen(&self, _key: &[u8]) -> Option<usize> {
        None
    }
}

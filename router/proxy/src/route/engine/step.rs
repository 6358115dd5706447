//! The inputs of one routing step, and its possible decisions.

use std::rc::Rc;

use super::Handle;
use super::task::WorkerContext;
use crate::wire::ids::{Attempt, ServerId, Watcher};
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{OwnedRequest, RequestRef};

/// A handle's decision about a request.
pub enum Step<'r> {
    /// The route handle sends the request to this server, and returns the server's reply.
    Send(ServerId),
    /// Pass the request to this child and return its reply. This handle is not called again.
    Forward(&'r Handle),
    /// Send the request to this child, then call this handle again with the reply.
    Try(&'r Handle),
    /// Pass the request to this child, and notify this handle only on a miss, so that a hit costs no more
    /// than with `Forward`. On a miss, the handle gets another step, or a call to
    /// [`Route::missed`](super::Route::missed) if no other handle waits for the reply.
    Watch(&'r Handle, Watcher),
    /// Send a get to this child, with a time limit because another replica could answer it too. As with
    /// `Try`, this handle is then called again.
    ///
    /// The get fails as late when the limit passes, or at once if the server already has an overdue reply. If
    /// the attempt names a pool, a hit may go straight to the client. After any other reply, the pool's
    /// current route then gets the next step.
    Attempt(&'r Handle, Attempt),
    /// Send the child this request instead of the original. The reply carries the client's original key.
    Rewrite(Rc<OwnedRequest>, &'r Handle),
    /// The route handle answers the request itself, with this reply.
    Reply(Reply),
    /// Drop the request and return a miss or "not stored".
    Nothing,
    /// Return the reply of the child that was tried last.
    Accept,
    /// The route handle continues with the request asynchronously, in [`Route::task`](super::Route::task).
    Task,
}

/// The inputs of a routing step. An explanation runs the same steps, so a handle must check
/// [`RouteContext::explains`] before any side effect.
pub struct RouteContext<'a> {
    pub request: &'a RequestRef<'a>,
    /// The reply from the child that this route handle tried last.
    pub last: Option<ReplyRef<'a>>,
    /// Number of children that this handle has tried for this request.
    pub tried: usize,
    /// A number that the route handle may use freely for this request. It is preserved while the handle waits
    /// for a child.
    pub memo: u64,
    pub worker: &'a WorkerContext,
    /// Dry run: send nothing and change nothing.
    pub explains: bool,
    pub detached: &'a mut Beside,
}

/// The background requests that a route handle has started in one step. Usually `None`, which is free to
/// create and drop.
pub(crate) type Beside = Option<Vec<Detached>>;

/// A background request whose reply is discarded.
pub struct Detached {
    pub handle: Handle,
    /// The request to send in the background, or `None` to send a copy of the client's request.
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
    pub fn detach_request(&mut self, handle: &Handle, request: Rc<OwnedRequest>) {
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
pub struct Tried {
    pub last: Option<Reply>,
    /// See [`RouteContext::memo`].
    pub memo: u64,
}

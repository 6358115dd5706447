//! The wait of a write for the earlier writes of its key.
//!
//! A silent server must cost the write one timeout in all. So the write sends `version` to its server when the wait
//! begins, and that request times out in its place. If the server answers, the write is sent with a whole timeout.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use servers::clock::Micros;

use super::Tables;
use super::open_writes::Ticket;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// How a wait has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    InTurn,
    /// The earlier writes have ended, but the first server has been silent for a whole timeout.
    SilentServer,
    /// The earlier writes have taken too long.
    Stuck,
}

impl Ended {
    /// Reads the reply of a [`HeldWrite`].
    pub(crate) fn of(reply: &Reply) -> Self {
        match reply {
            Reply::Failed {
                error: UpstreamError::Timeout | UpstreamError::Late,
                ..
            } => Self::SilentServer,
            _ if reply.failed() => Self::Stuck,
            _ => Self::InTurn,
        }
    }
}

/// A route whose task waits. The worker routes the write when the task has [ended](Ended).
pub(crate) struct HeldWrite {
    pub writes: Arc<Tables>,
    pub ticket: Ticket,
    /// How long the write waits for the next reply to an earlier one, and how long in all.
    pub timeout: Duration,
    pub longest: Duration,
    /// The route to its first server.
    pub server: Option<Handle>,
    /// When the worker's clock started, in the microseconds of the process.
    pub began_us: u64,
    pub follows_get: bool,
}

impl HeldWrite {
    /// Returns false at the deadline.
    async fn await_turn(&self, cx: &TaskContext) -> bool {
        let arrived = cx.now();
        let mut timer = None;
        std::future::poll_fn(|_| {
            let Some(replied_at_us) = self.writes.open.waits(self.ticket, cx.remote_waker()) else {
                return Poll::Ready(true);
            };
            // After a pause of the router, the replies to the earlier writes have yet to be read.
            let since = arrived.max(cx.worker().resumed_at.get());
            let replied_at = Micros(replied_at_us.saturating_sub(self.began_us));
            let deadline = (since.max(replied_at).after(self.timeout)).min(since.after(self.longest));
            if deadline <= cx.now() {
                return Poll::Ready(false);
            }
            if timer.replace(deadline) != Some(deadline) {
                cx.sleep_until(deadline);
            }
            Poll::Pending
        })
        .await
    }
}

impl Route for HeldWrite {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let version = || Rc::new(OwnedRequest::sample(Op::Get, b"any").version());
            let probe = self.server.as_ref().map(|server| cx.ask(server, &version()));
            if !self.await_turn(&cx).await {
                return Reply::server_error("earlier writes of the key take too long");
            }
            if let Some(probe) = probe {
                let reply = probe.await;
                if Ended::of(&reply) == Ended::SilentServer {
                    return reply;
                }
                if !reply.failed() {
                    (self.writes.open).note_probe_reply(self.ticket, self.began_us + cx.now().0);
                }
            }
            Reply::nothing(&request)
        })
    }

    fn keeps_order_of_reads(&self) -> bool {
        self.follows_get
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

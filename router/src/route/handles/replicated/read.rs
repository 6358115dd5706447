//! Reads of a replicated pool, which start at the key's leader and fall back to the other servers.

use std::borrow::Cow;
use std::rc::Rc;

use super::Replicas;
use crate::route::engine::{Answer, Explanation, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::without_claim;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, ReplyFormat, RequestRef};

/// Reads from the leader and fails over to the next server. After a miss, a classic get tries one more
/// server.
pub(super) struct ReadRoute(pub Rc<Replicas>);

/// A memo bit that is set once a server has missed. The other bits hold the preference score of the last
/// server tried.
const MISSED: u64 = 1;

impl Route for ReadRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let (below, mut missed) = match cx.tried {
            0 => (u64::MAX, false),
            _ => (cx.memo & !MISSED, cx.memo & MISSED != 0),
        };
        if let Some(reply) = cx.last {
            let is_claim = reply.may_be_claim();
            if is_claim && cx.request.expect == ReplyFormat::MetaGet {
                return Step::Task;
            }
            let is_last = missed || cx.request.expect != ReplyFormat::Retrieval;
            missed |= is_claim || reply.is_miss();
            if !reply.failed() && (!missed || is_last) {
                return if is_claim {
                    Step::Reply(cx.request.nothing())
                } else {
                    Step::Accept
                };
            }
            if reply.failed() {
                cx.count_failover();
            }
        }
        if let Some((draw, member)) = self.0.next(cx.request.key, below) {
            cx.memo = draw & !MISSED | u64::from(missed);
            return Step::Try(&member.handle);
        }
        match cx.last {
            Some(_) if missed => Step::Reply(cx.request.nothing()),
            Some(_) => Step::Accept,
            None => match self.0.members.first() {
                Some(member) => Step::Reply(member.behind()),
                None => Step::Nothing,
            },
        }
    }

    /// Checks whether the reply to an `mg` is a claim.
    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            match (tried.last, self.0.next(&request.key, u64::MAX)) {
                (Some(reply), Some((_, leader))) => without_claim(reply, &leader.handle, &request, &cx).await,
                _ => Reply::nothing(&request),
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// The source route for copies, which reads only the leader. It misses while the key is unreadable on any server,
/// because routers may then disagree on the leader.
pub(super) struct LeaderRoute(pub Rc<Replicas>);

impl Route for LeaderRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match self.0.next(cx.request.key, u64::MAX) {
            Some((_, leader)) if self.0.are_all_readable(cx.request.key) => Step::Forward(&leader.handle),
            _ => Step::Reply(cx.request.nothing()),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

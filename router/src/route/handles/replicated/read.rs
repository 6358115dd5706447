//! Reads of a replicated pool: from the key's leader, and on from there.

use std::borrow::Cow;
use std::rc::Rc;

use super::Replicas;
use crate::route::engine::{Answer, Explanation, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::without_claim;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, ReplyFormat, RequestRef};

/// Asks the leader, and the next server if it fails. A get that finds nothing there asks one more.
pub(super) struct ReadRoute(pub Rc<Replicas>);

/// In the memo, beside how much the key prefers the server asked last: one has answered that it has nothing.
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

    /// What an `mg` was told may be a claim.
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

/// The leader and nobody else: what copies are made from. Nothing, while routers may not agree on who that is.
pub(super) struct LeaderRoute(pub Rc<Replicas>);

impl Route for LeaderRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match self.0.next(cx.request.key, u64::MAX) {
            Some((_, leader)) if self.0.are_all_readable() => Step::Forward(&leader.handle),
            _ => Step::Reply(cx.request.nothing()),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

//! An owner that keeps its item while the leader decides a command, and then gets the result by compare-and-swap.

use std::rc::Rc;

use cluster::transition::LEASE;

use super::member::{Found, Member};
use crate::route::engine::TaskContext;
use crate::route::engine::task::Subrequest;
use crate::route::pool::copy::Claim;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, Value};

/// An owner other than the leader, and what it was last seen to hold.
#[derive(Clone, Copy)]
pub(super) struct Follower<'m> {
    pub member: &'m Member,
    pub found: Found,
    /// Whether `found` is a claim of this request.
    pub is_claimed: bool,
}

/// A look at a follower that is under way, behind the request `before`.
pub(super) struct Asked<'m> {
    pub member: &'m Member,
    before: Option<Subrequest>,
    look: Option<Subrequest>,
}

impl<'m> Asked<'m> {
    fn behind(
        member: &'m Member,
        before: Option<OwnedRequest>,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Self {
        let ask = |step| member.ask(&Rc::new(step), cx);
        Self {
            member,
            before: before.map(ask),
            look: request.describe().map(ask),
        }
    }

    pub(super) fn look(member: &'m Member, request: &OwnedRequest, cx: &TaskContext) -> Self {
        Self::behind(member, None, request, cx)
    }

    /// Also claims the key if it is missing. A missing key has no cas unique that would show a delete in between.
    pub(super) fn claim(member: &'m Member, request: &OwnedRequest, cx: &TaskContext) -> Self {
        Self::behind(member, request.claim_missing(LEASE), request, cx)
    }

    /// Returns the follower, and the reply to the request before the look. Fails if the server does.
    async fn replies(self) -> Result<(Follower<'m>, Option<Reply>), Reply> {
        let before = match self.before {
            Some(before) => Some(before.await),
            None => None,
        };
        if let Some(failed @ Reply::Failed { .. }) = before {
            return Err(failed);
        }
        let found = match self.look {
            Some(look) => Found::of(look.await)?,
            None => Found::Unknown,
        };
        let (member, is_claimed) = (self.member, false);
        Ok((
            Follower {
                member,
                found,
                is_claimed,
            },
            before,
        ))
    }

    /// Ends [`Asked::look`] or [`Asked::claim`].
    pub(super) async fn seen(self) -> Result<Follower<'m>, Reply> {
        let (follower, claim) = self.replies().await?;
        Ok(match claim.and_then(|claim| Claim::of(claim, 0).ok()) {
            Some(claim) => Follower {
                found: Found::Claim(claim.cas()),
                is_claimed: true,
                ..follower
            },
            None => follower,
        })
    }

    /// Ends [`Follower::replace`]. Also returns whether the follower still held what it was seen to hold.
    pub(super) async fn replaced(self) -> Result<(Follower<'m>, bool), Reply> {
        let (follower, reply) = self.replies().await?;
        match reply {
            Some(reply) if matches!(reply.kind(), Kind::Stored | Kind::Deleted) => Ok((follower, true)),
            Some(reply) if !matches!(reply.kind(), Kind::Exists | Kind::NotFound) => Err(reply),
            _ => Ok((follower, false)),
        }
    }
}

impl<'m> Follower<'m> {
    /// Replaces what the follower was seen to hold with `value` or with nothing, and looks at it again.
    pub(super) fn replace(
        &self,
        value: Option<&Value>,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Asked<'m> {
        let end = self.found.cas().and_then(|cas| match value {
            // A set also goes to a server with a pending delete for the key.
            Some(value) => request
                .store_under(cas, value)
                .map(|store| OwnedRequest { op: Op::Set, ..store }),
            None => request.give_back(cas),
        });
        Asked::behind(self.member, end, request, cx)
    }

    /// Gives back this request's claim, in the background.
    pub(super) fn release(&self, request: &OwnedRequest, cx: &TaskContext) {
        let claim = self.found.cas().filter(|_| self.is_claimed);
        if let Some(give_back) = claim.and_then(|claim| request.give_back(claim)) {
            cx.detach(&self.member.handle, &Rc::new(give_back));
        }
    }
}

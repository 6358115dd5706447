//! The claims with which a write replaces the copies of its key. While they stand, the old value cannot be read from
//! these servers, and nothing is copied to them.

use std::rc::Rc;

use super::member::{Member, Missed, ask_all};
use crate::route::engine::TaskContext;
use crate::route::engine::task::join_all;
use crate::route::pool::copy::Claim;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, Value};

/// A server whose copy is gone.
pub(super) struct Claimed<'m> {
    pub member: &'m Member,
    /// `None` if the server cannot hold claims. It then gets no copies.
    pub claim: Option<Claim>,
    /// Whether a server without claims had the item.
    pub had_item: bool,
}

/// Replaces the copies on `members` with claims, and returns the servers that answered, in order.
pub(super) async fn claim<'m>(
    members: &[&'m Member],
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) -> Vec<Claimed<'m>> {
    let Some(mut over) = request.claim_over() else {
        return Vec::new();
    };
    if request.op == Op::Delete {
        // Like a delete that arrives late, such a claim costs only a miss. It need not be tracked as a late write.
        over.op = Op::Delete;
    }
    let ended = cx.connections_ended();
    let replies = join_all(ask_all(members, &Rc::new(over), cx)).await;
    let mut claimed = Vec::with_capacity(members.len());
    for (&member, reply) in members.iter().zip(replies) {
        let (claim, had_item) = match Claim::of(reply, ended) {
            Ok(claim) => (Some(claim), false),
            Err(failed @ Reply::Failed { .. }) => {
                missed.add(member, failed);
                continue;
            }
            Err(Reply::Encoded { .. }) => match delete(member, request, missed, cx).await {
                Some(had_item) => (None, had_item),
                None => continue,
            },
        };
        claimed.push(Claimed {
            member,
            claim,
            had_item,
        });
    }
    claimed
}

/// Deletes the key on one server. Returns whether it had an item, or `None` if it did not answer.
pub(super) async fn delete<'m>(
    member: &'m Member,
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) -> Option<bool> {
    let reply = member.ask(&Rc::new(request.delete()?), cx).await;
    if reply.failed() {
        missed.add(member, reply);
        return None;
    }
    Some(reply.kind() == Kind::Deleted)
}

/// Ends the claims, with the value that `value_for` names or with nothing. Returns the servers on which another
/// request has come between. They hold nothing afterwards, because its value may differ from the leader's.
pub(super) async fn end<'m, 'v>(
    claimed: &[Claimed<'m>],
    value_for: impl Fn(&Member) -> Option<&'v Value>,
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) -> Vec<&'m Member> {
    let send = |Claimed { member, claim, .. }: &Claimed<'m>| {
        let mut end = (*claim)?
            .on(&member.account, cx)
            .end(request, value_for(member), cx)?;
        if end.op == Op::Cas {
            // A set also goes to a server with a pending delete for the key. Skipping it would only add another one.
            end.op = Op::Set;
        }
        let is_planned = (end.op == Op::Set) == value_for(member).is_some();
        Some((*member, is_planned, member.ask(&Rc::new(end), cx)))
    };
    let asked: Vec<_> = claimed.iter().filter_map(send).collect();
    let mut disturbed = Vec::new();
    for (member, is_planned, reply) in asked {
        let reply = reply.await;
        match reply.kind() {
            Kind::Stored | Kind::Deleted if is_planned => {}
            Kind::Deleted | Kind::NotFound => disturbed.push(member),
            _ if matches!(reply, Reply::Failed { .. }) => missed.add(member, reply),
            _ => disturbed.extend(delete(member, request, missed, cx).await.map(|_| member)),
        }
    }
    disturbed
}

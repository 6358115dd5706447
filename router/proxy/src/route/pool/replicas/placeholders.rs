//! The placeholders with which a write replaces the replicas of its key. While they stand, the old value cannot be read from
//! these servers, and nothing is copied to them.

use std::rc::Rc;

use placement::transition::CLAIM_TTL;
use protocol::{Exptime, REPLACED_EXPIRY_FLAG};

use super::lease::{KeyLease, is_broken};
use super::missed::Missed;
use super::replica::{Replica, ask_all};
use crate::route::engine::TaskContext;
use crate::route::engine::task::Subrequest;
use crate::route::pool::copy::Placeholder;
use crate::route::pool::held::Held;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// How often the router tries to remove what another write keeps changing, before it deletes the key outright.
const REMOVALS_MAX: usize = 4;

/// A server whose replica is gone.
pub(super) struct Placed<'m> {
    pub replica: &'m Replica,
    /// `None` if the server cannot hold claims. It then gets no replicas.
    pub placeholder: Option<Placeholder>,
    /// Whether the placeholder has replaced the item that the write has read, so that no other write came between.
    pub had_item: bool,
    /// When that item would have expired, if the server has said so.
    pub expiry: Option<Exptime>,
}

/// Claims that are under way.
pub(super) struct Asked<'m> {
    replies: Vec<(&'m Replica, Held, Subrequest)>,
    /// The worker's count of closed connections before them.
    ended: u64,
}

pub(super) struct Answered<'m> {
    pub placed: Vec<Placed<'m>>,
    /// Whether a server has kept its replica, because the write does not hold the lease there.
    pub lacks_lease: bool,
}

/// Replaces the replicas on these servers with placeholders. Each comes with what it was seen to hold, if that matters. A
/// server that was seen without an item keeps what it has got since.
pub(super) fn ask<'m>(
    replicas: impl Iterator<Item = (&'m Replica, Held)>,
    request: &OwnedRequest,
    lease: &KeyLease<'m>,
    cx: &TaskContext,
) -> Asked<'m> {
    // Like a delete, a placeholder also goes to a server with a pending delete, and costs only a miss if it arrives late.
    let as_delete = |placeholder: OwnedRequest| {
        Rc::new(OwnedRequest {
            op: Op::Delete,
            ..placeholder
        })
    };
    let over = request
        .placeholder_over()
        .or_else(|| request.delete())
        .map(as_delete);
    let ask = |(replica, held): (&'m Replica, Held)| {
        let conditional = match held {
            Held::Item(cas @ 1..) | Held::Placeholder(cas @ 1..) => request.placeholder_under(cas),
            Held::Nothing => request.placeholder_if_missing(CLAIM_TTL),
            _ => None,
        };
        Some(match conditional.map(as_delete) {
            Some(placeholder) => (replica, held, lease.send(replica, &placeholder)),
            None => (replica, Held::Unknown, lease.send(replica, over.as_ref()?)),
        })
    };
    Asked {
        ended: cx.connections_ended(),
        replies: replicas.filter_map(ask).collect(),
    }
}

impl<'m> Asked<'m> {
    pub(super) async fn answered(
        self,
        request: &OwnedRequest,
        lease: &KeyLease<'m>,
        missed: &mut Missed<'m>,
        cx: &TaskContext,
    ) -> Answered<'m> {
        let mut placed = Vec::with_capacity(self.replies.len());
        let mut lacks_lease = false;
        let mut changed = Vec::new();
        for (replica, held, reply) in self.replies {
            let reply = reply.await;
            if is_broken(&reply) {
                lacks_lease = true;
                continue;
            }
            let expiry = if held.is_item() {
                replaced_expiry(&reply)
            } else {
                None
            };
            let (placeholder, had_item) = match Placeholder::of(reply, self.ended) {
                Ok(placeholder) => (Some(placeholder), held.is_item()),
                Err(failed @ Reply::Failed { .. }) => {
                    missed.add(replica, failed);
                    continue;
                }
                Err(reply)
                    if matches!(reply.kind(), Kind::Exists | Kind::NotFound | Kind::NotStored)
                        && held != Held::Unknown =>
                {
                    changed.extend(held.is_item().then_some((replica, Held::Unknown)));
                    continue;
                }
                Err(Reply::Encoded { .. }) => match delete(replica, request, missed, cx).await {
                    Some(had_item) => (None, had_item),
                    None => continue,
                },
            };
            placed.push(Placed {
                replica,
                placeholder,
                had_item,
                expiry,
            });
        }
        if !changed.is_empty() {
            let again = ask(changed.into_iter(), request, lease, cx);
            let again = Box::pin(again.answered(request, lease, missed, cx)).await;
            placed.extend(again.placed);
            lacks_lease |= again.lacks_lease;
        }
        Answered { placed, lacks_lease }
    }
}

fn replaced_expiry(reply: &Reply) -> Option<Exptime> {
    let at = i64::try_from(reply.meta_flag(REPLACED_EXPIRY_FLAG)?).ok()?;
    // A clock that was never set gives numbers that an exptime takes for seconds from now.
    (at > Exptime::RELATIVE_MAX).then_some(Exptime(at))
}

/// Keeps only the servers that still answer. The others count as missed.
pub(super) async fn confirm<'m>(
    placed: &mut Vec<Placed<'m>>,
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) {
    let Some(read) = request.describe().map(Rc::new) else {
        return;
    };
    let replicas = Vec::from_iter(placed.iter().map(|placed| placed.replica));
    for (reply, replica) in ask_all(&replicas, &read, cx).into_iter().zip(replicas) {
        if let failed @ Reply::Failed { error, .. } = reply.await
            && (matches!(error, UpstreamError::Timeout | UpstreamError::Tko) || missed.may_be_cut_off(error))
        {
            missed.add(replica, failed);
            placed.retain(|placed| !placed.replica.is(replica));
        }
    }
}

/// Deletes the key on one server. Returns whether it had an item, or `None` if it did not confirm the delete.
pub(super) async fn delete<'m>(
    replica: &'m Replica,
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) -> Option<bool> {
    let reply = replica.ask(&Rc::new(request.delete()?), cx).await;
    if reply.failed() || !reply.settles_delete() && !host::without(host::Rule::ErrorsAreNoConfirmations) {
        missed.add(replica, reply);
        return None;
    }
    Some(reply.kind() == Kind::Deleted)
}

/// Removes what another request has put in the place of a placeholder, unless it is the leader's value. That request may
/// come from a client that bypasses the routers, or its lease may have ended.
///
/// A `leader` that has failed is `None`. Claims then stay, because they make other writes wait for a set.
pub(super) async fn remove_foreign<'m>(
    replica: &'m Replica,
    leader: Option<&Replica>,
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) {
    // The leader's item stays, also if it cannot be read now. It may be the last replica.
    let is_leader = leader.is_some_and(|leader| leader.is(replica));
    if is_leader && !replica.may_read(&request.key) {
        return;
    }
    let read = match request.read_with_cas() {
        Some(read) if replica.may_read(&request.key) => Rc::new(read),
        _ => {
            delete(replica, request, missed, cx).await;
            return;
        }
    };
    for _ in 0..REMOVALS_MAX {
        let here = replica.ask(&read, cx).await;
        let cas = match (Held::of(&here), leader) {
            (Ok(Held::Nothing), _) | (Ok(Held::Placeholder(_)), None) => return,
            (Ok(Held::Item(_)) | Err(_), _) if is_leader => return,
            (Ok(Held::Item(cas)), Some(leader)) => {
                let content = |reply: &Reply| reply.item().map(|item| (item.flags, item.data));
                if content(&here).is_some() && content(&here) == content(&leader.ask(&read, cx).await) {
                    return;
                }
                cas
            }
            (Ok(Held::Placeholder(cas) | Held::Item(cas)), _) => cas,
            (Ok(Held::Unknown) | Err(_), _) => break,
        };
        let Some(remove) = request.give_back(cas) else {
            break;
        };
        match replica.ask(&Rc::new(remove), cx).await.kind() {
            Kind::Deleted | Kind::NotFound => return,
            Kind::Exists => {}
            _ => break,
        }
    }
    delete(replica, request, missed, cx).await;
}

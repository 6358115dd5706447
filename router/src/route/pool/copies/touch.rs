//! `touch`, `gat` and `gats`. They change no value, so they go to all owners at once.

use std::rc::Rc;

use super::claims;
use super::member::{Member, Missed, ask_all, is_done, may_have_done};
use super::owners::{Owners, Team};
use super::restore::{Repairs, find};
use crate::route::engine::TaskContext;
use crate::route::engine::task::join_all;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest};

pub(super) async fn touch(
    owners: &Owners,
    repairs: &Repairs,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let Team { holders, mut cleared } = owners.of(&request.key, &request.hashed);
    // Readable servers come first. Only they may supply the answer.
    let is_readable = |member: &&&Member| member.may_read(&request.key);
    let readable = holders.iter().take_while(is_readable).count();
    if readable == 0 {
        return holders[0].unreadable();
    }
    let replies = join_all(ask_all(&holders, request, cx)).await;
    let answering = replies[..readable].iter().position(|reply| !reply.failed());
    let having = replies[..readable].iter().position(is_done);
    let mut answer = replies[having.or(answering).unwrap_or(0)].clone();
    let (mut missed, mut lacking) = (Missed::default(), Vec::new());
    for (&member, reply) in holders.iter().zip(replies) {
        match &reply {
            // The server was skipped because of a pending delete. Its copy could outlive the others.
            Reply::Failed {
                error: UpstreamError::Enqueued,
                ..
            } => cleared.push(member),
            _ if reply.failed() && (having.is_some() || may_have_done(&reply)) => missed.add(member, reply),
            _ if reply.is_miss() && having.is_some() => lacking.push(member),
            _ => {}
        }
    }
    for member in cleared.into_iter().filter(|_| having.is_some()) {
        claims::delete(member, request, &mut missed, cx).await;
    }
    if request.op == Op::Gats && having != answering && having.is_some() {
        // A cas unique is valid only at the leader.
        let mut holders = holders.clone();
        let found = Box::pin(find(&mut holders, &mut missed, request, cx)).await;
        if found.is_ok_and(|found| !found.is_absent()) {
            answer = holders[0].ask(request, cx).await;
        }
    }
    repairs.begin(&lacking, request, cx);
    missed.record(request, cx).await;
    missed.answer(answer, owners.ledger())
}

//! Stores a value on all owners. Once writes have ended, all copies are equal.
//!
//! ```text
//! 1  others, at once   ms KEY 0 F… T5 c     HD c92: the old copy is gone, and we hold claim 92
//! 2  leader            set KEY …            the new value takes effect
//! 3  others, at once   ms KEY … C92         EX: another write came between, so delete KEY and copy it again
//! ```
//! Suppose that the leader ended with value A and another server with B. B's copy was stored, so no write reached that
//! server between B's claim and B's store. A therefore finished there before B's claim and reached the leader before
//! B, so the leader would hold B. `docs/model/writes.rs` checks every schedule.
//!
//! Commands that make the item stale or end it take the same steps, after a look at it. All others that depend on the
//! item are [changes](super::change).

use std::rc::Rc;

use protocol::Exptime;

use super::claims::{self, Claimed};
use super::decide::{decide, is_refused, not_found, refusal};
use super::delete::delete;
use super::member::{Found, Member, Missed, is_done, may_have_done};
use super::owners::{Owners, Team};
use super::restore::{Repairs, find};
use crate::route::engine::TaskContext;
use crate::route::engine::task::unix;
use crate::route::pool::copy::fetch;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, Value};

pub(super) async fn write(
    owners: &Owners,
    repairs: &Repairs,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let Team { mut holders, cleared } = owners.of(&request.key, &request.hashed);
    let (mut missed, mut found) = (Missed::default(), Found::Unknown);
    if request.op != Op::Set {
        found = match Box::pin(find(&mut holders, &mut missed, request, cx)).await {
            Ok(found) if found.is_absent() && is_invalidation(request) => {
                return Box::pin(invalidate_missing(owners, repairs, request, cx)).await;
            }
            Ok(found) if is_refused(request, found) => return refusal(holders[0], request, cx).await,
            Ok(found) => found,
            Err(failure) => return failure,
        };
    }
    let mut leader = holders.remove(0);
    holders.extend(&cleared);
    let is_holder = |member: &Member| cleared.iter().all(|other| other.place != member.place);
    let mut others = claims::claim(&holders, request, &mut missed, cx).await;
    // Otherwise a router could copy the old value from a missed server, if the leader loses the new one.
    missed.record_early(request, cx).await;
    let (answer, value) = loop {
        if let Some(error) = missed.unrecorded.clone().filter(|_| owners.ledger().survive()) {
            // The request fails anyway, and has waited long enough.
            break (error, None);
        }
        let (answer, value) = match request.op {
            Op::Set => set(leader, request, cx).await,
            _ => (
                Box::pin(decide(leader, found, request, |step| leader.ask(step, cx), cx)).await,
                None,
            ),
        };
        // Only a set can go on with another leader, because other commands depend on the old value.
        let has_next = others.first().is_some_and(|next| is_holder(next.member));
        let goes_on = answer.failed() && request.op == Op::Set && has_next;
        if may_have_done(&answer) || goes_on && matches!(answer, Reply::Failed { .. }) {
            missed.add(leader, answer.clone());
        } else if goes_on {
            claims::delete(leader, request, &mut missed, cx).await;
        }
        if !goes_on {
            break (answer, value);
        }
        if may_have_done(&answer) {
            // Clients may have read the value there, and replaced it since. A second set would bring it back, so the
            // other owners get it only under their claims.
            break match value {
                Some(_) if others.iter().any(|other| other.claim.is_some()) => {
                    (Reply::plain(Kind::Stored, request), value)
                }
                _ => (answer, None),
            };
        }
        Claimed { member: leader, .. } = others.remove(0);
    };
    missed.record(request, cx).await;
    let value = match value {
        Some(value) if is_done(&answer) => Some(value),
        _ if matches!(answer, Reply::Failed { .. }) || others.is_empty() || request.op == Op::Delete => None,
        _ => Box::pin(value_at(leader, &answer, request, cx)).await,
    };
    let value_for = |member: &Member| value.as_ref().filter(|_| is_holder(member));
    let disturbed = claims::end(&others, value_for, request, &mut missed, cx).await;
    repairs.begin(&disturbed, request, cx);
    missed.record(request, cx).await;
    missed.answer(answer, owners.ledger())
}

/// Whether the client relies on the old value being gone, also if the reply is "not found".
fn is_invalidation(request: &OwnedRequest) -> bool {
    request.op == Op::Delete && !request.has_condition() || request.expires_at_once(unix())
}

/// Answers `md KEY I` or `touch KEY -1` for an item that was not found. An owner that does not answer may still
/// have it, so the key is deleted.
async fn invalidate_missing(
    owners: &Owners,
    repairs: &Repairs,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let Some(plain) = request.delete() else {
        return not_found(request);
    };
    match delete(owners, repairs, &Rc::new(plain), cx).await {
        reply if reply.failed() => reply,
        _ => not_found(request),
    }
}

/// Sends a set to the leader. Returns its reply, and the value for the other owners if the request tells it.
async fn set(leader: &Member, request: &Rc<OwnedRequest>, cx: &TaskContext) -> (Reply, Option<Value>) {
    let mut value = request.whole_value();
    let stored = leader.ask(request, cx);
    // A `cache-node` changes the time to live of a set at random. The copies get the result, and keep it unchanged.
    if let Some((_, Exptime(ttl @ 2..=Exptime::RELATIVE_MAX), _)) = &mut value
        && let Some(inspect) = request.inspect()
        && let Some((_, left)) = leader.ask(&Rc::new(inspect), cx).await.inspected()
        && (*ttl / 2..=*ttl * 3 / 2).contains(&left)
    {
        *ttl = left.min(Exptime::RELATIVE_MAX);
    }
    (stored.await, value)
}

/// The value that the leader has after `answer`. After a refusal it is the old one, which the claims have replaced.
async fn value_at(
    leader: &Member,
    answer: &Reply,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Option<Value> {
    match request.whole_value().filter(|_| is_done(answer)) {
        Some(value) => Some(value),
        None => fetch(&leader.handle, request, cx).await.ok()?.value(None),
    }
}

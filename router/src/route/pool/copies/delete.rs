//! Deletes a key on all owners.
//!
//! ```text
//! 1  all, at once      mg KEY …, ms KEY 0 F… T5 c    the claims replace the item and all copies that are under way
//! 2  others, at once   md KEY C92                    EX: another write came between, so delete KEY
//! 3  leader            md KEY C93                    EX: a newer write has taken its place, and stays
//! ```
//! No claim ends before the old value is gone everywhere, so no owner can get it back from another one.

use std::rc::Rc;
use std::time::Duration;

use super::claims::{self, Claimed};
use super::member::{Found, Member, Missed, ask_all, is_done, may_have_done};
use super::owners::{Owners, Team};
use super::restore::{Repairs, find};
use crate::route::engine::TaskContext;
use crate::route::engine::task::join_all;
use crate::route::pool::copy::Claim;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::OwnedRequest;

/// How long a claim is certain to stand. Servers end it up to a second before its five seconds are over.
const CLAIM_STANDS: Duration = Duration::from_secs(4);

pub(super) async fn delete(
    owners: &Owners,
    repairs: &Repairs,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let Team { mut holders, cleared } = owners.of(&request.key, &request.hashed);
    let (began, ended) = (cx.now(), cx.connections_ended());
    let (mut missed, mut claimed) = (Missed::default(), Vec::new());
    if request.has_condition() {
        match Box::pin(claim_if_same(&mut holders, &mut missed, request, cx)).await {
            Ok(leader) => claimed.push(leader),
            Err(refusal) => {
                missed.record(request, cx).await;
                return refusal;
            }
        }
    }
    let mut readable = holders.clone();
    readable.retain(|member| claimed.is_empty() && member.may_read(&request.key));
    let looks = request
        .describe()
        .map(|describe| ask_all(&readable, &Rc::new(describe), cx));
    holders.extend(cleared);
    if host::without(host::Rule::DeletesClaim) {
        for member in std::mem::take(&mut holders) {
            claims::delete(member, request, &mut missed, cx).await;
        }
    }
    claimed.extend(claims::claim(&holders, request, &mut missed, cx).await);
    let looks = join_all(looks.unwrap_or_default()).await;
    let had_item = had_item(&readable, looks) || claimed.iter().any(|claimed| claimed.had_item);
    missed.record(request, cx).await;

    let (leader, others) = claimed.split_at(claimed.len().min(1));
    let mut disturbed = claims::end(others, |_| None, request, &mut missed, cx).await;
    let is_replaced = match leader {
        [leader] => !release(leader, request, &mut missed, cx).await,
        _ => false,
    };
    let has_missed = missed.failure.is_some();
    if has_missed || cx.now() > began.after(CLAIM_STANDS) || cx.connections_ended() != ended {
        // A claim may have expired, or a restart or a pending delete may have removed it. A copy of the old value
        // could have followed, also from a server that this delete has missed.
        disturbed.extend(leader.iter().filter(|_| is_replaced).map(|leader| leader.member));
        for member in disturbed {
            claims::delete(member, request, &mut missed, cx).await;
        }
    } else if is_replaced {
        repairs.begin(
            &Vec::from_iter(others.iter().map(|other| other.member)),
            request,
            cx,
        );
    }
    missed.record(request, cx).await;
    match (missed.unrecorded, missed.failure) {
        (Some(_), Some(failure)) if !owners.ledger().survive() => failure,
        (Some(unrecorded), _) => unrecorded,
        (None, _) if had_item => Reply::plain(Kind::Deleted, request),
        (None, _) => Reply::plain(Kind::NotFound, request),
    }
}

/// Whether the key had an item, by what `members` held just before their claims.
fn had_item(members: &[&Member], looks: Vec<Reply>) -> bool {
    for (member, look) in members.iter().zip(looks) {
        match Found::of(look) {
            Ok(Found::Item { .. }) => return true,
            // Another delete was first. Only one of them must report the item.
            Ok(Found::Claim(_)) if !member.is_filling() => return false,
            _ => {}
        }
    }
    false
}

/// Ends the leader's claim. Returns false if something else has taken its place.
async fn release<'m>(
    leader: &Claimed<'m>,
    request: &OwnedRequest,
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) -> bool {
    let Some(give_back) = leader.claim.and_then(|claim| claim.end(request, None, cx)) else {
        return true;
    };
    let reply = leader.member.ask(&Rc::new(give_back), cx).await;
    let is_intact = reply.kind() == Kind::Deleted || reply.failed();
    if reply.failed() {
        missed.add(leader.member, reply);
    }
    is_intact
}

/// Begins an `md` with a cas unique, which only the leader can check. Takes the leader out of `holders`, or returns
/// the reply that ends the request.
async fn claim_if_same<'m>(
    holders: &mut Vec<&'m Member>,
    missed: &mut Missed<'m>,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Result<Claimed<'m>, Reply> {
    let found = find(holders, missed, request, cx).await;
    let found = found.inspect_err(|_| missed.forget())?;
    let (member, ended) = (holders.remove(0), cx.connections_ended());
    let same = match found {
        Found::Item { cas, .. } if request.cas_compared() == Some(cas) => request.claim_under(cas),
        _ => None,
    };
    let reply = match same {
        _ if found.is_absent() => Reply::plain(Kind::NotFound, request),
        Some(same) => member.ask(&Rc::new(same), cx).await,
        None => member.ask(request, cx).await,
    };
    if is_done(&reply) {
        let (claim, had_item) = (Claim::of(reply, ended).ok(), true);
        return Ok(Claimed {
            member,
            claim,
            had_item,
        });
    }
    missed.forget();
    if may_have_done(&reply) {
        missed.add(member, reply.clone());
    }
    Err(match reply.kind() {
        kind @ (Kind::Exists | Kind::NotFound) => Reply::plain(kind, request),
        _ => reply,
    })
}

//! Steps 1 and 2 of an `add` in one round trip, after its first read has missed.
//!
//! ```text
//! all, at once   take the lease, ms KEY 0 ME F… T5 c     HD c92: the key was missing, and we hold placeholder 92
//! ```
//! Such a placeholder replaces no item, so it needs no lease, like that of a [read repair](super::restore). Unless every
//! replica grants both, the router removes its placeholders, and the write goes on with an ordinary [`Survey`].

use std::rc::Rc;

use placement::transition::CLAIM_TTL;
use servers::server::FailureReply;

use super::lease::KeyLease;
use super::line::Line;
use super::missed::Missed;
use super::owners::Owners;
use super::placeholders::Placed;
use super::replica::{Replica, ask_all};
use super::rivals::Demand;
use super::survey::{Batch, Survey};
use crate::route::engine::TaskContext;
use crate::route::pool::copy::Placeholder;
use crate::route::pool::held::Held;
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest};

/// A failed `cas` leaves no pending delete, which could remove another client's lock.
fn as_cas(request: OwnedRequest) -> Rc<OwnedRequest> {
    Rc::new(OwnedRequest {
        op: Op::Cas,
        ..request
    })
}

/// Returns what [`Survey::take`] does, if the key was missing everywhere and now has this router's placeholders.
/// Otherwise `lease` keeps what it has got, and `missed` the replicas that have failed.
pub(super) async fn reserve<'m>(
    owners: &'m Owners,
    (lease, line): (&KeyLease<'m>, &Line<'m>),
    (request, batch): (&Rc<OwnedRequest>, Batch<'_>),
    missed: &mut Missed<'m>,
    cx: &TaskContext,
) -> Option<(Survey<'m>, Vec<Rc<OwnedRequest>>)> {
    let team = owners.in_order(&request.key, &request.hashed);
    let replicas = &team.holders;
    let is_well = |replica: &&Replica| {
        replica.may_read(&request.key) && !replica.is_filling() && !replica.has_failed.get()
    };
    // If clients do not see its error, even a failed `cas` deletes the key.
    let shows_errors = |replica: &&Replica| Op::Cas.failure_at(&replica.server) == FailureReply::Error;
    if owners.is_changing()
        || line.demand() == Demand::Contested
        || !replicas
            .iter()
            .all(|replica| is_well(replica) && shows_errors(replica))
    {
        return None;
    }
    let placeholder = as_cas(request.placeholder_if_missing(CLAIM_TTL)?);
    let changes = || {
        replicas
            .iter()
            .map(|replica| replica.account.changes())
            .sum::<u64>()
    };
    let batch = batch();
    let changes_before = changes();
    let ended = cx.connections_ended();
    let began = cx.now();
    let asked = lease.ask(replicas, missed);
    let looked = line.look(replicas, missed);
    let replies = ask_all(replicas, &placeholder, cx);

    let busy = lease.answered(asked, missed).await;
    let mut placed = Vec::with_capacity(replicas.len());
    for (&replica, reply) in replicas.iter().zip(replies) {
        match Placeholder::of(reply.await, ended) {
            Ok(placeholder) => placed.push((replica, placeholder)),
            Err(failed @ Reply::Failed { .. }) => missed.add(replica, failed),
            Err(Reply::Encoded { .. }) => {}
        }
    }
    looked.await;

    // As in a survey, a closed connection or a new pending delete outdates the replies.
    let is_current = cx.connections_ended() == ended && changes() == changes_before;
    let is_granted = busy.is_none() && missed.failure.is_none() && placed.len() == replicas.len();
    if !(is_current && is_granted && replicas.iter().all(is_well)) {
        for (replica, placeholder) in placed {
            if let Some(remove) = request.give_back(placeholder.cas()) {
                drop(replica.ask(&as_cas(remove), cx));
            }
        }
        return None;
    }
    let claimed = placed.into_iter().map(|(replica, placeholder)| Placed {
        replica,
        placeholder: Some(placeholder),
        had_item: false,
        expiry: None,
    });
    let survey = Survey {
        seen: replicas.iter().map(|replica| (*replica, Held::Nothing)).collect(),
        leader: owners.by_leadership(replicas, &request.into())[0],
        held: Held::Nothing,
        value: None,
        placed: Some(claimed.collect()),
        began,
        team,
    };
    Some((survey, batch))
}

//! Runs a command that depends on the item at the key's leader, where a claim must count as a missing item.

use std::rc::Rc;

use super::member::{Found, Member};
use crate::route::engine::TaskContext;
use crate::route::engine::task::Subrequest;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// How often a command is tried at the leader while other requests keep changing the item.
const TRIES: usize = 4;
/// A larger `add` always goes to the server, which checks the size before it looks for the item.
const SURELY_FITS: usize = 1_000_000;

/// Runs a command that depends on the item, which the leader was seen to hold as `found`. A claim may have taken its
/// place since, and must count as a missing item.
///
/// `send` sends each form of the command to the leader.
pub(super) async fn decide(
    leader: &Member,
    mut found: Found,
    request: &Rc<OwnedRequest>,
    mut send: impl FnMut(&Rc<OwnedRequest>) -> Subrequest,
    cx: &TaskContext,
) -> Reply {
    for _ in 0..TRIES {
        let guarded = match found {
            Found::Claim(claim) if request.op == Op::Add => request.add_under(claim),
            Found::Claim(claim) => {
                if let Some(give_back) = request.give_back(claim) {
                    leader.ask(&Rc::new(give_back), cx).await;
                }
                None
            }
            Found::Item { cas: cas @ 1.., .. } => request.change_under(cas),
            _ => None,
        };
        let is_guarded = guarded.is_some();
        let reply = send(&guarded.map_or_else(|| Rc::clone(request), Rc::new)).await;
        let may_be_race = match reply.kind() {
            Kind::Stored if is_guarded && !request.expect.is_meta() => {
                return Reply::plain(Kind::Stored, request);
            }
            Kind::Exists | Kind::NotFound => is_guarded,
            Kind::NotStored => is_guarded || request.op == Op::Add,
            Kind::ClientError => matches!(request.op, Op::Incr | Op::Decr),
            _ => false,
        };
        if !may_be_race || found == Found::Unknown {
            return reply;
        }
        let before = found;
        found = match leader.look(request, cx).await {
            Ok(found) if is_refused(request, found) => return refusal(leader, request, cx).await,
            Ok(found) if found == before && !found.is_absent() => return send(request).await,
            Ok(found) => found,
            Err(failure) => return failure,
        };
    }
    send(request).await
}

/// Whether a server that holds `found` is certain to refuse the request.
pub(super) fn is_refused(request: &OwnedRequest, found: Found) -> bool {
    match found {
        Found::Unknown => false,
        Found::Nothing | Found::Claim(_) => !request.creates_item(),
        Found::Item { .. } if request.op == Op::Add => request.wire.len() < SURELY_FITS,
        Found::Item { cas, .. } => {
            request.cas_compared().is_some_and(|compared| compared != cas) && !request.may_store_stale()
        }
    }
}

/// The reply to a request that [`is_refused`].
pub(super) async fn refusal(leader: &Member, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
    match request.op {
        // The condition fails there too, so the server can word the reply. A claim must not count as an item.
        _ if request.has_condition() => match leader.ask(request, cx).await {
            reply if reply.kind() != Kind::Exists => reply,
            reply => match leader.look(request, cx).await {
                Ok(found) if found.is_absent() => Reply::plain(Kind::NotFound, request),
                _ => reply,
            },
        },
        Op::Add | Op::Replace | Op::Append | Op::Prepend => Reply::plain(Kind::NotStored, request),
        _ => not_found(request),
    }
}

pub(super) fn not_found(request: &Rc<OwnedRequest>) -> Reply {
    match request.op {
        Op::Gat | Op::Gats => Reply::nothing(request),
        _ => Reply::plain(Kind::NotFound, request),
    }
}

//! Runs a command at a key's new server, where the placeholder of a copy can take the place of a missing item at any moment.
//! No command takes such a placeholder for an item.

use std::rc::Rc;
use std::time::Duration;

use protocol::encode::response::TOUCHED;

use crate::route::engine::{Handle, TaskContext};
use crate::route::pool::copy::Placeholder;
use crate::route::pool::held::{Held, as_reply_to, is_done, missing};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// How long a request tries again while other requests keep changing its key.
pub(super) const TIMEOUT: Duration = Duration::from_millis(2500);

/// `held` is what the server was last seen to hold.
pub(super) async fn decide(
    server: &Handle,
    mut held: Held,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let deadline = cx.now().after(TIMEOUT);
    while cx.now() < deadline {
        let reply = match attempt(server, held, request, cx).await {
            Ok(reply) => return reply,
            Err(doubtful) => doubtful,
        };
        held = match (Held::at(server, request, cx).await, reply) {
            (Err(failure), _) => return failure,
            (Ok(now), Some(reply)) if now == held && !now.is_absent() => return reply,
            (Ok(now), _) => now,
        };
    }
    Reply::server_error("the key is written too often: try again")
}

/// Fails if the server may no longer hold `held`, with the reply that counts if it still does.
async fn attempt(
    server: &Handle,
    held: Held,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Result<Reply, Option<Reply>> {
    let ask = |form: OwnedRequest| cx.ask(server, &Rc::new(form));
    let form = match held {
        Held::Unknown | Held::Item(0) => return Ok(cx.ask(server, request).await),
        // A route above this one has placeholders of its own.
        Held::Placeholder(cas)
            if request.cas_checked() == Some(cas) || RequestRef::from(request).is_placeholder() =>
        {
            return Ok(cx.ask(server, request).await);
        }
        Held::Placeholder(cas) => match (request.add_under(cas), request.give_back(cas)) {
            (Some(add), _) => Some(add),
            // The copy could still bring an item that the old server had earlier.
            (None, Some(give_back)) => {
                return match ask(give_back).await {
                    reply if reply.failed() => Ok(reply),
                    reply if reply.kind() == Kind::Exists => Err(None),
                    _ => Box::pin(attempt(server, Held::Nothing, request, cx)).await,
                };
            }
            (None, None) => None,
        },
        _ if let Some(refusal) = held.refusal(request) => return Ok(refusal),
        Held::Nothing if request.extends_item() => {
            let placeholder = Placeholder::of_missing(server, request, cx).await;
            placeholder.and_then(|placeholder| placeholder.add(request))
        }
        Held::Nothing => None,
        Held::Item(_) if request.has_condition() => None,
        Held::Item(cas) => match request.op {
            Op::Delete => request.delete_under(cas),
            // Unlike `touch`, `mg` shows whether it has met a placeholder.
            Op::Touch => {
                (request.new_exptime()).and_then(|exptime| request.peek()?.with_meta_flag(b'T', exptime.0))
            }
            _ => request.change_under(cas),
        },
    };
    let is_rewritten = form.is_some();
    let reply = cx
        .ask(server, &form.map_or_else(|| Rc::clone(request), Rc::new))
        .await;
    match reply.kind() {
        Kind::Hit if request.op == Op::Touch => Ok(Reply::said(Kind::Touched, TOUCHED)),
        _ if is_done(&reply) || reply.failed() => Ok(as_reply_to(request, reply)),
        Kind::NotFound if !is_rewritten => Ok(reply),
        Kind::Exists | Kind::NotFound | Kind::Miss | Kind::NotStored if is_rewritten => {
            Err(Some(missing(request)))
        }
        _ => Err(Some(reply)),
    }
}

//! Gets that a stalled owner keeps from the other replicas for a moment. A miss would log the user out, so they wait, as
//! they would for a stalled memcached.

use std::rc::Rc;
use std::time::Duration;

use invalidation::internal::{RENEWAL_LATE_MAX, awaits_renewal};

use super::lease::is_taken_at;
use super::owners::Owners;
use super::uniques::tagged;
use crate::route::engine::{Handle, TaskContext};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// The pause between two reads doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(160);
/// The memo of a get that waits for the read lease.
pub(super) const FOR_LEASE: u64 = u64::MAX;

/// Whether the read leases of all owners have just ended.
#[cold]
pub(super) fn awaits_lease(owners: &Owners, request: &RequestRef<'_>) -> bool {
    let holders = owners.in_order(request.key, request.hashed).holders;
    holders.iter().all(|holder| awaits_renewal(&holder.account)) && !host::without("GetsAwaitStalls")
}

/// Reads through `route` again when the lease is renewed. `failure` is the result of the first read, if it was sent.
pub(super) async fn after_renewal(
    owners: &Owners,
    route: &Handle,
    failure: Option<Reply>,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let deadline = cx.now().after(RENEWAL_LATE_MAX);
    while awaits_lease(owners, &request.into()) {
        if cx.now() >= deadline {
            return failure.unwrap_or_else(|| owners.members[0].unreadable());
        }
        cx.sleep(PAUSE_MIN).await;
    }
    match failure {
        Some(_) => cx.ask(route, &Rc::new(request.repeated())).await,
        None => cx.ask(route, request).await,
    }
}

/// A write that waits for a stalled leader has claimed the other replicas. Reads the key at the member in this `place`
/// until it has a value, or no write has the lease.
pub(super) async fn after_write(
    owners: &Owners,
    place: u64,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let Some(member) = usize::try_from(place)
        .ok()
        .and_then(|place| owners.members.get(place))
    else {
        return Reply::nothing(request);
    };
    // The write waits for one timeout, and then for the other routers.
    let deadline = cx.now().after(2 * member.server.server_timeout);
    let (again, mut pause) = (Rc::new(request.repeated()), PAUSE_MIN);
    while member.may_read(&request.key) {
        let is_taken = is_taken_at(member, request, cx);
        let reply = member.ask(&again, cx).await;
        if reply.is_hit() {
            (cx.worker()).count_get(&request.into(), &member.server, |keys| &keys.later_hits);
            let tag = owners.tag(member, &request.key, &request.hashed);
            return match request.op {
                Op::Gets => reply.with_cas_changed(|cas| tagged(cas, tag)),
                _ => reply,
            };
        }
        if !reply.is_miss() || is_taken.await != Some(true) || cx.now() >= deadline {
            break;
        }
        cx.sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
    Reply::nothing(request)
}

//! Gets that a stalled owner or a network outage keeps from the replicas for a moment. A miss would log the user out, so they wait, as
//! they would for a stalled memcached.

use std::rc::Rc;
use std::time::Duration;

use invalidation::RENEWAL_LATE_MAX;

use super::get_deadline::GetDeadline;
use super::lease::is_taken_at;
use super::owners::Owners;
use super::replica::Replica;
use super::staged_reads;
use super::uniques::tagged;
use crate::route::engine::renewal::{WAIT_AFTER_PAUSE, renewal_deadline};
use crate::route::engine::{Handle, TaskContext, WorkerContext};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// The pause between two reads doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(160);
/// A member's get also waits for writes that nothing delays, so its first pause is shorter.
const MEMBERS_PAUSE_MIN: Duration = Duration::from_millis(1);
/// The memo of a get that waits for the read lease.
pub(super) const FOR_LEASE: u64 = u64::MAX;
/// The memo of a get that waits in a member's outage.
pub(super) const FOR_OUTAGE: u64 = u64::MAX - 1;
/// A bit in the memo of a get that waits for a stage, but not for a write on the leader path.
pub(super) const ONLY_STAGES: u64 = 1 << 32;

/// Whether a member may not read a replica that can have the item, but probably will in a moment. Its read lease is being
/// renewed, or another router holds the key there.
pub(super) fn awaits_outage(owners: &Owners, request: &RequestRef<'_>, worker: &WorkerContext) -> bool {
    if owners.servers.iter().all(|replica| replica.account.is_readable()) {
        return false;
    }
    let holders = owners.in_order(request.key, request.hashed).holders;
    renewal_deadline(owners.ledger(), worker).is_some()
        || holders.iter().any(|holder| holder.is_held(request.key))
        || holders.iter().all(|holder| is_lease_delayed(holder, worker))
}

/// Whether the read lease has ended, probably because its renewal waits behind the replies to clients.
fn is_lease_delayed(holder: &Replica, worker: &WorkerContext) -> bool {
    worker.has_seen_backlog(holder.server.server_timeout) && !holder.ledger.has_read_lease(&holder.account)
}

/// Reads through `route` again when that wait is over. `last` is the result of the first read, if it was sent.
pub(super) async fn after_outage(
    owners: &Owners,
    route: &Handle,
    last: Option<Reply>,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let deadline = GetDeadline::new(WAIT_AFTER_PAUSE, cx);
    while awaits_outage(owners, &request.into(), cx.worker()) {
        if deadline.has_passed(cx) {
            return last.unwrap_or_else(|| owners.servers[0].unreadable());
        }
        cx.sleep(PAUSE_MIN).await;
    }
    match last {
        Some(_) => cx.ask(route, &Rc::new(request.repeated())).await,
        None => cx.ask(route, request).await,
    }
}

/// Whether the read leases of all owners have just ended, or are delayed.
#[cold]
pub(super) fn awaits_lease(owners: &Owners, request: &RequestRef<'_>, worker: &WorkerContext) -> bool {
    let holders = owners.in_order(request.key, request.hashed).holders;
    holders
        .iter()
        .all(|holder| holder.account.awaits_renewal() || is_lease_delayed(holder, worker))
        && !host::without(host::Rule::GetsAwaitStalls)
}

/// Reads through `route` again when the lease is renewed. `failure` is the result of the first read, if it was sent.
pub(super) async fn after_renewal(
    owners: &Owners,
    route: &Handle,
    failure: Option<Reply>,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let deadline = GetDeadline::new(RENEWAL_LATE_MAX.max(owners.servers[0].server.server_timeout), cx);
    while awaits_lease(owners, &request.into(), cx.worker()) {
        if deadline.has_passed(cx) {
            return failure.unwrap_or_else(|| owners.servers[0].unreadable());
        }
        cx.sleep(PAUSE_MIN).await;
    }
    match failure {
        Some(_) => cx.ask(route, &Rc::new(request.repeated())).await,
        None => cx.ask(route, request).await,
    }
}

/// A write has hidden the replicas: it is staged, or it has claimed them and waits for a stalled leader. Reads the key at the
/// server whose place is in the `memo` until it has a value, or no write has the lease. `recover` recovers the key.
pub(super) async fn after_write(
    (owners, route): (&Owners, &Handle),
    memo: u64,
    request: &Rc<OwnedRequest>,
    recover: impl AsyncFn(),
    cx: &TaskContext,
) -> Reply {
    let Some(replica) = usize::try_from(memo & !ONLY_STAGES)
        .ok()
        .and_then(|place| owners.servers.get(place))
    else {
        return Reply::nothing(request);
    };
    // The write waits for one timeout, and then for the other routers.
    let deadline = GetDeadline::new(2 * replica.server.server_timeout, cx);
    let again = Rc::new(request.repeated());
    let mut pause = if owners.are_members {
        MEMBERS_PAUSE_MIN
    } else {
        PAUSE_MIN
    };
    let awaits_leader = memo & ONLY_STAGES == 0;
    let mut has_met_stage = false;
    while replica.may_read(&request.key) {
        let is_taken = awaits_leader.then(|| is_taken_at(replica, request, cx));
        let found = staged_reads::read(replica, &again, &recover, cx).await;
        has_met_stage |= found.has_met_stage;
        if found.reply.is_hit() {
            return later_hit(owners, replica, found.reply, request, cx);
        }
        let may_come = match is_taken {
            Some(is_taken) if found.reply.is_miss() && !found.is_final => is_taken.await == Some(true),
            _ => false,
        };
        if !may_come || deadline.has_passed(cx) {
            break;
        }
        cx.sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
    // Of two members' writes, each may have removed the other's follower, which leaves the item at a leader alone. So
    // does a staged write that goes on there.
    if owners.are_members || has_met_stage {
        for other in owners.in_order(&request.key, &request.hashed).holders {
            if !other.is(replica) && !other.has_failed.get() && other.may_read(&request.key) {
                let found = staged_reads::read(other, &again, &recover, cx).await;
                if found.reply.is_hit() {
                    return later_hit(owners, other, found.reply, request, cx);
                }
            }
        }
    }
    let view = RequestRef::from(request);
    if has_met_stage
        && owners.are_members
        && view.counts_as_get()
        && awaits_outage(owners, &view, cx.worker())
    {
        return after_outage(owners, route, Some(Reply::nothing(request)), request, cx).await;
    }
    Reply::nothing(request)
}

/// Counts a hit at `replica`, and gives its cas unique the form that clients see.
fn later_hit(
    owners: &Owners,
    replica: &Replica,
    hit: Reply,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    (cx.worker()).count_get(&request.into(), &replica.server, |keys| &keys.later_hits);
    let tag = owners.tag(replica, &request.key, &request.hashed);
    if request.op == Op::Gets || request.expect == ReplyFormat::MetaPeek {
        hit.with_cas_changed(|cas| tagged(cas, tag))
    } else {
        hit
    }
}

//! How long a member's requests wait for its read lease, and what happens to one whose client has left meanwhile.

use std::time::Duration;

use invalidation::Ledger;
use servers::clock::Micros;

use super::requester::DROPPED;
use super::{TaskContext, WorkerContext};
use crate::wire::fate::{Errors, Event, Fate};
use crate::wire::reply::Reply;
use crate::wire::request::OwnedRequest;

/// A member can have thousands of waiting requests, whose checks must leave it the CPU time to renew its lease.
pub(crate) const MEMBER_CHECKS_EVERY: Duration = Duration::from_millis(10);
/// How long a member's requests wait after its read lease has ended. Dalli bans a server that is silent for 2.1 s.
const WAIT_AFTER_LEASE: Duration = Duration::from_millis(1800);
/// The same after a pause. Without its coordinator, a member must be visible on the servers for two leases before it reads.
pub(crate) const WAIT_AFTER_PAUSE: Duration = Duration::from_secs(3);

/// Until when a member's requests wait for its read lease. `None` if it has the lease, or the wait is over.
pub(crate) fn renewal_deadline(ledger: &Ledger, worker: &WorkerContext) -> Option<Micros> {
    if host::without(host::Rule::RequestsAwaitReadLease) {
        return None;
    }
    let now = worker.now.get();
    let left = WAIT_AFTER_LEASE.saturating_sub(ledger.lease_lapsed_for()?);
    let deadline = now
        .after(left)
        .max(worker.resumed_at.get().after(WAIT_AFTER_PAUSE));
    (now < deadline).then_some(deadline)
}

/// Waits until a member has its read lease again, or until that deadline.
pub(crate) async fn await_renewal(ledger: &Ledger, cx: &TaskContext) {
    let longest = cx.now().after(WAIT_AFTER_PAUSE);
    while renewal_deadline(ledger, cx.worker()).is_some() && cx.now() < longest {
        cx.sleep(MEMBER_CHECKS_EVERY).await;
    }
}

/// The reply to a member's write whose client has left during the wait. That client may have written the key again elsewhere.
pub(crate) fn abandoned(request: &OwnedRequest, cx: &TaskContext) -> Option<Reply> {
    let has_left = cx.worker().needs_half && cx.requester.as_ref()?.departure.has_happened();
    let is_forgotten = Fate::of(request.op, Event::LeftInPause(Errors::Shown)) == Fate::Forgotten;
    (has_left && is_forgotten).then_some(DROPPED)
}

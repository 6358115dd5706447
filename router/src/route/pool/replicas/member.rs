//! One server of a pool with replicas, and the servers that a write has missed.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use discovery::round_trips::RoundTrip;
use futures_util::future::{Either, select};
use invalidation::{Ledger, ServerBacklog};
use servers::clock::Micros;
use servers::server::{FailureReply, Server};

use crate::route::engine::task::{Subrequest, join_all};
use crate::route::engine::{Handle, TaskContext};
use crate::route::pool::copy::Found;
use crate::route::pool::held::{LAST_SECONDS, is_done};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, Value};

/// How long a request still waits for a pending delete to be recorded, when its earlier ones have used up its time.
const LAST_WAIT: Duration = Duration::from_millis(200);
/// How long writes wait for a read lease that has ended. Later ones do not wait until it has been renewed.
const LEASE_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Member {
    /// The position among the members of the route.
    pub place: usize,
    pub handle: Handle,
    pub account: Arc<ServerBacklog>,
    pub ledger: Arc<Ledger>,
    pub server: Arc<Server>,
    /// The order in which all routers take turns at the servers.
    pub rank: usize,
    /// See [`uniques`](super::uniques).
    pub tag: u64,
    /// Whether this worker's last write has failed here.
    pub has_failed: Cell<bool>,
    /// Since when writes have waited for the server to be readable.
    pub lease_lacks_since: Cell<Option<Micros>>,
    pub round_trip: RoundTrip,
    pub is_filling: Arc<AtomicBool>,
}

impl Member {
    #[inline]
    pub(super) const fn is(&self, other: &Self) -> bool {
        self.place == other.place
    }

    #[inline]
    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.ledger.may_read_replica(&self.account, key)
    }

    /// Whether a write that could not read this server should try again, because the read lease is being renewed.
    /// For the `last_copy` it waits in any case: a server that returns is closed until its pending deletes are applied.
    pub(super) fn is_readable_soon(&self, key: &[u8], last_copy: bool, now: Micros) -> bool {
        let since = self.lease_lacks_since.get().unwrap_or(now);
        let waits = last_copy || !invalidation::internal::has_read_lease(&self.ledger, &self.account);
        self.lease_lacks_since.set(waits.then_some(since));
        waits && now < since.after(LEASE_WAIT) || self.may_read(key)
    }

    /// Whether the server may lack items that the other owners have.
    pub(super) fn is_filling(&self) -> bool {
        self.is_filling.load(Ordering::Relaxed)
    }

    /// Whether the server that has failed in this way may only be slow, and still has its items.
    pub(super) fn may_return(&self, failure: &Reply, cx: &TaskContext) -> bool {
        matches!(failure, Reply::Failed { error, .. } if may_be_stall(*error))
            && !cx.worker().cannot_connect(&self.server)
    }

    pub(super) fn ask(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Subrequest {
        match self.account.is_set_aside() {
            true => cx.answered(self.failure(UpstreamError::Tko)),
            false => cx.ask(&self.handle, request),
        }
    }

    /// The failure of a request that is not sent because the server has a pending delete for its key.
    pub(super) fn unreadable(&self) -> Reply {
        self.failure(UpstreamError::Enqueued)
    }

    pub(super) fn failure(&self, error: UpstreamError) -> Reply {
        Reply::Failed {
            error,
            gets: self.server.get_errors,
        }
    }
}

/// Sends one request to all `members` at once.
pub(super) fn ask_all(members: &[&Member], request: &Rc<OwnedRequest>, cx: &TaskContext) -> Vec<Subrequest> {
    members.iter().map(|member| member.ask(request, cx)).collect()
}

/// The value in the reply to [`OwnedRequest::read_with_cas`], if another server may get a replica of it.
pub(super) fn copyable(reply: &Reply) -> Option<Value> {
    let item = reply
        .item()
        .filter(|item| item.ttl.is_none_or(|ttl| ttl > LAST_SECONDS))?;
    Found::with_ttl(item).value(None)
}

/// The servers that a write has missed. To *announce* one is to record a pending delete for it, and to wait until no
/// router reads the key there.
#[derive(Default)]
pub(super) struct Missed<'m> {
    members: Vec<&'m Member>,
    /// How many of them have been announced.
    announced: usize,
    /// The first failure of a server.
    pub failure: Option<Reply>,
    /// A server that may only be slow, and its error. One that is not marked down comes first.
    pub slow: Option<(&'m Member, UpstreamError)>,
    /// Why a pending delete could not be saved, or the other routers could not be notified.
    pub unrecorded: Option<Reply>,
    /// Until when the request waits for its pending deletes, in all its steps together.
    deadline: Option<Micros>,
}

impl<'m> Missed<'m> {
    pub(super) fn add(&mut self, member: &'m Member, failure: Reply) {
        if !self.has(member) {
            self.members.push(member);
        }
        if let Reply::Failed { error, .. } = failure
            && may_be_stall(error)
            && self.slow.is_none_or(|(_, known)| known == UpstreamError::Tko)
        {
            self.slow = Some((member, error));
        }
        self.failure.get_or_insert(failure);
    }

    pub(super) fn has(&self, member: &Member) -> bool {
        self.members.iter().any(|known| known.is(member))
    }

    /// Keeps the next write from choosing one of these servers as its leader, or for its line.
    pub(super) fn mark_as_failed(&self) {
        self.members.iter().for_each(|member| member.has_failed.set(true));
    }

    /// Announces the servers, unless none was added since the last time.
    pub(super) async fn announce(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        if self.announced < self.members.len() {
            self.announce_again(request, cx).await;
        }
    }

    pub(super) async fn announce_again(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        if self.members.is_empty() {
            return;
        }
        let is_new = std::mem::replace(&mut self.announced, self.members.len()) < self.members.len();
        self.enqueue(request, cx).await;
        // One server may have deleted the key before all routers knew of the others. It could then have got a
        // copy from one of them. This router does not always see that, so it announces them at least twice.
        if self.members.len() > 1
            && (is_new || self.members.iter().any(|member| member.may_read(&request.key)))
        {
            self.enqueue(request, cx).await;
        }
    }

    /// After one failure the request fails anyway, so it does not wait again.
    async fn enqueue(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        let pending = self
            .members
            .iter()
            .map(|member| cx.enqueue(&member.account, &request.key));
        let pending = pending.collect();
        if self.unrecorded.is_some() {
            return;
        }
        let (now, timeout) = (cx.now(), self.members[0].ledger.patience());
        let deadline = *self.deadline.get_or_insert(now.after(timeout));
        let late = cx.sleep_until(deadline.max(now.after(LAST_WAIT)));
        self.unrecorded = match select(pin!(join_all(pending)), late).await {
            Either::Left((replies, _)) => replies.into_iter().find(Reply::failed),
            Either::Right(_) => Some(Reply::Failed {
                error: UpstreamError::NotSpooled,
                gets: FailureReply::Error,
            }),
        };
    }

    /// Replaces a success with an error if its pending deletes should have been saved and were not.
    pub(super) fn answer(&self, reply: &mut Reply, ledger: &Ledger) {
        if let Some(error) = self
            .unrecorded
            .as_ref()
            .filter(|_| ledger.survive() && is_done(reply))
        {
            reply.clone_from(error);
        }
    }

    /// The same for a reply that says "not found", or that a client may get as that.
    pub(super) fn answer_missing(&self, reply: Reply, ledger: &Ledger) -> Reply {
        self.unrecorded
            .clone()
            .filter(|_| ledger.survive())
            .unwrap_or(reply)
    }

    /// A delete fails unless its pending deletes are saved, also in a router that cannot save any.
    pub(super) fn answer_delete(&self, reply: Reply, ledger: &Ledger) -> Reply {
        match (&self.unrecorded, &self.failure) {
            (Some(_), Some(failure)) if !ledger.survive() => failure.clone().failing_as(FailureReply::Error),
            (Some(unrecorded), _) => unrecorded.clone(),
            (None, _) => reply,
        }
    }
}

/// Whether a failed request may have been executed, or may still be.
pub(super) const fn may_have_done(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed { error, .. } if error.may_have_been_done())
}

const fn may_be_stall(error: UpstreamError) -> bool {
    matches!(
        error,
        UpstreamError::Late | UpstreamError::Timeout | UpstreamError::Tko
    )
}

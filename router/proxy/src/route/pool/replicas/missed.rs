//! The replicas that a write has missed, and their pending deletes.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use invalidation::Ledger;
use servers::clock::Micros;
use servers::server::FailureReply;

use super::holds::{Holds, Withdrawal};
use super::owners::Owners;
use super::replica::{Replica, may_be_stall};
use crate::route::engine::TaskContext;
use crate::route::engine::task::join_all;
use crate::route::pool::held::is_done;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::OwnedRequest;

/// How long a request still waits for a pending delete to be recorded, when its earlier ones have used up its time.
const LAST_WAIT: Duration = Duration::from_millis(200);

const NOT_RECORDED: Reply = Reply::Failed {
    error: UpstreamError::NotSpooled,
    gets: FailureReply::Error,
};

/// The servers that a write has missed. To *announce* one is to record a pending delete for it, and to wait until no
/// router reads the key there. A member [holds](super::holds) the key there first.
pub(super) struct Missed<'m> {
    owners: &'m Owners,
    replicas: Vec<&'m Replica>,
    /// How many of them have been announced.
    announced: usize,
    /// The first failure of a server.
    pub failure: Option<Reply>,
    /// A server that may only be slow, and its error. One that is not marked down comes first.
    pub slow: Option<(&'m Replica, UpstreamError)>,
    /// Why a pending delete could not be saved, or the other routers could not be notified.
    pub unrecorded: Option<Reply>,
    /// Until when the request waits for its pending deletes, in all its steps together.
    deadline: Option<Micros>,
    /// `None` in a separate router.
    holds: Option<Holds<'m>>,
    /// Why the write has withdrawn its holds. It must then change nothing more.
    pub withdrawal: Option<Withdrawal>,
}

impl<'m> Missed<'m> {
    /// Call this before the first step of a write.
    pub(super) fn new(owners: &'m Owners) -> Self {
        let holds_first = owners.are_members && !host::without(host::Rule::WritesHoldFirst);
        Self {
            owners,
            replicas: Vec::new(),
            announced: 0,
            failure: None,
            slow: None,
            unrecorded: None,
            deadline: None,
            holds: holds_first.then(|| Holds::new(owners)),
            withdrawal: None,
        }
    }

    /// Whether this member has lacked its read lease since the write began, so that it may have read a stale replica.
    pub(super) fn has_lacked_lease(&self) -> bool {
        self.holds.as_ref().is_some_and(Holds::has_lacked_lease)
    }

    pub(super) fn add(&mut self, replica: &'m Replica, failure: Reply) {
        if !self.has(replica) {
            self.replicas.push(replica);
        }
        if let Reply::Failed { error, .. } = failure
            && (may_be_stall(error) || self.may_be_cut_off(error))
            && self.slow.is_none_or(|(_, known)| known == UpstreamError::Tko)
        {
            self.slow = Some((replica, error));
        }
        self.failure.get_or_insert(failure);
    }

    /// Whether the error can come from a member's own network, and says nothing about the server.
    pub(super) const fn may_be_cut_off(&self, error: UpstreamError) -> bool {
        self.owners.are_members && may_be_partition(error)
    }

    pub(super) fn replicas(&self) -> &[&'m Replica] {
        &self.replicas
    }

    pub(super) fn has(&self, replica: &Replica) -> bool {
        self.replicas.iter().any(|known| known.is(replica))
    }

    pub(super) const fn has_announced(&self) -> bool {
        self.announced > 0
    }

    /// Whether other routers may still read a replica that was announced.
    pub(super) fn has_failed_to_announce(&self) -> bool {
        self.withdrawal.is_some() || self.unrecorded.is_some() && self.owners.ledger().must_survive()
    }

    /// Keeps the next write from choosing one of these servers as its leader, or for its line.
    pub(super) fn mark_as_failed(&self) {
        self.replicas
            .iter()
            .for_each(|replica| replica.has_failed.set(true));
    }

    /// Announces the servers, unless none was added since the last time.
    pub(super) async fn announce(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        if self.announced < self.replicas.len() {
            self.announce_again(request, cx).await;
        }
    }

    pub(super) async fn announce_again(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        if self.replicas.is_empty() {
            return;
        }
        let is_new = std::mem::replace(&mut self.announced, self.replicas.len()) < self.replicas.len();
        if self.holds.is_some() {
            return Box::pin(self.hold_and_delete(request, cx)).await;
        }
        self.enqueue(request, cx).await;
        // One server may have deleted the key before all routers knew of the others. It could then have got a
        // copy from one of them. This router does not always see that, so it announces them at least twice.
        if self.replicas.len() > 1
            && (is_new || self.replicas.iter().any(|replica| replica.may_read(&request.key)))
        {
            self.enqueue(request, cx).await;
        }
    }

    /// After one failure the request fails anyway, so it does not wait again.
    async fn enqueue(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        let pending = self
            .replicas
            .iter()
            .map(|replica| cx.enqueue(&replica.account, &request.key));
        let pending = pending.collect();
        if self.unrecorded.is_some() {
            return;
        }
        let late = cx.sleep_until(self.deadline(cx.now()));
        self.unrecorded = match select(pin!(join_all(pending)), late).await {
            Either::Left((replies, _)) => replies.into_iter().find(Reply::failed),
            Either::Right(_) => Some(NOT_RECORDED),
        };
    }

    fn deadline(&mut self, now: Micros) -> Micros {
        let timeout = self.owners.ledger().patience();
        let deadline = *self.deadline.get_or_insert(now.after(timeout));
        deadline.max(now.after(LAST_WAIT))
    }

    async fn hold_and_delete(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        let deadline = self.deadline(cx.now());
        if self.withdrawal.is_some() {
            return;
        }
        let Some(holds) = &mut self.holds else {
            return;
        };
        self.withdrawal = holds.extend(&self.replicas, request, deadline, cx).await.err();
        if self.withdrawal.is_some() || !holds.delete(cx).await {
            self.unrecorded = Some(NOT_RECORDED);
        }
    }

    /// Replaces a success with an error if its pending deletes should have been saved and were not. After a withdrawal, it
    /// replaces a server's failure too, which would otherwise count as having left a pending delete.
    pub(super) fn answer(&self, reply: &mut Reply, ledger: &Ledger) {
        let is_wrong = is_done(reply) || self.withdrawal.is_some() && reply.failed();
        if let Some(error) = &self.unrecorded
            && ledger.must_survive()
            && is_wrong
        {
            reply.clone_from(error);
        }
    }

    /// The same for a reply that says "not found", or that a client may get as that.
    pub(super) fn answer_missing(&self, reply: Reply, ledger: &Ledger) -> Reply {
        match &self.unrecorded {
            Some(failure) if ledger.must_survive() => failure.clone(),
            _ => reply,
        }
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

/// Whether a network that rejects packets causes this error. The server may be well then.
const fn may_be_partition(error: UpstreamError) -> bool {
    matches!(error, UpstreamError::Connect | UpstreamError::Closed)
}

//! One server of a pool with copies, and what it holds under a key.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use discovery::round_trips::RoundTrip;
use futures_util::future::{Either, select};
use invalidation::{Ledger, ServerBacklog};
use servers::clock::Micros;
use servers::server::FailureReply;

use crate::route::engine::task::{Subrequest, join_all};
use crate::route::engine::{Handle, TaskContext};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::OwnedRequest;

/// An item with at most this many seconds left is not copied. Servers count seconds in different steps, so copies
/// back and forth could keep it alive for ever.
pub(crate) const LAST_SECONDS: u64 = 1;

/// How long a request still waits for a pending delete to be recorded, when its earlier ones have used up its time.
const LAST_WAIT: Duration = Duration::from_millis(200);

pub(super) struct Member {
    /// The position among the members of the route.
    pub place: usize,
    pub handle: Handle,
    pub account: Arc<ServerBacklog>,
    pub ledger: Arc<Ledger>,
    pub get_errors: FailureReply,
    /// What a client gets if `add`, `incr` or a similar command fails.
    pub change_errors: FailureReply,
    pub round_trip: RoundTrip,
    pub is_filling: Arc<AtomicBool>,
}

impl Member {
    #[inline]
    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.ledger.may_read_replica(&self.account, key)
    }

    /// Whether the server may lack items that the other owners have.
    pub(super) fn is_filling(&self) -> bool {
        self.is_filling.load(Ordering::Relaxed)
    }

    pub(super) fn ask(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Subrequest {
        match self.account.is_set_aside() {
            true => cx.answered(self.failure(UpstreamError::Tko)),
            false => cx.ask(&self.handle, request),
        }
    }

    /// The failure of a request that is not sent because the server has a pending delete for its key.
    pub(super) const fn unreadable(&self) -> Reply {
        self.failure(UpstreamError::Enqueued)
    }

    pub(super) const fn failure(&self, error: UpstreamError) -> Reply {
        Reply::Failed {
            error,
            gets: self.get_errors,
        }
    }

    /// Asks what the server holds under the key.
    pub(super) async fn look(&self, request: &OwnedRequest, cx: &TaskContext) -> Result<Found, Reply> {
        match request.describe() {
            Some(describe) => Found::of(self.ask(&Rc::new(describe), cx).await),
            None => Ok(Found::Unknown),
        }
    }
}

/// Sends one request to all `members` at once.
pub(super) fn ask_all(members: &[&Member], request: &Rc<OwnedRequest>, cx: &TaskContext) -> Vec<Subrequest> {
    members.iter().map(|member| member.ask(request, cx)).collect()
}

/// What a server holds under a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    /// A claim with this cas unique. A write or a copy is under way.
    Claim(u64),
    Item {
        cas: u64,
        /// Whether it has no more than [`LAST_SECONDS`] left.
        is_ending: bool,
    },
    /// The server has no meta commands.
    Unknown,
}

impl Found {
    /// Reads the reply to [`OwnedRequest::describe`].
    pub(super) fn of(reply: Reply) -> Result<Self, Reply> {
        let cas = reply.meta_flag(b'c').unwrap_or(0);
        match reply.kind() {
            Kind::Hit if reply.is_claim() => Ok(Self::Claim(cas)),
            Kind::Hit => {
                let is_ending = reply.meta_flag(b't').is_some_and(|ttl| ttl <= LAST_SECONDS);
                Ok(Self::Item { cas, is_ending })
            }
            Kind::Miss => Ok(Self::Nothing),
            Kind::ServerError => Err(reply),
            _ => Ok(Self::Unknown),
        }
    }

    /// The cas unique of the item or claim, unless the server has none.
    pub(super) const fn cas(self) -> Option<u64> {
        match self {
            Self::Claim(cas @ 1..) | Self::Item { cas: cas @ 1.., .. } => Some(cas),
            _ => None,
        }
    }

    pub(super) const fn is_absent(self) -> bool {
        matches!(self, Self::Nothing | Self::Claim(_))
    }
}

/// The servers that a write has missed, and whether their pending deletes could be recorded.
#[derive(Default)]
pub(super) struct Missed<'m> {
    waiting: Vec<&'m Member>,
    /// How many of them [`Missed::record_early`] has recorded already.
    recorded_early: usize,
    /// The first failure of a server.
    pub failure: Option<Reply>,
    /// Why a pending delete could not be saved, or the other routers could not be notified.
    pub unrecorded: Option<Reply>,
    /// Until when the request waits for its pending deletes, in all its steps together.
    deadline: Option<Micros>,
}

impl<'m> Missed<'m> {
    pub(super) fn add(&mut self, member: &'m Member, failure: Reply) {
        if !self.has(member) {
            self.waiting.push(member);
        }
        self.failure.get_or_insert(failure);
    }

    pub(super) fn has(&self, member: &Member) -> bool {
        self.waiting.iter().any(|known| known.place == member.place)
    }

    /// Forgets a server that has failed once, and then answered.
    pub(super) fn spare(&mut self, member: &Member) {
        self.waiting.retain(|known| known.place != member.place);
    }

    /// Records a pending delete for each server that was added, and waits until no router reads the key there. After
    /// one failure the request fails anyway, so it does not wait again.
    pub(super) async fn record(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        if self.waiting.is_empty() {
            return;
        }
        let members = std::mem::take(&mut self.waiting);
        let is_first = std::mem::take(&mut self.recorded_early) < members.len();
        self.enqueue(&members, request, cx).await;
        // One server may have deleted the key before all routers knew of the others. It could then have got a
        // copy from one of them. This router does not always see that, so it records them at least twice.
        if members.len() > 1 && (is_first || members.iter().any(|member| member.may_read(&request.key))) {
            self.enqueue(&members, request, cx).await;
        }
    }

    async fn enqueue(&mut self, members: &[&Member], request: &OwnedRequest, cx: &TaskContext) {
        let pending = members
            .iter()
            .map(|member| cx.enqueue(&member.account, &request.key));
        let pending = pending.collect();
        if self.unrecorded.is_some() {
            return;
        }
        let (now, patience) = (cx.now(), members[0].ledger.patience());
        let deadline = *self.deadline.get_or_insert(now.after(patience));
        let late = cx.sleep_until(deadline.max(now.after(LAST_WAIT)));
        self.unrecorded = match select(pin!(join_all(pending)), late).await {
            Either::Left((replies, _)) => replies.into_iter().find(Reply::failed),
            Either::Right(_) => Some(Reply::Failed {
                error: UpstreamError::NotSpooled,
                gets: members[0].get_errors,
            }),
        };
    }

    /// Like [`Missed::record`], before the leader is written. The next call records the same servers again, because
    /// they may get a copy of the leader's old value in between.
    pub(super) async fn record_early(&mut self, request: &OwnedRequest, cx: &TaskContext) {
        let members = self.waiting.clone();
        self.recorded_early = members.len();
        if !members.is_empty() {
            self.enqueue(&members, request, cx).await;
        }
    }

    /// Forgets the servers that were added, because the request has changed nothing.
    pub(super) fn forget(&mut self) {
        self.waiting.clear();
    }

    /// Returns `reply`, unless it is a success whose pending deletes should have been saved and were not.
    pub(super) fn answer(self, reply: Reply, ledger: &Ledger) -> Reply {
        match self.unrecorded {
            Some(error) if ledger.survive() && is_done(&reply) => error,
            _ => reply,
        }
    }
}

/// Whether a server has executed the command, so that the other owners must follow.
pub(super) fn is_done(reply: &Reply) -> bool {
    matches!(
        reply.kind(),
        Kind::Stored | Kind::Number | Kind::Touched | Kind::Hit | Kind::Deleted
    )
}

/// Whether a failed request may have been executed, or may still be.
pub(super) const fn may_have_done(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed { error, .. } if error.may_have_been_done())
}

//! Copies an item to an owner that lacks it, so that a restart or an eviction there changes no answer.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use cluster::transition::LEASE;

use super::member::{Found, LAST_SECONDS, Member, Missed, ask_all};
use super::owners::Owners;
use crate::route::engine::task::first;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::{Place, claim_missing, fetch};
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// How long a request waits for a copy that another request makes at the leader, and how often it looks.
const COPY_PATIENCE: Duration = Duration::from_secs(1);
const COPY_LOOK: Duration = Duration::from_millis(2);
/// How long a copy waits between its claim and the read of a follower, which a [change](super::change) may not have
/// reached yet.
pub(crate) const FOLLOWER_WAIT: Duration = Duration::from_millis(25);

/// Copies the item to `to` from the first of `sources` that has it, of which the first is the leader. Returns false if no copy can be made.
async fn copy(to: &Member, sources: &[&Member], request: &Rc<OwnedRequest>, cx: &TaskContext) -> bool {
    let claim = match claim_missing(&to.handle, request, LEASE, cx).await {
        Some(Place::Ours(claim)) => claim,
        Some(_) => return false,
        None => return true,
    };
    let (mut value, mut is_worth_a_retry, mut waits) = (None, false, !to.is_filling());
    // Check for pending deletes only after the claim. A write that missed a source before it has recorded one by now.
    for source in sources.iter().filter(|source| source.place != to.place) {
        if value.is_none() && source.place != sources[0].place && std::mem::take(&mut waits) {
            // The worker's time may be from before the claim.
            cx.sleep(Duration::from_micros(1)).await;
            cx.sleep(FOLLOWER_WAIT).await;
        }
        is_worth_a_retry |= reads_are_paused(to, request);
        if value.is_none()
            && source.may_read(&request.key)
            && let Ok(found) = fetch(&source.handle, request, cx).await
            && found.item.ttl.is_none_or(|ttl| ttl > LAST_SECONDS)
        {
            value = found.value(None);
        }
    }
    if let Some(end) = claim.on(&to.account, cx).end(request, value.as_ref(), cx) {
        to.ask(&Rc::new(end), cx).await;
    }
    value.is_some() || is_worth_a_retry
}

/// Whether the router's read lease may have lapsed, which shows in a `leader` that was readable a moment ago. Other
/// owners are then unreadable too, although their copies are good.
fn reads_are_paused(leader: &Member, request: &OwnedRequest) -> bool {
    !leader.may_read(&request.key)
}

/// Whether any of `members` has an item that can be copied.
pub(super) async fn is_held_by(members: &[&Member], request: &OwnedRequest, cx: &TaskContext) -> bool {
    let Some(describe) = request.describe() else {
        return false;
    };
    let mut readable = members.to_vec();
    readable.retain(|member| member.may_read(&request.key));
    let has_item =
        |reply: &Reply| matches!(Found::of(reply.clone()), Ok(Found::Item { is_ending: false, .. }));
    first(ask_all(&readable, &Rc::new(describe), cx), has_item)
        .await
        .is_ok()
}

/// Finds the leader among `holders` and returns what it holds. If only another owner has the item, the leader gets a
/// copy first. Servers that do not answer move from `holders` to `missed`.
pub(super) async fn find<'m>(
    holders: &mut Vec<&'m Member>,
    missed: &mut Missed<'m>,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Result<Found, Reply> {
    let (mut deadline, mut is_nowhere) = (None, false);
    loop {
        let found = look_at_leader(holders, missed, request, cx).await?;
        if !found.is_absent() || is_nowhere || holders.len() == 1 {
            return Ok(found);
        }
        if cx.now() > *deadline.get_or_insert(cx.now().after(COPY_PATIENCE)) {
            return Err(Reply::server_error("the key is being copied: try again"));
        }
        // The leader is always asked again. Meanwhile, another write may have copied the item there and claimed it
        // everywhere else.
        if reads_are_paused(holders[0], request) {
            cx.sleep(COPY_LOOK).await;
        } else if !is_held_by(&holders[1..], request, cx).await {
            is_nowhere = true;
        } else if found == Found::Nothing {
            is_nowhere = !copy(holders[0], holders, request, cx).await;
        } else {
            cx.sleep(COPY_LOOK).await;
        }
    }
}

pub(super) async fn look_at_leader<'m>(
    holders: &mut Vec<&'m Member>,
    missed: &mut Missed<'m>,
    request: &OwnedRequest,
    cx: &TaskContext,
) -> Result<Found, Reply> {
    loop {
        let leader = holders[0];
        let failure = match leader.may_read(&request.key) {
            false => return Err(missed.failure.take().unwrap_or_else(|| leader.unreadable())),
            true => match leader.look(request, cx).await {
                Ok(found) => return Ok(found),
                Err(failure) => failure,
            },
        };
        if holders.len() == 1 {
            return Err(failure);
        }
        missed.add(holders.remove(0), failure);
    }
}

/// For each server, the route that copies the item of a request's key to it.
pub(super) struct Repairs {
    to: Box<[Handle]>,
    /// The route that keeps the copies of a key from being evicted.
    pub keep_alive: Handle,
}

impl Repairs {
    pub(super) fn new(owners: &Rc<Owners>) -> Self {
        let repair = |to| -> Handle {
            let owners = Rc::clone(owners);
            Rc::new(Repair { owners, to })
        };
        Self {
            to: (0..owners.members.len())
                .map(|place| repair(Some(place)))
                .collect(),
            keep_alive: repair(None),
        }
    }

    pub(super) fn of(&self, member: &Member) -> &Handle {
        &self.to[member.place]
    }

    /// Repairs `members` in the background.
    pub(super) fn begin(&self, members: &[&Member], request: &OwnedRequest, cx: &TaskContext) {
        for member in members {
            if let Some(peek) = request.peek() {
                cx.detach(self.of(member), &Rc::new(peek));
            }
        }
    }
}

/// Reads the key without its value at the owners in other zones, and repairs those that lack it. Both memcached and
/// `cache-node` protect an item from its second read on.
async fn keep_alive(owners: &Owners, holders: &[&Member], request: &Rc<OwnedRequest>, cx: &TaskContext) {
    let (Some(near), Some(peek)) = (owners.near(&request.into()), request.peek().map(Rc::new)) else {
        return;
    };
    if !is_held_by(&[near], request, cx).await {
        return;
    }
    let mut far = holders.to_vec();
    far.retain(|member| member.place != near.place && member.may_read(&request.key));
    far.iter().for_each(|member| cx.detach(&member.handle, &peek));
    for (member, reply) in far.iter().zip(ask_all(&far, &peek, cx)) {
        if reply.await.is_miss() {
            copy(member, holders, request, cx).await;
        }
    }
}

struct Repair {
    owners: Rc<Owners>,
    /// The place of the server that lacks the item, if one is known.
    to: Option<usize>,
}

impl Route for Repair {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let holders = self.owners.of(&request.key, &request.hashed).holders;
            if self.to.is_none() {
                keep_alive(&self.owners, &holders, &request, &cx).await;
            } else if let Some(to) = holders.iter().find(|member| Some(member.place) == self.to) {
                copy(to, &holders, &request, &cx).await;
            }
            Reply::nothing(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

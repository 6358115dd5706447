//! The writes to a pool with replicas. Those for one key wait for each other, whichever worker has got them. A lone one is
//! [staged](super::staged) if it can be. The others take the [leader path](super::write), where they share a
//! [lease](super::lease), so a router asks for it once.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use invalidation::MARKER_SUFFIX;
use servers::clock::Micros;

use super::missed::Missed;
use super::owners::Owners;
use super::pace::Pace;
use super::replica::Replica;
use super::resent_deletes::ResentDeletes;
use super::restore::Repairs;
use super::rivals::{Demand, Rivals};
use super::staged::{self, Aborted, Staged};
use super::staging::Permit;
use super::write::{Order, Purpose, Written, write};
use crate::counters::write_paths::WritePath;
use crate::route::engine::queues::{KeyQueues, Place, Waiter};
use crate::route::engine::requester::Requester;
use crate::route::engine::{TaskContext, renewal};
use crate::route::pool::held::Held;
use crate::timeouts::{LEASE_AFTER_TIMEOUT, SHORT_DEFAULT};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// How many writes share one turn.
const BATCH_MAX: usize = 1024;
/// The keys are spread over this many locks, so that workers seldom wait for one.
const SHARDS: usize = 64;
/// A member's write that starts again for the second time first pauses for up to this long, so that two rivals do not
/// withdraw in step.
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// A write in the queue of its key.
struct Queued {
    request: OwnedRequest,
    requester: Option<Requester>,
}

/// What the workers share for the writes to one pool. Gets use none of it.
pub(super) struct SharedWrites {
    queues: Box<[KeyQueues<Queued, Reply>]>,
    hasher: ahash::RandomState,
    rivals: Rivals,
    resent_deletes: ResentDeletes,
}

impl Default for SharedWrites {
    fn default() -> Self {
        Self {
            queues: (0..SHARDS).map(|_| KeyQueues::default()).collect(),
            hasher: ahash::RandomState::new(),
            rivals: Rivals::default(),
            resent_deletes: ResentDeletes::default(),
        }
    }
}

impl SharedWrites {
    fn queues(&self, key: &[u8]) -> &KeyQueues<Queued, Reply> {
        &self.queues[usize::try_from(self.hasher.hash_one(key) % SHARDS as u64).unwrap_or(0)]
    }
}

pub(super) struct Writes {
    pub owners: Rc<Owners>,
    pub repairs: Repairs,
    pace: Pace,
    lease_wait_max: Duration,
    shared: Arc<SharedWrites>,
    permit: Arc<Permit>,
}

fn no_lease() -> Reply {
    Reply::server_error("other writes of the key take too long: try again")
}

impl Writes {
    pub(super) fn new(owners: &Rc<Owners>, shared: &Arc<SharedWrites>, permit: Arc<Permit>) -> Self {
        let timeouts = owners.servers.iter().map(|replica| replica.server.server_timeout);
        Self {
            lease_wait_max: LEASE_AFTER_TIMEOUT.saturating_add(timeouts.fold(SHORT_DEFAULT, Duration::max)),
            owners: Rc::clone(owners),
            repairs: Repairs::new(owners),
            pace: Pace::new(owners),
            shared: Arc::clone(shared),
            permit,
        }
    }

    pub(super) async fn write(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let replicas = self.owners.in_order(&request.key, &request.hashed).holders;
        let found = self.read_before_add(&replicas, request, cx).await;
        if let Some(refusal) = found.and_then(|held| held.refusal(request)) {
            return refusal;
        }
        let arrived = cx.now();
        let queues = self.shared.queues(&request.key);
        let queued = Queued {
            request: OwnedRequest::clone(request),
            requester: cx.requester.clone(),
        };
        let place = queues.join(&request.key, queued, cx);
        cx.worker().has_joined_line.set(true);
        let paths = &cx.worker().counters.write_paths;
        let answered = place.result().await;
        let obstacle = self.obstacle(&replicas, request, cx);
        if let Some(reply) = answered {
            paths.count(obstacle.unwrap_or(WritePath::Contested));
            return reply;
        }
        if (self.shared.resent_deletes).is_done(request, cx.requester.as_ref()) {
            paths.count(WritePath::Late);
            return Reply::plain(Kind::NotFound, request);
        }
        let began = cx.now();
        let staged = match obstacle {
            Some(reason) => Staged::Aborted(Aborted::before_start(reason)),
            // The leader path runs all waiting writes at the cost of one.
            None if place.has_followers() => Staged::Aborted(Aborted::before_start(WritePath::Contested)),
            None => staged::write(&self.owners, &replicas, request, cx).await,
        };
        match staged {
            Staged::Done(reply) => {
                paths.count(WritePath::Staged);
                self.pace.note(&self.owners, request, began, &reply, cx);
                reply
            }
            Staged::Failed => {
                paths.count(WritePath::Late);
                staged::in_doubt()
            }
            Staged::Aborted(aborted) => {
                paths.count(aborted.reason);
                let purpose = match found {
                    Some(Held::Nothing) => Purpose::NewItem,
                    _ => Purpose::Commands,
                };
                Box::pin(self.through_leader((request, purpose, arrived), place, aborted, cx)).await
            }
        }
    }

    /// Why a write cannot be staged now.
    fn obstacle(&self, replicas: &[&Replica], request: &OwnedRequest, cx: &TaskContext) -> Option<WritePath> {
        let permitted = self.permit.path();
        let demand = || (self.shared.rivals).demand(placement::spooky64(&request.key), cx.worker().unix_us());
        if permitted != WritePath::Staged {
            Some(permitted)
        } else if self.owners.is_changing() {
            Some(WritePath::Resize)
        } else if let Some(obstacle) = staged::obstacle(replicas, &request.key) {
            Some(obstacle)
        } else if !request.can_be_staged() {
            Some(WritePath::Command)
        } else if demand() == Demand::Contested {
            Some(WritePath::Contested)
        } else {
            None
        }
    }

    /// Runs the request that is first in its key's queue, and with it those that wait there.
    async fn through_leader<'m>(
        &'m self,
        (request, mut purpose, arrived): (&Rc<OwnedRequest>, Purpose, Micros),
        place: Place<'_, Queued, Reply>,
        mut aborted: Aborted<'m>,
        cx: &TaskContext,
    ) -> Reply {
        // A set that fails costs its item, so the wait begins again after a pause of the router.
        let deadline = || {
            arrived
                .max(cx.worker().resumed_at.get())
                .after(self.lease_wait_max)
        };
        let waiting = RefCell::<Vec<Arc<Waiter<Queued, Reply>>>>::default();
        let batch = || {
            waiting.replace(place.waiting(BATCH_MAX));
            let waiting = waiting.borrow();
            let others = waiting
                .iter()
                .skip(1)
                .map(|waiter| Rc::new(waiter.job.request.clone()));
            [Rc::clone(request)].into_iter().chain(others).collect()
        };
        let requester = |place: usize| waiting.borrow()[place].job.requester.clone();
        let mut attempts = 0;
        while cx.now() < deadline() {
            attempts += 1;
            if aborted.missed.is_none() {
                if self.owners.are_members
                    && let Err(error) = self.await_attempt(request, attempts, cx).await
                {
                    return error;
                }
                if let Some(doubt) = aborted.doubt.take()
                    && !doubt.dispel(cx).await
                {
                    return staged::in_doubt();
                }
            }
            let missed = aborted.missed.take().unwrap_or_else(|| Missed::new(&self.owners));
            let order = Order {
                request,
                batch: &batch,
                requester: &requester,
                resent_deletes: &self.shared.resent_deletes,
                purpose: std::mem::replace(&mut purpose, Purpose::Commands),
                deadline: deadline(),
            };
            let Some(Written {
                replies,
                lacking,
                began,
            }) = write(&self.owners, &self.shared.rivals, order, missed, cx).await
            else {
                continue;
            };
            let lacking = Vec::from_iter(lacking.iter().map(|replica| &self.owners.servers[replica.place]));
            let reply = place.answer(&waiting.take(), replies);
            if let Some(reply) = &reply {
                self.pace.note(&self.owners, request, began, reply, cx);
            }
            match reply {
                // The client's next get must find the item that has refused its write.
                Some(refusal) if matches!(refusal.kind(), Kind::NotStored | Kind::Exists) => {
                    drop(place);
                    self.repairs.run(&lacking, request, cx).await;
                    return refusal;
                }
                reply => {
                    self.repairs.begin(&lacking, request, cx);
                    if let Some(reply) = reply {
                        return reply;
                    }
                }
            }
        }
        no_lease()
    }

    /// Lets a member's write wait for the read lease. Returns the error of one that must not go on.
    async fn await_attempt(
        &self,
        request: &OwnedRequest,
        attempt: u32,
        cx: &TaskContext,
    ) -> Result<(), Reply> {
        if attempt > 2 {
            let longest = BACKOFF_MAX.min(Duration::from_millis(10) * attempt * attempt);
            cx.sleep(longest.mul_f64(host::random::unit())).await;
        }
        let ledger = self.owners.ledger();
        let any = &self.owners.servers[0].account;
        if any.is_readable() || ledger.has_read_lease(any) {
            return Ok(());
        }
        renewal::await_renewal(ledger, cx).await;
        match renewal::abandoned(request, cx) {
            Some(error) => Err(error),
            None if ledger.has_read_lease(any) => Ok(()),
            None => Err(Reply::server_error(
                "this machine does not reach half of the servers",
            )),
        }
    }

    /// Lets all owners miss a `set`. It needs no lease, because it changes nothing at the servers.
    pub(super) async fn shed(&self, request: &OwnedRequest, cx: &TaskContext) -> Reply {
        let mut missed = Missed::new(&self.owners);
        for replica in self.owners.of(&request.key, &request.hashed).everyone() {
            let failure = replica.failure(UpstreamError::Late);
            missed.add(replica, failure.failing_as(replica.server.set_failure()));
        }
        missed.announce(request, cx).await;
        missed.answer_missing(
            missed.failure.clone().unwrap_or_else(no_lease),
            self.owners.ledger(),
        )
    }

    /// What a get would find at once. An item refuses the `add`, so clients that wait for a lock do not delay its holder.
    ///
    /// A follower can hold a marker that the leader never had, so only a lease decides about markers.
    async fn read_before_add(
        &self,
        replicas: &[&Replica],
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Option<Held> {
        if request.op != Op::Add || request.key.ends_with(MARKER_SUFFIX) {
            return None;
        }
        let first = match self.obstacle(replicas, request, cx) {
            // `prepare` is refused just as soon as a distant replica is read.
            None => self.owners.near(&request.into())?,
            Some(_) => replicas
                .iter()
                .find(|replica| replica.may_read(&request.key) && !replica.has_failed.get())?,
        };
        let held = Held::of(&first.ask(&Rc::new(request.describe()?), cx).await);
        first.has_failed.set(held.is_err());
        let held = held.ok()?;
        if first.may_read(&request.key) {
            Some(held)
        } else {
            None
        }
    }

    /// Gives all owners of the key the value of the first one that has it. Returns an error if that took too long.
    pub(super) async fn equalize(&self, request: &OwnedRequest, cx: &TaskContext) -> Option<Reply> {
        let request = &Rc::new(request.peek()?);
        let order = Order {
            request,
            batch: &|| vec![Rc::clone(request)],
            requester: &|_| None,
            resent_deletes: &self.shared.resent_deletes,
            purpose: Purpose::EqualCopies,
            deadline: cx.now().after(self.lease_wait_max),
        };
        while cx.now() < order.deadline
            && let Some(written) = write(
                &self.owners,
                &self.shared.rivals,
                order,
                Missed::new(&self.owners),
                cx,
            )
            .await
        {
            if !written.replies.is_empty() {
                return None;
            }
        }
        Some(no_lease())
    }

    /// Makes one attempt to end the key's abandoned stages, so that all owners show its value.
    pub(super) async fn recover(&self, request: &OwnedRequest, cx: &TaskContext) {
        let Some(request) = &request.peek().map(Rc::new) else {
            return;
        };
        let order = Order {
            request,
            batch: &|| vec![Rc::clone(request)],
            requester: &|_| None,
            resent_deletes: &self.shared.resent_deletes,
            purpose: Purpose::Recovery,
            deadline: cx.now().after(self.lease_wait_max),
        };
        let missed = Missed::new(&self.owners);
        if let Some(written) = Box::pin(write(&self.owners, &self.shared.rivals, order, missed, cx)).await {
            self.repairs.begin(&written.lacking, request, cx);
        }
    }
}

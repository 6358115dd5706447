//! Copies an item to an owner that lacks it, so that the key survives the loss of another server.
//!
//! A replica claims the missing key, makes sure that no write has the key's [lease](super::lease), and only then reads
//! another owner. A write that takes the lease later destroys the placeholder.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use placement::transition::CLAIM_TTL;

use invalidation::MARKER_SUFFIX;

use super::lease::is_taken_at;
use super::owners::Owners;
use super::replica::{Replica, ask_all, copyable};
use crate::route::engine::task::join_all;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::{Place, placeholder_if_missing};
use crate::route::pool::held::Held;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// How often a replica begins again because a write has the lease, and the pause in between. That write gives the server
/// the item too, unless it is refused.
const TRIES: usize = 3;
const PAUSE: Duration = Duration::from_millis(10);
/// A repair holds its value several times. Gets start no further one while the running ones may be copying more than this.
const RUNNING_BYTES_MAX: usize = 1 << 20;

/// Whether another repair may start beside the `running` ones. Their values are taken to be as large as its own.
const fn has_room(running: usize, value_bytes: usize) -> bool {
    running.saturating_mul(value_bytes) <= RUNNING_BYTES_MAX
}

/// Copies the item to `to` from the first of `holders` that has it.
pub(super) async fn copy(to: &Replica, holders: &[&Replica], request: &Rc<OwnedRequest>, cx: &TaskContext) {
    // A marker is stored without a lease, so a replica could bring an earlier one back. The next write spreads it.
    if request.key.ends_with(MARKER_SUFFIX) {
        return;
    }
    let Some(read) = request.read_with_cas() else {
        return;
    };
    let read = Rc::new(read);
    for _ in 0..TRIES {
        let Some(Place::Ours(placeholder)) = placeholder_if_missing(&to.handle, request, CLAIM_TTL, cx).await
        else {
            return;
        };
        let leases = holders
            .iter()
            .map(|replica| Box::pin(is_taken_at(replica, request, cx)));
        let leases = join_all(leases.collect()).await;
        let is_busy = leases.contains(&Some(true));
        let mut value = None;
        for (source, _) in holders
            .iter()
            .zip(leases)
            .filter(|(_, lease)| lease.is_some() && !is_busy)
        {
            // A write that has missed the source before the placeholder has announced it by now.
            if value.is_none() && !source.is(to) && source.may_read(&request.key) {
                value = copyable(&source.ask(&read, cx).await);
            }
        }
        if let Some(end) = placeholder.on(&to.account, cx).end(request, value.as_ref(), cx) {
            to.ask(&Rc::new(end), cx).await;
        }
        if !is_busy {
            return;
        }
        cx.sleep(PAUSE).await;
    }
}

/// For each server, the route that copies the item of a request's key to it.
pub(super) struct Repairs {
    to: Box<[Handle]>,
    /// The route that keeps the replicas of a key from being evicted.
    pub keep_alive: Handle,
}

impl Repairs {
    pub(super) fn new(owners: &Rc<Owners>) -> Self {
        let repair = |to| -> Handle {
            let owners = Rc::clone(owners);
            Rc::new(Repair { owners, to })
        };
        Self {
            to: (0..owners.servers.len())
                .map(|place| repair(Some(place)))
                .collect(),
            keep_alive: repair(None),
        }
    }

    pub(super) fn of(&self, replica: &Replica) -> &Handle {
        &self.to[replica.place]
    }

    /// Whether a get that has read `value_bytes` elsewhere may repair `replica`.
    pub(super) fn has_room_at(&self, replica: &Replica, value_bytes: usize) -> bool {
        // Each repair has a reference to its route.
        has_room(Rc::strong_count(self.of(replica)) - 1, value_bytes)
    }

    /// Repairs `replicas` in the background.
    pub(super) fn begin(&self, replicas: &[&Replica], request: &OwnedRequest, cx: &TaskContext) {
        for replica in replicas {
            if let Some(peek) = request.peek() {
                cx.detach(self.of(replica), &Rc::new(peek));
            }
        }
    }

    /// Repairs `replicas`, and waits for that.
    pub(super) async fn run(&self, replicas: &[&Replica], request: &OwnedRequest, cx: &TaskContext) {
        let repair = |replica: &&Replica| Some(cx.ask(self.of(replica), &Rc::new(request.peek()?)));
        join_all(replicas.iter().filter_map(repair).collect()).await;
    }
}

/// Reads the key without its value at the owners in other zones, and repairs those that lack it. Both memcached and
/// `cache-node` protect an item from its second read on.
async fn keep_alive(route: &Rc<Repair>, holders: &[&Replica], request: &Rc<OwnedRequest>, cx: &TaskContext) {
    let owners = &route.owners;
    let (Some(near), Some(peek)) = (owners.near(&request.into()), request.peek().map(Rc::new)) else {
        return;
    };
    let Some(describe) = request.describe() else {
        return;
    };
    let found = cx.ask(&near.handle, &Rc::new(describe)).await;
    if !Held::lasting(&found).is_ok_and(Held::is_item) {
        return;
    }
    let value_bytes = usize::try_from(found.meta_flag(b's').unwrap_or(0)).unwrap_or(usize::MAX);
    let mut far = holders.to_vec();
    far.retain(|replica| replica.place != near.place && replica.may_read(&request.key));
    far.iter().for_each(|replica| cx.detach(&replica.handle, &peek));
    for (replica, reply) in far.iter().zip(ask_all(&far, &peek, cx)) {
        // The pool and this task have a reference to the route, and so has each other keep-alive.
        if reply.await.is_miss() && has_room(Rc::strong_count(route).saturating_sub(2), value_bytes) {
            copy(replica, holders, request, cx).await;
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
                keep_alive(&self, &holders, &request, &cx).await;
            } else if let Some(to) = holders.iter().find(|replica| Some(replica.place) == self.to) {
                copy(to, &holders, &request, &cx).await;
            }
            Reply::nothing(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

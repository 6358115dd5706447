//! Keeps a key that is in use from being evicted on any of its replicas.
//!
//! A get reads one replica, so a full server would take the others for unused. While [a pool is full](super::full_pools),
//! a get therefore starts a round in the background, unless the worker has one already:
//!
//! ```text
//! 1  a pause                                    more hits gather
//! 2  the servers that were read   stats first_hits …   the keys whose items a hit has just protected
//! 3  the keys' other owners       mg KEY f, twice      both memcached and `cache-node` protect an item from its second read on
//! 4  an owner that has missed     gets a replica, and step 3 again
//! ```
//!
//! Stock memcached has no such list. The worker then remembers the keys of its own gets, and step 2 asks with the meta flag
//! `h` which of them have hit.
//!
//! No client waits for a round, and nothing depends on it but the order of evictions. So whatever exceeds a limit is dropped.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use servers::clock::Micros;
use servers::key_list::listed_key;

use super::full_pools::{Fullness, Plan};
use super::owners::Owners;
use super::replica::Replica;
use super::restore::copy;
use crate::route::engine::task::{Subrequest, join_all};
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// The most keys that a round takes from one server, and from the worker's own gets.
const KEYS_MAX: usize = 256;
/// The keys whose reads are sent together, and the replicas that are repaired together. A client's request can get behind
/// that many, and each repair holds its value in memory.
const READS_AT_ONCE: usize = 32;
const REPAIRS_AT_ONCE: usize = 2;
/// A round drops the keys that it has not reached after this time.
const ROUND_MAX: Duration = Duration::from_secs(1);
/// A server that owes this worker more replies is overloaded, and gets no keep-alives.
const IN_FLIGHT_MAX: u64 = 128;
/// Without lists, a worker remembers this many keys for this many rounds, so that hot keys leave room for the others.
const RECENT_KEYS: usize = 4096;
const RECENT_ROUNDS: u64 = 16;

/// A key that was read at one of its owners.
struct Use {
    /// The [`OwnedRequest::peek`] of the key.
    peek: Rc<OwnedRequest>,
    /// The place of that owner among the servers.
    at: usize,
}

/// What a worker's gets have left for the next round.
#[derive(Default)]
struct Pending {
    hits: Vec<Use>,
    /// Gets whose result is unknown.
    gets: Vec<Use>,
    /// Hashes of the keys that were among those lately.
    recent: Vec<u64>,
}

/// One worker's keep-alives for one pool. As a route, it runs a round.
pub(super) struct KeepAlives {
    /// A change of servers waits until the former route is gone, so a round must not hold it during its pause.
    owners: Weak<Owners>,
    fullness: Arc<Fullness>,
    /// Whether each server was read since it was last asked for its list.
    was_read: Box<[Cell<bool>]>,
    pending: RefCell<Pending>,
    is_running: Cell<bool>,
    /// Whether a server has more keys than the last round has taken, so that the next one does not pause.
    is_behind: Cell<bool>,
    rounds: Cell<u64>,
}

/// Marks a round as running until it ends in any way.
struct Running(Rc<KeepAlives>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.is_running.set(false);
    }
}

impl KeepAlives {
    pub(super) fn new(owners: &Rc<Owners>, fullness: Arc<Fullness>) -> Rc<Self> {
        Rc::new(Self {
            owners: Rc::downgrade(owners),
            fullness,
            was_read: owners.servers.iter().map(|_| Cell::new(false)).collect(),
            pending: RefCell::default(),
            is_running: Cell::new(false),
            is_behind: Cell::new(false),
            rounds: Cell::new(0),
        })
    }

    #[inline]
    pub(super) fn are_needed(&self) -> bool {
        self.fullness.is_full()
    }

    /// Notes that a get goes to `replica`.
    pub(super) fn note_get(self: &Rc<Self>, replica: &Replica, cx: &mut RouteContext<'_>) {
        if self.fullness.has_lists() {
            self.was_read[replica.place].set(true);
        } else if self.pending.borrow().gets.len() < KEYS_MAX && !self.is_recent(cx.request.key) {
            self.pending
                .borrow_mut()
                .gets
                .extend(Use::of(cx.request, replica));
        }
        self.begin_round(cx);
    }

    /// Notes that a get has hit at `replica` after a miss at another owner, whose repaired replica would count as unused.
    pub(super) fn note_later_hit(self: &Rc<Self>, replica: &Replica, cx: &mut RouteContext<'_>) {
        if self.pending.borrow().hits.len() < KEYS_MAX {
            self.pending
                .borrow_mut()
                .hits
                .extend(Use::of(cx.request, replica));
        }
        self.begin_round(cx);
    }

    /// Whether the key was noted in the last rounds. From now on it was.
    fn is_recent(&self, key: &[u8]) -> bool {
        let hash = placement::spooky64(key);
        let mark = hash ^ (self.rounds.get() / RECENT_ROUNDS);
        let recent = &mut self.pending.borrow_mut().recent;
        recent.resize(RECENT_KEYS, 0);
        std::mem::replace(&mut recent[(hash >> 32) as usize % RECENT_KEYS], mark) == mark
    }

    fn begin_round(self: &Rc<Self>, cx: &mut RouteContext<'_>) {
        // With the client's own request, its later requests for the key could wait for the round.
        if !self.is_running.get()
            && let Some(peek) = cx.request.owned().peek()
        {
            let route: Handle = Rc::<Self>::clone(self);
            cx.detach_request(&route, Rc::new(peek));
        }
    }

    async fn round(&self, cx: &TaskContext) {
        let plan = self.fullness.plan();
        if !self.is_behind.take() {
            cx.sleep(plan.pause).await;
        }
        let Some(owners) = self.owners.upgrade() else {
            return;
        };
        self.rounds.update(|rounds| rounds + 1);
        let deadline = cx.now().after(ROUND_MAX);
        let mut hits = std::mem::take(&mut self.pending.borrow_mut().hits);
        let gets = std::mem::take(&mut self.pending.borrow_mut().gets);
        hits.extend(self.first_hits(&owners, &plan, cx).await);
        hits.extend(those_that_hit(&owners, gets, deadline, cx).await);
        for some in hits.chunks(READS_AT_ONCE) {
            if cx.now() < deadline {
                protect(&owners, some, deadline, cx).await;
            }
        }
    }

    /// Step 2 for servers with lists.
    async fn first_hits(&self, owners: &Owners, plan: &Plan, cx: &TaskContext) -> Vec<Use> {
        let mut asked = Vec::new();
        for replica in &owners.servers {
            if self.was_read[replica.place].take() && !is_overloaded(replica, cx) {
                let mut periods = plan.periods.iter();
                let period = periods.find(|(address, _)| *address == replica.server.address);
                let group = format!(
                    "first_hits {KEYS_MAX} {}",
                    period.map_or(0, |(_, seconds)| *seconds)
                );
                asked.push((
                    replica,
                    replica.ask(&Rc::new(OwnedRequest::stats(group.as_bytes())), cx),
                ));
            }
        }
        let mut hits = Vec::new();
        for (replica, reply) in asked {
            let keys = keys_in(&reply.await, b"STAT hit ");
            if keys.len() == KEYS_MAX {
                self.was_read[replica.place].set(true);
                self.is_behind.set(true);
            }
            let peeks = keys
                .iter()
                .filter_map(|key| OwnedRequest::sample(Op::Get, key).peek());
            hits.extend(peeks.map(|peek| Use {
                peek: Rc::new(peek),
                at: replica.place,
            }));
        }
        hits
    }

    fn has_work(&self) -> bool {
        let pending = self.pending.borrow();
        !pending.hits.is_empty() || !pending.gets.is_empty() || self.was_read.iter().any(Cell::get)
    }
}

impl Use {
    fn of(request: &RequestRef<'_>, replica: &Replica) -> Option<Self> {
        Some(Self {
            peek: Rc::new(request.owned().peek()?),
            at: replica.place,
        })
    }
}

/// The keys in the lines of a `stats` reply that begin with `start`.
pub(super) fn keys_in(reply: &Reply, start: &[u8]) -> Vec<Vec<u8>> {
    let Some(bytes) = reply.bytes() else {
        return Vec::new();
    };
    let lines = bytes.split(|byte| *byte == b'\n');
    let fields = lines.filter_map(|line| line.trim_ascii_end().strip_prefix(start));
    fields.filter_map(listed_key).take(KEYS_MAX).collect()
}

fn is_overloaded(replica: &Replica, cx: &TaskContext) -> bool {
    let counters = cx.worker().server_counters.borrow();
    (counters.get(&replica.server)).is_some_and(|counters| counters.inflight() > IN_FLIGHT_MAX)
}

fn may_ask(replica: &Replica, key: &[u8], cx: &TaskContext) -> bool {
    replica.may_read(key) && !is_overloaded(replica, cx)
}

/// Step 2 for servers without lists. An item that a client has stored after its miss has not been fetched.
async fn those_that_hit(owners: &Owners, mut gets: Vec<Use>, deadline: Micros, cx: &TaskContext) -> Vec<Use> {
    let mut hits = Vec::new();
    while !gets.is_empty() && cx.now() < deadline {
        let mut asked = Vec::new();
        for get in gets.split_off(gets.len().saturating_sub(READS_AT_ONCE)) {
            let replica = &owners.servers[get.at];
            if may_ask(replica, &get.peek.key, cx)
                && let Some(question) = get.peek.ask_if_fetched()
            {
                asked.push((get, replica.ask(&Rc::new(question), cx)));
            }
        }
        for (get, reply) in asked {
            if reply.await.meta_flag(b'h') == Some(1) {
                hits.push(get);
            }
        }
    }
    hits
}

/// Steps 3 and 4.
async fn protect(owners: &Owners, hits: &[Use], deadline: Micros, cx: &TaskContext) {
    let mut asked = Vec::new();
    for Use { peek, at } in hits {
        let holders = owners.in_order(&peek.key, &peek.hashed).holders;
        // The key may have moved since its hit.
        if holders.iter().any(|holder| holder.place == *at) {
            let others = holders.into_iter().filter(|holder| holder.place != *at);
            let others = others.filter(|other| may_ask(other, &peek.key, cx));
            asked.extend(others.map(|other| (other, peek, read_twice(other, peek, cx))));
        }
    }
    let mut lacking = Vec::new();
    for (replica, peek, reply) in asked {
        if reply.await.is_miss() {
            lacking.push((replica, peek));
        }
    }
    for some in lacking.chunks(REPAIRS_AT_ONCE) {
        if cx.now() < deadline {
            let repairs = some
                .iter()
                .map(|(replica, peek)| Box::pin(repair(owners, replica, peek, cx)));
            join_all(repairs.collect()).await;
        }
    }
}

async fn repair(owners: &Owners, replica: &Replica, peek: &Rc<OwnedRequest>, cx: &TaskContext) {
    copy(replica, &owners.of(&peek.key, &peek.hashed).holders, peek, cx).await;
    read_twice(replica, peek, cx).await;
}

/// Returns the second reply.
fn read_twice(replica: &Replica, peek: &Rc<OwnedRequest>, cx: &TaskContext) -> Subrequest {
    drop(replica.ask(peek, cx));
    replica.ask(peek, cx)
}

impl Route for KeepAlives {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let running = (!self.is_running.replace(true)).then(|| Running(Rc::clone(&self)));
        Box::pin(async move {
            if let Some(running) = running {
                self.round(&cx).await;
                drop(running);
                // Gets that came during the round have started none.
                if self.has_work() && self.owners.strong_count() > 0 {
                    let route: Handle = self;
                    cx.detach(&route, &request);
                }
            }
            Reply::nothing(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

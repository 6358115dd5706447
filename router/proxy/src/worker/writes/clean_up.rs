//! Removes the stale values that [refused writes](super::refused_writes) have left.
//!
//! The router reads each key through its routes. An item that equals the refused value stays, which spares the ordinary
//! refills. So does one that replaces it during the check. Any other is deleted like the key of a changed row, so that replicas,
//! gutters and near caches lose it too.
//!
//! A member that was cut off forgets its refused writes instead, unless they are [owed](Refused::is_owed). Their users have
//! gone on at other machines, so the item that it would find is probably newer.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use servers::clock::{self, Micros};

use super::Tables;
use super::open_writes::Arrival;
use super::refused_writes::Refused;
use crate::route::engine::reloads::ConfigId;
use crate::route::engine::task::join_all;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::handles::root::without_prefix;
use crate::route::state::gate::ClosedRoute;
use crate::route::tree::Config;
use crate::shared::Shared;
use crate::wire::ids::ClientId;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{CopiedItem, FROM_ROUTER, Op, OwnedRequest, RequestRef};

/// How often a worker looks for keys that are due.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// After this many microseconds, a key is checked although its server is still busy.
const OVERDUE_US: u64 = 10_000_000;
const BATCH_MIN: usize = 3;
const BATCH_MAX: usize = 256;
/// The reads of a batch may wait behind each other for this part of the server's timeout.
const QUEUEING_PART: u32 = 32;
/// Deletes, and reads at a busy server, are followed by a rest that is this many times as long.
const REST_FACTOR: u32 = 3;
const REST_MAX: Duration = Duration::from_secs(1);
/// How long a stopping router checks keys. The rest become pending deletes.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// The size of the batches. It grows while they cause no queue.
#[derive(Debug, Clone, Copy)]
struct Pace {
    keys: usize,
    quickest: Duration,
}

impl Pace {
    const FIRST: Self = Self {
        keys: BATCH_MIN,
        quickest: Duration::MAX,
    };

    /// Learns from a batch whose first reply came after `first`, and whose last one after `last`.
    fn after(self, (first, last): (Duration, Duration), timeout: Duration) -> Self {
        let quickest = self.quickest.min(first);
        let keys = match last - quickest <= timeout / QUEUEING_PART {
            true => self.keys + self.keys.div_ceil(2),
            false => self.keys / 2,
        };
        let keys = keys.clamp(BATCH_MIN, BATCH_MAX);
        Self { keys, quickest }
    }
}

/// One worker's share of the clean-up. As a route, it runs one batch for any request.
pub(crate) struct CleanUp {
    closed: Rc<ClosedRoute>,
    shared: Arc<Shared>,
    writes: Arc<Tables>,
    pace: Cell<Pace>,
    rest: Cell<Duration>,
    /// The keys that the running task checks.
    batch: RefCell<Vec<Refused>>,
    /// When a router that is stopping saves what is left.
    ends_at: Cell<Option<Micros>>,
    /// What the latest routes are like.
    has_prefixes: Cell<bool>,
    has_only_pools: Cell<bool>,
    has_one_item_per_key: Cell<bool>,
    has_replicas: Cell<bool>,
}

/// An item, and its cas unique if the server has one.
type Found = (CopiedItem, Option<u64>);

/// Whether `later` can be `item` after a migration, `append`, `prepend`, `incr` or `decr`. These give an item another cas
/// unique, but leave it as stale as it was.
fn may_derive(item: &CopiedItem, later: &CopiedItem) -> bool {
    let is_number = |item: &CopiedItem| item.data.trim_ascii().iter().all(u8::is_ascii_digit);
    item.flags == later.flags
        && (memchr::memmem::find(&later.data, &item.data).is_some() || is_number(item) && is_number(later))
}

fn is_crowded(refused: &Refused) -> bool {
    (refused.busy.as_ref()).is_some_and(|server| server.client_queues().portion().is_some())
}

impl CleanUp {
    pub(crate) fn new(closed: &Rc<ClosedRoute>, shared: &Arc<Shared>, writes: &Arc<Tables>) -> Rc<Self> {
        Rc::new(Self {
            closed: Rc::clone(closed),
            shared: Arc::clone(shared),
            writes: Arc::clone(writes),
            pace: Cell::new(Pace::FIRST),
            rest: Cell::default(),
            batch: RefCell::default(),
            ends_at: Cell::new(None),
            has_prefixes: Cell::new(false),
            has_only_pools: Cell::new(false),
            has_one_item_per_key: Cell::new(false),
            has_replicas: Cell::new(false),
        })
    }

    pub(crate) fn configure(&self, config: &Config) {
        self.has_prefixes.set(config.has_routing_prefixes());
        self.has_only_pools.set(config.has_only_pools());
        self.has_one_item_per_key.set(config.has_one_item_per_key());
        self.has_replicas.set(!config.replicated.is_empty());
    }

    /// Whether a failed write that began at this time in [`clock::micros`] leaves its key as it is.
    pub(crate) fn forgets_writes_of(&self, began_us: u64) -> bool {
        self.has_replicas.get()
            && self.shared.invalidations.has_lacked_lease(began_us)
            && !host::without(host::Rule::CutOffWritesAreForgotten)
    }

    fn is_forgotten(&self, refused: &Refused) -> bool {
        !refused.is_owed && self.forgets_writes_of(refused.since_us)
    }

    pub(crate) const fn has_only_pools(&self) -> bool {
        self.has_only_pools.get()
    }

    /// The key without its routing prefix.
    #[inline]
    pub(crate) fn bare<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        if self.has_prefixes.get() {
            without_prefix(key)
        } else {
            key
        }
    }

    /// See [`Refused::name`]. It keeps a routing prefix only if that leads to other servers than the default route.
    pub(crate) fn name_of<'r>(&self, request: &RequestRef<'r>) -> Cow<'r, [u8]> {
        let bare = self.bare(request.key);
        let apart = request.routing_prefix();
        if bare.len() == request.key.len() && apart.is_empty() {
            return bare.into();
        }
        let whole = [apart, request.key].concat();
        let way = |key| self.way_of(&(&Rc::new(OwnedRequest::sample(Op::Set, key))).into());
        match way(&whole).places() == way(bare).places() {
            true => bare.into(),
            false => whole.into(),
        }
    }

    /// Whether the key of `refused` names the same item with this routing prefix.
    pub(crate) fn is_same_item(&self, refused: &Refused, prefix: &[u8]) -> bool {
        let set = Rc::new(OwnedRequest::sample(
            Op::Set,
            &[prefix, self.bare(&refused.key)].concat(),
        ));
        *self.name_of(&(&set).into()) == *refused.name
    }

    /// Stops waiting for room at the servers, because the router stops.
    pub(crate) fn hurry(&self, now: Micros) {
        self.ends_at.set(Some(now.after(STOP_WITHIN)));
    }

    /// The servers that a write would reach by the latest routes.
    pub(crate) fn way_of(&self, request: &RequestRef<'_>) -> Explanation {
        Explanation::of(&self.closed.routes.borrow(), request)
    }

    /// Gives the key a pending delete at each of its servers.
    pub(crate) fn save(&self, refused: &Refused) {
        if self.is_forgotten(refused) {
            return;
        }
        for (server, key) in self.way_of(&(&Rc::new(refused.sample())).into()).places() {
            self.shared.invalidations.miss(server, key);
        }
    }

    pub(crate) fn save_all(&self) {
        let all = self.writes.refused.take_all();
        all.iter().for_each(|refused| self.save(refused));
    }

    /// Ends a task. One that has met its deadline or a bug leaves keys behind. Returns whether another must follow.
    pub(crate) fn goes_on(&self) -> bool {
        let table = &self.writes.refused;
        let left = self.batch.take().into_iter().filter(|refused| table.end(refused));
        left.for_each(|refused| self.save(&refused));
        if !table.has_any() {
            self.pace.set(Pace::FIRST);
        }
        table.has_any()
    }

    /// Checks the next keys. Returns how long to rest.
    async fn run_batch(&self, cx: &TaskContext) -> Duration {
        let table = &self.writes.refused;
        let is_stopping = self.ends_at.get().is_some();
        let now_us = clock::micros();
        let is_open = self.shared.gate.is_open() && !self.shared.invalidations.has_lacked_lease(now_us);
        if (self.ends_at.get()).is_some_and(|end| end <= cx.now() || !is_open) {
            self.save_all();
            return Duration::ZERO;
        }
        let mut batch = table.next(self.pace.get().keys, |refused| {
            is_open && (is_stopping || !is_crowded(refused) || refused.since_us + OVERDUE_US <= now_us)
        });
        if batch.is_empty() {
            return LOOK_EVERY;
        }
        self.batch.replace(batch.clone());
        // A write that the routes send to no server, as in a router that only reads, must delete nothing.
        let mut timeout = Duration::MAX;
        batch.retain(|refused| {
            let way = self.way_of(&(&Rc::new(refused.sample())).into());
            let timeouts = way.servers().iter().map(|server| server.server_timeout);
            timeout = timeouts.fold(timeout, Duration::min);
            if way.servers().is_empty() {
                table.end(refused);
            }
            !way.servers().is_empty()
        });
        let began = cx.now();
        let first = Cell::new(None);
        let passed = |since: Micros| Duration::from_micros(cx.now().0 - since.0);
        let check = async |refused| {
            let found = self.read(refused, cx).await;
            first.set(first.get().or(refused.digest.map(|_| passed(began))));
            found
        };
        let found = join_all(batch.iter().map(|refused| Box::pin(check(refused))).collect()).await;
        let last = passed(began);
        let read_at = cx.now();
        let first = first.get().unwrap_or(last);
        let mut pace = self.pace.get();
        let has_competed = batch.iter().any(is_crowded);
        if has_competed {
            pace.quickest = first;
        }
        self.pace.set(pace.after((first, last), timeout));
        let ends = batch.iter().zip(found);
        let ends = ends.map(|(refused, found)| Box::pin(self.end(refused, found, cx)));
        join_all(ends.collect()).await;
        // At a busy server, most of the time is spent behind the clients.
        let own_time = if has_competed {
            last - first
        } else {
            passed(read_at)
        };
        match is_stopping {
            true => Duration::ZERO,
            false => (own_time * REST_FACTOR).min(REST_MAX),
        }
    }

    async fn ask(&self, request: OwnedRequest, cx: &TaskContext) -> Reply {
        let routes = match self.shared.gate.is_open() {
            true => Rc::clone(&self.closed.routes.borrow()),
            false => Rc::clone(&self.closed) as Handle,
        };
        cx.ask(&routes, &Rc::new(request)).await
    }

    /// Reads the item of a refused `set`.
    async fn read(&self, refused: &Refused, cx: &TaskContext) -> Option<Found> {
        let write = OwnedRequest {
            needs_server: true,
            ..refused.sample()
        };
        let read = if self.has_one_item_per_key.get() {
            write.read_with_cas()
        } else {
            write.read_item()
        };
        let reply = self.ask(refused.digest.and(read)?, cx).await;
        match write.get() {
            // A server without meta commands does not say how long the item lives.
            Some(get) if reply.kind() == Kind::UnknownCommand => Some((
                CopiedItem {
                    ttl: Some(0),
                    ..self.ask(get, cx).await.item()?
                },
                None,
            )),
            _ => Some((reply.item()?, reply.meta_flag(b'c').filter(|cas| *cas != 0))),
        }
    }

    /// Deletes the key, unless another router has replaced the item that was `found`. Returns false after an error.
    async fn delete(&self, refused: &Refused, found: Option<Found>, cx: &TaskContext) -> bool {
        if let Some((item, Some(cas))) = found
            && let Some(delete) = refused.sample().give_back(cas)
        {
            let is_newer = async || {
                (self.read(refused, cx).await)
                    .is_some_and(|(later, _)| refused.spares(&later) || !may_derive(&item, &later))
            };
            match self.ask(delete, cx).await.kind() {
                Kind::Deleted => return true,
                Kind::Exists if is_newer().await => return true,
                _ => {}
            }
        }
        let Some(delete) = refused.sample().delete() else {
            return true;
        };
        self.ask(
            OwnedRequest {
                from: FROM_ROUTER,
                ..delete
            },
            cx,
        )
        .await
        .settles_delete()
    }

    /// Ends the check of a key. A miss needs a delete too, because another replica or route may have an item.
    async fn end(&self, refused: &Refused, found: Option<Found>, cx: &TaskContext) {
        let table = &self.writes.refused;
        let counters = &cx.worker().counters;
        counters.refused_checked.add(1);
        let mut has_failed = false;
        if !self.is_forgotten(refused) && !found.as_ref().is_some_and(|(item, _)| refused.spares(item)) {
            let writes = &self.writes.open;
            let _newer_writes_wait = writes.block(Arrival {
                key: writes.hash(self.bare(&refused.key)),
                op: Op::Delete,
                sender: (0, ClientId::dangling()),
                routes: ConfigId::of(&self.shared.config.load()),
                at_us: clock::micros(),
            });
            if table.is_last(refused) {
                counters.refused_deleted.add(1);
                has_failed = !Box::pin(self.delete(refused, found, cx)).await;
            }
        }
        // The routes may be others when the gate opens again.
        let is_open =
            self.shared.gate.is_open() && !self.shared.invalidations.has_lacked_lease(clock::micros());
        if table.end(refused) && has_failed && (is_open || !table.add(refused.clone())) {
            self.save(refused);
        }
    }
}

impl Route for CleanUp {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            // Even without a rest, the worker serves its clients before each batch.
            cx.sleep(self.rest.take().max(Duration::from_micros(1))).await;
            self.rest.set(self.run_batch(&cx).await);
            Reply::nothing(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_that_was_only_modified_during_its_check_is_not_taken_for_a_newer_one() {
        let item = |data: &'static str| CopiedItem {
            flags: 0,
            ttl: None,
            data: data.into(),
            is_stale: false,
        };
        for (checked, later, is_derived) in [
            ("a,b", "a,b", true),
            ("a,b", "z,a,b,c", true),
            ("10", "9 ", true),
            ("a,b", "a,c", false),
            ("10", "x", false),
        ] {
            assert_eq!(may_derive(&item(checked), &item(later)), is_derived, "{later}");
        }
    }

    #[test]
    fn batches_fill_the_way_to_a_far_server_and_cause_no_queue_at_a_slow_one() {
        let ms = Duration::from_millis(1);
        let settled = |distance: Duration, work: Duration| {
            let next = |pace: Pace, _| {
                let last = distance + work * u32::try_from(pace.keys).unwrap();
                pace.after((distance + work, last), 320 * ms)
            };
            (0..50).fold(Pace::FIRST, next).keys
        };
        assert_eq!(settled(100 * ms, ms / 100), BATCH_MAX);
        assert!((5..=17).contains(&settled(ms, ms)));
        assert_eq!(settled(ms, 20 * ms), BATCH_MIN);
    }
}

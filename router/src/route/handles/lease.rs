//! LeaseRoute lets one client fill a missing key, and limits concurrent fills to what the database can
//! handle.
//!
//! A [`Guard`] decides which client gets a miss, and which waits for another client's value or for its turn.
//! It sees only this router's requests. With `serve_stale`, clients get the [last value](crate::route::state::last_values) instead
//! of waiting.
//!
//! A value computed from data read before a delete is not stored after that delete, unless `old_values`
//! allows it. To enforce this, a miss gives the client connection a lease, backed by a [claim](crate::route::pool::copy)
//! for 10 s. The next set on that connection stores only if the claim still exists, and any write to the key
//! removes it. The client gets "stored" either way. If another router's client holds the lease, a get waits
//! briefly for its value. A set without a lease is always stored.
//!
//! Clients never see a claim as an item. On a server that cannot hold claims there are no leases, and all
//! sets are stored.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use ahash::AHashMap;
use bytes::Bytes;
use protocol::encode::response::STORED;
use refill::Outcome;
use servers::clock::{self, Micros};
use servers::server::FailureReply;

use crate::route::config::check::{Checker, Pool};
use crate::route::engine::{
    Answer, Blueprint, Built, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
    WorkerContext,
};
use crate::route::pool::copy::{Claim, Place, claim, claim_missing, past_claims, read_key_state};
use crate::route::state::last_values::{LastValues, Now};
use crate::route::state::lease_settings::{Lease, MissLimit, OldValues};
use crate::route::state::miss_guard::{Guard, Lacking, Wait};
use crate::wire::ids::{ClientId, Watcher};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// How long a lease lasts, from the miss to the client's set.
const LEASE: Duration = Duration::from_secs(10);
/// How long a get waits for another router's client to fill the key, and the poll interval.
const PATIENCE: Duration = Duration::from_millis(20);
const LOOK: Duration = Duration::from_millis(4);
/// Maximum number of leases per worker. Further misses get no lease.
const LEASES_MAX: usize = 65_536;
/// Maximum number of timer wakeups during one client's wait. Each sleep lasts at least the wait limit divided
/// by this number.
const WAIT_POLLS: u32 = 8;
/// The value of a request's scratch state (`memo`) that marks a store which other clients are waiting for.
const AWAITED: u64 = 1;
/// The value of a request's scratch state (`memo`) that marks a read whose reply must not be kept for
/// `serve_stale`.
const NO_VERSION: u64 = u64::MAX;
/// The error text for a client that is rejected because the database is overloaded.
const OVERLOADED: &str = "the database behind the cache is overloaded: try again later";

pub(crate) fn build(settings: Lease, checker: &mut Checker<'_>) -> Built {
    let Lease {
        target,
        old_values,
        limit,
    } = settings;
    Ok(blueprint(target, old_values, limit, checker.path(), checker))
}

/// Wraps `target` so that concurrent fills are limited to what the database can handle.
pub(crate) fn protect(target: Blueprint, limit: MissLimit, checker: &Checker<'_>) -> Blueprint {
    blueprint(target, OldValues::Store, limit, checker.path(), checker)
}

/// Wraps the route to a pool if the pool sets `serve_stale`. All routes to one pool share its last values.
pub(crate) fn of_pool(route: Blueprint, pool: &Pool, checker: &Checker<'_>) -> Blueprint {
    if pool.serve_stale.is_none() {
        return route;
    }
    let limit = MissLimit::with(FailureReply::Miss, pool.serve_stale);
    blueprint(
        route,
        OldValues::Store,
        limit,
        &format!("pool {}", pool.name),
        checker,
    )
}

/// Builds a LeaseRoute. Handles with the same `name` share their state, also across configuration changes.
fn blueprint(
    target: Blueprint,
    old_values: OldValues,
    limit: MissLimit,
    name: &str,
    checker: &Checker<'_>,
) -> Blueprint {
    let guard = checker.live.guards.at(name, limit.settings());
    let name = name.to_owned();
    let is_outermost = matches!(checker.path(), "" | ".route");
    let last_values = limit.serve_stale().map(|_| guard.last_values());
    let (epoch, write_time) = (checker.epoch, checker.defaults().server_timeout);
    Blueprint::new(move |builder| {
        let target = builder.once(&target);
        let past_leases = match old_values {
            OldValues::Refuse => past_claims(&target),
            OldValues::Store => Rc::clone(&target),
        };
        if let Some(values) = &last_values {
            let quiet = clock::unix() + write_time;
            values.used_by(epoch, u64::try_from(quiet.as_micros()).unwrap_or(u64::MAX));
        }
        let route = Rc::new(LeaseRoute {
            last_values: last_values.clone(),
            past_leases,
            target,
            old_values,
            is_outermost,
            limit: limit.clone(),
            guard: Arc::clone(&guard),
            leases: builder.worker.inherit(&name),
            waits: Cell::default(),
            worker: Rc::clone(&builder.worker),
            watcher: Cell::default(),
        });
        let handle: Handle = Rc::<LeaseRoute>::clone(&route);
        if old_values == OldValues::Store && last_values.is_none() {
            route.watcher.set(builder.worker.watch(&handle));
        }
        handle
    })
}

struct LeaseRoute {
    target: Handle,
    /// The route for writes whose client holds no lease. It treats another client's placeholder item as a
    /// missing key.
    past_leases: Handle,
    old_values: OldValues,
    /// Whether this is the top handle. No parent can fail over, so a failure reaches the client, possibly as
    /// a miss.
    is_outermost: bool,
    limit: MissLimit,
    guard: Arc<Guard>,
    /// The last known values that are served while a key is refilled, if `serve_stale` is set.
    last_values: Option<Arc<LastValues>>,
    /// The leases that clients hold. They survive a configuration reload, because a set whose lease was
    /// forgotten could store an old value after a delete.
    leases: Rc<RefCell<Leases>>,
    /// The wait of a client whose miss is held back. `missed` puts it here, and the task that starts
    /// immediately afterwards takes it.
    waits: Cell<Option<Arc<Wait>>>,
    worker: Rc<WorkerContext>,
    /// The id under which this handle is notified of misses. It is set if the handle needs to see plain gets
    /// only when they miss.
    watcher: Cell<Watcher>,
}

/// The leases that clients currently hold, by client and key.
#[derive(Debug, Default)]
struct Leases {
    of: AHashMap<(ClientId, Bytes), (Claim, Micros)>,
    /// The expiry of each lease, oldest first. It can include leases that were already used.
    ends: VecDeque<(Micros, (ClientId, Bytes))>,
}

impl Leases {
    /// Removes expired leases.
    fn on_time(&mut self, now: Micros) {
        while let Some((end, _)) = self.ends.front()
            && *end <= now
        {
            if let Some((end, of)) = self.ends.pop_front()
                && self.of.get(&of).is_some_and(|(_, known)| *known == end)
            {
                self.of.remove(&of);
            }
        }
    }

    fn add(&mut self, of: (ClientId, Bytes), claim: Claim, end: Micros) {
        self.of.insert(of.clone(), (claim, end));
        self.ends.push_back((end, of));
    }
}

impl LeaseRoute {
    /// Reports missed keys to the miss limiter. Returns a handle to wait on, or `None` if the client gets its
    /// misses now.
    fn missing(&self, keys: &[&[u8]], client: Option<ClientId>) -> Option<Arc<Wait>> {
        match keys {
            [key] => self.ask_guard(Lacking::Missing(&[self.guard.hash(key)]), keys, client),
            keys => {
                let hashes: Vec<u64> = keys.iter().map(|key| self.guard.hash(key)).collect();
                self.ask_guard(Lacking::Missing(&hashes), keys, client)
            }
        }
    }

    fn ask_guard(&self, lacking: Lacking<'_>, keys: &[&[u8]], client: Option<ClientId>) -> Option<Arc<Wait>> {
        let level = || match lacking {
            Lacking::Missing(_) => {
                let levels = keys
                    .iter()
                    .map(|key| self.limit.level(key, self.worker.hot_keys.share(key)));
                levels.max().unwrap_or(0)
            }
            Lacking::Unanswered(_) => self.limit.level_without_server(keys[0]),
        };
        self.guard
            .missed(self.worker.unix_us(), lacking, self.client(client), level)
    }

    /// Returns the process-wide id by which the miss limiter identifies a client of this thread.
    fn client(&self, client: Option<ClientId>) -> Option<u64> {
        let thread = Rc::as_ptr(&self.worker) as usize;
        client.map(|client| self.guard.client(thread, client))
    }

    /// Whether the client will see this failure of the target route as a cache miss, and so read the
    /// database.
    fn looks_like_a_miss(&self, reply: ReplyRef<'_>) -> bool {
        self.is_outermost
            && matches!(
                reply,
                ReplyRef::Failed {
                    gets: FailureReply::Miss,
                    ..
                }
            )
    }

    /// Handles a failure that the client will see as a miss. The client will read the database, so it must
    /// wait for its turn.
    async fn read_without_server(
        self: Rc<Self>,
        failure: Reply,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let lacking = Lacking::Unanswered(self.guard.hash(&request.key));
        // Do not tell the miss limiter which client this is. Failures return immediately, so a pipelining
        // client would look as if it had finished its previous database read.
        let Some(wait) = self.ask_guard(lacking, &[&request.key], None) else {
            return failure;
        };
        match self.decided(&wait, &cx).await {
            Outcome::Refused => self.refusal(&request),
            Outcome::Miss | Outcome::Stored => failure,
        }
    }

    /// Waits until the miss limiter has decided the outcome for a waiting client.
    async fn decided(&self, wait: &Wait, cx: &TaskContext) -> Outcome {
        let longest = Duration::from_micros(self.limit.settings().wait_us);
        let deadline = cx.now().after(longest);
        let mut next = self.guard.on_time(self.worker.unix_us());
        loop {
            let left = Duration::from_micros(deadline.0.saturating_sub(cx.now().0));
            let nap = next.map_or(left, |next| {
                Duration::from_micros(next).max(longest / WAIT_POLLS).min(left)
            });
            let mut nap = cx.sleep(nap);
            let decided = std::future::poll_fn(|context| match wait.outcome(|| cx.remote_waker()) {
                Some(outcome) => Poll::Ready(Some(outcome)),
                None => Pin::new(&mut nap).poll(context).map(|()| None),
            });
            match decided.await {
                Some(outcome) => return outcome,
                None => next = self.guard.on_time(self.worker.unix_us()),
            }
        }
    }

    fn now(&self) -> Now {
        Now {
            time: self.worker.unix_us(),
            flushes: self.worker.flushes.load(Ordering::Acquire),
        }
    }

    /// Updates the values kept for `serve_stale`. Called when a request starts and when its reply arrives.
    fn note(&self, values: &LastValues, cx: &mut RouteContext<'_>) {
        let (op, key) = (cx.request.op, cx.request.key);
        match cx.last {
            _ if cx.explains => {}
            // Any command other than a plain read drops the value saved for `serve_stale`. That includes
            // `gat`, which can make an item expire.
            _ if !matches!(op, Op::Get | Op::Gets) => values.forget(key),
            _ if !is_plain(op, cx.request.expect) => {}
            None if self.worker.reloads.is_under_way() => cx.memo = NO_VERSION,
            None => cx.memo = values.version(key, self.now()),
            Some(ReplyRef::Encoded {
                kind: Kind::Hit,
                bytes,
            }) => values.keep(key, op, bytes, cx.memo, self.now()),
            Some(_) => {}
        }
    }

    /// Returns the last reply that a server gave for this get, if `serve_stale` allows serving it.
    fn last_value(&self, request: &OwnedRequest) -> Option<Bytes> {
        let (values, age_max) = self.last_values.as_ref().zip(self.limit.serve_stale())?;
        let value = values.get(&request.key, request.op, age_max, self.now());
        value.filter(|_| is_plain(request.op, request.expect) && !request.needs_server)
    }

    fn stale(&self, bytes: Bytes) -> Reply {
        self.worker.counters.stale_hits.add(1);
        Reply::Encoded {
            kind: Kind::Hit,
            bytes,
        }
    }

    /// The reply for a client whose wait timed out: a stale value if there is one, otherwise an error.
    fn refusal(&self, request: &OwnedRequest) -> Reply {
        let value = self.last_value(request);
        value.map_or_else(|| Reply::server_error(OVERLOADED), |value| self.stale(value))
    }

    /// Forwards a request that neither fills a key nor holds a lease. With `serve_stale`, this handle must
    /// also see its reply.
    fn pass_on(&self) -> Step<'_> {
        match self.last_values {
            Some(_) => Step::Try(&self.past_leases),
            None => Step::Forward(&self.past_leases),
        }
    }

    /// Continues a get that missed in the target.
    async fn read(
        self: Rc<Self>,
        wait: Option<Arc<Wait>>,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let is_taken = || {
            self.guard.is_taken(
                self.worker.unix_us(),
                &request.key,
                self.client(cx.client_in_turn),
            )
        };
        if let Some(value) = self.last_value(&request).filter(|_| is_taken()) {
            return self.stale(value);
        }
        if let Some(wait) = wait.or_else(|| self.missing(&[&request.key], cx.client_in_turn)) {
            match self.decided(&wait, &cx).await {
                Outcome::Miss => {}
                Outcome::Refused => return self.refusal(&request),
                Outcome::Stored => {
                    let reply = cx.ask(&self.target, &request).await;
                    if !reply.is_miss() {
                        return reply;
                    }
                }
            }
        }
        match self.old_values {
            OldValues::Refuse if is_plain(request.op, request.expect) => self.lease(request, cx).await,
            _ => Reply::nothing(&request),
        }
    }

    /// Gives the client a lease to fill a missing key, or waits briefly for the value if another client holds
    /// the lease.
    async fn lease(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        self.leases.borrow_mut().on_time(cx.now());
        let has_room = self.leases.borrow().ends.len() < LEASES_MAX;
        let client = cx.client.filter(|_| has_room);
        let deadline = cx.now().after(PATIENCE);
        let mut first = match client {
            Some(_) => claim_missing(&self.target, &request, LEASE, &cx).await,
            None => None,
        };
        loop {
            let place = match (first.take(), client) {
                (Some(place), _) => place,
                (None, Some(_)) => claim(&self.target, &request, LEASE, &cx).await,
                (None, None) => match read_key_state(&self.target, &request, &cx).await {
                    Ok(place) => place.unwrap_or(Place::Unclaimable),
                    Err(failed) => Place::Failed(failed),
                },
            };
            match (place, client) {
                (Place::Item(_), _) => return cx.ask(&self.target, &request).await,
                (Place::Ours(claim), Some(client)) => {
                    let (of, end) = ((client, request.key.clone()), cx.now().after(LEASE));
                    self.leases.borrow_mut().add(of, claim, end);
                }
                (Place::Theirs(_), _) if cx.now() < deadline => {
                    cx.sleep(LOOK).await;
                    continue;
                }
                _ => {}
            }
            return Reply::nothing(&request);
        }
    }

    async fn write(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let reply = Rc::clone(&self).store(&request, &cx).await;
        if let Some(values) = &self.last_values {
            values.forget(&request.key);
        }
        if is_store(request.op) {
            self.guard.stored(self.worker.unix_us(), &request.key);
        }
        reply
    }

    async fn store(self: Rc<Self>, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let of = cx.client.map(|client| (client, request.key.clone()));
        let lease = of.and_then(|of| self.leases.borrow_mut().of.remove(&of));
        // Only a set can use the lease. Any other write discards it, because a later set is then not the fill
        // for that miss.
        let lease = lease.filter(|(_, end)| request.op == Op::Set && cx.now() < *end);
        let lease = lease.and_then(|(claim, _)| Some((claim, Rc::new(claim.set(request)?))));
        let Some((claim, set)) = lease else {
            return cx.ask(&self.past_leases, request).await;
        };
        let reply = match claim.is_good(cx) {
            true => cx.ask(&self.target, &set).await,
            false => Reply::nothing(&set),
        };
        match (reply.kind(), request.expect) {
            (Kind::Exists | Kind::NotFound, ReplyFormat::Store) => Reply::said(Kind::Stored, STORED),
            (Kind::Exists | Kind::NotFound | Kind::NotStored, _) => Reply::said(Kind::Stored, b"HD\r\n"),
            _ => reply,
        }
    }

    /// Decides the step for all requests that the fast path of [`Route::step`] does not cover. It is not
    /// inlined, so that hits stay cheap.
    #[inline(never)]
    fn decide<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let (op, key) = (cx.request.op, cx.request.key);
        if let Some(values) = &self.last_values {
            self.note(values, cx);
        }
        if op.is_get() {
            return self.step_get(cx);
        }
        if cx.last.is_some() {
            if cx.memo == AWAITED {
                self.guard.stored(self.worker.unix_us(), key);
            }
            return Step::Accept;
        }
        if !self.leases.borrow().of.is_empty() {
            return Step::Task;
        }
        if cx.explains {
            return Step::Forward(&self.past_leases);
        }
        if op == Op::Delete {
            self.guard.deleted(key);
        }
        if is_store(op) && self.guard.stores(self.worker.unix_us(), key) {
            cx.memo = AWAITED;
            return Step::Try(&self.past_leases);
        }
        self.pass_on()
    }

    fn step_get<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let (op, expect) = (cx.request.op, cx.request.expect);
        let fills = match expect {
            ReplyFormat::Retrieval => true,
            // A meta get that asks the server for a lease (flag `N`) needs none from the router. The server
            // tells that client whether to fill the key.
            ReplyFormat::MetaGet => !cx.request.asks_for_lease(),
            _ => false,
        };
        match cx.last {
            None if !fills => self.pass_on(),
            Some(_) if !fills => Step::Accept,
            None if is_plain(op, expect) => Step::Try(&self.target),
            None => Step::Try(&self.past_leases),
            Some(reply) if reply.is_miss() || self.looks_like_a_miss(reply) => {
                self.waits.take();
                Step::Task
            }
            Some(_) => Step::Accept,
        }
    }
}

/// Whether a request is a classic `get` or `gets`.
fn is_plain(op: Op, expect: ReplyFormat) -> bool {
    matches!(op, Op::Get | Op::Gets) && expect == ReplyFormat::Retrieval
}

/// Whether an operation can be the store that fills a key after a miss.
const fn is_store(op: Op) -> bool {
    matches!(op, Op::Set | Op::Add | Op::Cas)
}

impl Route for LeaseRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match self.watcher.get() {
            // Fast path for most requests: a plain get needs no further work unless it misses.
            watcher
                if watcher != Watcher::NONE
                    && cx.last.is_none()
                    && is_plain(cx.request.op, cx.request.expect) =>
            {
                Step::Watch(&self.target, watcher)
            }
            _ => self.decide(cx),
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let wait = self.waits.take();
        match tried.last.filter(Reply::failed) {
            _ if !request.op.is_get() => Box::pin(self.write(request, cx)),
            Some(failure) => Box::pin(self.read_without_server(failure, request, cx)),
            None => Box::pin(self.read(wait, request, cx)),
        }
    }

    fn missed(&self, keys: &[&[u8]], client: Option<ClientId>) -> bool {
        let wait = self.missing(keys, client);
        let goes_on = wait.is_none();
        self.waits.set(wait);
        goes_on
    }

    fn holds_back(&self) -> bool {
        self.guard.is_full()
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("LeaseRoute".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn a_miss_leaves_a_lease_and_others_wait_for_its_value() {
        let tree = tree(r#"{"type": "LeaseRoute", "target": "PoolRoute|A"}"#);
        assert_eq!(tree.goes("get k~"), "a?");
        assert_eq!(tree.goes("set k 0 0 1~x~"), "a", "nobody has a lease");
        let play = |says: &[&str]| tree.play("get k~", &[("a", says)]);
        let hit = "VALUE k 0 1~x~END~";
        assert_eq!(play(&[hit]), format!("a: get k~\n=> {hit}"));
        const CLAIM: &str = "a: get k~\na: ms k 0 ME F1213355080 T10 c~~\n";
        assert_eq!(play(&["END~", "HD c92~"]), format!("{CLAIM}=> END~"));
        assert_eq!(
            play(&[
                "END~",
                "NS~",
                "VA 0 t9 f1213355080 c92~~",
                "VA 1 t9 f0 c93~x~",
                hit
            ]),
            format!("{CLAIM}a: mg k t f c v~\n(time passes)\na: mg k t f c v~\na: get k~\n=> {hit}")
        );
        let empty = "VALUE k 0 0~~END~";
        assert_eq!(
            play(&[empty]),
            format!("a: get k~\n=> {empty}"),
            "a value without a byte is one"
        );
        assert_eq!(
            tree.play("set k 0 0 1~x~", &[("a", &["EXISTS~"])]),
            "a: cas k 0 0 1 92~x~\n=> STORED~",
            "somebody has written it since"
        );
        assert_eq!(tree.goes("set k 0 0 1~x~"), "a", "a lease is good for one set");
    }

    #[test]
    fn writes_treat_a_lease_as_a_missing_key() {
        let tree = tree(r#"{"type": "LeaseRoute", "target": "PoolRoute|A"}"#);
        let lease = "HD c92 f1213355080 s0~";
        let ended = "a: mg k c f s~\na: md k C92~\n";
        for (line, says, story) in [
            (
                "append k 0 0 1~x~",
                &[lease, "HD~", "NOT_STORED~"][..],
                format!("{ended}a: append k 0 0 1~x~\n=> NOT_STORED~"),
            ),
            (
                "touch k 9~",
                &[lease, "HD~", "NOT_FOUND~"],
                format!("{ended}a: touch k 9~\n=> NOT_FOUND~"),
            ),
            (
                "add k 0 0 1~x~",
                &["NOT_STORED~", lease, "HD~", "STORED~"],
                format!("a: add k 0 0 1~x~\n{ended}a: add k 0 0 1~x~\n=> STORED~"),
            ),
            (
                "incr k 1~",
                &["CLIENT_ERROR cannot increment~", lease, "HD~", "NOT_FOUND~"],
                format!("a: incr k 1~\n{ended}a: incr k 1~\n=> NOT_FOUND~"),
            ),
            (
                "delete k~",
                &[lease, "DELETED~"],
                "a: mg k c f s~\na: delete k~\n=> NOT_FOUND~".to_owned(),
            ),
            (
                "append k 0 0 1~x~",
                &["HD c9 f0 s4~", "STORED~"],
                "a: mg k c f s~\na: append k 0 0 1~x~\n=> STORED~".to_owned(),
            ),
        ] {
            assert_eq!(tree.play(line, &[("a", says)]), story, "{line}");
        }
    }
}

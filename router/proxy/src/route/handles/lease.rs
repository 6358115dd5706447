//! LeaseRoute lets one client fill a missing key, and limits concurrent fills to what the database can
//! handle.
//!
//! A [`Guard`] decides which client gets a miss, and which waits for another client's value or for its turn.
//! It sees only this router's requests. With `serve_stale`, clients get the [last value](crate::route::state::last_values) instead
//! of waiting.
//!
//! Unless `old_values` allows them, a LeaseRoute also drops [late stores](super::late_stores).

use std::borrow::Cow;
use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use refill::{Outcome, Request};
use servers::clock;
use servers::server::FailureReply;

use super::late_stores;
use crate::route::config::check::{Checker, Pool};
use crate::route::engine::{
    Answer, Blueprint, Breaks, Built, Effect, Explanation, Handle, Origin, Route, RouteContext, Step,
    TaskContext, Tried, WorkerContext,
};
use crate::route::state::last_values::{LastValues, Now};
use crate::route::state::lease_settings::{Lease, MissLimit, OldValues};
use crate::route::state::miss_guard::{self, Guard, Wait, Waited};
use crate::wire::failure::OVERLOADED;
use crate::wire::ids::Watcher;
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// Maximum number of timer wakeups during one client's wait. Each sleep lasts at least the wait limit divided
/// by this number.
const WAIT_POLLS: u32 = 8;
/// The shortest sleep. The worker's clock stands still until the task yields.
const NAP_MIN: Duration = Duration::from_millis(1);
/// The value of a request's scratch state (`memo`) that marks a store which other clients are waiting for.
const AWAITED: u64 = 1;
/// The value of a request's scratch state (`memo`) that marks a read whose reply must not be kept for
/// `serve_stale`.
const NO_VERSION: u64 = u64::MAX;

pub(crate) fn build(settings: Lease, checker: &mut Checker<'_>) -> Built {
    let Lease {
        target,
        old_values,
        store_within,
        limit,
    } = settings;
    let limited = blueprint(target.clone(), limit, checker.path(), checker);
    let store_within = store_within.map_or(changes::Rules::STORE_WITHIN, |time| time.0);
    Ok(match old_values {
        OldValues::Refuse => late_stores::of_lease_route(limited, target, store_within, checker),
        OldValues::Store => limited,
    })
}

/// Wraps `target` so that concurrent fills are limited to what the database can handle.
pub(crate) fn protect(target: Blueprint, limit: MissLimit, checker: &Checker<'_>) -> Blueprint {
    blueprint(target, limit, checker.path(), checker)
}

/// Wraps the route to a pool if the pool sets `serve_stale`. All routes to one pool share its last values.
pub(crate) fn of_pool(route: Blueprint, pool: &Pool, checker: &Checker<'_>) -> Blueprint {
    if pool.serve_stale.is_none() {
        return route;
    }
    let limit = MissLimit::with(FailureReply::Miss, pool.serve_stale);
    blueprint(route, limit, &format!("pool {}", pool.name), checker)
}

/// Builds a LeaseRoute. Handles with the same `name` share their state, also across configuration changes.
fn blueprint(target: Blueprint, limit: MissLimit, name: &str, checker: &Checker<'_>) -> Blueprint {
    let guard = checker.live.guards.at(name, limit.settings());
    let is_outermost = matches!(checker.path(), "" | ".route");
    let last_values = limit.serve_stale().map(|_| guard.last_values());
    let watcher = format!("limiter at {name}");
    let defaults = checker.defaults();
    let epoch = checker.epoch;
    let write_time = defaults.long_timeout.unwrap_or(defaults.server_timeout);
    let effect = match last_values {
        None => Effect::to(&target),
        Some(_) => Effect::to(&target).remembers(name).breaks(
            Breaks::FreshAmongRouters,
            "keeps values for serve_stale, and does not see the writes through other routers",
            "use serve_stale only for keys that may be old for that time",
        ),
    };
    Blueprint::new(effect, move |builder| {
        let target = builder.once(&target);
        builder
            .worker
            .allow_wait(2 * Duration::from_micros(limit.settings().wait_us));
        if let Some(values) = &last_values {
            let quiet = clock::unix() + write_time;
            values.used_by(epoch, u64::try_from(quiet.as_micros()).unwrap_or(u64::MAX));
        }
        let route = Rc::new(LeaseRoute {
            last_values: last_values.clone(),
            target,
            is_outermost,
            limit: limit.clone(),
            guard: Arc::clone(&guard),
            waits: Cell::default(),
            waited: builder.worker.inherit("requests that have waited"),
            worker: Rc::clone(&builder.worker),
            watcher: Cell::default(),
        });
        let handle: Handle = Rc::<LeaseRoute>::clone(&route);
        if last_values.is_none() {
            route.watcher.set(builder.worker.watch(&watcher, &handle));
        }
        handle
    })
}

struct LeaseRoute {
    target: Handle,
    /// Whether this is the top handle. No parent can fail over, so a failure reaches the client, possibly as
    /// a miss.
    is_outermost: bool,
    limit: MissLimit,
    guard: Arc<Guard>,
    /// The last known values that are served while a key is refilled, if `serve_stale` is set.
    last_values: Option<Arc<LastValues>>,
    /// The wait of a client whose miss is held back. `missed` puts it here, and the task that starts
    /// immediately afterwards takes it.
    waits: Cell<Option<Arc<Wait>>>,
    waited: Rc<Waited>,
    worker: Rc<WorkerContext>,
    /// The id under which this handle is notified of misses. It is set if the handle needs to see plain gets
    /// only when they miss.
    watcher: Cell<Watcher>,
}

impl LeaseRoute {
    /// Reports missed keys to the miss limiter. Returns a handle to wait on, or `None` if the client gets its
    /// misses now.
    fn missing(&self, keys: &[&[u8]], origin: Option<Origin>) -> Option<Arc<Wait>> {
        let level = || {
            let levels = keys
                .iter()
                .map(|key| self.limit.level(key, self.worker.hot_keys.share(key)));
            levels.max().unwrap_or(0)
        };
        let hashes: Vec<u64> = keys.iter().map(|key| self.guard.hash(key)).collect();
        let request = self.for_guard(&hashes, keys.first()?, origin);
        self.guard.missed(self.worker.unix_us(), request, level)
    }

    /// Describes a request's missed keys for the miss limiter.
    fn for_guard<'k>(&self, hashes: &'k [u64], first: &[u8], origin: Option<Origin>) -> Request<'k> {
        let mut request = Request::new(hashes);
        request.kind = refill::Kind::of(first);
        if let Some(origin) = origin {
            let id = self.request_id(origin);
            request.connection = Some(self.connection_id(origin));
            request.is_in_turn = origin.is_in_turn;
            request.part_of = origin.is_part.then_some(id);
            request.may_wait = origin.may_wait && !self.waited.contains(id);
            // With `serve_stale`, a refused key gets its last value, and a multiget keeps its hits.
            request.may_refuse = !origin.has_hits || self.last_values.is_some();
        }
        request
    }

    fn connection_id(&self, origin: Origin) -> u64 {
        miss_guard::id((Rc::as_ptr(&self.worker), origin.client))
    }

    fn request_id(&self, origin: Origin) -> u64 {
        miss_guard::id((Rc::as_ptr(&self.worker), origin.client, origin.number))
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
        let hash = [self.guard.hash(&request.key)];
        let mut read = self.for_guard(&hash, &request.key, cx.origin);
        read.is_storable = false;
        // Failures return immediately, so a pipelining client would look as if it had finished its previous
        // database read. Only the parts of one request need to be recognised.
        if read.part_of.is_none() {
            read.connection = None;
        }
        read.is_in_turn = false;
        let level = || self.limit.level_without_server(&request.key);
        let Some(wait) = self.guard.missed(self.worker.unix_us(), read, level) else {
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
            let mut nap = cx.sleep(nap.max(NAP_MIN));
            let decided = std::future::poll_fn(|context| match wait.outcome(|| cx.remote_waker()) {
                Some(outcome) => Poll::Ready(Some(outcome)),
                None => Pin::new(&mut nap).poll(context).map(|()| None),
            });
            match decided.await {
                Some(outcome) => {
                    cx.origin
                        .inspect(|origin| self.waited.add(self.request_id(*origin)));
                    return outcome;
                }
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
        let op = cx.request.op;
        let key = cx.request.key;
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
                ..
            }) => values.keep(key, op, bytes, cx.memo, self.now()),
            Some(_) => {}
        }
    }

    /// Returns the last reply that a server gave for this get, if `serve_stale` allows serving it.
    fn last_value(&self, request: &OwnedRequest) -> Option<Bytes> {
        let (values, age_max) = self.last_values.as_ref().zip(self.limit.serve_stale())?;
        let value = values.get(&request.key, request.op, age_max, self.now());
        if is_plain(request.op, request.expect) && !request.needs_server {
            value
        } else {
            None
        }
    }

    fn stale(&self, bytes: Bytes) -> Reply {
        self.worker.counters.stale_hits.add(1);
        Reply::encoded(Kind::Hit, bytes)
    }

    /// The reply for a client whose wait timed out: a stale value if there is one, otherwise an error.
    fn refusal(&self, request: &OwnedRequest) -> Reply {
        let value = self.last_value(request);
        value.map_or_else(
            || Reply::said(Kind::ServerError, OVERLOADED),
            |value| self.stale(value),
        )
    }

    /// Forwards a request that fills no key. With `serve_stale`, this handle must
    /// also see its reply.
    fn pass_on(&self) -> Step<'_> {
        match self.last_values {
            Some(_) => Step::Try(&self.target),
            None => Step::Forward(&self.target),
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
            let own = cx.origin.filter(|origin| origin.is_in_turn);
            let own = own.map(|origin| self.connection_id(origin));
            self.guard.is_taken(self.worker.unix_us(), &request.key, own)
        };
        if let Some(value) = self.last_value(&request)
            && is_taken()
        {
            return self.stale(value);
        }
        if let Some(wait) = wait.or_else(|| self.missing(&[&request.key], cx.origin)) {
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
        Reply::nothing(&request)
    }

    /// Decides the step for all requests that the fast path of [`Route::step`] does not cover. It is not
    /// inlined, so that hits stay cheap.
    #[inline(never)]
    fn decide<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let op = cx.request.op;
        let key = cx.request.key;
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
        if cx.explains {
            return Step::Forward(&self.target);
        }
        if op == Op::Delete {
            self.guard.deleted(key);
        }
        if is_store(op) && self.guard.stores(self.worker.unix_us(), key) {
            cx.memo = AWAITED;
            return Step::Try(&self.target);
        }
        self.pass_on()
    }

    fn step_get<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let fills = match cx.request.expect {
            ReplyFormat::Retrieval => true,
            // A meta get that asks the server for a lease (flag `N`) needs none from the router. The server
            // tells that client whether to fill the key.
            ReplyFormat::MetaGet => !cx.request.asks_for_lease(),
            _ => false,
        };
        match cx.last {
            None if !fills => self.pass_on(),
            Some(_) if !fills => Step::Accept,
            None => Step::Try(&self.target),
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
            Some(failure) => Box::pin(self.read_without_server(failure, request, cx)),
            None => Box::pin(self.read(wait, request, cx)),
        }
    }

    fn missed(&self, keys: &[&[u8]], origin: Option<Origin>) -> bool {
        let wait = self.missing(keys, origin);
        let goes_on = wait.is_none();
        self.waits.set(wait);
        goes_on
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("LeaseRoute".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

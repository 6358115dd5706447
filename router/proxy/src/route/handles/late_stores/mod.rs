//! Drops a `set` or `add` whose value may have been read from the database before the key was deleted.
//!
//! The state is a [marker](crate::database::marker) on the key's servers, so connections and routers do not
//! matter. It is an item beside the key, because it must outlast the values and the placeholders under the key itself.
//!
//! | request | steps |
//! |---|---|
//! | get | a hit passes. A miss is noted before the client gets it |
//! | set, add | ask the marker; store; look at the marker again, and take the value back if a delete came between |
//! | delete | mark, then delete |
//! | the router's own touch | check that the markers of open misses are not [lost](crate::database::marker::lost) |
//!
//! A dropped `set` deletes the key and is answered "stored", as if its item were evicted at once. A dropped `add`
//! is answered "not stored", so that no client believes that it holds a lock. So is an `add` whose value is
//! stored only briefly. `docs/model/late_stores.rs` checks every order of these steps.

mod notes;
mod writer;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ahash::{AHashMap, RandomState};
use bytes::Bytes;
use changes::Rules;
use database_log::positions::Positions;
use database_log::sampler::{self, Sample};
use invalidation::MARKER_SUFFIX;
use protocol::{Expiry, Exptime};

use super::read_after;
use crate::database::marker::lost::Remedy;
use crate::database::marker::{Connection, ECHO_WITHIN, Event, Life, Millis, Terms, Verdict};
use crate::database::markers::{Markers, terms};
use crate::route::config::check::Checker;
use crate::route::engine::task::{join_all, unix};
use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, Handle, Origin, Route, RouteContext, Step, TaskContext, Tried,
    WorkerContext,
};
use crate::wire::failure::{OVERLOADED, UpstreamError};
use crate::wire::ids::{ClientId, Watcher};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{FROM_ROUTER, Op, OwnedRequest, ReplyFormat, RequestRef};
use notes::{Noted, Notes, Stamp};

/// How many keys, and how many connections for each, a worker remembers after an `add`.
const ADDED_KEYS_MAX: usize = 8192;
const ADDERS_MAX: usize = 256;
/// How many markers one request checks.
const CHECKS_MAX: usize = 64;
/// The time to live of a value that is only likely to be fresh.
const BRIEF: Duration = Duration::from_secs(4);

/// The keys that a handle protects.
#[derive(Clone, Copy)]
enum Keys {
    /// Those that match an invalidation rule.
    WithRule,
    /// All others that pass a LeaseRoute.
    Others(Terms),
}

/// Wraps the whole tree, for the keys that match a rule. `plain` is the tree without the handles that hold back
/// or hide gets, and takes the requests for markers.
pub(crate) fn of_rules(target: Blueprint, plain: Blueprint, checker: &Checker<'_>) -> Blueprint {
    blueprint(target, plain, Keys::WithRule, checker)
}

/// Wraps the miss limiter of a LeaseRoute. `plain` is the LeaseRoute's target.
pub(crate) fn of_lease_route(
    target: Blueprint,
    plain: Blueprint,
    store_within: Duration,
    checker: &Checker<'_>,
) -> Blueprint {
    let keys = Keys::Others(Terms {
        has_rule: false,
        ..terms(store_within, Duration::ZERO)
    });
    blueprint(target, plain, keys, checker)
}

fn blueprint(target: Blueprint, plain: Blueprint, keys: Keys, checker: &Checker<'_>) -> Blueprint {
    let shared = Arc::clone(&checker.live.markers);
    let positions = checker.live.positions.clone();
    // A multiget reports its misses to only one handle, so this one watches only if no miss limiter does.
    let watches = checker.live.guards.is_empty();
    let watcher = format!("markers at {}", checker.path());
    let infix: &[u8] = match keys {
        Keys::WithRule => b"",
        Keys::Others(_) => b"|#|lease",
    };
    Blueprint::new(Effect::to(&target).with_own_keys(), move |builder| {
        let route = Rc::new(LateStoresRoute {
            target: builder.once(&target),
            notes: Notes::new(builder.once(&plain), infix, &shared, &builder.worker),
            keys,
            shared: Arc::clone(&shared),
            positions: positions.clone(),
            names: builder.worker.inherit("names of connections"),
            added: RefCell::default(),
            missing: Cell::default(),
            watcher: Cell::default(),
            worker: Rc::clone(&builder.worker),
        });
        let handle: Handle = Rc::<LateStoresRoute>::clone(&route);
        if watches {
            route.watcher.set(builder.worker.watch(&watcher, &handle));
        }
        handle
    })
}

/// Gives a worker's connections numbers that those of other workers and routers are unlikely to have.
struct Names(RandomState);

impl Default for Names {
    fn default() -> Self {
        Self(RandomState::with_seeds(host::random::u64(), 1, 2, 3))
    }
}

struct LateStoresRoute {
    target: Handle,
    notes: Notes,
    keys: Keys,
    shared: Arc<Markers>,
    positions: Option<Arc<Positions>>,
    names: Rc<Names>,
    /// The connections whose last request for a key was an `add`, and until when their next get is its echo.
    added: RefCell<AHashMap<Bytes, Vec<(Connection, Millis)>>>,
    /// The keys that `missed` hands to the task that starts immediately afterwards.
    missing: Cell<Vec<Bytes>>,
    watcher: Cell<Watcher>,
    worker: Rc<WorkerContext>,
}

/// How a key is treated.
#[derive(Clone, Copy)]
struct Protection {
    terms: Terms,
    /// False if the markers are turned off. Those of sampled keys are still kept, to count old reads.
    drops: bool,
}

/// Whether a rule can name this key, with or without its routing prefix.
fn has_rule(rules: &Rules, key: &[u8]) -> bool {
    let is_named = |key| rules.all().any(|template| template.may_make(key));
    let behind_prefix = || key.splitn(4, |byte| *byte == b'/').nth(3);
    is_named(key) || key.starts_with(b"/") && behind_prefix().is_some_and(is_named)
}

fn expires_within(exptime: Exptime, time: Duration) -> bool {
    let now = unix();
    match exptime.expiry(now) {
        Expiry::Never => false,
        Expiry::Immediately => true,
        Expiry::At(end) => end.0.saturating_sub(now.0) <= time.as_secs(),
    }
}

/// Cuts the time to live of a store to [`BRIEF`].
fn briefly(request: &OwnedRequest) -> Rc<OwnedRequest> {
    Rc::new(
        request.with_exptime(|exptime| match expires_within(exptime, BRIEF) {
            true => exptime,
            false => Exptime(BRIEF.as_secs().cast_signed()),
        }),
    )
}

impl LateStoresRoute {
    /// The key without the position of the database that a client may have appended.
    fn bare<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        match self.positions {
            Some(_) => read_after::without_position(key),
            None => key,
        }
    }

    fn protection(&self, key: &[u8]) -> Option<Protection> {
        let rules = self.shared.rules.load();
        let rules = rules.as_deref().filter(|rules| has_rule(rules, key));
        let is_on = rules.is_some_and(|rules| !rules.store_within.is_zero());
        match (self.keys, rules) {
            (Keys::Others(terms), _) => (!is_on).then_some(Protection { terms, drops: true }),
            (Keys::WithRule, Some(rules)) if is_on => Some(Protection {
                terms: terms(rules.store_within, rules.refill_after),
                drops: true,
            }),
            (Keys::WithRule, Some(rules)) => self.sample(key).map(|_| Protection {
                terms: terms(Rules::STORE_WITHIN, rules.refill_after),
                drops: false,
            }),
            (Keys::WithRule, None) => None,
        }
    }

    fn sample(&self, key: &[u8]) -> Option<(&Positions, Sample)> {
        let positions = self.positions.as_deref()?;
        if !self.is_of_rules() {
            return None;
        }
        Some((positions, Sample::of(key)?))
    }

    const fn is_of_rules(&self) -> bool {
        matches!(self.keys, Keys::WithRule)
    }

    fn connection(&self, client: Option<ClientId>) -> Connection {
        let name = |client| Connection((self.names.0.hash_one(client) >> 32) as u32 | 1);
        client.map_or(Connection::UNKNOWN, name)
    }

    fn expect_echo(&self, key: &[u8], connection: Connection) {
        let mut added = self.added.borrow_mut();
        let now = self.notes.now();
        if added.len() >= ADDED_KEYS_MAX {
            added.retain(|_, adders| adders.last().is_some_and(|(_, until)| now < *until));
            // Most of these keys were filled, so their echoes would hit and need no note.
            if added.len() >= ADDED_KEYS_MAX / 2 {
                added.clear();
            }
        }
        let adders = added.entry(Bytes::copy_from_slice(key)).or_default();
        if adders.len() < ADDERS_MAX {
            adders.push((connection, now + ECHO_WITHIN));
        }
    }

    /// Whether this request is the first one after an `add` over its connection. The `add` is then forgotten.
    fn take_echo(&self, key: &[u8], connection: Connection) -> bool {
        let mut added = self.added.borrow_mut();
        let now = self.notes.now();
        let Some(adders) = added.get_mut(key) else {
            return false;
        };
        adders.retain(|(_, until)| now < *until);
        let place = adders.iter().position(|(adder, _)| *adder == connection);
        let is_echo = place.map(|place| adders.remove(place)).is_some();
        if adders.is_empty() {
            added.remove(key);
        }
        is_echo
    }

    /// Notes a miss. If that fails, the client gets its miss all the same.
    async fn note_miss(&self, key: &[u8], event: Event, from: u64, cx: &TaskContext) {
        if let Some((positions, sample)) = self.sample(key) {
            positions.sampler.missed(sample);
        }
        if let Some((protection, look)) = self.protection(key).zip(self.notes.look(key, from)) {
            self.notes.note(&look, event, protection.terms, cx).await;
        }
    }

    /// Finishes a get. `reply` is the target's miss, or `None` if the target has not been asked yet.
    async fn get(self: Rc<Self>, reply: Option<Reply>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let key = self.bare(&request.key);
        let connection = self.connection(cx.client);
        let (reply, event) = match reply {
            Some(reply) => (reply, Event::Miss(connection)),
            None => {
                let event = match self.take_echo(key, connection) {
                    true => Event::MissAfterAdd(connection),
                    false => Event::Miss(connection),
                };
                (cx.ask(&self.target, &request).await, event)
            }
        };
        // A multiget with hits shows a refusal of the miss limiter as a miss.
        let is_in_multiget = cx.origin.is_some_and(|origin| origin.is_part);
        if needs_note(reply.as_ref()) || is_refusal(reply.as_ref()) && is_in_multiget {
            self.note_miss(key, event, request.from, &cx).await;
        }
        reply
    }

    /// Notes all misses of a watched get. `request` asks for the first missing key.
    async fn note_all(self: Rc<Self>, keys: Vec<Bytes>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let event = Event::Miss(self.connection(cx.client));
        let notes = keys
            .iter()
            .map(|key| Box::pin(self.note_miss(key, event, request.from, &cx)));
        join_all(notes.collect()).await;
        Reply::nothing(&request)
    }

    async fn store(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let key = self.bare(&request.key);
        let connection = self.connection(cx.client);
        let (Some(protection), Some(look), Some((flags, exptime, data))) = (
            self.protection(key),
            self.notes.look(key, request.from),
            request.value(),
        ) else {
            return cx.ask(&self.target, &request).await;
        };
        let value = placement::spooky64(&data) ^ u64::from(flags);
        let store_within = Duration::from_millis(protection.terms.store_within);
        let event = match request.op {
            Op::Add if expires_within(exptime, store_within) => Event::Add(connection, value, Life::Short),
            Op::Add => Event::Add(connection, value, Life::Long),
            _ => Event::Set(connection, value),
        };
        let since = self.notes.missed_delete(&look);
        let (verdict, stamp) = match self.notes.note(&look, event, protection.terms, &cx).await {
            Noted::Marked { verdict, stamp } => (verdict, stamp),
            Noted::Failed(failure) if protection.drops => {
                return match request.op {
                    Op::Add => failure,
                    _ => self.take_back(&request, &cx).await,
                };
            }
            Noted::NoMarker | Noted::Failed(_) => (Verdict::Unrelated, Stamp::default()),
        };
        let reply = match verdict {
            Verdict::Doubtful | Verdict::Surplus if protection.drops => {
                self.drop_store(verdict, &request, &cx).await
            }
            _ => {
                let brief = (verdict == Verdict::Likely && protection.drops).then(|| briefly(&request));
                let reply = cx.ask(&self.target, brief.as_ref().unwrap_or(&request)).await;
                let is_stored = reply.kind() == Kind::Stored;
                let is_overtaken = is_stored
                    && (verdict != Verdict::Unrelated || protection.terms.refill_after > 0)
                    && self.notes.was_deleted(&look, (stamp, since), &cx).await;
                if is_overtaken && protection.drops {
                    self.worker.counters.late_stores.add(1);
                    self.take_back(&request, &cx).await
                } else {
                    if let Some((positions, sample)) = self.sample(key)
                        && is_stored
                    {
                        let origin = match verdict {
                            Verdict::Unrelated => sampler::Origin::NoMiss,
                            Verdict::Fresh | Verdict::Likely if !is_overtaken => sampler::Origin::FreshMiss,
                            _ => sampler::Origin::OldMiss,
                        };
                        positions.sampler.stored(sample, &data, origin);
                    }
                    let is_brief = is_stored && brief.is_some();
                    self.worker.counters.late_stores.add(is_brief.into());
                    match request.op {
                        // As a lock, the value would end before its holder expects it.
                        Op::Add if is_brief => Reply::plain(Kind::NotStored, &request),
                        _ => reply,
                    }
                }
            }
        };
        if request.op == Op::Add && verdict != Verdict::Unrelated {
            self.expect_echo(key, connection);
        }
        reply
    }

    async fn drop_store(&self, verdict: Verdict, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        self.worker.counters.late_stores.add(1);
        // A refused `add` deletes only the key of a row. Any other key may be somebody's lock.
        let reply = match request.op == Op::Set || verdict == Verdict::Surplus && self.is_of_rules() {
            true => self.take_back(request, cx).await,
            false => Reply::plain(Kind::NotStored, request),
        };
        // A miss limiter waits for this store, and would otherwise take the database for slow.
        if self.watcher.get() == Watcher::NONE
            && let Some(nothing) = request.store_nothing()
        {
            cx.ask(&self.target, &Rc::new(nothing)).await;
        }
        reply
    }

    /// Deletes the key in place of a store, and returns the store's reply.
    async fn take_back(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        if let Some(delete) = request.delete() {
            let from = FROM_ROUTER;
            let reply = cx
                .ask(&self.target, &Rc::new(OwnedRequest { from, ..delete }))
                .await;
            if reply.failed() {
                return reply;
            }
        }
        match request.op {
            Op::Add => Reply::plain(Kind::NotStored, request),
            _ => Reply::plain(Kind::Stored, request),
        }
    }

    async fn delete(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let key = self.bare(&request.key);
        let Some((protection, look)) = self.protection(key).zip(self.notes.look(key, request.from)) else {
            return cx.ask(&self.target, &request).await;
        };
        if !(self.is_of_rules() && request.from == FROM_ROUTER) {
            let connection = self.connection(cx.client);
            // The next get follows this delete, not an `add`.
            self.take_echo(key, connection);
            let event = Event::Delete(connection);
            self.notes.note(&look, event, protection.terms, &cx).await;
            return cx.ask(&self.target, &request).await;
        }
        // The key of a changed row does not wait for its marker, because most keys have none. If it has one, a
        // store may have come in between. A client's delete cannot be repeated like this: it may release a lock.
        let mark = self.notes.note(&look, Event::Change, protection.terms, &cx);
        let deleted = cx.ask(&self.target, &request);
        let noted = mark.await;
        let deleted = deleted.await;
        if matches!(noted, Noted::NoMarker) || deleted.failed() {
            return deleted;
        }
        let deleted = cx.ask(&self.target, &request).await;
        let is_done = u64::from(!deleted.failed());
        self.shared.second_deletes.fetch_add(is_done, Ordering::Relaxed);
        deleted
    }

    /// Checks the markers that have waited longest.
    async fn check_markers(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let next = || self.shared.backups.lock().next_due(self.notes.now());
        let due: Vec<_> = std::iter::from_fn(next).take(CHECKS_MAX).collect();
        let checks = due
            .iter()
            .map(|(key, from)| Box::pin(self.check_marker(key, *from, &cx)));
        join_all(checks.collect()).await;
        Reply::nothing(&request)
    }

    /// Deletes the key if its marker was lost, because another router may have passed a late store.
    async fn check_marker(&self, key: &[u8], from: u64, cx: &TaskContext) -> Option<Reply> {
        let terms = self.protection(key).filter(|protection| protection.drops)?.terms;
        let look = self.notes.look(key, from)?;
        match self.notes.check(&look, terms, cx).await? {
            Remedy::Renew => return None,
            Remedy::Restore => drop(self.notes.note(&look, Event::Change, terms, cx).await),
            Remedy::DeleteKey => {}
        }
        // Only a meta command can take every key.
        let get = OwnedRequest::sample(Op::Get, b"key").peek()?.with_key(key)?;
        let delete = get.delete()?;
        let from = FROM_ROUTER;
        let delete = OwnedRequest { from, ..delete };
        Some(cx.ask(&self.target, &Rc::new(delete)).await)
    }

    fn step_get<'r>(&'r self, cx: &RouteContext<'_>) -> Step<'r> {
        let request = cx.request;
        let is_plain = match request.expect {
            ReplyFormat::Retrieval => matches!(request.op, Op::Get | Op::Gets),
            // `mg` with the flag `N` needs no marker: its client stores with a cas unique, which the server checks.
            ReplyFormat::MetaGet if !request.asks_for_lease() => false,
            _ => return Step::Forward(&self.target),
        };
        match self.watcher.get() {
            // Only a task learns the client's connection.
            _ if self.added.borrow().contains_key(self.bare(request.key)) => Step::Task,
            watcher if is_plain && watcher != Watcher::NONE => Step::Watch(&self.target, watcher),
            _ => Step::Try(&self.target),
        }
    }
}

/// Whether the client takes this reply for a miss, and the marker is worth a try. After a timeout it is not.
fn needs_note(reply: ReplyRef<'_>) -> bool {
    // A pending delete hides only its key, and the marker can be read. A copy that is only late has not timed out.
    reply.is_miss()
        || matches!(
            reply,
            ReplyRef::Failed {
                error: UpstreamError::Enqueued | UpstreamError::Overtaken,
                ..
            }
        )
}

fn is_refusal(reply: ReplyRef<'_>) -> bool {
    matches!(reply, ReplyRef::Encoded { kind: Kind::ServerError, bytes, .. } if bytes == OVERLOADED)
}

impl Route for LateStoresRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let request = cx.request;
        if let Some(reply) = cx.last {
            return match needs_note(reply) || is_refusal(reply) {
                true => Step::Task,
                false => Step::Accept,
            };
        }
        if request.key.ends_with(MARKER_SUFFIX) {
            return match request.op.is_get() && request.expect != ReplyFormat::MetaPeek {
                true => Step::Nothing,
                false => Step::Forward(&self.target),
            };
        }
        match request.op {
            Op::Touch if request.from == FROM_ROUTER && self.is_of_rules() => Step::Task,
            _ if cx.explains || self.protection(self.bare(request.key)).is_none() => {
                Step::Forward(&self.target)
            }
            op if op.is_get() => self.step_get(cx),
            Op::Set | Op::Add if !request.is_placeholder() => Step::Task,
            Op::Delete => Step::Task,
            _ => Step::Forward(&self.target),
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let missing = self.missing.take();
        match request.op {
            _ if !missing.is_empty() => Box::pin(self.note_all(missing, request, cx)),
            Op::Set | Op::Add => Box::pin(self.store(request, cx)),
            Op::Delete => Box::pin(self.delete(request, cx)),
            Op::Touch => Box::pin(self.check_markers(request, cx)),
            _ => Box::pin(self.get(tried.last, request, cx)),
        }
    }

    fn missed(&self, keys: &[&[u8]], _origin: Option<Origin>) -> bool {
        let protected = keys.iter().filter(|key| self.protection(key).is_some());
        let mut missing: Vec<Bytes> = protected.map(|key| Bytes::copy_from_slice(key)).collect();
        missing.sort_unstable();
        missing.dedup();
        let goes_on = missing.is_empty();
        self.missing.set(missing);
        goes_on
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(match self.keys {
            Keys::WithRule => "markers against stale sets, for keys with a rule".into(),
            Keys::Others(_) => "markers against stale sets".into(),
        })
    }
}

//! Reads a key. A get goes to one owner, in the router's zone if there is one. After a miss, a failure or a late
//! answer it goes on to the others in order. An owner that has missed gets a replica in the background.
//!
//! Any replica may answer, because [writes](super::write) never leave two readable copies different.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use invalidation::{MARKER_SUFFIX, ServerBacklog};
use placement::PerReplica;
use servers::clock::Micros;

use super::keep_alive::KeepAlives;
use super::owners::Owners;
use super::replica::Replica;
use super::restore::Repairs;
use super::uniques::tagged;
use super::waiting_gets;
use crate::counters::hot_keys;
use crate::route::engine::{Handle, RouteContext, Step, TaskContext};
use crate::route::pool::transition::Moving;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{Attempt, PoolId};
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{CLAIM_FLAGS, KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef};

/// The default share of gets that ask another owner than the leader first. It is enough to find missing copies.
const READ_OTHERS: f64 = 0.03;
/// The share of gets in a zone that also keep the replicas in other zones alive. A hot key needs them, because it has only
/// one [first hit](super::keep_alive).
const KEEP_ALIVE: f64 = 0.03;
/// How long a get waits for one server before it asks another one.
const TIMEOUT_MS: u8 = 10;
/// While all owners are late, the timeout doubles. It falls back after this time.
const TIMEOUT_LASTS: Duration = Duration::from_secs(2);
/// A get asks at most this many servers after the first.
const OTHERS_MAX: usize = 1023;
/// So many of them can go first because they are near.
const NEARBY_MAX: usize = 15;
/// A server counts as nearby if its round trip is at most 1.5 times the shortest plus this many microseconds. The
/// margin covers estimation errors, so that the servers of one site share the reads.
const NEARBY_MICROS: u32 = 2000;

/// Which server gets read requests first: `leader`, the first server of the key, or `nearest`, a server with a short
/// round trip. `nearest` needs servers that are found by gossip. A replica in the router's zone comes before both.
/// Default: `leader`.
#[derive(Clone, Copy, PartialEq, Eq, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ReadFrom {
    #[default]
    Leader,
    Nearest,
}

/// The settings that choose the first server of a get.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reading {
    /// The share of gets that ask another owner first.
    pub others: Option<f64>,
    pub from: ReadFrom,
}

/// How far a read has come. It is kept in the memo of its step.
#[derive(Clone, Copy, Default)]
struct Search {
    /// The position among the servers of the server that was asked first.
    first: u16,
    /// The same for the server that was asked last.
    last: u16,
    /// How many of the other owners have been asked or skipped. It takes 10 bits.
    passed: u16,
    /// A bit for each of the other owners that has its lease before the rest, because it is near. It is set once,
    /// so that new estimates of distances cannot change the order in the middle of a read.
    nearby: u16,
    has_first_missed: bool,
    /// Whether that miss stood for a placeholder. It takes the highest bit beside `nearby`.
    has_first_placeholder: bool,
    has_missed: bool,
    was_late: bool,
    /// Whether a late server has got the request, so that asking it again would double its work.
    was_overtaken: bool,
    has_first_failed: bool,
    /// Whether this is the second round, which waits for late servers.
    is_patient: bool,
}

impl Search {
    fn from(first: usize) -> Self {
        let first = u16::try_from(first).unwrap_or(u16::MAX);
        Self {
            first,
            last: first,
            ..Self::default()
        }
    }

    /// The memo of a read that now asks `replica`.
    fn asking(self, replica: &Replica) -> u64 {
        let last = u16::try_from(replica.place).unwrap_or(u16::MAX);
        Self { last, ..self }.memo()
    }

    const fn read(memo: u64) -> Self {
        let [a, b, c, d, e, f, g, h] = memo.to_le_bytes();
        let flags = h >> 2;
        Self {
            first: u16::from_le_bytes([a, b]),
            last: u16::from_le_bytes([c, d]),
            passed: u16::from_le_bytes([g, h & 0x03]),
            nearby: u16::from_le_bytes([e, f & 0x7f]),
            has_first_placeholder: f & 0x80 != 0,
            has_first_missed: flags & 1 != 0,
            has_missed: flags & 2 != 0,
            was_late: flags & 4 != 0,
            is_patient: flags & 8 != 0,
            was_overtaken: flags & 16 != 0,
            has_first_failed: flags & 32 != 0,
        }
    }

    #[inline]
    fn memo(self) -> u64 {
        let flags = u64::from(self.has_first_missed)
            | u64::from(self.has_missed) << 1
            | u64::from(self.was_late) << 2
            | u64::from(self.is_patient) << 3
            | u64::from(self.was_overtaken) << 4
            | u64::from(self.has_first_failed) << 5;
        let places = u64::from(self.first) | u64::from(self.last) << 16 | u64::from(self.nearby) << 32;
        places | u64::from(self.has_first_placeholder) << 47 | u64::from(self.passed) << 48 | flags << 58
    }
}

/// The memo of a read whose first attempt went to `server`.
pub(super) fn after_attempt(owners: &Owners, server: &ServerBacklog) -> u64 {
    let mut replicas = owners.servers.iter();
    let place = replicas.position(|replica| std::ptr::eq(&raw const *replica.account, server));
    Search::from(place.unwrap_or(usize::MAX)).memo()
}

/// Which owner a read may ask first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Anywhere,
    /// Always the same one, so that a client sees the same cas unique until the item changes.
    NearOrLeader,
    /// The reply depends on what the server has seen of other reads, or the router needs it from the leader.
    Leader,
}

impl Start {
    #[inline]
    pub(super) fn of(request: &RequestRef<'_>) -> Self {
        let is_plain = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaGet(get) => {
                let asks_for_history = get.flags.has(b'h') || get.flags.has(b'l');
                get.recache.is_none() && get.cas_compare.is_none() && !asks_for_history
            }
            _ => false,
        };
        match (request.expect, request.op) {
            (ReplyFormat::Retrieval, Op::Get) => Self::Anywhere,
            (ReplyFormat::Retrieval | ReplyFormat::Touch, _) => Self::NearOrLeader,
            _ if request.read(is_plain) != Some(true) || request.key.ends_with(MARKER_SUFFIX) => Self::Leader,
            (ReplyFormat::MetaPeek, _) if request.owned().has_flag(b'c') => Self::Leader,
            (_, Op::Get) => Self::Anywhere,
            (ReplyFormat::MetaGet, _) => Self::NearOrLeader,
            _ => Self::Leader,
        }
    }
}

/// Whether this is an `mg` for any owner whose reply would not tell a placeholder from an empty item.
pub(super) fn lacks_flags(request: &RequestRef<'_>) -> bool {
    request.expect == ReplyFormat::MetaGet && !request.asks_for_flags() && Start::of(request) != Start::Leader
}

/// Reads through `route` with the client flags, and removes them from the reply. The route to a server would do the
/// same, but it waits for a slow server.
pub(super) async fn with_flags(route: Handle, request: &OwnedRequest, cx: &TaskContext) -> Reply {
    let Some((read, added)) = request.asking_for_flags() else {
        return Reply::server_error("the request has too many flags");
    };
    cx.ask(&route, &Rc::new(read)).await.without_flags(added)
}

pub(super) struct Reads {
    reading: Reading,
    pool: PoolId,
    /// The timeout in milliseconds, and when it last grew.
    timeout: Cell<(u8, Micros)>,
    /// When a get last went on to a second server while the first one still had it.
    overtaken_at: Cell<Micros>,
    /// The state of [`Reads::draw`].
    random: Cell<u64>,
    /// The change of servers that is in progress.
    moving: Option<Arc<Moving>>,
    keep_alives: Rc<KeepAlives>,
}

impl Reads {
    pub(super) fn new(
        reading: Reading,
        pool: PoolId,
        moving: Option<Arc<Moving>>,
        keep_alives: Rc<KeepAlives>,
    ) -> Self {
        Self {
            keep_alives,
            moving,
            reading,
            pool,
            timeout: Cell::new((TIMEOUT_MS, Micros(0))),
            overtaken_at: Cell::default(),
            random: Cell::new(host::random::u64()),
        }
    }

    /// The change of servers, if gets must move its items.
    #[inline]
    fn on_demand(&self) -> Option<&Moving> {
        self.moving
            .as_deref()
            .filter(|moving| moving.is_on_demand.load(Relaxed))
    }

    /// A random number below 1, from Knuth's linear generator. A better one would cost a tenth of a get.
    #[inline]
    fn draw(&self) -> f64 {
        let next = self
            .random
            .get()
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        self.random.set(next);
        f64::from((next >> 32) as u32) / (f64::from(u32::MAX) + 1.0)
    }

    #[inline]
    pub(super) fn step<'r>(
        &self,
        owners: &'r Owners,
        repairs: &Repairs,
        cx: &mut RouteContext<'_>,
    ) -> Step<'r> {
        if let Some(reply) = cx.last {
            return self.after(owners, repairs, reply, cx);
        }
        // A lease would create an item at the leader, although another owner may have one.
        if cx.request.expect == ReplyFormat::MetaGet
            && (cx.request.asks_for_lease() || lacks_flags(cx.request))
        {
            return Step::Task;
        }
        let mut pool = self.pool;
        let now = cx.worker.now.get();
        let (first, timeout_ms) = match Start::of(cx.request) {
            // The new first owner gets a replica after its miss. Hits come back to this handle, which counts them.
            _ if self.on_demand().is_some() => {
                pool = PoolId::NONE;
                (owners.leader(cx.request), 0)
            }
            // During a change from or to one copy, only one server has the item. So the get waits for that server.
            Start::Anywhere if owners.replicas() == 1 => (owners.first_warm(cx.request), 0),
            Start::Anywhere => (self.first(owners, cx), self.timeout_ms(now)),
            Start::NearOrLeader if let Some(near) = self.near(owners, cx.request) => {
                // The hit comes back to this handle, which adds the tag to its cas unique.
                pool = PoolId::NONE;
                (near, self.timeout_ms(now))
            }
            Start::NearOrLeader | Start::Leader => (owners.leader(cx.request), 0),
        };
        if owners.has_near_owners() && owners.replicas() > 1 && !cx.explains && self.draws_keep_alive(cx) {
            cx.detach(&repairs.keep_alive);
        }
        let search = Search::from(first.place);
        if !first.may_read(cx.request.key) {
            return self.next(owners, search, cx);
        }
        if self.needs_keep_alives(owners, cx) {
            self.keep_alives.note_get(first, cx);
        }
        cx.memo = search.memo();
        Step::Attempt(&first.handle, Attempt::new(pool, timeout_ms))
    }

    /// A keep-alive takes three requests, which would be most of those of a large multiget. While the pool has room, it only
    /// repairs replicas, so a whole multiget gets as many as one get.
    #[inline]
    #[expect(clippy::cast_precision_loss, reason = "the keys of one request")]
    fn draws_keep_alive(&self, cx: &RouteContext<'_>) -> bool {
        let drawn = self.draw();
        drawn < KEEP_ALIVE
            && (cx.worker.multiget.get().is_none()
                || self.keep_alives.are_needed()
                || drawn * (cx.worker.multiget_keys.get() as f64) < KEEP_ALIVE)
    }

    #[inline]
    fn needs_keep_alives(&self, owners: &Owners, cx: &RouteContext<'_>) -> bool {
        self.keep_alives.are_needed() && owners.replicas() > 1 && !cx.explains
    }

    fn after<'r>(
        &self,
        owners: &'r Owners,
        repairs: &Repairs,
        reply: ReplyRef<'_>,
        cx: &mut RouteContext<'_>,
    ) -> Step<'r> {
        let mut search = Search::read(cx.memo);
        match reply {
            ReplyRef::Failed {
                error: UpstreamError::Skipped,
                ..
            } => search.was_late = true,
            ReplyRef::Failed {
                error: UpstreamError::Overtaken,
                ..
            } => {
                search.was_late = true;
                search.was_overtaken = true;
                self.overtaken_at.set(cx.worker.now.get());
            }
            ReplyRef::Failed {
                error: UpstreamError::Shed,
                ..
            } => return Step::Accept,
            _ if reply.failed() => {
                search.has_first_failed |= search.last == search.first;
                cx.count_failover();
            }
            _ if cx.request.expect == ReplyFormat::MetaPeek && may_be_stage(owners, search.last, reply) => {
                cx.memo = u64::from(search.last) | waiting_gets::ONLY_STAGES;
                return Step::Task;
            }
            _ if !reply.is_miss() || cx.request.expect == ReplyFormat::MetaDebug => {
                let now = cx.worker.now.get();
                let timeout = Duration::from_millis(self.timeout_ms(now).into());
                if search.was_overtaken && self.overtaken_at.get().after(timeout) <= now {
                    self.grow_timeout(now);
                }
                if cx.tried > 1
                    && reply.is_hit()
                    && let Some(last) = owners.servers.get(usize::from(search.last))
                {
                    (cx.worker).count_get(cx.request, &last.server, |keys| &keys.later_hits);
                }
                let first = owners.servers.get(usize::from(search.first));
                if let Some(first) = first
                    && search.has_first_missed
                    && can_be_copied(reply)
                {
                    if let ReplyRef::Encoded { bytes, .. } = reply
                        && repairs.has_room_at(first, bytes.len())
                    {
                        cx.detach(repairs.of(first));
                    }
                    if self.needs_keep_alives(owners, cx)
                        && let Some(last) = owners.servers.get(usize::from(search.last))
                    {
                        self.keep_alives.note_later_hit(last, cx);
                    }
                }
                if let Some(Moving { counters, .. }) = self.on_demand()
                    && reply.is_hit()
                {
                    let by = if search.has_first_missed {
                        &counters.old
                    } else {
                        &counters.new
                    };
                    by.fetch_add(1, Relaxed);
                }
                let won = search
                    .is_patient
                    .then(|| cx.worker.with_lost_token(reply))
                    .flatten();
                let has_unique = cx.request.op == Op::Gets || cx.request.expect == ReplyFormat::MetaPeek;
                let last = if has_unique {
                    owners.servers.get(usize::from(search.last))
                } else {
                    None
                };
                return match last.map_or(0, |last| owners.tag(last, cx.request.key, cx.request.hashed)) {
                    0 => won.map_or(Step::Accept, Step::Reply),
                    tag => Step::Reply(
                        won.unwrap_or_else(|| reply.to_reply())
                            .with_cas_changed(|cas| tagged(cas, tag)),
                    ),
                };
            }
            _ if search.passed == 0 => {
                search.has_first_missed = true;
                search.has_missed = true;
                search.has_first_placeholder = reply.found_placeholder();
            }
            _ => {
                // One more miss is final, unless that server may lack items too, or a late one may have it.
                let asked = owners.servers.get(usize::from(search.last));
                let is_full = asked.is_some_and(|asked| !asked.is_filling()) && !owners.is_changing();
                if std::mem::replace(&mut search.has_missed, true)
                    && is_full
                    && !search.was_late
                    && !(reply.found_placeholder() && cx.worker.has_seen_stall())
                    && !((search.has_first_placeholder || reply.found_placeholder())
                        && owners.await_placeholders())
                {
                    return Step::Accept;
                }
            }
        }
        self.next(owners, search, cx)
    }

    /// Asks the next owner that can be read, or ends the read.
    fn next<'r>(&self, owners: &'r Owners, mut search: Search, cx: &mut RouteContext<'_>) -> Step<'r> {
        let key = cx.request.key;
        if self.reading.from == ReadFrom::Nearest && search.passed == 0 && !search.is_patient {
            search.nearby = nearby_bits(&others(owners, search, cx.request), key);
        }
        let waiting = others(owners, search, cx.request).into_iter().take(OTHERS_MAX);
        let mut waiting = waiting.skip(usize::from(search.passed));
        while let Some(replica) = waiting.next() {
            search.passed += 1;
            if replica.may_read(key) {
                cx.memo = search.asking(replica);
                let timeout_ms = self.timeout_ms(cx.worker.now.get());
                let is_last = search.was_overtaken && !waiting.any(|other| other.may_read(key));
                return match search.is_patient || is_last || Start::of(cx.request) == Start::Leader {
                    true => ask(replica, 0, cx),
                    false => ask(replica, timeout_ms, cx),
                };
            }
        }
        if search.was_late && !search.is_patient {
            if !search.has_missed {
                self.grow_timeout(cx.worker.now.get());
            }
            search.is_patient = true;
            search.passed = 0;
            search.has_missed = search.has_first_missed;
            let holders = owners.in_order(key, cx.request.hashed).holders.into_iter();
            let mut first = holders.filter(|replica| replica.place == usize::from(search.first));
            return match first
                .find(|first| !search.has_first_missed && !search.has_first_failed && first.may_read(key))
            {
                Some(first) => {
                    cx.memo = search.asking(first);
                    ask(first, 0, cx)
                }
                None => self.next(owners, search, cx),
            };
        }
        if cx.last.is_some_and(has_no_answer)
            && let Some(slow) = take_back(owners, cx.request)
        {
            cx.memo = search.asking(slow);
            return ask(slow, 0, cx);
        }
        if owners.are_members
            && cx.request.counts_as_get()
            && !cx.explains
            && waiting_gets::awaits_outage(owners, cx.request, cx.worker)
        {
            cx.memo = waiting_gets::FOR_OUTAGE;
            return Step::Task;
        }
        if !search.has_missed
            && cx.request.counts_as_get()
            && !cx.explains
            && waiting_gets::awaits_lease(owners, cx.request, cx.worker)
        {
            cx.memo = waiting_gets::FOR_LEASE;
            return Step::Task;
        }
        match cx.last {
            _ if search.has_missed => await_write(owners, search, cx)
                .or_else(|| await_stage(owners, search, cx))
                .unwrap_or_else(|| Step::Reply(cx.request.nothing())),
            Some(_) => Step::Accept,
            None => Step::Reply(owners.servers[0].unreadable()),
        }
    }

    #[inline]
    fn timeout_ms(&self, now: Micros) -> u8 {
        match self.timeout.get() {
            (timeout_ms, grew) if timeout_ms > TIMEOUT_MS && now < grew.after(TIMEOUT_LASTS) => timeout_ms,
            _ => TIMEOUT_MS,
        }
    }

    /// Waits longer for a while, because asking other owners has only added load.
    fn grow_timeout(&self, now: Micros) {
        let timeout_ms = self.timeout_ms(now);
        let (_, grew) = self.timeout.get();
        if now >= grew.after(Duration::from_millis(2 * u64::from(timeout_ms))) {
            self.timeout.set((timeout_ms.saturating_mul(2), now));
        }
    }

    /// The owner in the router's zone, or else the nearest one if the pool is read that way.
    fn near<'o>(&self, owners: &'o Owners, request: &RequestRef<'_>) -> Option<&'o Replica> {
        let by_distance =
            || (self.reading.from == ReadFrom::Nearest).then(|| nearest(owners, request, false));
        let near = owners.near(request).or_else(by_distance)?;
        if owners.replicas() > 1 { Some(near) } else { None }
    }

    /// The owner that a get asks first. A share of the gets goes to any other owner, which keeps those replicas from
    /// being evicted. Outside zones, gets of hot keys do so too, to spread the load.
    #[inline]
    fn first<'o>(&self, owners: &'o Owners, cx: &RouteContext<'_>) -> &'o Replica {
        let request = cx.request;
        let hot_share = hot_keys::share_of_load(owners.servers.len());
        let is_hot = || cx.worker.hot_keys.has_share(request.key, hot_share);
        let (usual, goes_elsewhere) = match owners.near(request) {
            Some(near) => {
                let share = self.reading.others;
                (near, share.is_some_and(|share| self.draw() < share))
            }
            None if self.reading.from == ReadFrom::Nearest => return nearest(owners, request, is_hot()),
            None if owners.has_near_owners()
                && let Some(multiget) = cx.worker.multiget.get()
                && let Some(owner) = owners.first_for_multiget(request, multiget) =>
            {
                return owner;
            }
            None => {
                let drawn = self.draw();
                #[expect(clippy::cast_precision_loss, reason = "a few servers")]
                let replicas = owners.replicas() as f64;
                let is_drawn = drawn < self.reading.others.unwrap_or(READ_OTHERS);
                (
                    owners.first_warm(request),
                    is_drawn || drawn < 1.0 - 1.0 / replicas && is_hot(),
                )
            }
        };
        if !goes_elsewhere {
            return usual;
        }
        let mut others = owners.all_warm(request);
        others.retain(|other| other.place != usual.place);
        others
            .get(host::random::below(others.len()))
            .copied()
            .unwrap_or(usual)
    }
}

/// Replaces a miss that may be due to a [write which waits for a stalled owner](waiting_gets::after_write).
fn await_write<'r>(owners: &Owners, search: Search, cx: &mut RouteContext<'_>) -> Option<Step<'r>> {
    let request = cx.request;
    // Without a stall, the owners are only overloaded, and more reads would add to that.
    let has_silent_owner = || {
        let holders = owners.in_order(request.key, request.hashed).holders;
        let has_failed = search.has_first_failed
            || search.is_patient
            || holders.iter().any(|holder| holder.has_failed.get());
        has_failed && cx.worker.has_seen_stall() || holders.iter().any(|holder| !holder.may_read(request.key))
    };
    let place = match cx.last? {
        ReplyRef::Failed {
            error: UpstreamError::Timeout | UpstreamError::Tko,
            ..
        } if search.has_first_placeholder || search.has_first_missed && search.is_patient => search.first,
        // Members disagree on the leader, so two of their sets can replace all replicas with placeholders.
        reply if reply.found_placeholder() && (owners.are_members || has_silent_owner()) => search.last,
        _ if owners.are_members && search.has_first_placeholder => search.first,
        _ => return None,
    };
    cx.memo = place.into();
    // The router's own reads can be steps of that write.
    (request.counts_as_get() && !host::without(host::Rule::GetsAwaitStalls)).then_some(Step::Task)
}

/// Replaces a miss that may be due to a [stage](super::staged_reads).
fn await_stage<'r>(owners: &Owners, search: Search, cx: &mut RouteContext<'_>) -> Option<Step<'r>> {
    let place = if search.has_first_placeholder {
        search.first
    } else if cx.last?.found_placeholder() {
        search.last
    } else {
        return None;
    };
    cx.memo = u64::from(place) | waiting_gets::ONLY_STAGES;
    owners
        .servers
        .get(usize::from(place))?
        .has_stages()
        .then_some(Step::Task)
}

/// Whether one of the router's own reads has found a placeholder at the server in this `place`, which may be a stage.
fn may_be_stage(owners: &Owners, place: u16, reply: ReplyRef<'_>) -> bool {
    owners
        .servers
        .get(usize::from(place))
        .is_some_and(Replica::has_stages)
        && reply.to_reply().meta_client_flags() == Some(CLAIM_FLAGS)
}

/// The step that asks a further owner, and comes back with any reply. A timeout of 0 means no limit.
fn ask<'r>(replica: &'r Replica, timeout_ms: u8, cx: &RouteContext<'_>) -> Step<'r> {
    let attempt = Attempt::new(PoolId::NONE, timeout_ms);
    Step::Attempt(&replica.handle, cx.last.map_or(attempt, |_| attempt.repeated()))
}

/// Whether the reply is a hit that a repair could copy. A repair cannot copy a stale item, and would only keep its
/// recache token from the clients for a while.
fn can_be_copied(reply: ReplyRef<'_>) -> bool {
    reply.is_hit() && !reply.to_reply().meta_flag_is_there(b'X')
}

/// Whether the server has failed, and is not only late.
const fn has_no_answer(reply: ReplyRef<'_>) -> bool {
    matches!(reply, ReplyRef::Failed { error, .. } if !matches!(error, UpstreamError::Skipped | UpstreamError::Overtaken))
}

/// Takes an owner of the key back that is set aside, and returns it if it can be read.
#[cold]
fn take_back<'o>(owners: &'o Owners, request: &RequestRef<'_>) -> Option<&'o Replica> {
    let mut holders = owners.in_order(request.key, request.hashed).holders.into_iter();
    let slow = holders.find(|holder| holder.account.is_set_aside())?;
    slow.ledger.take_back();
    slow.may_read(request.key).then_some(slow)
}

/// The owners of the key in the order of their leases, without the one that was asked first.
fn others<'o>(owners: &'o Owners, search: Search, request: &RequestRef<'_>) -> PerReplica<&'o Replica> {
    let mut others = owners.in_order(request.key, request.hashed).holders;
    others.retain(|replica| replica.place != usize::from(search.first));
    let nearby = (0..others.len().min(NEARBY_MAX)).filter(|lease| search.nearby >> lease & 1 != 0);
    for (front, lease) in nearby.enumerate() {
        others[front..=lease].rotate_right(1);
    }
    others
}

/// A bit for each nearby server among the first [`NEARBY_MAX`] of `replicas`.
fn nearby_bits(replicas: &[&Replica], key: &[u8]) -> u16 {
    let is_nearby = nearby_among(replicas, key);
    let leases = (0..NEARBY_MAX).zip(replicas);
    leases.fold(0, |bits, (lease, replica)| {
        bits | u16::from(is_nearby(replica)) << lease
    })
}

/// Returns a test of whether a server is about as near as the nearest of `replicas` that can be read. Every server
/// passes it while no distance is known.
fn nearby_among<'k>(replicas: &[&Replica], key: &'k [u8]) -> impl Fn(&Replica) -> bool + use<'k> {
    let micros = move |replica: &Replica| {
        let micros = replica.round_trip.micros()?;
        if replica.may_read(key) { Some(micros) } else { None }
    };
    let least = replicas.iter().filter_map(|replica| micros(replica)).min();
    let limit = least.map(|least| least.saturating_add(least / 2).saturating_add(NEARBY_MICROS));
    move |replica| limit.is_none_or(|limit| micros(replica).is_some_and(|micros| micros <= limit))
}

/// The first nearby owner of the key, or any nearby owner if the key is hot.
fn nearest<'o>(owners: &'o Owners, request: &RequestRef<'_>, is_hot: bool) -> &'o Replica {
    let mut all = owners.all_warm(request);
    let is_nearby = nearby_among(&all, request.key);
    all.retain(|replica| is_nearby(replica));
    let place = if is_hot { host::random::below(all.len()) } else { 0 };
    all.get(place)
        .copied()
        .unwrap_or_else(|| owners.first_warm(request))
}

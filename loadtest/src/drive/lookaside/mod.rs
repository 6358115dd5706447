//! The look-aside client. It sends a get, and on a miss reads the backing store and sends a set. It verifies
//! the key and version of every hit. It tracks where each key was last stored, to classify misses.
//!
//! In a closed loop, overlapping requests count as if they were sequential: a get that missed during a fill
//! of its key is resent after the fill. In an open loop, clients are independent, so concurrent misses each
//! read the backing store.

mod control;
mod fate;
mod history;
mod presence;
mod replay;
mod replies;
mod send;
mod ttl;
mod warm_start;

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use cache_node::embedded::Jitter;
use client::ReplyKind;

pub(crate) use self::fate::Fate;
use self::history::History;
use self::presence::{Presence, Sight};
pub(crate) use self::replay::{Held, Script};
use self::replay::{Preload, TraceTime};
pub(crate) use self::ttl::earliest_expiry;
use self::warm_start::WarmStart;
use super::backing_store::BackingStore;
use super::io_driver::{At, Core, Failure, Lines};
use super::other_keys::SiteInFlight;
use super::source::{Request, Source};
use crate::measure::miss_reason::{Home, Owner};
use crate::measure::recorder::{GetEnd, Recorder};
use crate::scenario::{Fill, OnError, Ttl};
use crate::workload::arrival::{Nanos, Schedule};
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::Random;
use crate::workload::value::{Codec, Mismatch};

/// Delay before a client that was denied a lease retries its get.
const LEASE_RETRY: Nanos = 10_000_000;
/// Delay before retrying a failed backing store read. The scenario sets the number of retries.
const BACKOFF: Nanos = 10_000_000;
/// Maximum number of wrong or stale values described in the report. Further ones are only counted.
pub(super) const EXAMPLES_MAX: usize = 20;

/// How requests are paced: on a schedule (open loop), or with a fixed number in flight (closed loop).
#[derive(Debug)]
pub(crate) enum Pace {
    Open {
        schedule: Box<Schedule>,
        max_in_flight: usize,
    },
    Closed {
        window: usize,
    },
}

/// The client's record of one key, used to verify values and classify misses.
#[derive(Debug, Clone, Copy, Default)]
struct KeyState {
    /// The key's newest version in the backing store. 0 is the initial version.
    version: u32,
    /// The version last acknowledged by a cache.
    stored_version: u32,
    history: History,
    /// The node that acknowledged the last set of this key.
    home: Home,
    /// The earliest second at which the item may expire, or 0. If a trace has times, this is a second of the trace.
    expires_at: u32,
    /// Whether the key waits in [`TraceTime`] for that second.
    is_expiring: bool,
    /// What a recording says of the key's latest request.
    fate: Fate,
    stored: bool,
    deleted: bool,
    /// Whether a write to this key has failed since its last hit. If so, a router deletes the key when its
    /// server is back, even if a later write succeeded.
    write_failed: bool,
    /// Whether a miss on this key is being filled (used in a closed loop only). `fills` counts the finished
    /// fills.
    filling: bool,
    fills: u16,
    /// Number of gets sent for this key so far.
    gets: u32,
    /// The value length in the backing store, taken from the key's latest request.
    value_len: u32,
    /// The key's TTL from the trace in seconds, or [`NO_TTL`] if the trace gives none.
    ttl: u32,
}

const NO_TTL: u32 = u32::MAX;

/// There is one `KeyState` for each of millions of keys, so keep it small.
const _: () = assert!(size_of::<KeyState>() <= 48);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    kind: Kind,
    key: u32,
    /// The get's sequence number within the run.
    get: u64,
    intended: Nanos,
    sent: Nanos,
    /// For a write, the version written. For a get, the oldest acceptable version.
    version: u32,
    /// For a write: all writes up to this version had finished when this write began.
    settled: u32,
    fills: u16,
    ttl: u32,
    home: Home,
    /// If a trace has times: the second of a get, or the second at which the item of a store expires.
    second: u32,
    fate: Fate,
}

impl Ticket {
    /// The ticket of a request whose reply does not matter.
    fn unseen(key: u32, now: Nanos) -> Self {
        Self {
            kind: Kind::Unseen,
            key,
            get: 0,
            intended: now,
            sent: now,
            version: 0,
            settled: 0,
            fills: 0,
            ttl: 0,
            home: Home::default(),
            second: 0,
            fate: Fate::Open,
        }
    }

    #[must_use]
    pub(crate) fn key(&self) -> u32 {
        self.key
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Get,
    Set,
    Delete,
    Fill,
    /// The set of an item that the recorded servers had. No report counts it.
    Preload,
    /// Another request that only prepares the servers for a replay.
    Unseen,
    /// A get of a warm start. Its miss is filled, and no report counts it.
    Warming,
}

/// A pending backing store read.
#[derive(Debug, Clone, Copy)]
struct BackendRead {
    key: u32,
    value_len: u32,
    why: Why,
    /// The scheduled start of the get that waits for this read.
    intended: Nanos,
    /// The number of earlier attempts.
    tries: u64,
    /// The second of the trace at which that get was sent.
    second: u32,
}

/// What the client does with the result of a backing store read.
#[derive(Debug, Clone, Copy)]
enum Why {
    /// The value is returned to the client but not cached.
    Read,
    /// The value is stored in the cache, under the lease if there is one.
    Fill { lease: Option<u64> },
}

/// The client's view of the nodes: connections per target and the owner of each key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Map {
    /// For each key, the index of the node that owns it.
    pub owners: Arc<[u16]>,
    /// For each node, when it last lost its items, as a value of the cluster-wide counter `loss`.
    losses: Vec<u16>,
    loss: u16,
    /// The pool's members, if the pool is replicated.
    pub replicas: Option<Vec<usize>>,
    /// Connection indices for each node, or for the router.
    pub lines: Vec<Range<usize>>,
    /// Whether requests go through a router. If so, they all use the connections of target 0.
    pub router: bool,
    /// For each node, whether it is down or partitioned.
    pub unreachable: Vec<bool>,
    /// Whether the router copies items to their new owner, so that a key is at its owner after a hit.
    pub fills_itself: bool,
}

impl Map {
    /// Creates a map with these key owners and no nodes. Call `add_node` for each node.
    #[must_use]
    pub(crate) fn new(owners: Arc<[u16]>) -> Self {
        Self {
            owners,
            ..Self::default()
        }
    }

    /// Registers an additional, empty node.
    pub(crate) fn add_node(&mut self) {
        self.losses.push(self.loss);
        self.unreachable.push(false);
    }

    /// Records that a node has lost all of its items.
    pub(crate) fn lose(&mut self, node: usize) {
        self.loss = self.loss.saturating_add(1);
        self.losses[node] = self.loss;
    }

    /// Returns the node that owns the key, and when that node last lost its items. In a replicated pool, a loss
    /// counts only once all replicas have lost their items.
    fn owner(&self, key: u32) -> Owner {
        let node = self.owners[key as usize];
        let last_loss = match &self.replicas {
            None => self.losses[usize::from(node)],
            Some(replicas) => replicas.iter().map(|node| self.losses[*node]).min().unwrap_or(0),
        };
        Owner { node, last_loss }
    }

    fn home(&self, key: u32) -> Home {
        Home {
            node: self.owners[key as usize],
            losses: self.loss,
        }
    }

    /// With most servers down, keys have lost all replicas, and members serve none.
    fn is_unreachable(&self, key: u32) -> bool {
        match &self.replicas {
            None => self.unreachable[usize::from(self.owners[key as usize])],
            Some(nodes) => 2 * nodes.iter().filter(|node| self.unreachable[**node]).count() > nodes.len(),
        }
    }
}

/// The settings and components from which a look-aside client is built.
pub(crate) struct Setup {
    pub source: Source,
    pub keys: Arc<KeySpace>,
    pub map: Map,
    pub pace: Pace,
    pub fill: Fill,
    pub on_error: OnError,
    pub ttl: Option<Ttl>,
    /// `jitter` is the fraction by which the client randomizes TTLs. `early` is the fraction by which nodes
    /// may expire items early.
    pub jitter: f64,
    pub early: f64,
    pub multiget: usize,
    /// Every key keeps its value length for the whole run, so that it can be checked.
    pub lens_fixed: bool,
    pub backing: BackingStore<Waiting>,
    /// Number of retries for a failed backing store read.
    pub retries: u64,
    /// How long a client waits for the backing store, or for another client's fill.
    pub patience: Nanos,
    /// The first of the key numbers that are reserved for keys that are requested only once. See
    /// [`crate::drive::source::Lone`].
    pub lone_from: u32,
    pub recorder: Recorder,
    pub random: Random,
}

/// An opaque handle for a pending backing store read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Waiting(BackendRead);

/// The look-aside client that generates the load of `loadtest run`.
pub(crate) struct Lookaside {
    source: Source,
    keys: Arc<KeySpace>,
    map: Map,
    pace: Pace,
    fill: Fill,
    on_error: OnError,
    ttl: Option<Ttl>,
    jitter: Jitter,
    early: f64,
    /// `None` unless the requests are those of a trace with times.
    trace_time: Option<TraceTime>,
    script: Arc<Script>,
    /// The connections to those members that have clients now. Empty for other clusters.
    machine_lines: Vec<usize>,
    preload: Option<Preload>,
    warm_start: Option<WarmStart>,
    /// The place in `script.held` of the next item that is read to keep it.
    next_kept: Option<usize>,
    /// `None` unless the cluster can change without the run knowing.
    presence: Option<Presence>,
    multiget: usize,
    lens_fixed: bool,
    backing: BackingStore<Waiting>,
    retries: u64,
    /// Backing store retries, ordered by due time.
    later: VecDeque<(Nanos, BackendRead)>,
    pub recorder: Recorder,
    random: Random,
    codec: Codec,
    states: Vec<KeyState>,
    scratch: Vec<u8>,
    batch: Vec<Request>,
    /// Gets that wait while another get refills their key after a miss. When the refill ends, they move to
    /// `again` and are resent.
    waiting: HashMap<u32, Vec<Ticket>>,
    again: Vec<Ticket>,
    /// Gets that were denied a lease, ordered by retry time.
    leased: VecDeque<(Nanos, Ticket)>,
    timeout: Nanos,
    lone_from: u32,
    /// Number of unfinished requests, whether they wait for the cache, the backing store or another client's
    /// fill.
    open: usize,
    /// `None` unless a simulation is a sample.
    site_in_flight: Option<SiteInFlight>,
    /// Requests issued so far, dropped ones included.
    issued: u64,
    /// The request count at which the load generator notifies the run, for example to fire an event. A closed
    /// loop also stops sending there.
    mark: u64,
    running: bool,
    /// The timing of each node restart.
    returns: Vec<Return>,
    /// Descriptions of the first wrong and stale values.
    pub examples: Vec<String>,
    /// The key and the version of the first writes that timed out.
    abandoned: HashSet<(u32, u32)>,
    named: Vec<u8>,
    /// When the keys got their current prefix.
    renamed_at: Nanos,
}

/// Measures the time from a node's restart to its first hit. It includes startup and the time until routers
/// detect the node.
#[derive(Debug, Clone, Copy)]
struct Return {
    node: usize,
    started: Nanos,
    took: Option<Nanos>,
    /// Until the first hit, routers may still take the node for dead.
    has_hit: bool,
}

impl Lookaside {
    #[must_use]
    pub(crate) fn new(setup: Setup) -> Self {
        let keys = setup.keys.len() as usize;
        Self {
            source: setup.source,
            keys: setup.keys,
            map: setup.map,
            pace: setup.pace,
            fill: setup.fill,
            on_error: setup.on_error,
            ttl: setup.ttl,
            jitter: ttl::symmetric(setup.jitter),
            early: setup.early,
            trace_time: None,
            script: Arc::default(),
            machine_lines: Vec::new(),
            preload: None,
            warm_start: None,
            next_kept: None,
            presence: None,
            multiget: setup.multiget,
            lens_fixed: setup.lens_fixed,
            backing: setup.backing,
            retries: setup.retries,
            later: VecDeque::new(),
            recorder: setup.recorder,
            random: setup.random,
            codec: Codec::new(),
            states: vec![KeyState::default(); keys],
            scratch: Vec::new(),
            batch: Vec::new(),
            waiting: HashMap::new(),
            again: Vec::new(),
            leased: VecDeque::new(),
            timeout: setup.patience,
            lone_from: setup.lone_from,
            open: 0,
            site_in_flight: None,
            issued: 0,
            mark: u64::MAX,
            running: false,
            returns: Vec::new(),
            examples: Vec::new(),
            abandoned: HashSet::new(),
            named: Vec::new(),
            renamed_at: 0,
        }
    }
}

impl Core for Lookaside {
    type Ticket = Ticket;

    fn value(&mut self, at: At, ticket: Ticket, flags: u32, data: &[u8]) {
        if ticket.kind == Kind::Warming {
            return self.hit(at.now, ticket);
        }
        if ticket.kind == Kind::Unseen || self.has_expired(&ticket) {
            return self.miss(at, ticket);
        }
        let latest = self.states[ticket.key as usize].version;
        self.recorder.count(|totals| totals.verified += 1);
        let expected = self.keys.value_len(ticket.key) as usize;
        let checked = if self.lens_fixed && data.len() != expected {
            Err(Mismatch::Length {
                found: data.len(),
                expected,
            })
        } else {
            self.codec.check(u64::from(ticket.key), latest, flags, data)
        };
        match checked {
            Ok(version) if version < ticket.version => self.was_stale(at.now, ticket, version),
            Ok(_) => {}
            Err(what) => {
                self.recorder.count(|totals| totals.mismatches += 1);
                self.example(at.now, ticket, &format!("wrong value: {what}"));
            }
        }
        self.hit(at.now, ticket);
    }

    fn miss(&mut self, at: At, ticket: Ticket) {
        if ticket.kind == Kind::Warming {
            return self.warming_missed(ticket);
        }
        if ticket.kind == Kind::Unseen {
            return self.unseen_ended(false);
        }
        let state = &self.states[ticket.key as usize];
        if !self.is_open_loop() && self.fill != Fill::None && !ticket.fate.is_miss() {
            if state.filling {
                self.waiting.entry(ticket.key).or_default().push(ticket);
                return;
            }
            if state.fills != ticket.fills {
                self.again.push(ticket);
                return;
            }
        }
        self.missed(at.now, ticket, None);
    }

    fn won(&mut self, at: At, ticket: Ticket, cas: u64) {
        self.missed(at.now, ticket, Some(cas));
    }

    fn lost(&mut self, at: At, ticket: Ticket) {
        if at.now.saturating_sub(ticket.intended) > self.timeout {
            self.recorder.failed(true);
            self.recorder.get(ticket.get, GetEnd::Error, at.now);
            self.recorder.answered(ticket.intended, at.now);
            self.open -= 1;
            return;
        }
        self.leased.push_back((at.now + LEASE_RETRY, ticket));
    }

    fn done(&mut self, at: At, ticket: Ticket, reply: ReplyKind) {
        let state = &mut self.states[ticket.key as usize];
        match (ticket.kind, reply) {
            (Kind::Set, ReplyKind::Stored) => {
                state.history.acked(ticket.settled);
                self.recorder.count(|totals| totals.sets += 1);
                self.stored(at.now, ticket);
                self.written(at.now, ticket);
            }
            (Kind::Preload, ReplyKind::Stored) => {
                self.stored(at.now, ticket);
                self.unseen_ended(false);
            }
            (Kind::Unseen | Kind::Warming, _) => self.unseen_ended(false),
            (Kind::Fill, ReplyKind::Stored) => {
                self.stored(at.now, ticket);
                self.fill_ended(ticket.key);
                self.open -= 1;
            }
            (Kind::Delete, ReplyKind::Deleted | ReplyKind::NotFound) => {
                state.history.acked(ticket.settled);
                state.deleted = true;
                self.saw(ticket.key, Sight::Absent, ticket.sent);
                self.recorder.count(|totals| totals.deletes += 1);
                self.written(at.now, ticket);
            }
            (Kind::Fill, ReplyKind::NotStored | ReplyKind::Exists | ReplyKind::NotFound)
                if self.fill == Fill::Lease =>
            {
                // A later delete or set invalidated the lease, so this fill is obsolete.
                self.fill_ended(ticket.key);
                self.open -= 1;
            }
            (Kind::Get | Kind::Set | Kind::Delete | Kind::Fill | Kind::Preload, _) => {
                self.failed(at, ticket, Failure::Refused)
            }
        }
    }

    fn failed(&mut self, at: At, ticket: Ticket, why: Failure) {
        if matches!(ticket.kind, Kind::Preload | Kind::Unseen | Kind::Warming) {
            self.warming_failed(why);
            return self.unseen_ended(true);
        }
        if ticket.kind != Kind::Get {
            if why == Failure::Timeout {
                self.abandon(&ticket);
            }
            self.states[ticket.key as usize].write_failed = true;
            let sight = if ticket.kind == Kind::Delete {
                Sight::Absent
            } else {
                Sight::NotStored
            };
            self.saw(ticket.key, sight, ticket.sent);
        }
        if ticket.kind == Kind::Fill {
            self.recorder.count(|totals| totals.fill_errors += 1);
            self.fill_ended(ticket.key);
            self.open -= 1;
            return;
        }
        self.recorder.failed(why == Failure::Timeout);
        self.recorder.served(ticket.intended, ticket.sent, at.now);
        if ticket.kind == Kind::Get {
            // After a miss, the client would have stored the key.
            if !self.is_loss(&ticket, self.reason(at.now, &ticket), at.now, true) && self.fill != Fill::None {
                self.saw(ticket.key, Sight::NotStored, ticket.sent);
            }
            self.recorder.get(ticket.get, GetEnd::Error, at.now);
            if self.fill != Fill::None && self.on_error == OnError::Backend {
                // The cache failed, so read the backing store without filling the cache.
                self.ask(at.now, ticket, Why::Read);
                return;
            }
        } else {
            self.states[ticket.key as usize].history.ended();
        }
        self.recorder.answered(ticket.intended, at.now);
        self.open -= 1;
    }

    fn pump(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        if self.is_warming() {
            return self.pump_warm_start(now, lines);
        }
        if self.is_preloading() {
            return self.pump_preload(now, lines);
        }
        let queue = self.backing.queue(now);
        self.recorder.tick(now, queue);
        loop {
            self.poll_backing_store(now, lines);
            self.resend(now, lines);
            if !self.running {
                break;
            }
            match &mut self.pace {
                Pace::Closed { window } => {
                    if self.open >= *window || self.issued >= self.mark || !self.issue(now, now, lines) {
                        break;
                    }
                }
                Pace::Open {
                    schedule,
                    max_in_flight,
                } => {
                    let intended = schedule.peek();
                    if intended > now {
                        break;
                    }
                    schedule.advance();
                    let site = self.site_in_flight.as_mut();
                    if self.open < *max_in_flight && site.is_none_or(|site| site.admits(self.open, now)) {
                        if !self.issue(intended, now, lines) {
                            break;
                        }
                    } else if self.source.next().is_some() {
                        self.issued += 1;
                        self.recorder.offered();
                        self.recorder.dropped();
                    } else {
                        break;
                    }
                }
            }
        }
    }

    fn next_wakeup(&self) -> Option<Nanos> {
        let arrival = match &self.pace {
            Pace::Open { schedule, .. } if self.running && !self.source.is_empty() => Some(schedule.peek()),
            Pace::Open { .. } | Pace::Closed { .. } => None,
        };
        let leased = self.leased.front().map(|(at, _)| *at);
        let later = self.later.front().map(|(at, _)| *at);
        [arrival, leased, self.backing.next_at(), later]
            .into_iter()
            .flatten()
            .min()
    }

    fn wants_attention(&self) -> bool {
        !self.is_preloading() && !self.is_warming() && (self.at_mark() || self.idle())
    }
}

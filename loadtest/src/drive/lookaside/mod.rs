//! The look-aside client: get; on a miss ask the backing store, then set. Checks every hit for key and version, knows
//! for every key where it was last stored, and therefore why it missed.
//!
//! In a closed loop, requests may overlap on the wire and still count as if one had followed the other: a get that
//! missed because the fill of an earlier miss was under way is sent again after that fill. In the open loop clients
//! do not know of each other: two that miss together both ask the backing store.

mod hear;
mod history;
mod orders;
mod send;
mod ttl;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use client::ReplyKind;

use self::history::History;
use self::ttl::TraceTime;
use super::backing_store::BackingStore;
use super::shell::{At, Core, Failure, Lines};
use super::source::{Request, Source};
use crate::measure::miss_reason::{Home, Owner};
use crate::measure::recorder::{GetEnd, Recorder};
use crate::scenario::{Fill, OnError, Ttl};
use crate::workload::arrival::{Nanos, Schedule};
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::Random;
use crate::workload::value::{Codec, Mismatch};

/// Who lost a lease asks again after this long.
const LEASE_RETRY: Nanos = 10_000_000;
/// Who has no answer of the backing store asks it again after this long, as often as the scenario says.
const BACKOFF: Nanos = 10_000_000;
/// Wrong and stale values described in words; the rest is counted.
const EXAMPLES_MAX: usize = 20;

/// How requests start.
#[derive(Debug)]
pub enum Pace {
    Open {
        schedule: Box<Schedule>,
        max_in_flight: usize,
    },
    Closed {
        window: usize,
    },
}

/// What is known of one key.
#[derive(Debug, Clone, Copy, Default)]
struct KeyState {
    /// Newest version the backing store has; 0 is what it had at the start.
    version: u32,
    /// The version last acknowledged by a cache.
    stored_version: u32,
    history: History,
    /// Where the last acknowledged store went.
    home: Home,
    expires_at: u32,
    stored: bool,
    deleted: bool,
    /// A write has failed since the last hit. A router then deletes the key when its server is back, even after a later write.
    write_failed: bool,
    /// A miss is being filled (closed loop only), and how many fills have ended.
    filling: bool,
    fills: u16,
    /// Gets sent so far.
    gets: u32,
    /// What the backing store has: as the latest request for the key said.
    value_len: u32,
    /// The TTL that its trace has for it, in seconds; [`NO_TTL`] if none.
    ttl: u32,
}

const NO_TTL: u32 = u32::MAX;

/// What is remembered of each of millions of keys is worth counting.
const _: () = assert!(size_of::<KeyState>() <= 48);

#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    kind: Kind,
    key: u32,
    /// Number of the get.
    get: u64,
    intended: Nanos,
    sent: Nanos,
    /// Written by it; or the oldest version a get may return.
    version: u32,
    /// For a write: every version up to this one had ended when it began.
    settled: u32,
    fills: u16,
    ttl: u32,
    home: Home,
}

impl Ticket {
    #[must_use]
    pub fn key(&self) -> u32 {
        self.key
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Get,
    Set,
    Delete,
    Fill,
}

/// Who asked the backing store.
#[derive(Debug, Clone, Copy)]
struct Asker {
    key: u32,
    value_len: u32,
    why: Why,
    /// When its get was meant to start: it waits for the value.
    intended: Nanos,
    /// How often it was asked for before.
    tries: u64,
}

/// What happens with the backing store's answer.
#[derive(Debug, Clone, Copy)]
enum Why {
    /// The client has it, and that is all.
    Read,
    /// It is stored; under a lease if one was given.
    Fill { lease: Option<u64> },
}

/// The nodes as the client sees them: lines per target, owner per key.
#[derive(Debug, Clone, Default)]
pub struct Map {
    /// Owner of each key: a node's number.
    pub owners: Arc<[u16]>,
    /// Of all losses of memory, each node's last one.
    losses: Vec<u16>,
    loss: u16,
    /// Every node has every key; these are in the pool.
    pub replicas: Option<Vec<usize>>,
    /// Lines to each node, or to the router.
    pub lines: Vec<Range<usize>>,
    /// Everything goes through target 0.
    pub router: bool,
    /// Nodes that are down or cut off.
    pub unreachable: Vec<bool>,
    /// The pool is given what it lacks: a key that was hit is with its owner from then on.
    pub fills_itself: bool,
}

impl Map {
    /// Without nodes yet.
    #[must_use]
    pub fn new(owners: Arc<[u16]>) -> Self {
        Self {
            owners,
            ..Self::default()
        }
    }

    /// One more node, empty.
    pub fn add_node(&mut self) {
        self.losses.push(self.loss);
        self.unreachable.push(false);
    }

    /// A node's memory is gone.
    pub fn lose(&mut self, node: usize) {
        self.loss = self.loss.saturating_add(1);
        self.losses[node] = self.loss;
    }

    /// Who is asked for a key. Of replicas all have to have lost it.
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

    fn is_unreachable(&self, key: u32) -> bool {
        self.replicas.is_none() && self.unreachable[usize::from(self.owners[key as usize])]
    }
}

/// What a look-aside client needs to begin.
pub struct Setup {
    pub source: Source,
    pub keys: Arc<KeySpace>,
    pub map: Map,
    pub pace: Pace,
    pub fill: Fill,
    pub on_error: OnError,
    pub ttl: Option<Ttl>,
    /// The share by which TTLs are spread here, and that by which nodes may let items expire early.
    pub jitter: f64,
    pub early: f64,
    pub multiget: usize,
    /// Every key keeps its value length for the whole run, so that it can be checked.
    pub lens_fixed: bool,
    pub backing: BackingStore<Waiting>,
    /// How often the backing store is asked again that did not answer.
    pub retries: u64,
    /// How long a client waits for the backing store, or for another client's fill.
    pub patience: Nanos,
    /// Keys from this number on are asked for once: see [`crate::drive::source::Lone`].
    pub lone_from: u32,
    pub recorder: Recorder,
    pub random: Random,
}

/// Opaque to the outside: who waits for the backing store.
#[derive(Debug, Clone, Copy)]
pub struct Waiting(Asker);

/// The core of `run`.
pub struct Lookaside {
    source: Source,
    keys: Arc<KeySpace>,
    map: Map,
    pace: Pace,
    fill: Fill,
    on_error: OnError,
    ttl: Option<Ttl>,
    jitter: f64,
    early: f64,
    trace_time: TraceTime,
    multiget: usize,
    lens_fixed: bool,
    backing: BackingStore<Waiting>,
    retries: u64,
    /// Reads to be asked for again, in the order of their times.
    later: VecDeque<(Nanos, Asker)>,
    pub recorder: Recorder,
    random: Random,
    codec: Codec,
    states: Vec<KeyState>,
    scratch: Vec<u8>,
    batch: Vec<Request>,
    /// Gets that wait for a fill of their key, and those whose fill has ended.
    waiting: HashMap<u32, Vec<Ticket>>,
    again: Vec<Ticket>,
    /// Gets that lost a lease ask again then; in the order of their times.
    leased: VecDeque<(Nanos, Ticket)>,
    patience: Nanos,
    lone_from: u32,
    /// Requests on the wire, at the backing store or waiting.
    open: usize,
    /// Requests issued so far, dropped ones included.
    issued: u64,
    /// Attention is wanted when so many have been issued; in a closed loop no more are sent then.
    mark: u64,
    running: bool,
    /// Nodes that were started again.
    returns: Vec<Return>,
    /// The first wrong and stale values, in words.
    pub examples: Vec<String>,
    named: Vec<u8>,
}

/// A node was started again, and had its first hit so much later: what the start takes, and until routers notice and read from it.
#[derive(Debug, Clone, Copy)]
struct Return {
    node: usize,
    started: Nanos,
    took: Option<Nanos>,
}

impl Lookaside {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        let keys = setup.keys.len() as usize;
        Self {
            source: setup.source,
            keys: setup.keys,
            map: setup.map,
            pace: setup.pace,
            fill: setup.fill,
            on_error: setup.on_error,
            ttl: setup.ttl,
            jitter: setup.jitter,
            early: setup.early,
            trace_time: TraceTime::default(),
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
            patience: setup.patience,
            lone_from: setup.lone_from,
            open: 0,
            issued: 0,
            mark: u64::MAX,
            running: false,
            returns: Vec::new(),
            examples: Vec::new(),
            named: Vec::new(),
        }
    }
}

impl Core for Lookaside {
    type Ticket = Ticket;

    fn value(&mut self, at: At, ticket: Ticket, flags: u32, data: &[u8]) {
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
        let state = &self.states[ticket.key as usize];
        if !self.is_open_loop() && self.fill != Fill::None {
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
        if at.now.saturating_sub(ticket.intended) > self.patience {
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
            (Kind::Fill, ReplyKind::Stored) => {
                self.stored(at.now, ticket);
                self.fill_ended(ticket.key);
                self.open -= 1;
            }
            (Kind::Delete, ReplyKind::Deleted | ReplyKind::NotFound) => {
                state.history.acked(ticket.settled);
                state.deleted = true;
                self.recorder.count(|totals| totals.deletes += 1);
                self.written(at.now, ticket);
            }
            (Kind::Fill, ReplyKind::NotStored | ReplyKind::Exists | ReplyKind::NotFound)
                if self.fill == Fill::Lease =>
            {
                // The lease was void: deleted or stored since. What is there is newer.
                self.fill_ended(ticket.key);
                self.open -= 1;
            }
            (Kind::Get | Kind::Set | Kind::Delete | Kind::Fill, _) => {
                self.failed(at, ticket, Failure::Refused)
            }
        }
    }

    fn failed(&mut self, at: At, ticket: Ticket, why: Failure) {
        if ticket.kind != Kind::Get {
            self.states[ticket.key as usize].write_failed = true;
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
            self.recorder.get(ticket.get, GetEnd::Error, at.now);
            if self.fill != Fill::None && self.on_error == OnError::Backend {
                // The cache did not answer: the user still wants the value, and there is nowhere to put it.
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
        let queue = self.backing.queue(now);
        self.recorder.tick(now, queue);
        loop {
            self.hear_backing(now, lines);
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
                    if self.open < *max_in_flight {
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
        self.at_mark() || self.idle()
    }
}

//! What the clients of all named workloads share: the names of keys, verifiable values, the queues of commands, and
//! the figures.

use std::collections::VecDeque;
use std::io::Write as _;

use bytes::BytesMut;
use client::ReplyKind;

use crate::drive::io_driver::{Failure, nanos};
use crate::drive::lookaside::{EXAMPLES_MAX, earliest_expiry};
use crate::measure::tally::Tally;
use crate::measure::workloads::Kind;
use crate::scenario::NamedWorkload;
use crate::workload::arrival::Nanos;
use crate::workload::keyspace::VALUE_LEN_MAX;
use crate::workload::seed::{Random, stream};
use crate::workload::sizes::draw_len;
use crate::workload::value::{Codec, Mismatch};

pub(super) const SECOND: Nanos = 1_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Set,
    Add,
    Touch,
    /// Adds 1.
    Incr,
    Delete,
}

/// A command for the cache. Only `set` and `add` have flags and a value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Command<'a> {
    pub verb: Verb,
    pub key: &'a [u8],
    pub flags: u32,
    /// In seconds. 0 never expires.
    pub ttl: u32,
    pub value: &'a [u8],
}

/// The way to the cache. The ticket comes back with the reply.
pub(crate) trait Wire {
    fn send(&mut self, command: Command<'_>, ticket: Ticket, now: Nanos);
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Reply<'a> {
    Value { flags: u32, data: &'a [u8] },
    Miss,
    Number(u64),
    Done(ReplyKind),
    Failed(Failure),
}

/// A request, and the command that it has reached.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    pub(super) workload: usize,
    /// How often the prefix had changed when the request began.
    deploys: u32,
    pub(super) intended: Nanos,
    pub(super) sent: Nanos,
    pub(super) verb: Verb,
    /// The number in the name of the key.
    pub(super) key: u64,
    pub(super) ttl: u32,
    /// The version of a value that is stored.
    pub(super) version: u32,
    /// For a lock or a counter: the time from which it may have expired.
    pub(super) expiry: Nanos,
    /// For a rate limit: the lowest count that the reply may have.
    pub(super) least: u64,
    /// How often the request has tried to create its session or its counter.
    pub(super) creations: u8,
}

pub(super) struct Client {
    pub(super) spec: NamedWorkload,
    pub(super) random: Random,
    pub(super) tally: Tally,
    pub(super) now: Nanos,
    /// Descriptions of the first wrong and stale values.
    pub(super) examples: Vec<String>,
    number: usize,
    prefix: Vec<u8>,
    deploys: u32,
    seed: u64,
    early: f64,
    codec: Codec,
    /// The unfinished requests. Each has at most one command in `due` or `delayed`.
    open: u64,
    due: VecDeque<Ticket>,
    /// Commands with their time, in the order of these times.
    delayed: VecDeque<(Nanos, Ticket)>,
    name: Vec<u8>,
    value: BytesMut,
}

impl Client {
    pub(super) fn new(spec: NamedWorkload, number: usize, prefix: &[u8], seed: u64, early: f64) -> Self {
        Self {
            random: stream(seed, &spec.name, u64::MAX - 1),
            spec,
            tally: Tally::default(),
            now: 0,
            examples: Vec::new(),
            number,
            prefix: prefix.to_vec(),
            deploys: 0,
            seed,
            early,
            codec: Codec::new(),
            open: 0,
            due: VecDeque::new(),
            delayed: VecDeque::new(),
            name: Vec::new(),
            value: BytesMut::new(),
        }
    }

    pub(super) fn change_prefix(&mut self) {
        self.deploys += 1;
    }

    /// Counts a new request, and drops it if `in_flight_max` are unfinished.
    pub(super) fn admit(&mut self, intended: Nanos, in_flight_max: u64) -> Option<Ticket> {
        self.tally.count(|totals| totals.offered += 1);
        if self.open >= in_flight_max {
            self.tally.count(|totals| totals.dropped += 1);
            return None;
        }
        self.open += 1;
        let ttl = self.spec.ttl.map_or(0, |ttl| ttl.0.as_secs());
        Some(Ticket {
            workload: self.number,
            deploys: self.deploys,
            intended,
            sent: intended,
            verb: Verb::Get,
            key: 0,
            ttl: u32::try_from(ttl).expect("a scenario's times have at most 30 days"),
            version: 0,
            expiry: 0,
            least: 0,
            creations: 0,
        })
    }

    pub(super) fn send(&mut self, verb: Verb, ticket: Ticket) {
        self.due.push_back(Ticket { verb, ..ticket });
    }

    /// Sends a command after the workload's `hold`, which does not count as latency.
    pub(super) fn send_after_hold(&mut self, verb: Verb, ticket: Ticket) {
        let hold = nanos(self.spec.hold.0);
        let intended = ticket.intended + hold;
        self.delayed.push_back((
            self.now + hold,
            Ticket {
                verb,
                intended,
                ..ticket
            },
        ));
    }

    /// Ends a request that the cache has answered.
    pub(super) fn end(&mut self, ticket: &Ticket) {
        self.tally.count(|totals| totals.done += 1);
        self.close(ticket);
    }

    /// Ends a request whose command has failed, or has got a reply that it cannot have.
    pub(super) fn fail(&mut self, ticket: &Ticket, reply: Reply<'_>) {
        let is_timeout = matches!(reply, Reply::Failed(Failure::Timeout));
        self.tally.count(|totals| {
            totals.timeouts += u64::from(is_timeout);
            totals.errors += u64::from(!is_timeout);
            totals.abandoned_writes += u64::from(is_timeout && ticket.verb != Verb::Get);
        });
        self.close(ticket);
    }

    fn close(&mut self, ticket: &Ticket) {
        self.tally
            .record_latency(self.now.saturating_sub(ticket.intended));
        self.open -= 1;
    }

    /// The earliest time at which the item of this command may expire.
    pub(super) fn expiry(&self, ticket: &Ticket) -> Nanos {
        match earliest_expiry(ticket.sent, ticket.ttl, self.early) {
            0 => Nanos::MAX,
            second => Nanos::from(second) * SECOND,
        }
    }

    /// Counts the reply to a get, and verifies its value. Returns the version of a correct one.
    pub(super) fn read(&mut self, ticket: &Ticket, reply: Reply<'_>, latest: u32) -> Option<u32> {
        self.tally.count(|totals| {
            totals.gets += 1;
            totals.hits += u64::from(matches!(reply, Reply::Value { .. }));
            totals.misses += u64::from(matches!(reply, Reply::Miss));
        });
        let Reply::Value { flags, data } = reply else {
            return None;
        };
        self.tally.count(|totals| totals.verified += 1);
        let expected = self.value_len(ticket.key);
        let checked = if data.len() == expected {
            self.codec.check(self.identity(ticket), latest, flags, data)
        } else {
            Err(Mismatch::Length {
                found: data.len(),
                expected,
            })
        };
        if let Err(what) = checked {
            self.tally.count(|totals| totals.mismatches += 1);
            self.example(ticket, &format!("wrong value: {what}"));
        }
        checked.ok()
    }

    pub(super) fn example(&mut self, ticket: &Ticket, what: &str) {
        if self.examples.len() < EXAMPLES_MAX {
            self.write_name(ticket);
            let seconds = self.now as f64 / 1e9;
            let key = self.name.escape_ascii();
            self.examples.push(format!("{seconds:.3} s: key {key}: {what}"));
        }
    }

    /// The number that a value carries. It differs from those of other workloads and of `[workload]`.
    fn identity(&self, ticket: &Ticket) -> u64 {
        ticket.key ^ ((self.number as u64 + 1) << 56)
    }

    fn value_len(&self, key: u64) -> usize {
        let mut random = stream(self.seed, &self.spec.name, key);
        draw_len(&self.spec.value_size.0, &mut random, 0, VALUE_LEN_MAX) as usize
    }

    fn write_name(&mut self, ticket: &Ticket) {
        self.name.clone_from(&self.prefix);
        let release = ticket.deploys + 1;
        write!(self.name, "{}:v{release}:{}", self.spec.name, ticket.key).expect("a Vec takes everything");
    }

    /// Sends the commands that are due.
    pub(super) fn flush(&mut self, wire: &mut impl Wire) {
        let now = self.now;
        while let Some((_, ticket)) = self.delayed.pop_front_if(|(at, _)| *at <= now) {
            self.due.push_back(ticket);
        }
        while let Some(ticket) = self.due.pop_front() {
            self.write_name(&ticket);
            let flags = self.write_value(&ticket);
            let command = Command {
                verb: ticket.verb,
                key: &self.name,
                flags,
                ttl: ticket.ttl,
                value: &self.value,
            };
            wire.send(command, Ticket { sent: now, ..ticket }, now);
        }
    }

    /// Writes the value of a command, and returns its flags.
    fn write_value(&mut self, ticket: &Ticket) -> u32 {
        self.value.clear();
        match (ticket.verb, self.spec.kind) {
            (_, Kind::Locks | Kind::RateLimit) => self.value.extend_from_slice(b"1"),
            (Verb::Set, _) => {
                let identity = self.identity(ticket);
                let len = self.value_len(ticket.key);
                self.codec
                    .write(&mut self.value, identity, ticket.version, self.now, len);
                return self.codec.flags(identity, ticket.version, len);
            }
            _ => {}
        }
        0
    }

    pub(super) fn next_wakeup(&self) -> Option<Nanos> {
        self.delayed.front().map(|(at, _)| *at)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.open > self.delayed.len() as u64
    }
}

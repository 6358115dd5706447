//! The load generator of `bench`. It sends gets and sets over a key range to one server at a time, in a
//! closed loop (one batch per connection) or an open loop (on a schedule). There is no backing store, so a
//! miss is only counted.

mod pump;
mod tally;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use client::ReplyKind;
use rand::RngExt;

pub(crate) use self::tally::Tally;
use super::io_driver::{At, Core, Failure, Item, Lines};
use crate::workload::arrival::{Nanos, Schedule};
use crate::workload::keyspace::write_key;
use crate::workload::seed::{Random, mix};
use crate::workload::value::{Codec, Mismatch};

/// The benchmark workload, which is the same for every target.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub key_prefix: Vec<u8>,
    /// Key length in bytes, including the prefix and zero padding. A key is longer if its number does not
    /// fit.
    pub key_len: usize,
    /// Number of keys. They are numbered from 0.
    pub keys: u64,
    pub value_len: usize,
    /// The fraction of requests that are sets.
    pub set_share: f64,
    /// Keys per get.
    pub multiget: usize,
    /// Number of requests pipelined on a connection at once.
    pub pipeline: usize,
}

/// The generator's current job.
#[derive(Debug)]
pub(crate) enum Task {
    Idle,
    /// Stores each key in this thread's share of the key range once.
    Fill {
        next: u64,
        step: u64,
    },
    /// Sends requests as fast as replies arrive, until a deadline or a request count is reached.
    Closed {
        until: Nanos,
        left: u64,
    },
    /// Sends requests on an open-loop schedule.
    Open {
        until: Nanos,
        schedule: Box<Schedule>,
        max_in_flight: usize,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    key: u64,
    intended: Nanos,
    sent: Nanos,
    op: Op,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Op {
    /// A multiget key other than the last. Latency is recorded only for the last key.
    Key,
    Get,
    Set,
    Fill,
}

/// The benchmark load generator of one thread.
pub(crate) struct LoadGenerator {
    plan: Plan,
    random: Random,
    codec: Codec,
    scratch: Vec<u8>,
    /// For each server, the newest version sent for each key. Shared by all threads.
    versions: Vec<Arc<[AtomicU32]>>,
    lines: Range<usize>,
    target: usize,
    task: Task,
    /// In-flight requests per connection. `open_total` is their sum.
    open: Vec<usize>,
    open_total: usize,
    next_line: usize,
    /// Keys of the multiget being put together.
    batch: Vec<u64>,
    pub tally: Tally,
}

impl LoadGenerator {
    #[must_use]
    pub(crate) fn new(plan: Plan, random: Random, versions: Vec<Arc<[AtomicU32]>>) -> Self {
        Self {
            plan,
            random,
            codec: Codec::plain(),
            scratch: Vec::new(),
            versions,
            lines: 0..0,
            target: 0,
            task: Task::Idle,
            open: Vec::new(),
            open_total: 0,
            next_line: 0,
            batch: Vec::new(),
            tally: Tally::default(),
        }
    }

    /// Starts a task on a target's connections and resets the counters. Call only when idle.
    pub(crate) fn start(&mut self, target: usize, lines: Range<usize>, task: Task) {
        if self.open.len() < lines.end {
            self.open.resize(lines.end, 0);
        }
        self.next_line = lines.start;
        self.lines = lines;
        self.target = target;
        self.task = task;
        self.tally = Tally::default();
    }

    fn pick(&mut self) -> u64 {
        self.random.random_range(0..self.plan.keys)
    }

    fn send_next(&mut self, line: usize, intended: Nanos, now: Nanos, connections: &mut impl Lines<Ticket>) {
        let set = self.plan.set_share > 0.0
            && (self.plan.set_share >= 1.0 || self.random.random::<f64>() < self.plan.set_share);
        if set {
            let key = self.pick();
            self.send_set(line, key, Op::Set, intended, now, connections);
        } else if self.plan.multiget <= 1 {
            let key = self.pick();
            self.write_key(key);
            connections.get(
                line,
                &self.scratch,
                Ticket {
                    key,
                    intended,
                    sent: now,
                    op: Op::Get,
                },
                now,
            );
        } else {
            self.batch.clear();
            for _ in 0..self.plan.multiget {
                let key = self.pick();
                self.batch.push(key);
            }
            let Self {
                plan, batch, scratch, ..
            } = self;
            let mut keys = batch.iter().copied();
            connections.multiget(
                line,
                |out| {
                    let key = keys.next()?;
                    scratch.clear();
                    write_key(scratch, &plan.key_prefix, key, plan.key_len);
                    out.extend_from_slice(scratch);
                    let op = if keys.len() == 0 { Op::Get } else { Op::Key };
                    Some(Ticket {
                        key,
                        intended,
                        sent: now,
                        op,
                    })
                },
                now,
            );
        }
        self.open[line] += 1;
        self.open_total += 1;
    }

    fn send_set(
        &mut self,
        line: usize,
        key: u64,
        op: Op,
        intended: Nanos,
        now: Nanos,
        connections: &mut impl Lines<Ticket>,
    ) {
        let version = self.version(key).fetch_add(1, Ordering::Relaxed) + 1;
        let value_len = self.plan.value_len;
        self.write_key(key);
        let item = Item {
            key: &self.scratch,
            flags: self.codec.flags(key, version, value_len),
            exptime: 0,
            value_len,
            lease: None,
        };
        let codec = &self.codec;
        let ticket = Ticket {
            key,
            intended,
            sent: now,
            op,
        };
        connections.set(
            line,
            &item,
            |out| codec.write(out, key, version, now, value_len),
            ticket,
            now,
        );
    }

    fn write_key(&mut self, key: u64) {
        self.scratch.clear();
        write_key(&mut self.scratch, &self.plan.key_prefix, key, self.plan.key_len);
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "the range was checked against the memory of versions"
    )]
    fn version(&self, key: u64) -> &AtomicU32 {
        &self.versions[self.target][key as usize]
    }

    /// Marks a request as finished, whether it succeeded or failed.
    fn close(&mut self, at: At, ticket: Ticket) {
        if ticket.op == Op::Key {
            return;
        }
        self.open[at.line] = self.open[at.line].saturating_sub(1);
        self.open_total = self.open_total.saturating_sub(1);
    }

    fn answered(&mut self, at: At, ticket: Ticket) {
        match ticket.op {
            Op::Key | Op::Fill => {}
            Op::Get => {
                self.tally.requests += 1;
                self.tally
                    .get_latency
                    .record(ticket.intended, ticket.sent, at.now);
            }
            Op::Set => {
                self.tally.requests += 1;
                self.tally.sets += 1;
                self.tally
                    .set_latency
                    .record(ticket.intended, ticket.sent, at.now);
            }
        }
        self.close(at, ticket);
    }

    fn mismatch(&mut self, ticket: &Ticket, what: Mismatch) {
        self.tally.mismatches += 1;
        if self.tally.first_mismatch.is_none() {
            self.write_key(ticket.key);
            let key = String::from_utf8_lossy(&self.scratch);
            self.tally.first_mismatch = Some(format!("key {key}: {what}"));
        }
    }
}

impl Core for LoadGenerator {
    type Ticket = Ticket;

    fn value(&mut self, at: At, ticket: Ticket, flags: u32, data: &[u8]) {
        self.tally.gets += 1;
        self.tally.hits += 1;
        let latest = self.version(ticket.key).load(Ordering::Relaxed);
        let expected = self.plan.value_len;
        let checked = if data.len() == expected {
            self.codec.check(ticket.key, latest, flags, data).map(drop)
        } else {
            Err(Mismatch::Length {
                found: data.len(),
                expected,
            })
        };
        if let Err(what) = checked {
            self.mismatch(&ticket, what);
        }
        self.answered(at, ticket);
    }

    fn miss(&mut self, at: At, ticket: Ticket) {
        self.tally.gets += 1;
        self.answered(at, ticket);
    }

    fn done(&mut self, at: At, ticket: Ticket, reply: ReplyKind) {
        if reply == ReplyKind::Stored {
            self.answered(at, ticket);
        } else {
            self.failed(at, ticket, Failure::Refused);
        }
    }

    fn failed(&mut self, at: At, ticket: Ticket, why: Failure) {
        self.tally.errors += 1;
        self.tally.timeouts += u64::from(why == Failure::Timeout);
        self.close(at, ticket);
    }

    fn pump(&mut self, now: Nanos, connections: &mut impl Lines<Ticket>) {
        match self.task {
            Task::Idle => return,
            Task::Fill { .. } => self.fill(now, connections),
            Task::Closed { .. } => self.pump_closed(now, connections),
            Task::Open { .. } => self.pump_open(now, connections),
        }
        if self.open_total == 0 && self.exhausted(now) {
            self.task = Task::Idle;
        }
    }

    fn next_wakeup(&self) -> Option<Nanos> {
        match &self.task {
            Task::Idle | Task::Fill { .. } => None,
            Task::Closed { until, .. } => Some(*until),
            Task::Open { until, schedule, .. } => Some(schedule.peek().min(*until)),
        }
    }

    fn wants_attention(&self) -> bool {
        matches!(self.task, Task::Idle)
    }
}

/// Derives a separate random seed for each thread from the common seed.
#[must_use]
pub(crate) fn thread_seed(seed: u64, thread: u64) -> u64 {
    mix(seed ^ mix(thread))
}

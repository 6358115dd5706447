//! The parts of the look-aside client that make a replay behave like the recorded traffic.
//!
//! A replay sends an hour of requests in seconds, and servers count times to live in whole seconds of their own
//! clock. So the client lets items expire by the clock of the trace. It takes a hit after that time for a miss, and
//! deletes the item soon after, so that the server gets its memory back.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use cache_node::embedded::Jitter;

use super::send::Store;
use super::ttl::jittered;
use super::{Fate, Kind, Lookaside, Ticket};
use crate::drive::io_driver::Lines;
use crate::drive::source::Source;
use crate::workload::arrival::Nanos;

/// An expired item is deleted one to two times this many requests later. Earlier gets of it are answered by then.
const LAG_REQUESTS: u64 = 1_024;
/// The longest relative TTL, 30 days. memcached reads a larger exptime as a Unix time.
const RELATIVE_TTL_MAX: f64 = 30.0 * 86_400.0;
/// Servers keep an item this many seconds longer than twice the time that the replay should need it.
const SPARE_SECONDS: f64 = 600.0;
/// The requests in flight while the first items are stored, and the failures after which the client gives up.
const PRELOAD_WINDOW: usize = 128;
const PRELOAD_FAILURES_MAX: usize = 1_000;

/// An item that the recorded servers had when the recording began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) key: u32,
    /// The seconds of the trace after which it expires. 0 means never.
    pub(crate) ttl: u32,
    /// Whether the item is read once after it is stored. Servers evict other items sooner.
    pub(crate) is_read: bool,
    /// The number of the first request for the key, if the recorded servers evicted other items until then. Else 0.
    pub(crate) kept_until: u64,
}

/// What a recording tells beyond its requests.
#[derive(Debug, Default)]
pub(crate) struct Script {
    /// The items to store before the first request, in this order.
    pub(crate) held: Vec<Held>,
    /// One entry for each request. The list repeats with the trace.
    pub(crate) fates: Vec<Fate>,
    /// The requests between two reads of the items that must stay until their first request. 0 means no such reads.
    pub(crate) keep_every: u64,
}

/// The clock of a trace, and the items that wait for it.
#[derive(Debug)]
pub(super) struct TraceTime {
    /// The replay's expected duration, divided by that of the trace.
    pub(super) factor: f64,
    /// The jitter that the servers would apply.
    pub(super) jitter: Jitter,
    /// The milliseconds of earlier passes through the trace, and of this one.
    passed_ms: (u64, u32),
    /// The second at the last two multiples of `LAG_REQUESTS`, the earlier one first.
    lagging: [u32; 2],
    /// Keys by the second at which they expire. Each key has at most one entry.
    expiring: BinaryHeap<Reverse<(u32, u32)>>,
}

impl TraceTime {
    pub(super) fn new(factor: f64) -> Self {
        Self {
            factor,
            jitter: Jitter::NONE,
            passed_ms: (0, 0),
            lagging: [0; 2],
            expiring: BinaryHeap::new(),
        }
    }

    /// The current second. It counts from 1, because an expiry of 0 means never.
    pub(super) fn second(&self) -> u32 {
        u32::try_from(1 + (self.passed_ms.0 + u64::from(self.passed_ms.1)) / 1000).unwrap_or(u32::MAX)
    }

    /// The time to live that a server gets. The item outlasts its use in the replay, and does not stay for ever.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "limited")]
    fn exptime(&self, ttl: u32) -> u32 {
        (2.0 * f64::from(ttl) * self.factor.max(1.0) + SPARE_SECONDS).min(RELATIVE_TTL_MAX) as u32
    }
}

/// The progress of storing the items that the recorded servers had.
#[derive(Debug, Default)]
pub(super) struct Preload {
    next: usize,
    failures: usize,
}

impl Lookaside {
    /// Makes the client follow a recording. `jitter` is that of the servers whose expiry the client imitates.
    pub(crate) fn follow(&mut self, script: Arc<Script>, jitter: Jitter) {
        self.script = script;
        self.trace_time.iter_mut().for_each(|time| time.jitter = jitter);
    }

    /// Begins to store the items that the recorded servers had. They are stored when the client is idle again.
    pub(crate) fn begin_preload(&mut self) {
        self.preload = (!self.script.held.is_empty()).then(Preload::default);
    }

    pub(crate) fn is_preloading(&self) -> bool {
        self.preload.is_some()
    }

    /// Stores the next items, and reads those that were in use.
    pub(super) fn pump_preload(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        while let Some(preload) = self.preload.as_mut()
            && self.open < PRELOAD_WINDOW
        {
            let held = self.script.held.get(preload.next).copied();
            let held = if preload.failures < PRELOAD_FAILURES_MAX {
                held
            } else {
                None
            };
            let Some(Held {
                key, ttl, is_read, ..
            }) = held
            else {
                self.preload.take_if(|_| self.open == 0);
                return;
            };
            preload.next += 1;
            self.open += 1 + usize::from(is_read);
            self.states[key as usize].ttl = ttl;
            let store = Store {
                kind: Kind::Preload,
                version: 0,
                settled: 0,
                intended: now,
                lease: None,
                second: 1,
            };
            self.send_store(&store, key, self.keys.value_len(key), now, lines);
            if is_read {
                lines.get(self.line(key), &self.named, Ticket::unseen(key, now), now);
            }
        }
    }

    /// Reads an item that is still to be requested, so that the server keeps it. The recorded servers kept it for
    /// reads from before the recording, which the replay does not have.
    pub(super) fn keep_held(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        let Script { held, keep_every, .. } = &*self.script;
        if *keep_every == 0 {
            return;
        }
        // The items that are requested last come first, after those that no request names.
        if self.issued.is_multiple_of(*keep_every) {
            self.next_kept = Some(held.partition_point(|held| !held.is_read));
        }
        let next = self
            .next_kept
            .take()
            .and_then(|next| Some((next, *held.get(next)?)));
        if let Some((next, Held { key, .. })) = next.filter(|(_, held)| held.kept_until > self.issued) {
            self.next_kept = Some(next + 1);
            self.open += 1;
            self.name(key, 0);
            lines.get(self.line(key), &self.named, Ticket::unseen(key, now), now);
        }
    }

    /// Ends a request that no report counts.
    pub(super) fn unseen_ended(&mut self, has_failed: bool) {
        self.open -= 1;
        self.preload
            .iter_mut()
            .for_each(|preload| preload.failures += usize::from(has_failed));
    }

    /// Follows the trace to the request that was just taken from it. Returns what is known of that request.
    pub(super) fn advance(&mut self, at_ms: u32) -> Fate {
        let Source::Replay { position, .. } = self.source else {
            return Fate::Open;
        };
        if let Some(time) = &mut self.trace_time {
            if position == 1 {
                time.passed_ms = (time.passed_ms.0 + u64::from(time.passed_ms.1), 0);
            }
            time.passed_ms.1 = time.passed_ms.1.max(at_ms);
        }
        let fates = &self.script.fates;
        (position - 1)
            .checked_rem(fates.len())
            .map_or(Fate::Open, |row| fates[row])
    }

    /// The second of the trace, or 0 if times to live follow the clock of the run.
    pub(super) fn trace_second(&self) -> u32 {
        self.trace_time.as_ref().map_or(0, TraceTime::second)
    }

    /// The exptime to send for a store, and the second of the trace at which its item expires.
    pub(super) fn lifetime(&mut self, store: &Store, ttl: u32) -> (u32, u32) {
        if ttl == 0 {
            return (ttl, 0);
        }
        let Some(time) = &self.trace_time else {
            return (ttl, 0);
        };
        let left = match store.kind {
            Kind::Preload => ttl,
            _ => jittered(ttl, time.jitter, &mut self.random),
        };
        (time.exptime(ttl), store.second.saturating_add(left))
    }

    /// Lets an item expire at this second of the trace. 0 means never.
    pub(super) fn expire_at(&mut self, key: u32, second: u32) {
        let state = &mut self.states[key as usize];
        state.expires_at = second;
        if let Some(time) = self.trace_time.as_mut()
            && second > 0
            && !state.is_expiring
        {
            state.is_expiring = true;
            time.expiring.push(Reverse((second, key)));
        }
    }

    /// Whether the item that this get has found had expired: by the clock of the trace, or because the trace has a
    /// miss here.
    pub(super) fn has_expired(&self, ticket: &Ticket) -> bool {
        ticket.fate.is_miss()
            || (self.trace_time.is_some()
                && (1..=ticket.second).contains(&self.states[ticket.key as usize].expires_at))
    }

    /// Deletes the items that expired a while ago.
    pub(super) fn delete_expired(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        if let Some(time) = self.trace_time.as_mut()
            && self.issued.is_multiple_of(LAG_REQUESTS)
        {
            time.lagging = [time.lagging[1], time.second()];
        }
        // A few at a time, because an open loop drops requests while too many are in flight.
        for _ in 0..2 {
            let Some(time) = &mut self.trace_time else { return };
            let due = time
                .expiring
                .peek()
                .map(|next| next.0)
                .filter(|next| next.0 <= time.lagging[0]);
            let Some((second, key)) = due else { return };
            time.expiring.pop();
            let state = &mut self.states[key as usize];
            state.is_expiring = false;
            if !(1..=second).contains(&state.expires_at) {
                let later = state.expires_at;
                self.expire_at(key, later);
            } else if !(state.deleted || state.filling || state.history.is_open()) {
                self.open += 1;
                self.name(key, 0);
                lines.delete(self.line(key), &self.named, Ticket::unseen(key, now), now);
            }
        }
    }
}

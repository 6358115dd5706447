//! Handles replies. A miss reads the backing store, that result fills the cache, and the fill releases
//! waiting gets.

use super::send::Store;
use super::ttl::earliest_expiry;
use super::{BACKOFF, BackendRead, EXAMPLES_MAX, Kind, Lookaside, Return, Sight, Ticket, Waiting, Why};
use crate::drive::backing_store::Answer;
use crate::drive::io_driver::{At, Core as _, Lines};
use crate::measure::miss_reason::{LastStore, Reason, classify};
use crate::measure::recorder::GetEnd;
use crate::scenario::Fill;
use crate::workload::arrival::Nanos;

const SECOND: Nanos = 1_000_000_000;
/// Further abandoned writes are counted, but not named in the examples of stale values.
const ABANDONED_MAX: usize = 100_000;

impl Lookaside {
    /// Records a hit, even if the value was wrong or stale.
    pub(crate) fn hit(&mut self, now: Nanos, ticket: Ticket) {
        if ticket.kind == Kind::Warming {
            return self.unseen_ended(false);
        }
        if ticket.kind == Kind::Unseen || self.has_expired(&ticket) {
            return self.miss(At { now, line: 0 }, ticket);
        }
        self.states[ticket.key as usize].write_failed = false;
        self.saw(ticket.key, Sight::Present, ticket.sent);
        if self.map.fills_itself {
            self.states[ticket.key as usize].home = self.map.home(ticket.key);
        }
        for (age, one) in self.returns.iter_mut().rev().enumerate() {
            if !one.has_hit && one.node == usize::from(self.map.owners[ticket.key as usize]) {
                one.has_hit = true;
                one.took = (age == 0).then(|| now.saturating_sub(one.started));
            }
        }
        self.recorder.get(ticket.get, GetEnd::Hit, now);
        self.recorder.served(ticket.intended, ticket.sent, now);
        self.recorder.answered(ticket.intended, now);
        self.open -= 1;
    }

    /// Records an acknowledged set or delete.
    pub(super) fn written(&mut self, now: Nanos, ticket: Ticket) {
        self.recorder.written();
        self.recorder.served(ticket.intended, ticket.sent, now);
        self.recorder.answered(ticket.intended, now);
        self.open -= 1;
    }

    /// Why a get would miss, by the client's own requests and the run's own events.
    pub(super) fn reason(&self, now: Nanos, ticket: &Ticket) -> Reason {
        let state = &self.states[ticket.key as usize];
        let last = state.stored.then_some(LastStore {
            home: state.home,
            deleted: state.deleted || self.was_deleted(ticket.key),
            expires_at: state.expires_at,
        });
        #[expect(clippy::cast_possible_truncation, reason = "a run ends before 136 years")]
        let second = self
            .trace_time
            .as_ref()
            .map_or((now / SECOND).max(1) as u32, |_| ticket.second);
        let mut reason = classify(last, self.map.owner(ticket.key), second);
        // A miss of the trace itself is not the price of an event.
        if ticket.fate.is_miss() {
            let is_explained = matches!(reason, Reason::Compulsory | Reason::Invalidated);
            return if is_explained { reason } else { Reason::Expired };
        }
        // Misses at an unreachable node count as cold, whatever the node holds.
        if self.map.is_unreachable(ticket.key) && matches!(reason, Reason::Evicted | Reason::Expired) {
            reason = Reason::NodeCold;
        }
        let is_returning =
            |one: &Return| !one.has_hit && one.node == usize::from(self.map.owners[ticket.key as usize]);
        if reason == Reason::Evicted && (state.write_failed || self.returns.iter().any(is_returning)) {
            reason = Reason::NodeCold;
        }
        reason
    }

    /// Classifies and records a miss, then reads the backing store if fills are enabled.
    pub(super) fn missed(&mut self, now: Nanos, ticket: Ticket, lease: Option<u64>) {
        let reason = self.reason(now, &ticket);
        match self.is_loss(&ticket, reason, now, false) {
            true => self.recorder.unexplained(ticket.get, now),
            false => self.recorder.get(ticket.get, GetEnd::Miss(reason), now),
        }
        self.recorder.served(ticket.intended, ticket.sent, now);
        let state = &mut self.states[ticket.key as usize];
        if self.fill == Fill::None {
            self.recorder.answered(ticket.intended, now);
            self.open -= 1;
        } else if ticket.fate.stays_unfilled() && lease.is_none() {
            self.ask(now, ticket, Why::Read);
        } else {
            state.filling = true;
            self.ask(now, ticket, Why::Fill { lease });
        }
    }

    pub(super) fn ask(&mut self, now: Nanos, ticket: Ticket, why: Why) {
        let asker = BackendRead {
            key: ticket.key,
            value_len: self.states[ticket.key as usize].value_len,
            why,
            intended: ticket.intended,
            tries: 0,
            second: ticket.second,
        };
        self.recorder.backend_read();
        self.backing.ask(now, Waiting(asker));
    }

    /// Sends due retries to the backing store and processes its completed reads.
    pub(super) fn poll_backing_store(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        while let Some((_, asker)) = self.later.pop_front_if(|(at, _)| *at <= now) {
            self.recorder.backend_read();
            self.backing.ask(now, Waiting(asker));
        }
        while let Some((Waiting(asker), answer)) = self.backing.answered(now) {
            if answer != Answer::Found {
                self.recorder.count(|totals| totals.backend_failed += 1);
                if asker.tries < self.retries {
                    let tries = asker.tries + 1;
                    self.later
                        .push_back((now + BACKOFF, BackendRead { tries, ..asker }));
                    continue;
                }
                self.recorder.failed(answer == Answer::GaveUp);
            }
            self.recorder.answered(asker.intended, now);
            match (answer, asker.why) {
                (Answer::Found, Why::Fill { lease }) => {
                    self.recorder.count(|totals| totals.fills += 1);
                    let store = Store {
                        kind: Kind::Fill,
                        version: self.states[asker.key as usize].version,
                        settled: 0,
                        intended: now,
                        lease,
                        second: asker.second,
                    };
                    self.send_store(&store, asker.key, asker.value_len, now, lines);
                }
                (_, why) => {
                    if matches!(why, Why::Fill { .. }) {
                        self.fill_ended(asker.key);
                    }
                    self.open -= 1;
                }
            }
        }
    }

    /// Records a write that has timed out.
    pub(super) fn abandon(&mut self, ticket: &Ticket) {
        self.recorder.count(|totals| totals.abandoned_writes += 1);
        if self.abandoned.len() < ABANDONED_MAX {
            self.abandoned.insert((ticket.key, ticket.version));
        }
    }

    /// Records a stale read: a version that an acknowledged write had already replaced.
    pub(super) fn was_stale(&mut self, now: Nanos, ticket: Ticket, found: u32) {
        self.recorder.stale(self.states[ticket.key as usize].deleted);
        let origin = match self.abandoned.contains(&(ticket.key, found)) {
            true => " of an abandoned write",
            false => "",
        };
        let what = format!(
            "stale: version {found}{origin}, when {} had been acknowledged before it was asked",
            ticket.version
        );
        self.example(now, ticket, &what);
    }

    pub(super) fn example(&mut self, now: Nanos, ticket: Ticket, what: &str) {
        if self.examples.len() < EXAMPLES_MAX {
            let key = self.keys.text(ticket.key, &mut self.scratch).escape_ascii();
            self.examples
                .push(format!("{:.3} s: key {key}: {what}", now as f64 / 1e9));
        }
    }

    /// Ends a key's fill and queues its waiting gets for resending.
    pub(super) fn fill_ended(&mut self, key: u32) {
        let state = &mut self.states[key as usize];
        state.filling = false;
        state.fills = state.fills.wrapping_add(1);
        if let Some(waiting) = self.waiting.remove(&key) {
            self.again.extend(waiting);
        }
    }

    pub(super) fn stored(&mut self, now: Nanos, ticket: Ticket) {
        let state = &mut self.states[ticket.key as usize];
        if ticket.version >= state.stored_version && ticket.sent >= self.renamed_at {
            state.stored_version = ticket.version;
            state.stored = true;
            state.deleted = false;
            state.home = ticket.home;
            match self.trace_time {
                Some(_) => self.expire_at(ticket.key, ticket.second),
                None => state.expires_at = earliest_expiry(now, ticket.ttl, self.early),
            }
            self.saw(ticket.key, Sight::Present, ticket.sent);
        }
    }

    pub(super) fn resend(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        while let Some((_, ticket)) = self.leased.pop_front_if(|(at, _)| *at <= now) {
            self.again.push(ticket);
        }
        while let Some(mut ticket) = self.again.pop() {
            let state = &self.states[ticket.key as usize];
            ticket.fills = state.fills;
            ticket.version = state.history.floor();
            self.send_get(ticket, now, lines);
        }
    }
}

//! Sends the requests of a [`Plan`] for a warm start, as fast as the servers answer.

use std::sync::Arc;

use cache_node::embedded::Jitter;

use super::send::Store;
use super::ttl::{earliest_expiry, jittered};
use super::{Kind, Lookaside, Ticket};
use crate::drive::io_driver::{Failure, Lines};
use crate::drive::warm_plan::{Plan, Requests, State};
use crate::scenario::Fill;
use crate::workload::arrival::Nanos;
use crate::workload::seed::Random;

/// The requests in flight, and the requests without an answer after which the client gives up.
const WINDOW: usize = 256;
const UNANSWERED_MAX: u64 = 2_000;
/// The time to live of an item that a later round deletes.
const UNTIL_DELETED_SECONDS: f64 = 3_600.0;
/// The longest relative TTL, 30 days. memcached reads a larger exptime as a Unix time.
const RELATIVE_TTL_MAX: f64 = 30.0 * 86_400.0;
/// The time that the rest will take is estimated only after this share of the work.
const ESTIMATES_FROM: f64 = 0.02;

/// The progress of a warm start.
#[derive(Debug)]
pub(super) struct WarmStart {
    plan: Arc<Plan>,
    /// The mean factor by which jitter changes a time to live.
    jitter_factor: f64,
    states: Vec<State>,
    round: u32,
    next_key: u32,
    /// The keys that never come again: how many the round still has to store, and how many were stored.
    lone_due: f64,
    lone_stored: u32,
    /// The keys whose read has missed, and whether each is read again after its fill.
    missed: Vec<(u32, bool)>,
    began: Nanos,
    sent: u64,
    failed: u64,
    unanswered: u64,
    random: Random,
    is_over: bool,
}

impl WarmStart {
    fn done(&self) -> f64 {
        let of_round = f64::from(self.next_key) / f64::from(self.plan.keys());
        ((f64::from(self.round) + of_round) / f64::from(self.plan.rounds())).min(1.0)
    }

    /// The time to live to send for an item that expires at `end`. The run starts only when all items are stored.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "limited")]
    fn ttl(&self, end: f64, now: Nanos) -> u32 {
        let done = self.done().max(ESTIMATES_FROM);
        let until_start = (now - self.began) as f64 / 1e9 * (1.0 - done) / done;
        let seconds = match end {
            f64::INFINITY => return 0,
            ..=0.0 => UNTIL_DELETED_SECONDS,
            end => (end + until_start) / self.jitter_factor,
        };
        seconds.ceil().clamp(1.0, RELATIVE_TTL_MAX) as u32
    }
}

impl Lookaside {
    /// Begins a warm start. No other request may be in flight. `jitter_factor` is the mean factor by which the client
    /// or the servers change a time to live.
    pub(crate) fn begin_warm_start(
        &mut self,
        plan: Arc<Plan>,
        jitter_factor: f64,
        random: Random,
        now: Nanos,
    ) {
        self.warm_start = Some(WarmStart {
            jitter_factor,
            states: vec![State::Unknown; plan.keys() as usize],
            plan,
            round: 0,
            next_key: 0,
            lone_due: 0.0,
            lone_stored: 0,
            missed: Vec::new(),
            began: now,
            sent: 0,
            failed: 0,
            unanswered: 0,
            random,
            is_over: false,
        });
    }

    pub(crate) fn is_warming(&self) -> bool {
        self.warm_start.as_ref().is_some_and(|start| !start.is_over)
    }

    /// The finished share of a warm start.
    pub(crate) fn warmed(&self) -> Option<f64> {
        self.warm_start.as_ref().map(WarmStart::done)
    }

    /// Ends the warm start, and returns the share of it that has failed or was never sent.
    pub(crate) fn end_warm_start(&mut self) -> f64 {
        let start = self.warm_start.take();
        start.map_or(0.0, |start| {
            1.0 - start.done() * (1.0 - start.failed as f64 / start.sent.max(1) as f64)
        })
    }

    pub(super) fn warming_missed(&mut self, ticket: Ticket) {
        self.unseen_ended(false);
        if let Some(start) = &mut self.warm_start {
            start.missed.push((ticket.key, ticket.fills > 1));
        }
    }

    pub(super) fn warming_failed(&mut self, why: Failure) {
        if let Some(start) = &mut self.warm_start {
            start.failed += 1;
            start.unanswered += u64::from(why != Failure::Refused);
        }
    }

    pub(super) fn pump_warm_start(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        let Some(mut start) = self.warm_start.take() else {
            return;
        };
        let plan = Arc::clone(&start.plan);
        let open_before = self.open;
        if self.fill == Fill::None {
            start.missed.clear();
        }
        for (key, is_read_again) in std::mem::take(&mut start.missed) {
            let end = plan.draw_end(start.round.min(plan.rounds() - 1), &mut start.random);
            start.states[key as usize] = State::Until(end.unwrap_or(f64::NEG_INFINITY));
            let requests = Requests {
                delete: false,
                store: end.is_some(),
                reads: u8::from(is_read_again && end.is_some()),
            };
            self.send_warming(&start, key, requests, now, lines);
        }
        while self.open < WINDOW && start.round < plan.rounds() && start.unanswered < UNANSWERED_MAX {
            if start.lone_due >= 1.0 {
                start.lone_due -= 1.0;
                self.store_lone(&mut start, now, lines);
                continue;
            }
            let round = start.round;
            let key = start.next_key;
            let mut requests = plan.advance(round, key, &mut start.states[key as usize], &mut start.random);
            // An earlier phase may have stored the key.
            requests.delete |= round == 0 && !requests.store && self.states[key as usize].stored;
            self.send_warming(&start, key, requests, now, lines);
            start.lone_due += plan.lone_stores(round) / f64::from(plan.keys());
            (start.round, start.next_key) = match key + 1 == plan.keys() {
                true => (round + 1, 0),
                false => (round, key + 1),
            };
        }
        start.sent += (self.open - open_before) as u64;
        if self.open == 0 {
            start.is_over = true;
            self.remember(&start, now);
        }
        self.warm_start = Some(start);
    }

    fn send_warming(
        &mut self,
        start: &WarmStart,
        key: u32,
        requests: Requests,
        now: Nanos,
        lines: &mut impl Lines<Ticket>,
    ) {
        if requests.delete {
            self.open += 1;
            self.name(key, 0);
            lines.delete(self.line(key), &self.named, Ticket::unseen(key, now), now);
        }
        if requests.store
            && let State::Until(end) = start.states[key as usize]
        {
            self.store_warming(key, start.ttl(end, now), now, lines);
        }
        if requests.reads > 0 {
            let ticket = Ticket {
                kind: if requests.store {
                    Kind::Unseen
                } else {
                    Kind::Warming
                },
                fills: requests.reads.into(),
                ..Ticket::unseen(key, now)
            };
            self.open += 1;
            self.name(key, 0);
            lines.get(self.line(key), &self.named, ticket, now);
        }
    }

    fn store_lone(&mut self, start: &mut WarmStart, now: Nanos, lines: &mut impl Lines<Ticket>) {
        let round = start.round.min(start.plan.rounds() - 1);
        if let Some(end) = start.plan.draw_lone_end(round, &mut start.random) {
            let key = self.lone_from + start.lone_stored % (self.keys.len() - self.lone_from);
            start.lone_stored = start.lone_stored.wrapping_add(1);
            // Another version gives the key another name.
            self.states[key as usize].version += 1;
            self.store_warming(key, start.ttl(end, now), now, lines);
        }
    }

    fn store_warming(&mut self, key: u32, ttl: u32, now: Nanos, lines: &mut impl Lines<Ticket>) {
        let state = &mut self.states[key as usize];
        state.ttl = match self.jitter == Jitter::NONE {
            true => ttl,
            false => jittered(ttl, self.jitter, &mut self.random),
        };
        let store = Store {
            kind: Kind::Preload,
            version: state.version,
            settled: 0,
            intended: now,
            lease: None,
            second: 0,
        };
        self.open += 1;
        self.send_store(&store, key, self.keys.value_len(key), now, lines);
    }

    /// Notes why each absent key is absent, so that its first miss gets the right reason.
    fn remember(&mut self, start: &WarmStart, now: Nanos) {
        for (key, planned) in (0..).zip(&start.states) {
            let state = &mut self.states[key as usize];
            match *planned {
                State::Unknown => continue,
                State::Deleted => state.deleted = true,
                State::Until(..=0.0) => {
                    state.deleted = false;
                    state.expires_at = 1;
                }
                // The item was evicted before the first round.
                State::Until(end) if !state.stored => {
                    state.expires_at = earliest_expiry(now, start.ttl(end, now), self.early);
                }
                State::Until(_) => {}
            }
            state.stored = true;
            state.home = self.map.home(key);
        }
    }
}

//! The writes that a router's workers have read and not answered yet, and which of them must wait. This module does no
//! I/O.
//!
//! A client that gives up on a write sends its next one on another connection, which another worker may have. So a
//! write waits for each earlier write of its key that may have been given up: one that is late, or whose client has left.
//! Writes that merely overlap have no order on memcached either. They do not wait, so a hot key keeps its speed.

use std::collections::VecDeque;
use std::sync::Arc;

use invalidation::Doubt;
use parking_lot::{Mutex, MutexGuard};

use crate::route::engine::reloads::ConfigId;
use crate::route::engine::task::RemoteWaker;
use crate::wire::ids::ClientId;
use crate::wire::reply::Kind;
use crate::wire::request::Op;

/// The keys are spread over this many locks.
const SLOTS: usize = 512;
/// A slot without writes keeps room for at most this many.
const WRITES_KEPT: usize = 16;
/// The most unparsed writes of one key. They run one after the other, so more would slow down a hot key.
const UNPARSED_MAX: usize = 32;
/// A write is late when it has taken this many times the round trip of its server, and at least so many microseconds.
const LATE_FACTOR: u64 = 3;
const LATE_MIN_US: u64 = 5_000;

/// A write at the moment when its worker reads it. Times are the microseconds of the process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    /// From [`OpenWrites::hash`].
    pub key: u64,
    pub op: Op,
    /// The number of the worker, and its client.
    pub sender: (usize, ClientId),
    pub routes: ConfigId,
    pub at_us: u64,
}

/// Names a write until [`OpenWrites::end`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    key: u64,
    number: u64,
}

impl Ticket {
    pub(crate) const fn has_key(self, key: u64) -> bool {
        self.key == key
    }
}

/// How far a write has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It lies in its client's input, behind another write.
    Unparsed,
    Waiting,
    Sent,
    /// Its route may need several round trips, or wait for a change of servers.
    InSteps,
    /// It stands in the line of a pool with replicas, which keeps the order among the writes of the same routes.
    InLine,
}

struct Write {
    arrival: Arrival,
    /// The routing prefix of a `set`, as its client has spelled it.
    prefix: Box<[u8]>,
    number: u64,
    stage: Stage,
    has_left: bool,
    /// When its wait ended.
    began_us: u64,
    delay: Option<Box<Delay>>,
}

/// What only a write has that waits, or that has held up another.
#[derive(Default)]
struct Delay {
    waker: Option<RemoteWaker>,
    doubts: Option<Arc<[Doubt]>>,
    /// How long a write of this key usually takes.
    usual_us: u64,
    /// When an earlier write of the key last got a reply.
    replied_at_us: u64,
}

#[derive(Default)]
struct Slot {
    /// The oldest comes first.
    writes: VecDeque<Write>,
    last_number: u64,
    /// How many of the writes wait, and how many have no client any more.
    waiting: u32,
    left: u32,
}

/// Two of the same kind, such as increments, cannot undo each other.
fn can_undo(earlier: Op, later: Op) -> bool {
    earlier != later || !matches!(later, Op::Add | Op::Cas | Op::Delete | Op::Incr | Op::Decr)
}

#[inline]
fn prefix_of(arrival: Arrival, prefix: &[u8]) -> Box<[u8]> {
    match arrival.op == Op::Set && !prefix.is_empty() {
        true => prefix.into(),
        false => Box::default(),
    }
}

impl Slot {
    #[inline]
    fn push(&mut self, arrival: Arrival, prefix: Box<[u8]>, stage: Stage) -> Ticket {
        self.last_number += 1;
        let number = self.last_number;
        self.writes.push_back(Write {
            arrival,
            prefix,
            number,
            stage,
            has_left: false,
            began_us: arrival.at_us,
            delay: None,
        });
        let key = arrival.key;
        Ticket { key, number }
    }

    fn place(&self, ticket: Ticket) -> Option<usize> {
        match self.writes.front()?.number == ticket.number {
            true => Some(0),
            false => (self
                .writes
                .binary_search_by_key(&ticket.number, |write| write.number))
            .ok(),
        }
    }

    /// The places of those among the first `count` writes that `later` must wait for, if writes take `usual_us`.
    fn obstacles(&self, count: usize, later: Arrival, usual_us: u64) -> impl Iterator<Item = usize> {
        let late_us = LATE_MIN_US.max(LATE_FACTOR * usual_us);
        let is_late = move |write: &Write| write.arrival.at_us + late_us <= later.at_us;
        let earlier = self
            .writes
            .range(..count)
            .take_while(move |write| self.left > 0 || is_late(write));
        earlier.enumerate().filter_map(move |(place, write)| {
            let Arrival {
                key,
                op,
                sender,
                routes,
                ..
            } = write.arrival;
            let is_ordered = sender == later.sender || write.stage == Stage::InLine && routes == later.routes;
            let may_be_given_up = write.has_left || is_late(write);
            (key == later.key && may_be_given_up && !is_ordered && can_undo(op, later.op)).then_some(place)
        })
    }

    fn must_wait(&self, arrival: Arrival) -> bool {
        let facts = |of: Arrival| (of.key, of.op, of.sender, of.at_us);
        // A long pipeline for one key is searched once.
        let is_repeat = |last: &Write| last.stage == Stage::Sent && facts(last.arrival) == facts(arrival);
        self.writes.back().is_some_and(|last| !is_repeat(last))
            && self.obstacles(self.writes.len(), arrival, 0).next().is_some()
    }

    fn obstacles_of(&self, place: usize) -> impl Iterator<Item = usize> {
        let Write { arrival, delay, .. } = &self.writes[place];
        self.obstacles(place, *arrival, delay.as_ref().map_or(0, |delay| delay.usual_us))
    }

    /// Ends the wait of the write in this `place`, unless it still has an obstacle.
    fn release(&mut self, place: usize, now_us: u64) {
        if self.writes[place].stage == Stage::Waiting && self.obstacles_of(place).next().is_none() {
            self.waiting -= 1;
            let write = &mut self.writes[place];
            write.stage = Stage::Sent;
            write.began_us = now_us;
            if let Some(waker) = write.delay.as_mut().and_then(|delay| delay.waker.take()) {
                waker.wake();
            }
        }
    }

    /// Lets the waiting writes of `key` learn what has become of an earlier one, and releases those that may go.
    #[cold]
    fn release_all(&mut self, key: u64, now_us: u64, learn: impl Fn(&mut Delay)) {
        for place in 0..self.writes.len() {
            let write = &mut self.writes[place];
            if write.stage == Stage::Waiting && write.arrival.key == key {
                learn(write.delay.get_or_insert_default());
                self.release(place, now_us);
            }
        }
    }
}

pub(crate) struct OpenWrites {
    slots: Box<[Mutex<Slot>]>,
    hasher: ahash::RandomState,
}

impl Default for OpenWrites {
    fn default() -> Self {
        let slot = |_| {
            Mutex::new(Slot {
                writes: VecDeque::with_capacity(1),
                ..Slot::default()
            })
        };
        Self {
            slots: (0..SLOTS).map(slot).collect(),
            hasher: ahash::RandomState::new(),
        }
    }
}

impl OpenWrites {
    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    #[inline]
    fn slot(&self, key: u64) -> MutexGuard<'_, Slot> {
        self.slots[usize::try_from(key % SLOTS as u64).unwrap_or(0)].lock()
    }

    /// Notes a write. It is [`Stage::Waiting`] or [`Stage::Sent`].
    #[inline]
    pub(crate) fn begin(&self, arrival: Arrival, prefix: &[u8]) -> (Ticket, Stage) {
        let prefix = prefix_of(arrival, prefix);
        let mut slot = self.slot(arrival.key);
        let waits = slot.must_wait(arrival);
        let stage = if waits { Stage::Waiting } else { Stage::Sent };
        slot.waiting += u32::from(waits);
        (slot.push(arrival, prefix, stage), stage)
    }

    /// Notes a write that is [`Stage::Unparsed`], and late already. Returns `None` if its key has too many.
    pub(crate) fn reserve(&self, arrival: Arrival) -> Option<Ticket> {
        let mut slot = self.slot(arrival.key);
        let is_alike = |write: &&Write| write.stage == Stage::Unparsed && write.arrival.key == arrival.key;
        if slot.writes.iter().filter(is_alike).count() >= UNPARSED_MAX {
            return None;
        }
        let ticket = slot.push(arrival, Box::default(), Stage::Unparsed);
        slot.writes.back_mut()?.has_left = true;
        slot.left += 1;
        Some(ticket)
    }

    /// Like [`Self::begin`], for a write that has its place from [`Self::reserve`].
    pub(crate) fn begin_reserved(&self, ticket: Ticket, arrival: Arrival, prefix: &[u8]) -> Stage {
        let stage = self.with(ticket, |slot, place| {
            let write = &mut slot.writes[place];
            write.arrival.op = arrival.op;
            write.arrival.routes = arrival.routes;
            write.prefix = prefix_of(arrival, prefix);
            write.stage = Stage::Waiting;
            slot.waiting += 1;
            slot.release(place, arrival.at_us);
            slot.writes[place].stage
        });
        stage.unwrap_or(Stage::Sent)
    }

    /// Forgets a write that has its reply. If that is an error, the ledger has taken over.
    #[inline]
    pub(crate) fn end(&self, ticket: Ticket, reply: Kind, now_us: u64) {
        let mut slot = self.slot(ticket.key);
        let ended = match slot.place(ticket) {
            Some(0) => slot.writes.pop_front(),
            place => place.and_then(|place| slot.writes.remove(place)),
        };
        let Some(ended) = ended else { return };
        slot.left -= u32::from(ended.has_left);
        slot.waiting -= u32::from(ended.stage == Stage::Waiting);
        // A write that has waited was sent after the stall, so its time is the usual one, with all steps of its routes.
        // Without that, the writes of a hot key could queue up faster than they are done.
        let has_waited = ended.began_us > ended.arrival.at_us;
        let took_us = if has_waited {
            now_us.saturating_sub(ended.began_us)
        } else {
            0
        };
        // Its doubts become pending deletes before the next write begins, so that this write can end them.
        drop(ended);
        if slot.waiting > 0 {
            slot.release_all(ticket.key, now_us, |delay| {
                if reply != Kind::ServerError {
                    delay.usual_us = delay.usual_us.max(took_us);
                    delay.replied_at_us = now_us;
                }
            });
        } else if slot.writes.is_empty() && slot.writes.capacity() > WRITES_KEPT {
            slot.writes.shrink_to(1);
        }
    }

    fn with<R>(&self, ticket: Ticket, change: impl FnOnce(&mut Slot, usize) -> R) -> Option<R> {
        let mut slot = self.slot(ticket.key);
        slot.place(ticket).map(|place| change(&mut slot, place))
    }

    /// Moves a write that does not wait to a later stage, which it has reached by these `routes`.
    pub(crate) fn advance(&self, ticket: Ticket, (stage, routes): (Stage, ConfigId), now_us: u64) {
        self.with(ticket, |slot, place| {
            let write = &mut slot.writes[place];
            if write.stage == Stage::Sent {
                write.stage = stage;
                write.arrival.routes = routes;
            } else if write.stage == Stage::InSteps {
                write.stage = stage;
            }
            if stage == Stage::InLine && slot.waiting > 0 {
                slot.release_all(ticket.key, now_us, |_| {});
            }
        });
    }

    /// Records `usual_us`, the usual round-trip time of the key's servers, for a write that waits behind earlier writes
    /// of its key. This may end its wait, so its new stage is returned.
    pub(crate) fn expect(&self, ticket: Ticket, usual_us: u64) -> Stage {
        let stage = self.with(ticket, |slot, place| {
            let write = &mut slot.writes[place];
            let arrived_us = write.arrival.at_us;
            write.delay.get_or_insert_default().usual_us = usual_us;
            slot.release(place, arrived_us);
            slot.writes[place].stage
        });
        stage.unwrap_or(Stage::Sent)
    }

    /// Notes that no client waits for this write.
    pub(crate) fn leave(&self, ticket: Ticket) {
        self.with(ticket, |slot, place| {
            slot.left += u32::from(!std::mem::replace(&mut slot.writes[place].has_left, true));
        });
    }

    /// Notes that a write is sent only now, after the reply to its probe. The writes behind it allow it a whole timeout.
    pub(crate) fn note_probe_reply(&self, ticket: Ticket, now_us: u64) {
        let mut slot = self.slot(ticket.key);
        slot.release_all(ticket.key, now_us, |delay| delay.replied_at_us = now_us);
    }

    /// Notes a write of the router's own. All later writes of its key wait until the result is dropped.
    pub(crate) fn block(&self, arrival: Arrival) -> Block<'_> {
        let (ticket, _) = self.begin(arrival, b"");
        self.leave(ticket);
        Block(self, ticket)
    }

    /// If the write must still wait: when an earlier write of its key last got a reply, or 0. The end of its wait wakes
    /// `waker`.
    pub(crate) fn waits(&self, ticket: Ticket, waker: RemoteWaker) -> Option<u64> {
        self.with(ticket, |slot, place| {
            let write = &mut slot.writes[place];
            let delay = write.delay.get_or_insert_default();
            delay.waker = Some(waker);
            (write.stage == Stage::Waiting).then_some(delay.replied_at_us)
        })?
    }

    /// Calls `note`, unless a `set` of the same item has arrived since and has no reply yet. No write of the key begins
    /// meanwhile. `is_same_item` gets the routing prefix of such a `set`.
    pub(crate) fn unless_superseded<R>(
        &self,
        ticket: Ticket,
        is_same_item: impl Fn(&[u8]) -> bool,
        note: impl FnOnce() -> R,
    ) -> Option<R> {
        let slot = self.slot(ticket.key);
        let is_superseded = (slot.writes.iter().rev())
            .take_while(|write| write.number > ticket.number)
            .filter(|write| write.arrival.key == ticket.key && write.arrival.op == Op::Set)
            .filter(|set| set.stage != Stage::Unparsed)
            .any(|set| is_same_item(&set.prefix));
        (!is_superseded).then(note)
    }

    /// Whether a write of the same key may take longer than one reply of a server.
    pub(crate) fn has_steps(&self, ticket: Ticket) -> bool {
        let has_steps =
            |write: &Write| matches!(write.stage, Stage::Unparsed | Stage::InSteps | Stage::InLine);
        let slot = self.slot(ticket.key);
        (slot.writes.iter()).any(|write| write.arrival.key == ticket.key && has_steps(write))
    }

    /// Lets the stores that hold up this write keep its key in doubt until they have ended.
    pub(crate) fn doubt_obstacles(&self, ticket: Ticket, doubt: impl Fn() -> Arc<[Doubt]>) {
        self.with(ticket, |slot, own| {
            let mut doubts = None;
            for place in Vec::from_iter(slot.obstacles_of(own)) {
                let write = &mut slot.writes[place];
                if write.arrival.op.may_land_late() {
                    let shared = || Arc::clone(doubts.get_or_insert_with(&doubt));
                    write
                        .delay
                        .get_or_insert_default()
                        .doubts
                        .get_or_insert_with(shared);
                }
            }
        });
    }
}

pub(crate) struct Block<'w>(&'w OpenWrites, Ticket);

impl Drop for Block<'_> {
    fn drop(&mut self) {
        self.0.end(self.1, Kind::Deleted, servers::clock::micros());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1000;

    #[derive(Default)]
    struct Table {
        writes: OpenWrites,
        configs: [Arc<u8>; 2],
    }

    impl Table {
        /// A write of the key 7.
        fn arrival(&self, op: Op, worker: usize, at_ms: u64) -> Arrival {
            let sender = (worker, ClientId::dangling());
            let routes = ConfigId::of(&self.configs[0]);
            Arrival {
                key: 7,
                op,
                sender,
                routes,
                at_us: at_ms * MS,
            }
        }

        fn set(&self, worker: usize, at_ms: u64) -> Ticket {
            self.writes.begin(self.arrival(Op::Set, worker, at_ms), b"").0
        }

        fn waits(&self, ticket: Ticket) -> bool {
            self.writes.with(ticket, |slot, place| slot.writes[place].stage) == Some(Stage::Waiting)
        }
    }

    #[test]
    fn only_a_later_set_takes_care_of_what_a_refused_write_leaves() {
        let table = Table::default();
        let sets = [table.set(0, 0), table.set(1, 1)];
        table.writes.begin(table.arrival(Op::Add, 0, 2), b"");
        table.writes.begin(table.arrival(Op::Set, 0, 2), b"/far/away/");
        let keeps_writes_out = || table.writes.slots[7].is_locked();
        let noted = sets.map(|set| {
            table
                .writes
                .unless_superseded(set, <[u8]>::is_empty, keeps_writes_out)
        });
        assert_eq!(noted, [None, Some(true)]);
    }

    #[test]
    fn a_write_waits_only_for_one_of_its_key_that_may_have_been_given_up() {
        for (earlier, has_left, (later, key, worker, at_ms), waits) in [
            (Op::Set, false, (Op::Delete, 7, 1, 250), true),
            (Op::Add, false, (Op::Delete, 7, 1, 250), true),
            (Op::Delete, false, (Op::Add, 7, 1, 250), true),
            (Op::Set, true, (Op::Set, 7, 1, 0), true),
            (Op::Set, false, (Op::Set, 7, 1, 1), false),
            (Op::Set, false, (Op::Set, 7, 0, 250), false),
            (Op::Set, true, (Op::Set, 7 + SLOTS as u64, 1, 250), false),
            (Op::Incr, true, (Op::Incr, 7, 1, 250), false),
        ] {
            let table = Table::default();
            let (first, _) = table.writes.begin(table.arrival(earlier, 0, 0), b"");
            if has_left {
                table.writes.leave(first);
            }
            let (second, _) = table.writes.begin(
                Arrival {
                    key,
                    ..table.arrival(later, worker, at_ms)
                },
                b"",
            );
            assert_eq!(
                table.waits(second),
                waits,
                "{earlier:?} {has_left} {later:?} {key} {worker} {at_ms}"
            );
        }
    }

    #[test]
    fn an_unparsed_write_keeps_its_place_and_a_hot_key_has_few_of_them() {
        let table = Table::default();
        let early = table.arrival(Op::Set, 0, 0);
        let reserved = table.writes.reserve(early).unwrap();
        let (later, _) = table.writes.begin(table.arrival(Op::Delete, 1, 1), b"");
        assert_eq!(table.writes.begin_reserved(reserved, early, b""), Stage::Sent);
        assert!(table.waits(later));
        table.writes.end(reserved, Kind::Stored, 2 * MS);
        assert!(!table.waits(later));
        assert_eq!(
            std::iter::from_fn(|| table.writes.reserve(early)).count(),
            UNPARSED_MAX
        );
    }

    #[test]
    fn after_a_stall_the_waiting_writes_go_one_by_one() {
        let table = Table::default();
        let tickets =
            [(0, 0), (1, 1), (2, 250), (3, 500), (4, 750)].map(|(worker, at)| table.set(worker, at));
        for (ended, waiting) in [3, 2, 1, 0].into_iter().enumerate() {
            table
                .writes
                .end(tickets[ended], Kind::Stored, (900 + ended as u64) * MS);
            assert_eq!(
                tickets.iter().filter(|ticket| table.waits(**ticket)).count(),
                waiting
            );
        }
    }

    #[test]
    fn writes_that_overlap_at_a_slow_server_wait_only_for_late_ones() {
        let table = Table::default();
        let stages = [0, 20, 40, 1799, 1800].map(|at_ms| {
            let ticket = table.set(usize::try_from(at_ms).unwrap(), at_ms);
            table.writes.expect(ticket, 600 * MS) == Stage::Waiting
        });
        assert_eq!(stages, [false, false, false, false, true]);
    }

    #[test]
    fn the_writes_of_a_hot_key_with_slow_routes_wait_only_for_its_first_two_replies() {
        let table = Table::default();
        let tickets = Vec::from_iter((0..20).map(|worker| table.set(worker, 10 * worker as u64)));
        table.writes.end(tickets[0], Kind::Stored, 200 * MS);
        assert!(table.waits(tickets[2]));
        table.writes.end(tickets[1], Kind::Stored, 400 * MS);
        assert!(tickets.iter().all(|ticket| !table.waits(*ticket)));
    }

    #[test]
    fn the_line_of_a_pool_with_replicas_orders_only_the_writes_of_its_routes() {
        let table = Table::default();
        let [first, second] = [table.set(0, 0), table.set(1, 250)];
        let [old, routes] = table.configs.each_ref().map(ConfigId::of);
        let (reloaded, _) = table.writes.begin(
            Arrival {
                routes,
                ..table.arrival(Op::Set, 2, 250)
            },
            b"",
        );
        table.writes.advance(first, (Stage::InLine, old), 300 * MS);
        assert!(!table.waits(second) && table.waits(reloaded));
    }
}

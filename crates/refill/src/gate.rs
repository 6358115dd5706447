//! Decides whether a client gets its miss now, waits for another client's value, or queues for its turn at
//! the database.

use std::collections::VecDeque;

use super::Micros;
use super::clients::{Clients, Habit};
use super::hashed::Map;
use super::health::Health;
use super::reads::{Read, Reads};
use super::request::Request;

/// The number of priority levels for waiting clients. Level 0 is the lowest priority.
pub const LEVELS: usize = 9;

/// How often a connection may repeat a miss while the database is slow. A connection that asks more often
/// carries the requests of several clients.
const REPEATS_MAX: u32 = 3;
/// The limit on concurrent database reads shrinks when clients are waiting and no read has finished for this
/// long.
const SILENCE: Micros = 1_000_000;

/// The settings of the gate, which limits how many cache misses reach the database at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The maximum time that the reply to a miss is delayed.
    pub wait_us: Micros,
    /// What a client gets when its miss has been held back for the whole `wait_us` while the database is slow:
    /// an error if true, a miss if false.
    pub refuses: bool,
    /// The maximum number of clients that wait at the same time.
    pub waiting_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            wait_us: 200_000,
            refuses: false,
            waiting_max: 16_384,
        }
    }
}

/// A request for keys that are not in the cache.
#[derive(Debug, Clone, Copy)]
pub struct Missed<'a> {
    /// The hash of each missed key. One decision applies to all keys of the request.
    pub keys: &'a [u64],
    /// The connection's ID, if it carries one request at a time. This keeps a client from waiting for itself.
    pub client: Option<u64>,
}

/// The immediate decision for a request that missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The client gets the miss, and is expected to fill the cache.
    Miss,
    /// The client must wait. [`Gate::decided`] returns its ticket when the wait ends.
    Wait,
}

/// How a client's wait after a miss ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Another client has stored the value, so the key should be read from the cache again.
    Stored,
    /// The waiting client gets a miss, and may read the database.
    Miss,
    /// The database is overloaded, so the client gets an error.
    Refused,
}

/// Metrics of the limit for misses, as [`Gate::figures`] reports them.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Figures {
    /// The number of database reads that clients are now doing. The misses of one request are one read.
    pub in_flight: usize,
    /// The limit for misses in flight. `None` while no limit applies.
    pub limit: Option<usize>,
    /// Response time of the database in microseconds, if it is known.
    pub response_time_us: Option<f64>,
    /// The number of clients that are now waiting after a miss.
    pub waiting: usize,
    /// The total number of clients that have had to wait after a miss.
    pub waited: u64,
    /// Clients that got an error, in total.
    pub refused: u64,
}

impl Figures {
    /// Combines the metrics of two gates: adds the counts and takes the longer response time.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let limits = [self.limit, other.limit].into_iter().flatten();
        let times = [self.response_time_us, other.response_time_us]
            .into_iter()
            .flatten();
        Self {
            in_flight: self.in_flight + other.in_flight,
            limit: limits.reduce(|one, other| one + other),
            response_time_us: times.reduce(f64::max),
            waiting: self.waiting + other.waiting,
            waited: self.waited + other.waited,
            refused: self.refused + other.refused,
        }
    }
}

#[derive(Debug)]
struct Waiter<T> {
    /// One ticket for each call that has reported misses of the request.
    tickets: Vec<T>,
    since: Micros,
    keys: Vec<u64>,
    /// The request without its keys.
    request: Request<'static>,
    /// The key whose value ends the wait, if there is one.
    awaited: Option<u64>,
    level: usize,
    /// True if the client waits for its turn to read the database. False if it waits for another client's
    /// value.
    is_queued: bool,
}

/// Limits concurrent misses. `T` is the caller's ticket for a waiting client.
#[derive(Debug)]
pub struct Gate<T> {
    settings: Settings,
    health: Health,
    reads: Reads,
    /// Waiting clients, by arrival number.
    waiters: Map<Waiter<T>>,
    /// The number of tickets that the waiting clients hold.
    tickets: usize,
    arrivals: u64,
    /// The arrival numbers of the waiting clients: all of them, and by priority level. Both may contain clients
    /// that no longer wait.
    waiting: VecDeque<u64>,
    queues: [VecDeque<u64>; LEVELS],
    /// The arrival numbers by awaited key, and by [`Request::part_of`].
    of_key: Map<Vec<u64>>,
    of_request: Map<u64>,
    decided: Vec<(T, Outcome)>,
    clients: Clients,
    answered_at: Micros,
    waited: u64,
    refused: u64,
}

impl<T> Gate<T> {
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            health: Health::default(),
            reads: Reads::default(),
            waiters: Map::default(),
            tickets: 0,
            arrivals: 0,
            waiting: VecDeque::new(),
            queues: Default::default(),
            of_key: Map::default(),
            of_request: Map::default(),
            decided: Vec::new(),
            clients: Clients::default(),
            answered_at: 0,
            waited: 0,
            refused: 0,
        }
    }

    /// Replaces the gate's settings. This is allowed at any time.
    pub fn set(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// Decides a request whose keys missed. If the client must wait, `ticket` supplies its ticket and its
    /// priority level, which is less than [`LEVELS`].
    pub fn ask(
        &mut self,
        now: Micros,
        request: Request<'_>,
        ticket: impl FnOnce() -> (T, usize),
    ) -> Decision {
        self.health.check(now, request.kind);
        self.on_time(now);
        if request.keys.is_empty() || self.continues_a_read(now, &request) {
            return Decision::Miss;
        }
        let number = request.part_of.and_then(|id| self.of_request.get(&id));
        if let Some(waiter) = number.and_then(|number| self.waiters.get_mut(number)) {
            waiter.keys.extend(request.keys);
            waiter.request.may_refuse &= request.may_refuse;
            waiter.tickets.push(ticket().0);
            self.tickets += 1;
            self.make_room(now);
            return Decision::Wait;
        }
        if request.is_in_turn
            && let Some(previous) = self.reads.went_on(&request)
            && self.clients.go_on_when_done()
        {
            self.reads.land(previous);
        }
        if let Some(key) = request.only_key() {
            self.reads.share(key);
        }
        let is_full = self.is_full() && self.counts(&request);
        if is_full {
            self.health.reached(now);
        }
        let joins = self.joins(&request);
        if request.may_wait && (joins || is_full) {
            self.wait(now, &request, ticket(), !joins);
        } else if is_full && self.refuses(&request) {
            self.decided.push((ticket().0, Outcome::Refused));
        } else {
            self.give(now, &request);
            return Decision::Miss;
        }
        Decision::Wait
    }

    /// Calls [`Gate::ask`] for a request of which only the keys and the connection are known.
    pub fn missed(
        &mut self,
        now: Micros,
        request: Missed<'_>,
        ticket: impl FnOnce() -> (T, usize),
    ) -> Decision {
        let request = Request {
            connection: request.client,
            is_in_turn: true,
            ..Request::new(request.keys)
        };
        self.ask(now, request, ticket)
    }

    /// Calls [`Gate::ask`] for a key whose server is down. The client waits only for the limit of database
    /// reads, because no other client can store the value.
    pub fn unanswered(
        &mut self,
        now: Micros,
        key: u64,
        client: Option<u64>,
        ticket: impl FnOnce() -> (T, usize),
    ) -> Decision {
        let keys = [key];
        let request = Request {
            connection: client,
            is_in_turn: true,
            is_storable: false,
            ..Request::new(&keys)
        };
        self.ask(now, request, ticket)
    }

    /// Whether any client waits for the value of `key`. If so, call [`Gate::stored`] once the server has the
    /// value. Otherwise call it at once.
    #[must_use]
    pub fn is_awaited(&self, key: u64) -> bool {
        self.of_key.contains_key(&key)
    }

    /// Whether another client is reading `key` from the database, or is queued to do so.
    #[must_use]
    pub fn is_taken(&mut self, now: Micros, key: u64, client: Option<u64>) -> bool {
        self.on_time(now);
        let own = if self.clients.share_connections() {
            None
        } else {
            client
        };
        self.is_awaited(key) || self.reads.is_read(key, own) && !self.clients.never_store(key)
    }

    /// Whether the limit of concurrent database reads is reached, so that the next miss must wait.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.clients.habit() == Habit::Store && self.reads.in_flight() >= self.health.limit()
    }

    /// Whether the database has been shown to be slow. Only then are requests refused.
    #[must_use]
    pub const fn is_slow(&self) -> bool {
        self.health.is_slow()
    }

    /// Records that a key was stored. This ends its database read and releases the clients that wait for the
    /// key.
    pub fn stored(&mut self, now: Micros, key: u64) {
        if let Some(answer) = self.reads.stored(key) {
            self.clients.stored(key);
            if !answer.read.is_answered {
                self.answered_at = now;
                self.clients.answered(now, &answer.read);
                self.health.answered(now, answer, self.reads.in_flight() + 1);
            }
        }
        for number in self.of_key.remove(&key).unwrap_or_default() {
            if let Some(waiter) = self.remove(number) {
                self.decide(waiter.tickets, Outcome::Stored);
            }
        }
        self.on_time(now);
    }

    /// Records that a key was deleted. A database read in progress may return a stale value, so later clients
    /// do not wait for that read.
    pub fn deleted(&mut self, key: u64) {
        self.clients.deleted(key);
        self.reads.deleted(key);
    }

    /// Times out the database reads and client waits that are overdue, and gives queued clients their misses.
    pub fn on_time(&mut self, now: Micros) {
        self.clients.on_time(now);
        if self.health.take_onset() {
            self.clients.forget_absent();
        }
        let hold = self.health.hold();
        while let Some((read, keys)) = self.reads.next_overdue(now, hold) {
            self.not_stored(now, &read, &keys);
        }
        if self.clients.show_an_outage(now, SILENCE.max(hold)) {
            self.health.outage(now);
        }
        self.health.on_time(now);
        if !self.waiters.is_empty() {
            if now >= self.answered_at + SILENCE.max(hold) {
                self.answered_at = now;
                if let Some(limit) = self.health.slow_limit() {
                    limit.unanswered(now);
                }
            }
            self.admit(now);
            self.end_waits(now);
        }
        if self.waiters.is_empty() {
            self.waiting.clear();
            self.queues.iter_mut().for_each(VecDeque::clear);
        }
    }

    /// When to call [`Gate::on_time`] next. `None` if no client waits.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Micros> {
        let oldest = self.waiting.iter().find_map(|number| self.waiters.get(number))?;
        let wait_ends = oldest.since.saturating_add(self.settings.wait_us);
        let read_ends = self
            .reads
            .oldest_current()
            .map(|began| began + self.health.hold());
        Some(read_ends.map_or(wait_ends, |read_ends| read_ends.min(wait_ends)))
    }

    /// Returns the ticket and outcome of each client whose wait has ended since the last call.
    pub fn decided(&mut self) -> std::vec::Drain<'_, (T, Outcome)> {
        self.decided.drain(..)
    }

    #[must_use]
    pub fn has_decided(&self) -> bool {
        !self.decided.is_empty()
    }

    #[must_use]
    pub fn figures(&self) -> Figures {
        Figures {
            in_flight: self.reads.in_flight(),
            limit: (self.clients.habit() == Habit::Store).then(|| self.health.limit()),
            response_time_us: self.health.response_time_us(),
            waiting: self.waiters.len(),
            waited: self.waited,
            refused: self.refused,
        }
    }

    /// Whether the misses belong to a read that their connection has already begun. If so, adds them to it.
    fn continues_a_read(&mut self, now: Micros, request: &Request<'_>) -> bool {
        let is_slow = self.is_slow();
        let repeats = self.reads.repeat(request);
        if repeats.is_some_and(|repeats| !is_slow || repeats <= REPEATS_MAX) {
            return true;
        }
        // Pipelined gets are usually one multiget. They can also come from many clients, so a slow database
        // gets no such benefit of the doubt.
        let pipeline = || {
            let read = self.reads.of_pipeline(now, request)?;
            if is_slow || self.joins(request) {
                None
            } else {
                Some(read)
            }
        };
        let read = self.reads.of_request(request).or_else(pipeline);
        read.inspect(|read| self.reads.add(*read, request)).is_some()
    }

    /// Whether the request should wait for the value that another client is reading. With a healthy database,
    /// that is only worthwhile if the value is likely to come.
    fn joins(&self, request: &Request<'_>) -> bool {
        request.only_key().is_some_and(|key| {
            let is_worthwhile = match self.is_slow() {
                true => !self.clients.never_store(key),
                false => self.clients.will_store(key),
            };
            is_worthwhile && self.clients.habit() == Habit::Store && self.reads.is_read(key, None)
        })
    }

    /// Whether the limit applies to a request. Keys that are never stored miss in a warm cache too.
    fn counts(&self, request: &Request<'_>) -> bool {
        request.keys.iter().any(|key| !self.clients.never_store(*key))
    }

    fn refuses(&self, request: &Request<'_>) -> bool {
        self.settings.refuses && request.may_refuse && self.is_slow()
    }

    /// Gives a client its misses, and records that it is reading the database.
    fn give(&mut self, now: Micros, request: &Request<'_>) {
        let read = self.reads.begin(now, request);
        self.reads.add(read, request);
        if !self.counts(request) {
            self.reads.land(read);
        }
    }

    fn wait(&mut self, now: Micros, request: &Request<'_>, (ticket, level): (T, usize), is_queued: bool) {
        let number = self.arrivals;
        self.arrivals += 1;
        self.waited += 1;
        let waiter = Waiter {
            tickets: vec![ticket],
            since: now,
            keys: request.keys.to_vec(),
            request: request.with(&[]),
            awaited: request.only_key(),
            level: level.min(LEVELS - 1),
            is_queued,
        };
        if self.waiters.is_empty() {
            self.answered_at = now;
        }
        if let Some(key) = waiter.awaited {
            self.of_key.entry(key).or_default().push(number);
        }
        if let Some(id) = request.part_of {
            self.of_request.insert(id, number);
        }
        if is_queued {
            self.queues[waiter.level].push_back(number);
        }
        self.waiting.push_back(number);
        self.waiters.insert(number, waiter);
        self.tickets += 1;
        self.make_room(now);
    }

    /// Handles a read that has not stored `keys` in time, because its client disappeared or the database does
    /// not have them.
    fn not_stored(&mut self, now: Micros, read: &Read, keys: &[u64]) {
        let hold = self.health.hold();
        if !read.is_answered
            && self.clients.nearly_all_store()
            && let Some(limit) = self.health.slow_limit()
        {
            limit.not_answered(hold);
        }
        self.clients.look_for_outage(now, read, keys);
        // The reads of a surge time out, although their keys exist and their clients store.
        if !self.health.is_surge(read.began) {
            self.clients.not_stored(read, keys);
        }
        // The values will not come, so the clients that waited for them now queue to read the database
        // themselves.
        for number in keys.iter().filter_map(|key| self.of_key.get(key)).flatten() {
            if let Some(waiter) = self.waiters.get_mut(number)
                && !std::mem::replace(&mut waiter.is_queued, true)
            {
                self.queues[waiter.level].push_back(*number);
            }
        }
    }

    /// Gives misses to queued clients while the limit allows.
    fn admit(&mut self, now: Micros) {
        while !self.is_full() {
            let Some(number) = self.next(now) else { return };
            let waiter = self.waiters.get(&number);
            if !waiter.is_some_and(|waiter| self.joins(&waiter.request.with(&waiter.keys))) {
                self.release(now, number);
            } else if let Some(waiter) = self.waiters.get_mut(&number) {
                waiter.is_queued = false;
            }
        }
    }

    /// Ends a client's wait with its misses.
    fn release(&mut self, now: Micros, number: u64) {
        let Some(waiter) = self.remove(number) else { return };
        let request = waiter.request.with(&waiter.keys);
        self.give(now, &request);
        self.decide(waiter.tickets, Outcome::Miss);
        // Replies leave in order, so the connection's other requests for the key would hold up this miss.
        let others = waiter.awaited.and_then(|key| self.of_key.get(&key));
        let is_own = |other: &&u64| {
            let connection = self.waiters.get(other).and_then(|other| other.request.connection);
            connection.is_some() && connection == request.connection
        };
        let own: Vec<u64> = others.into_iter().flatten().filter(is_own).copied().collect();
        for number in own {
            if self.continues_a_read(now, &request)
                && let Some(other) = self.remove(number)
            {
                self.decide(other.tickets, Outcome::Miss);
            }
        }
    }

    /// Dequeues the next client from the highest priority level. Takes the oldest, or the newest once the
    /// oldest has used half of its wait time.
    fn next(&mut self, now: Micros) -> Option<u64> {
        for queue in self.queues.iter_mut().rev() {
            while let Some(oldest) = queue.front() {
                let Some(waiter) = self.waiters.get(oldest) else {
                    queue.pop_front();
                    continue;
                };
                let is_overloaded = now >= waiter.since + self.settings.wait_us / 2;
                let next = match is_overloaded {
                    true => queue.pop_back(),
                    false => queue.pop_front(),
                };
                if next.is_some_and(|next| self.waiters.contains_key(&next)) {
                    return next;
                }
            }
        }
        None
    }

    /// Ends the waits that have timed out.
    fn end_waits(&mut self, now: Micros) {
        while let Some(number) = self.waiting.front().copied() {
            let waiter = self.waiters.get(&number);
            if waiter.is_some_and(|waiter| now < waiter.since.saturating_add(self.settings.wait_us)) {
                break;
            }
            self.waiting.pop_front();
            self.give_up(now, number);
        }
        // A low priority may never get a turn, so its queue is cleaned here.
        for queue in &mut self.queues {
            while queue
                .front()
                .is_some_and(|number| !self.waiters.contains_key(number))
            {
                queue.pop_front();
            }
        }
    }

    /// Ends the waits of the oldest clients with the lowest priority while too many are waiting.
    fn make_room(&mut self, now: Micros) {
        while self.tickets > self.settings.waiting_max {
            let oldest = self.queues.iter_mut().find_map(VecDeque::pop_front);
            let Some(number) = oldest.or_else(|| self.waiting.pop_front()) else {
                return;
            };
            self.give_up(now, number);
        }
    }

    /// Ends a client's wait with a miss or an error.
    fn give_up(&mut self, now: Micros, number: u64) {
        let waiter = self.waiters.get(&number);
        if !waiter.is_some_and(|waiter| self.is_full() && self.refuses(&waiter.request)) {
            self.release(now, number);
        } else if let Some(waiter) = self.remove(number) {
            self.refused += 1;
            self.decide(waiter.tickets, Outcome::Refused);
        }
    }

    fn remove(&mut self, number: u64) -> Option<Waiter<T>> {
        let waiter = self.waiters.remove(&number)?;
        self.tickets -= waiter.tickets.len();
        if let Some(id) = waiter.request.part_of {
            self.of_request.remove(&id);
        }
        if let Some(key) = waiter.awaited
            && let Some(waiting) = self.of_key.get_mut(&key)
        {
            waiting.retain(|other| *other != number);
            if waiting.is_empty() {
                self.of_key.remove(&key);
            }
        }
        Some(waiter)
    }

    fn decide(&mut self, tickets: Vec<T>, outcome: Outcome) {
        self.decided
            .extend(tickets.into_iter().map(|ticket| (ticket, outcome)));
    }
}

//! Decides whether a client gets its miss now, waits for another client's value, or queues for its turn at
//! the database.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use super::clients::{Clients, Habit};
use super::repeated_reads::{ReadState, RepeatedReads};
use super::{Limit, Micros};

/// The number of priority levels for waiting clients. Level 0 is the lowest priority.
pub const LEVELS: usize = 9;

/// Maximum number of misses tracked to measure response times. Additional misses are returned but not
/// measured.
const TRACKED_MAX: usize = 32_768;
/// A miss stops counting as a database read in progress after this many of the database's response times,
/// because its client may never store a value.
const HOLD_RESPONSES: f64 = 4.0;
const HOLD_MIN: Micros = 20_000;
const HOLD_MAX: Micros = 1_000_000;
/// How long a miss counts as a read in progress while the response time is unknown.
const HOLD_UNKNOWN: Micros = 200_000;
/// A store later than this after a miss is not attributed to that miss.
const LATE: Micros = 10_000_000;
/// The limit on concurrent database reads shrinks when clients are waiting and no read has finished for this
/// long.
const SILENCE: Micros = 1_000_000;
/// The settings of the gate, which limits how many cache misses reach the database at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The maximum time that the reply to a miss is delayed.
    pub wait_us: Micros,
    /// What a client gets when its miss has been held back for the whole `wait_us`: an error if true, a miss if
    /// false.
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
    /// The number of misses whose values clients are now reading from the database.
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

/// A miss that was returned to a client, which is expected to read the database and store the value.
#[derive(Debug, Clone, Copy)]
struct Fill {
    began: Micros,
    client: Option<u64>,
    /// Whether the client is still expected to store the missed key. If so, the miss counts as a database
    /// read in progress.
    counts: bool,
    /// Whether the client's connection has sent another request since the miss.
    went_on: bool,
    /// Whether the client has sent its next request, so that its database read is over. It may still store the
    /// value.
    is_read: bool,
    /// Whether the key was deleted after the miss, so that the value being read may be stale.
    is_old: bool,
}

impl Fill {
    fn is_in_flight(&self) -> bool {
        self.counts && !self.is_read
    }
}

#[derive(Debug)]
struct Waiter<T> {
    ticket: T,
    since: Micros,
    keys: Vec<u64>,
    client: Option<u64>,
    level: usize,
    /// True if the client waits for its turn to read the database. False if it waits for another client's
    /// value.
    is_queued: bool,
}

/// Limits concurrent misses. `T` is the caller's ticket for a waiting client.
#[derive(Debug)]
pub struct Gate<T> {
    settings: Settings,
    limit: Limit,
    in_flight: usize,
    fills: HashMap<u64, Fill, Hashed>,
    /// The last key missed by each client that sends one request at a time. Its next request shows that this
    /// database read has ended.
    reads: HashMap<u64, u64, Hashed>,
    /// The misses that still count as database reads in progress, and all tracked misses, oldest first. Both
    /// queues may contain entries that have ended.
    counting: VecDeque<(Micros, u64)>,
    tracked: VecDeque<(Micros, u64)>,
    /// Waiting clients, by arrival number.
    waiters: HashMap<u64, Waiter<T>, Hashed>,
    arrivals: u64,
    /// The arrival numbers of the waiting clients, in three indexes: all of them, by key, and by priority
    /// level. These may contain clients that no longer wait.
    waiting: VecDeque<u64>,
    of_key: HashMap<u64, Vec<u64>, Hashed>,
    queues: [VecDeque<u64>; LEVELS],
    decided: Vec<(T, Outcome)>,
    clients: Clients,
    repeated: RepeatedReads,
    answered_at: Micros,
    waited: u64,
    refused: u64,
}

impl<T> Gate<T> {
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            limit: Limit::default(),
            in_flight: 0,
            fills: HashMap::default(),
            reads: HashMap::default(),
            counting: VecDeque::new(),
            tracked: VecDeque::new(),
            waiters: HashMap::default(),
            arrivals: 0,
            waiting: VecDeque::new(),
            of_key: HashMap::default(),
            queues: Default::default(),
            decided: Vec::new(),
            clients: Clients::default(),
            repeated: RepeatedReads::default(),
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
    pub fn missed(
        &mut self,
        now: Micros,
        request: Missed<'_>,
        ticket: impl FnOnce() -> (T, usize),
    ) -> Decision {
        self.on_time(now);
        self.has_read(request.client);
        let joins = self.clients.habit() == Habit::Store && self.waits_for_another(&request);
        let is_full = self.is_full() && request.keys.iter().any(|key| !self.clients.never_store(*key));
        if !joins && !is_full {
            self.give(now, request.keys, request.client);
            return Decision::Miss;
        }
        self.waited += 1;
        let number = self.arrivals;
        self.arrivals += 1;
        let (ticket, level) = ticket();
        let waiter = Waiter {
            ticket,
            since: now,
            keys: request.keys.to_vec(),
            client: request.client,
            level: level.min(LEVELS - 1),
            is_queued: !joins,
        };
        if self.waiters.is_empty() {
            self.answered_at = now;
        }
        if let [key] = *request.keys {
            self.of_key.entry(key).or_default().push(number);
        }
        if !joins {
            self.queues[waiter.level].push_back(number);
        }
        self.waiting.push_back(number);
        self.waiters.insert(number, waiter);
        if self.waiters.len() > self.settings.waiting_max {
            self.make_room(now);
        }
        Decision::Wait
    }

    /// Decides a request for a key whose server is down. The client waits only for the limit of database
    /// reads, because no other client can store the value.
    pub fn unanswered(
        &mut self,
        now: Micros,
        key: u64,
        client: Option<u64>,
        ticket: impl FnOnce() -> (T, usize),
    ) -> Decision {
        if self.clients.never_store(key) {
            return Decision::Miss;
        }
        let keys = &[self.repeated.begin(key)];
        self.missed(now, Missed { keys, client }, ticket)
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
        self.is_awaited(key) || self.waits_for_another(&Missed { keys: &[key], client })
    }

    /// Whether the limit of concurrent database reads is reached, so that the next miss must wait.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.clients.habit() == Habit::Store && self.in_flight >= self.limit.get()
    }

    /// Records that a key was stored. This ends its database read and releases the clients that wait for the
    /// key.
    pub fn stored(&mut self, now: Micros, key: u64) {
        let read = match self.repeated.is_empty() {
            true => key,
            false => self.repeated_read(key).unwrap_or(key),
        };
        if let Some(fill) = self.fills.remove(&read) {
            if fill.is_in_flight() {
                self.in_flight -= 1;
            }
            self.answered_at = now;
            self.limit.answered(fill.began, now, self.in_flight + 1);
            self.clients.stored(now, key, fill.went_on);
        }
        for number in self.of_key.remove(&key).unwrap_or_default() {
            self.decide(number, Outcome::Stored);
        }
        self.on_time(now);
    }

    /// For a key whose server is down, finds the database read that this store ends.
    #[cold]
    fn repeated_read(&mut self, key: u64) -> Option<u64> {
        if self.fills.get(&key).is_some_and(|fill| fill.counts) {
            return None;
        }
        self.repeated.end(key, |read| match self.fills.get(&read) {
            Some(fill) if fill.counts => ReadState::InProgress,
            Some(_) => ReadState::Late,
            None if self.of_key.contains_key(&read) => ReadState::Waits,
            None => ReadState::Over,
        })
    }

    /// Records that a key was deleted. A database read in progress may return a stale value, so later clients
    /// do not wait for that read.
    pub fn deleted(&mut self, key: u64) {
        self.clients.deleted(key);
        if let Some(fill) = self.fills.get_mut(&key) {
            fill.is_old = true;
        }
    }

    /// Times out the database reads and client waits that are overdue, and gives queued clients their misses.
    pub fn on_time(&mut self, now: Micros) {
        self.clients.on_time(now);
        let hold = self.hold();
        while let Some((began, key)) = self.counting.front().copied()
            && (now >= began + hold || !self.counts(began, key))
        {
            self.counting.pop_front();
            if self.counts(began, key) {
                self.not_stored(now, key, began);
            }
        }
        while let Some((began, key)) = self.tracked.front().copied()
            && (now >= began + LATE || self.tracked.len() > TRACKED_MAX || !self.is_fill(began, key))
        {
            self.tracked.pop_front();
            if self.is_fill(began, key)
                && let Some(fill) = self.fills.remove(&key)
                && fill.is_in_flight()
            {
                self.in_flight -= 1;
            }
        }
        if !self.waiters.is_empty() {
            if now >= self.answered_at + SILENCE {
                self.answered_at = now;
                self.limit.unanswered(now);
            }
            self.admit(now);
            self.end_waits(now);
        }
    }

    /// When to call [`Gate::on_time`] next. `None` if no client waits.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Micros> {
        if self.waiters.is_empty() {
            return None;
        }
        let wait_ends = self
            .waiting
            .iter()
            .find_map(|number| self.waiters.get(number))
            .map(|waiter| waiter.since + self.settings.wait_us);
        let fill_ends = self.counting.front().map(|(began, _)| began + self.hold());
        [wait_ends, fill_ends].into_iter().flatten().min()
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
            in_flight: self.in_flight,
            limit: (self.clients.habit() == Habit::Store).then(|| self.limit.get()),
            response_time_us: self.limit.response_time_us(),
            waiting: self.waiters.len(),
            waited: self.waited,
            refused: self.refused,
        }
    }

    /// Whether the request has one key, which another client is already reading from the database and will
    /// probably store.
    fn waits_for_another(&self, request: &Missed<'_>) -> bool {
        let [key] = *request.keys else { return false };
        let is_another = |fill: &Fill| {
            let is_same = fill.client.is_some() && fill.client == request.client;
            fill.counts && !fill.is_old && (!is_same || self.clients.share_connections())
        };
        self.fills.get(&key).is_some_and(is_another) && !self.clients.never_store(key)
    }

    /// Ends the client's previous database read. A client that sends one request at a time has finished it,
    /// even without a store.
    fn has_read(&mut self, client: Option<u64>) {
        if let Some(key) = client.and_then(|client| self.reads.remove(&client))
            && let Some(fill) = self.fills.get_mut(&key)
            && fill.client == client
        {
            fill.went_on = true;
            if fill.is_in_flight() && self.clients.go_on_when_done() {
                fill.is_read = true;
                self.in_flight -= 1;
            }
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "microseconds, clamped"
    )]
    fn hold(&self) -> Micros {
        let response_time = self.limit.response_time_us();
        response_time.map_or(HOLD_UNKNOWN, |us| {
            ((us * HOLD_RESPONSES) as Micros).clamp(HOLD_MIN, HOLD_MAX)
        })
    }

    fn is_fill(&self, began: Micros, key: u64) -> bool {
        self.fills.get(&key).is_some_and(|fill| fill.began == began)
    }

    fn counts(&self, began: Micros, key: u64) -> bool {
        let fill = self.fills.get(&key);
        fill.is_some_and(|fill| fill.began == began && fill.counts)
    }

    /// Gives a client its miss, and records that it is reading `keys` from the database.
    fn give(&mut self, now: Micros, keys: &[u64], client: Option<u64>) {
        for key in keys {
            let fill = Fill {
                began: now,
                client,
                counts: !self.clients.never_store(*key),
                went_on: false,
                is_read: false,
                is_old: false,
            };
            let before = self.fills.insert(*key, fill);
            self.in_flight += usize::from(fill.is_in_flight());
            self.in_flight -= usize::from(before.is_some_and(|before| before.is_in_flight()));
            self.counting.push_back((now, *key));
            self.tracked.push_back((now, *key));
        }
        if let (Some(client), [key]) = (client, keys) {
            if self.reads.len() >= TRACKED_MAX {
                self.reads.clear();
            }
            self.reads.insert(client, *key);
        }
    }

    /// Handles a key that was not stored in time, because its client disappeared or the database does not
    /// have it.
    fn not_stored(&mut self, now: Micros, key: u64, began: Micros) {
        if let Some(fill) = self.fills.get_mut(&key) {
            self.in_flight -= usize::from(fill.is_in_flight());
            fill.counts = false;
        }
        if self.clients.nearly_all_store() {
            self.limit.not_answered(self.hold());
        }
        self.clients.not_stored(now, key, began);
        // The value will not come, so the clients that waited for it now queue to read the database
        // themselves.
        for number in self.of_key.get(&key).into_iter().flatten() {
            if let Some(waiter) = self.waiters.get_mut(number)
                && !std::mem::replace(&mut waiter.is_queued, true)
            {
                self.queues[waiter.level].push_back(*number);
            }
        }
    }

    /// Gives misses to queued clients while the limit allows.
    fn admit(&mut self, now: Micros) {
        while self.clients.habit() != Habit::Store || self.in_flight < self.limit.get() {
            let Some(number) = self.next(now) else { return };
            let Some(waiter) = self.waiters.get_mut(&number) else {
                continue;
            };
            waiter.is_queued = false;
            let (keys, client) = (waiter.keys.clone(), waiter.client);
            let request = Missed { keys: &keys, client };
            if self.waits_for_another(&request) {
                // Another client is now reading this key from the database, so this client waits for that
                // value.
                continue;
            }
            self.give(now, &keys, client);
            self.forget(&keys, number);
            self.decide(number, Outcome::Miss);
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
            let Some(waiter) = self.waiters.get(&number) else {
                self.waiting.pop_front();
                continue;
            };
            if now < waiter.since + self.settings.wait_us {
                return;
            }
            self.waiting.pop_front();
            self.give_up(now, number);
        }
    }

    /// Ends the wait of the oldest client with the lowest priority, because too many are waiting.
    fn make_room(&mut self, now: Micros) {
        let oldest = self.queues.iter_mut().find_map(|queue| {
            while let Some(number) = queue.pop_front() {
                if self.waiters.contains_key(&number) {
                    return Some(number);
                }
            }
            None
        });
        let oldest = oldest.or_else(|| self.waiting.pop_front());
        if let Some(number) = oldest {
            self.give_up(now, number);
        }
    }

    /// Ends a client's wait with a miss or an error.
    fn give_up(&mut self, now: Micros, number: u64) {
        let Some(waiter) = self.waiters.get(&number) else {
            return;
        };
        let (keys, client) = (waiter.keys.clone(), waiter.client);
        self.forget(&keys, number);
        if self.is_full() && self.settings.refuses {
            self.refused += 1;
            self.decide(number, Outcome::Refused);
        } else {
            self.give(now, &keys, client);
            self.decide(number, Outcome::Miss);
        }
    }

    /// Removes a client from the waiters for its key.
    fn forget(&mut self, keys: &[u64], number: u64) {
        if let [key] = keys
            && let Some(waiting) = self.of_key.get_mut(key)
        {
            waiting.retain(|other| *other != number);
            if waiting.is_empty() {
                self.of_key.remove(key);
            }
        }
    }

    fn decide(&mut self, number: u64, outcome: Outcome) {
        if let Some(waiter) = self.waiters.remove(&number) {
            self.decided.push((waiter.ticket, outcome));
        }
    }
}

type Hashed = BuildHasherDefault<Same>;

/// A cheap hasher for keys that are already hashes or sequence numbers.
#[derive(Debug, Default, Clone, Copy)]
struct Same(u64);

impl Hasher for Same {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, number: u64) {
        // Multiply to fill the top bits, which the hash map compares first.
        self.0 = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

//! Who gets a miss now, who waits for another client's value, and who waits for its turn.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use super::clients::{Clients, Habit};
use super::repeated_reads::{ReadState, RepeatedReads};
use super::{Limit, Micros};

/// Levels of importance. Level 0 is the least important.
pub const LEVELS: usize = 9;

/// Misses that are remembered to measure how long their values take. More are given out, but not measured.
const TRACKED_MAX: usize = 32_768;
/// A miss counts as a read in progress for so many response times. Its client may never store a value.
const HOLD_RESPONSES: f64 = 4.0;
const HOLD_MIN: Micros = 20_000;
const HOLD_MAX: Micros = 1_000_000;
/// The same, while the response time is not known.
const HOLD_UNKNOWN: Micros = 200_000;
/// A value that comes later than this is not the answer to a miss.
const LATE: Micros = 10_000_000;
/// The limit shrinks when reads wait and none was answered for so long.
const SILENCE: Micros = 1_000_000;
/// What an operator chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The longest time that a client waits.
    pub wait_us: Micros,
    /// What a client gets that has waited so long for its turn: an error if true, a miss if false.
    pub refuses: bool,
    /// Clients that may wait at a time.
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
    /// A hash of each key. The request is decided as a whole.
    pub keys: &'a [u64],
    /// The connection, if only one request at a time comes over it: its client does not wait for itself.
    pub client: Option<u64>,
}

/// What happens with a request at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The client gets the miss, and is expected to fill the cache.
    Miss,
    /// The client waits. [`Gate::decided`] returns its ticket later.
    Wait,
}

/// What ended a client's wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Another client has stored the value: read it.
    Stored,
    /// The client gets the miss.
    Miss,
    /// The database has too much to do: the client gets an error.
    Refused,
}

/// What operators want to know.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Figures {
    /// Misses whose values are being read from the database.
    pub in_flight: usize,
    /// The limit for them. `None` as long as it does not apply.
    pub limit: Option<usize>,
    /// Response time of the database in microseconds, if it is known.
    pub response_time_us: Option<f64>,
    /// Clients that wait now.
    pub waiting: usize,
    /// Clients that had to wait, in total.
    pub waited: u64,
    /// Those who got an error, in total.
    pub refused: u64,
}

impl Figures {
    /// Those of two gates together: sums, and the longer response time.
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

/// A miss that a client was given.
#[derive(Debug, Clone, Copy)]
struct Fill {
    began: Micros,
    client: Option<u64>,
    /// Whether its value is expected. Until then, it counts as a read in progress.
    counts: bool,
    /// Another request has come over the connection of its client.
    went_on: bool,
    /// Its client has done with it, and may still store the value: it no longer counts.
    is_read: bool,
    /// The key was deleted meanwhile: the value may be older than that.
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
    /// Whether it stands in the queue of its level, or else waits for another client's value.
    is_queued: bool,
}

/// Gives out misses. `T` is what a caller knows a waiting client by.
#[derive(Debug)]
pub struct Gate<T> {
    settings: Settings,
    limit: Limit,
    in_flight: usize,
    fills: HashMap<u64, Fill, Hashed>,
    /// The last key that each client missed, if it sends one request at a time: it has read this key when it sends the next.
    reads: HashMap<u64, u64, Hashed>,
    /// Fills that count, oldest first; and all of them. Some have ended.
    counting: VecDeque<(Micros, u64)>,
    tracked: VecDeque<(Micros, u64)>,
    /// By number, in the order of their arrival.
    waiters: HashMap<u64, Waiter<T>, Hashed>,
    arrivals: u64,
    /// Numbers of the clients that wait: all of them, those for one key, and those for their turn by level. Some have ended.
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

    /// The settings may change at any time.
    pub fn set(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// A client asked for keys that are not there. If it has to wait, `ticket` says what it is known by, and its level of
    /// importance, which is less than [`LEVELS`].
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

    /// The same for a key whose server does not answer. The client only waits for its turn: no other client's value will be stored.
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

    /// Whether anybody waits for the value of a key. If so, call [`Gate::stored`] when the server has it, else at once.
    #[must_use]
    pub fn is_awaited(&self, key: u64) -> bool {
        self.of_key.contains_key(&key)
    }

    /// Whether another client reads a key from the database, or waits for its turn to.
    #[must_use]
    pub fn is_taken(&mut self, now: Micros, key: u64, client: Option<u64>) -> bool {
        self.on_time(now);
        self.is_awaited(key) || self.waits_for_another(&Missed { keys: &[key], client })
    }

    /// Whether the next miss has to wait for its turn.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.clients.habit() == Habit::Store && self.in_flight >= self.limit.get()
    }

    /// A value was stored under a key.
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

    /// The read that a store ends, if the key's server did not answer.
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

    /// A key was deleted: what is being read may be older than that, so later clients do not wait for it.
    pub fn deleted(&mut self, key: u64) {
        self.clients.deleted(key);
        if let Some(fill) = self.fills.get_mut(&key) {
            fill.is_old = true;
        }
    }

    /// Takes the decisions that are due.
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

    /// When [`Gate::on_time`] has something to do, if anybody waits.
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

    /// The clients whose wait has ended since the last call.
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

    /// Whether another client reads the only key of a request, and will probably store it.
    fn waits_for_another(&self, request: &Missed<'_>) -> bool {
        let [key] = *request.keys else { return false };
        let is_another = |fill: &Fill| {
            let is_same = fill.client.is_some() && fill.client == request.client;
            fill.counts && !fill.is_old && (!is_same || self.clients.share_connections())
        };
        self.fills.get(&key).is_some_and(is_another) && !self.clients.never_store(key)
    }

    /// A client that sends one request at a time has done with what it missed before, though it may not have stored it.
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

    /// A client gets a miss, and reads these keys from now on.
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

    /// Nobody has stored a key in time: its client has disappeared, or the database does not have the key.
    fn not_stored(&mut self, now: Micros, key: u64, began: Micros) {
        if let Some(fill) = self.fills.get_mut(&key) {
            self.in_flight -= usize::from(fill.is_in_flight());
            fill.counts = false;
        }
        if self.clients.nearly_all_store() {
            self.limit.not_answered(self.hold());
        }
        self.clients.not_stored(now, key, began);
        // Those who waited for the value wait for their turn now.
        for number in self.of_key.get(&key).into_iter().flatten() {
            if let Some(waiter) = self.waiters.get_mut(number)
                && !std::mem::replace(&mut waiter.is_queued, true)
            {
                self.queues[waiter.level].push_back(*number);
            }
        }
    }

    /// Gives misses to those whose turn it is.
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
                // It goes on to wait for the value.
                continue;
            }
            self.give(now, &keys, client);
            self.forget(&keys, number);
            self.decide(number, Outcome::Miss);
        }
    }

    /// Takes the next client out of the queues: the most important; of these the oldest, or the newest if some have waited for half
    /// of their time.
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

    /// Ends the waits that have lasted as long as they may.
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

    /// Too many wait: the oldest of the least important does not any more.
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

    /// A client has waited long enough.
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

    /// A client no longer waits for its key.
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

/// Keys are hashes already, and numbers are spread evenly.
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
        // The map looks at the highest bits first.
        self.0 = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

//! Tracks the database reads that clients do after their misses. One request is one read, however many keys it
//! missed. The first store of one of its keys answers it.

use std::collections::VecDeque;

use super::Micros;
use super::hashed::Map;
use super::request::{KINDS, Kind, Request};

/// The maximum number of tracked keys: in total, and of one read. At the first limit, the oldest reads are
/// forgotten.
const KEYS_MAX: usize = 65_536;
const KEYS_OF_READ_MAX: usize = 256;
/// The maximum number of tracked reads of one key. At the limit, a store no longer answers the oldest.
const READS_OF_KEY_MAX: usize = 32;
/// A store later than this after a miss is not attributed to that miss.
const LATE: Micros = 30_000_000;

/// One read of the database.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub began: Micros,
    pub kind: Kind,
    /// The number of reads that were in flight when this one began: in total, and of its kind.
    pub ahead: usize,
    pub ahead_of_kind: usize,
    /// Whether the connection has missed other keys since.
    pub went_on: bool,
    /// Whether another client has missed one of the keys during the read.
    pub is_shared: bool,
    pub is_answered: bool,
    is_in_flight: bool,
    connection: Option<u64>,
    part_of: Option<u64>,
}

/// A read that has not stored a certain key yet.
#[derive(Debug, Clone, Copy)]
struct Reader {
    read: u64,
    /// Whether other clients may wait for the value. False if the key's server is down, or if the key was
    /// deleted after the miss.
    is_useful: bool,
    /// How often the same connection has missed the key again.
    repeats: u32,
    /// When the oldest read began whose store could be taken for this one's.
    rival_began: Micros,
}

/// The read that a store has answered.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answer {
    /// The read as it was before the store.
    pub read: Read,
    /// When the oldest read began from which the store could have come.
    pub earliest: Micros,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The reads and their keys, oldest first. Reads are numbered, and the oldest has the number `first`.
    all: VecDeque<(Read, Vec<u64>)>,
    first: u64,
    /// The number of the oldest read that is not overdue.
    first_current: u64,
    keys: usize,
    of_key: Map<Vec<Reader>>,
    /// The latest read of each connection.
    latest: Map<u64>,
    in_flight: usize,
    in_flight_of_kind: [usize; KINDS],
}

impl Reads {
    pub(super) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    fn place(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    fn get(&self, number: u64) -> Option<&Read> {
        self.all.get(self.place(number)?).map(|(read, _)| read)
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut (Read, Vec<u64>)> {
        let place = self.place(number)?;
        self.all.get_mut(place)
    }

    /// Begins a read without keys, and returns its number.
    pub(super) fn begin(&mut self, now: Micros, request: &Request<'_>) -> u64 {
        let number = self.first + self.all.len() as u64;
        let of_kind = &mut self.in_flight_of_kind[request.kind.index()];
        let read = Read {
            began: now,
            kind: request.kind,
            ahead: self.in_flight,
            ahead_of_kind: *of_kind,
            went_on: false,
            is_shared: false,
            is_answered: false,
            is_in_flight: true,
            connection: request.connection,
            part_of: request.part_of,
        };
        *of_kind += 1;
        self.in_flight += 1;
        self.all.push_back((read, Vec::new()));
        if let Some(connection) = request.connection {
            self.latest.insert(connection, number);
        }
        number
    }

    /// Adds a request's keys to a read.
    pub(super) fn add(&mut self, number: u64, request: &Request<'_>) {
        let Some((read, keys)) = self.get_mut(number) else {
            return;
        };
        let added = &request.keys[..request.keys.len().min(KEYS_OF_READ_MAX - keys.len())];
        keys.extend(added);
        let began = read.began;
        self.keys += added.len();
        for key in added {
            let readers = self.of_key.entry(*key).or_default();
            if readers.len() >= READS_OF_KEY_MAX {
                readers.remove(0);
            }
            let oldest = readers
                .first()
                .and_then(|oldest| oldest.read.checked_sub(self.first));
            let oldest = oldest.and_then(|place| self.all.get(usize::try_from(place).ok()?));
            readers.push(Reader {
                read: number,
                is_useful: request.is_storable,
                repeats: 0,
                rival_began: oldest.map_or(began, |(oldest, _)| oldest.began),
            });
        }
    }

    /// Stops counting a read as in flight. Its client may still store the values.
    pub(super) fn land(&mut self, number: u64) {
        if let Some((read, _)) = self.get_mut(number)
            && std::mem::take(&mut read.is_in_flight)
        {
            let kind = read.kind;
            self.in_flight -= 1;
            self.in_flight_of_kind[kind.index()] -= 1;
        }
    }

    /// Returns the number and the start of the latest read of a request's connection, unless it is overdue.
    fn latest(&self, request: &Request<'_>) -> Option<(u64, &Read)> {
        let number = *self.latest.get(&request.connection?)?;
        if number < self.first_current {
            return None;
        }
        Some((number, self.get(number)?))
    }

    /// Returns the read that earlier misses of the same request have begun.
    pub(super) fn of_request(&self, request: &Request<'_>) -> Option<u64> {
        let (number, read) = self.latest(request)?;
        (read.part_of.is_some() && read.part_of == request.part_of).then_some(number)
    }

    /// Returns the read that the request's connection has begun at this very time.
    pub(super) fn of_pipeline(&self, now: Micros, request: &Request<'_>) -> Option<u64> {
        let (number, read) = self.latest(request)?;
        (!request.is_in_turn && read.began == now && !read.is_answered).then_some(number)
    }

    /// Records that the request's connection has gone on to other keys. Returns its previous read.
    pub(super) fn went_on(&mut self, request: &Request<'_>) -> Option<u64> {
        let number = self.latest.remove(&request.connection?)?;
        self.get_mut(number)?.0.went_on = true;
        Some(number)
    }

    /// Returns the reads of a key that are not overdue.
    fn current(&self, key: u64) -> impl Iterator<Item = (&Reader, &Read)> {
        let readers = self.of_key.get(&key).into_iter().flatten();
        let readers = readers.filter(|reader| reader.read >= self.first_current);
        readers.filter_map(|reader| Some((reader, self.get(reader.read)?)))
    }

    /// Whether a connection other than `except` is reading a value of `key` that is worth waiting for.
    pub(super) fn is_read(&self, key: u64, except: Option<u64>) -> bool {
        self.current(key)
            .any(|(reader, read)| reader.is_useful && (except.is_none() || read.connection != except))
    }

    /// If the request's connection is already reading all its keys, counts the repeated miss. Returns how often
    /// that has happened.
    pub(super) fn repeat(&mut self, request: &Request<'_>) -> Option<u32> {
        if !request.is_storable {
            return None;
        }
        let connection = Some(request.connection?);
        let own = |key: &u64| {
            let own = self.current(*key).find(|(_, read)| read.connection == connection);
            own.map(|(reader, _)| reader.read)
        };
        let (first, others) = request.keys.split_first()?;
        let number = own(first)?;
        if !others.iter().all(|key| own(key).is_some()) {
            return None;
        }
        let readers = self.of_key.get_mut(first)?;
        let reader = readers.iter_mut().find(|reader| reader.read == number)?;
        reader.repeats = reader.repeats.saturating_add(1);
        Some(reader.repeats)
    }

    /// Records that another client has missed `key` while it is read.
    pub(super) fn share(&mut self, key: u64) {
        let number = self.current(key).next().map(|(reader, _)| reader.read);
        if let Some((read, _)) = number.and_then(|number| self.get_mut(number)) {
            read.is_shared = true;
        }
    }

    /// Answers the read from which a store of `key` most likely comes: the oldest that is not overdue, or else
    /// the newest.
    pub(super) fn stored(&mut self, key: u64) -> Option<Answer> {
        let readers = self.of_key.get_mut(&key)?;
        let current = readers
            .iter()
            .position(|reader| reader.read >= self.first_current);
        let reader = readers.remove(current.unwrap_or(readers.len() - 1));
        // The key has a value now. If it goes missing again, the other reads are too old to wait for.
        readers.iter_mut().for_each(|other| other.is_useful = false);
        if readers.is_empty() {
            self.of_key.remove(&key);
        }
        self.land(reader.read);
        let (read, _) = self.get_mut(reader.read)?;
        let answer = Answer {
            read: *read,
            earliest: reader.rival_began,
        };
        read.is_answered = true;
        Some(answer)
    }

    pub(super) fn deleted(&mut self, key: u64) {
        for reader in self.of_key.get_mut(&key).into_iter().flatten() {
            reader.is_useful = false;
        }
    }

    /// When the oldest read that is not overdue began.
    pub(super) fn oldest_current(&self) -> Option<Micros> {
        self.get(self.first_current).map(|read| read.began)
    }

    /// Marks the next read as overdue if it is older than `hold`, or if too many keys are tracked. Returns it
    /// with the keys that it has not stored.
    pub(super) fn next_overdue(&mut self, now: Micros, hold: Micros) -> Option<(Read, Vec<u64>)> {
        self.forget_old(now);
        let number = self.first_current;
        let (read, keys) = self.all.get(self.place(number)?)?;
        if now < read.began + hold && self.keys <= KEYS_MAX {
            return None;
        }
        let is_open = |key: &u64| {
            let mut readers = self.of_key.get(key).into_iter().flatten();
            readers.any(|reader| reader.read == number)
        };
        let overdue = (*read, keys.iter().copied().filter(is_open).collect());
        self.land(number);
        self.first_current += 1;
        Some(overdue)
    }

    fn forget_old(&mut self, now: Micros) {
        while self.first < self.first_current
            && let Some((read, _)) = self.all.front()
            && (now >= read.began + LATE || self.keys > KEYS_MAX)
            && let Some((read, keys)) = self.all.pop_front()
        {
            self.keys -= keys.len();
            for key in keys {
                if let Some(readers) = self.of_key.get_mut(&key) {
                    readers.retain(|reader| reader.read != self.first);
                    if readers.is_empty() {
                        self.of_key.remove(&key);
                    }
                }
            }
            if let Some(connection) = read.connection
                && self.latest.get(&connection) == Some(&self.first)
            {
                self.latest.remove(&connection);
            }
            self.first += 1;
        }
    }
}

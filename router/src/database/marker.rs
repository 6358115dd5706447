//! The marker of a key: the misses that clients have not answered yet, and which of them came before a delete.
//! It decides whether a store may carry a value from before that delete.
//!
//! A store does not say which miss it answers, and a connection pool may send it over any connection. So the
//! marker counts. If `n` misses from before the delete are open, at most `n` stores are old. Stores are dropped
//! until one of these holds:
//!
//! - All misses are answered.
//! - `n + 1` stores have brought the same value. One of them is fresh, so the value is.
//! - The time in which a miss may be answered is over.
//!
//! Django's `get_or_set` reads the key again after its `add`, and never answers that miss. Counting such an *echo*
//! would make each dropped store cause another one. An echo is therefore remembered, but not counted.
//!
//! `docs/model/late_stores.rs` includes this file, so it uses only `std` and edition 2021.

/// Unix time or a duration, in milliseconds.
pub(crate) type Millis = u64;

/// How soon after an `add` a get counts as its echo.
pub(crate) const ECHO_WITHIN: Millis = 2000;
/// How many misses are listed with their connection. Further ones are counted in groups.
const LISTED_MAX: usize = 32;
/// Into how many groups the time for an answer is divided.
const GROUPS: Millis = 16;
/// After this many stores over a connection without a miss, the clients are taken to share a connection pool.
const STRAYS_OF_A_POOL: u8 = 2;
/// How long a marker without misses is kept. A store that is under way must still learn of a delete.
const EMPTY_LASTS: Millis = 10_000;
/// Stands for the number of doubtful stores of a value that is known to be fresh.
const PROVEN: u32 = u32::MAX;
/// The first byte of a stored marker.
const FORMAT: u8 = 1;

/// The times that a marker allows for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Terms {
    /// The longest time from a miss to its store.
    pub store_within: Millis,
    /// How long after a delete every store is dropped, and every miss counts as one from before it.
    pub refill_after: Millis,
}

/// Identifies a client's connection among those of all routers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Connection(pub u32);

impl Connection {
    pub(crate) const UNKNOWN: Self = Self(0);
}

/// What a client did with the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    Miss(Connection),
    /// A miss of the first get after an `add` over the same connection.
    MissAfterAdd(Connection),
    /// A `set`, with a hash of its value.
    Set(Connection, u64),
    Add(Connection, u64),
    Delete,
}

/// What to do with a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Verdict {
    /// The request answers no miss. Pass it on.
    Unrelated,
    /// Store the value, and take it back if the key is deleted meanwhile.
    Fresh,
    /// The value may be old. Drop it.
    Doubtful,
    /// Drop the value. A miss was not counted, so the value that the key holds may be old too.
    Surplus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum State {
    /// A store is expected.
    Open,
    /// Probably no store will follow.
    Echo,
    /// A store over another connection was taken for its answer.
    Taken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Miss {
    connection: Connection,
    at: Millis,
    /// More than 1 only in a group, whose connection is unknown.
    count: u32,
    state: State,
    is_old: bool,
}

/// The state of one key. It is stored as an item beside the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Marker {
    /// Oldest first.
    misses: Vec<Miss>,
    /// At most this many stores can still bring an old value, and only until `old_until`.
    old: u32,
    old_until: Millis,
    deletes: u32,
    deleted_at: Millis,
    /// The hash of the last value that was offered since the delete, and how many more stores of it are doubtful.
    offered: Option<(u64, u32)>,
    strays: u8,
    /// With a connection pool: how many dropped `add`s have not had their echo, and until when it may come.
    echoes_due: u32,
    echoes_until: Millis,
}

impl Marker {
    /// Changes whenever the key is deleted.
    pub(crate) const fn deletes(&self) -> u32 {
        self.deletes
    }

    /// Records an event. The verdict matters only for stores.
    pub(crate) fn on(&mut self, event: Event, now: Millis, terms: Terms) -> Verdict {
        self.on_time(now, terms);
        match event {
            Event::Miss(connection) | Event::MissAfterAdd(connection) => {
                let is_echo = match self.is_pooled() {
                    true => self.echoes_due > 0,
                    false => event == Event::MissAfterAdd(connection),
                };
                self.echoes_due = self.echoes_due.saturating_sub(1);
                self.missed(
                    connection,
                    if is_echo { State::Echo } else { State::Open },
                    now,
                    terms,
                );
            }
            Event::Delete => self.deleted(now, terms),
            Event::Set(connection, value) | Event::Add(connection, value) => {
                let is_filled = self.is_proven();
                let verdict = match self.stored(connection, value) {
                    Verdict::Unrelated if self.is_closed(now, terms) => Verdict::Doubtful,
                    verdict => verdict,
                };
                match verdict {
                    // The echoes will find a value.
                    Verdict::Fresh | Verdict::Unrelated => self.echoes_due = 0,
                    _ if matches!(event, Event::Add(..)) && self.is_pooled() && !is_filled => {
                        self.echoes_due = self.echoes_due.saturating_add(1);
                        self.echoes_until = now + ECHO_WITHIN;
                    }
                    _ => {}
                }
                return verdict;
            }
        }
        Verdict::Unrelated
    }

    /// Records that the key may have been deleted at the time `at`, without a change of its marker.
    pub(crate) fn catch_up(&mut self, at: Millis, terms: Terms) {
        if self.deleted_at < at && self.misses.iter().any(|miss| miss.at < at) {
            self.deleted(at, terms);
        }
    }

    /// Whether a marker that did not exist must be stored now.
    pub(crate) fn is_needed(&self, terms: Terms) -> bool {
        !self.misses.is_empty() || self.deletes > 0 && terms.refill_after > 0
    }

    /// How long the server must keep the marker.
    pub(crate) fn lasts(&self, terms: Terms) -> Millis {
        let misses = if self.misses.is_empty() {
            0
        } else {
            2 * terms.store_within
        };
        EMPTY_LASTS + misses.max(terms.refill_after)
    }

    const fn is_closed(&self, now: Millis, terms: Terms) -> bool {
        terms.refill_after > 0 && now < self.deleted_at.saturating_add(terms.refill_after)
    }

    const fn is_pooled(&self) -> bool {
        self.strays >= STRAYS_OF_A_POOL
    }

    const fn is_proven(&self) -> bool {
        matches!(self.offered, Some((_, PROVEN)))
    }

    fn open(&self) -> u32 {
        let open = self.misses.iter().filter(|miss| miss.state == State::Open);
        open.fold(0, |sum, miss| sum.saturating_add(miss.count))
    }

    /// Echoes count here. If one was a real miss, its store may have been taken for the answer to an old one.
    fn unanswered(&self) -> u32 {
        let echoes = self.misses.iter().filter(|miss| miss.state == State::Echo);
        echoes.fold(self.open(), |sum, _| sum.saturating_add(1))
    }

    fn on_time(&mut self, now: Millis, terms: Terms) {
        let is_pooled = self.is_pooled();
        self.misses.retain_mut(|miss| {
            let is_over = now >= miss.at.saturating_add(terms.store_within);
            // With a pool, this miss may stand for a later one that was taken as answered.
            if is_over && is_pooled && miss.state == State::Open {
                (miss.state, miss.at) = (State::Echo, miss.at.saturating_add(terms.store_within));
            }
            now < miss.at.saturating_add(terms.store_within)
        });
        self.old = if now < self.old_until {
            self.old.min(self.unanswered())
        } else {
            0
        };
        if now >= self.echoes_until {
            self.echoes_due = 0;
        }
    }

    fn missed(&mut self, connection: Connection, state: State, now: Millis, terms: Terms) {
        let is_old = self.is_closed(now, terms);
        if is_old && state == State::Open {
            self.old = self.old.saturating_add(1);
            (self.old_until, self.offered) = (now + terms.store_within, None);
        }
        let mut miss = Miss {
            connection,
            at: now,
            count: 1,
            state,
            is_old,
        };
        if self.misses.len() >= LISTED_MAX {
            let oldest = |state| self.misses.iter().position(|miss| miss.state == state);
            if let Some(place) = oldest(State::Taken).or_else(|| oldest(State::Echo)) {
                self.misses.remove(place);
            } else if state != State::Open {
                return;
            } else {
                // The group's time is rounded up, so that no miss ends early.
                let step = (terms.store_within / GROUPS).max(1);
                (miss.connection, miss.at) = (Connection::UNKNOWN, now.next_multiple_of(step));
                let is_group = |other: &&mut Miss| other.connection == miss.connection && other.at >= miss.at;
                if let Some(group) = self.misses.iter_mut().find(is_group) {
                    group.count = group.count.saturating_add(1);
                    return;
                }
            }
        }
        self.misses.push(miss);
    }

    fn deleted(&mut self, at: Millis, terms: Terms) {
        self.misses.iter_mut().for_each(|miss| miss.is_old = true);
        let last = self.misses.iter().map(|miss| miss.at).max().unwrap_or(0);
        (self.old, self.old_until) = (self.open(), last.max(at).saturating_add(terms.store_within));
        (self.deletes, self.deleted_at) = (self.deletes.wrapping_add(1), at.max(self.deleted_at));
        self.offered = None;
    }

    fn stored(&mut self, connection: Connection, value: u64) -> Verdict {
        let Some(place) = self.answered(connection) else {
            return Verdict::Unrelated;
        };
        let miss = self.misses[place];
        let is_own = miss.connection == connection;
        let verdict = match miss.state {
            State::Open => self.judge(value),
            _ if self.offered == Some((value, PROVEN)) => Verdict::Fresh,
            _ if miss.is_old => Verdict::Surplus,
            _ => self.judge(value),
        };
        if !is_own && miss.connection != Connection::UNKNOWN {
            self.strays = self.strays.saturating_add(1).min(STRAYS_OF_A_POOL);
        }
        // The key is deleted now. A store that was let through just before must be taken back too.
        self.deletes = self.deletes.wrapping_add(u32::from(verdict == Verdict::Surplus));
        if miss.count > 1 {
            self.misses[place].count -= 1;
        } else if miss.state == State::Open
            && !is_own
            && !self.is_pooled()
            && miss.connection != Connection::UNKNOWN
        {
            self.misses[place].state = State::Taken;
        } else {
            self.misses.remove(place);
        }
        self.old = self.old.min(self.unanswered());
        verdict
    }

    /// The miss that a store is taken to answer. The newest one is chosen, so that misses without an answer end.
    fn answered(&self, connection: Connection) -> Option<usize> {
        let last = |fits: &dyn Fn(&Miss) -> bool| self.misses.iter().rposition(fits);
        let open_of = |connection| last(&|miss| miss.connection == connection && miss.state == State::Open);
        let own = || {
            open_of(connection)
                .or_else(|| last(&|miss| miss.connection == connection && miss.is_old))
                .or_else(|| last(&|miss| miss.connection == connection))
                .or_else(|| open_of(Connection::UNKNOWN))
        };
        (!self.is_pooled())
            .then(own)
            .flatten()
            .or_else(|| last(&|miss| miss.state == State::Open))
            .or_else(|| last(&|miss| miss.state == State::Echo && miss.is_old))
            .or_else(|| last(&|miss| miss.state == State::Echo))
    }

    fn judge(&mut self, value: u64) -> Verdict {
        let doubtful = match self.offered {
            Some((offered, PROVEN)) if offered == value => 0,
            Some((offered, doubtful)) if offered == value => doubtful.min(self.old),
            _ => self.old,
        };
        match doubtful.checked_sub(1) {
            Some(left) => {
                self.offered = Some((value, left.min(PROVEN - 1)));
                Verdict::Doubtful
            }
            None => {
                self.offered = (self.old > 0).then_some((value, PROVEN));
                Verdict::Fresh
            }
        }
    }

    /// Writes the marker as the value of an item. All numbers take 8 bytes, least significant first.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (value, doubtful) = self
            .offered
            .map_or((0, 0), |(value, left)| (value, u64::from(left) + 1));
        let pair = |high: u32, low: u32| u64::from(high) << 32 | u64::from(low);
        let head = [
            pair(self.old, self.deletes),
            self.old_until,
            self.deleted_at,
            value,
            doubtful,
            pair(self.strays.into(), self.echoes_due),
            self.echoes_until,
        ];
        let misses = self.misses.iter().flat_map(|miss| {
            let time = miss.at << 3 | (miss.state as u64) << 1 | u64::from(miss.is_old);
            [pair(miss.connection.0, miss.count), time]
        });
        let numbers = head.into_iter().chain(misses).flat_map(u64::to_le_bytes);
        std::iter::once(FORMAT).chain(numbers).collect()
    }

    /// Reads what [`Marker::encode`] wrote.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut numbers = bytes.strip_prefix(&[FORMAT])?.chunks(8);
        let mut next = || Some(u64::from_le_bytes(numbers.next()?.try_into().ok()?));
        let pair = |number: u64| {
            (
                (number >> 32) as u32,
                u32::try_from(number & 0xFFFF_FFFF).unwrap_or(0),
            )
        };
        let ((old, deletes), old_until, deleted_at) = (pair(next()?), next()?, next()?);
        let (value, doubtful) = (next()?, next()?.checked_sub(1));
        let ((strays, echoes_due), echoes_until) = (pair(next()?), next()?);
        let read_miss = || {
            let ((connection, count), time) = (pair(next()?), next()?);
            Some(Miss {
                connection: Connection(connection),
                at: time >> 3,
                count,
                state: *[State::Open, State::Echo, State::Taken].get((time >> 1 & 3) as usize)?,
                is_old: time & 1 == 1,
            })
        };
        Some(Self {
            misses: std::iter::from_fn(read_miss).take(4 * LISTED_MAX).collect(),
            old,
            old_until,
            deletes,
            deleted_at,
            offered: doubtful.and_then(|left| Some((value, u32::try_from(left).ok()?))),
            strays: u8::try_from(strays).ok()?,
            echoes_due,
            echoes_until,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Connection, Event, Marker, Terms, Verdict};

    const TERMS: Terms = Terms {
        store_within: 60_000,
        refill_after: 0,
    };

    /// Plays a story, and returns `+` for each store that passes, and `-` for each that is dropped. `m1` is a miss
    /// over connection 1, and `e1` one after an `add`. `s1x` and `a1x` store the value `x`. `d` is a delete, `t` a
    /// `TRUNCATE`, and `w` waits 40 s.
    fn play(story: &str, terms: Terms) -> String {
        let (mut marker, mut now, mut verdicts) = (Marker::default(), 1_000_000, String::new());
        for step in story.split(' ') {
            now += 1;
            let (connection, value) = (step.as_bytes().get(1).copied(), step.as_bytes().get(2).copied());
            let (connection, value) = (
                Connection(connection.unwrap_or(0).into()),
                value.unwrap_or(0).into(),
            );
            let event = match &step[..1] {
                "m" => Event::Miss(connection),
                "e" => Event::MissAfterAdd(connection),
                "s" => Event::Set(connection, value),
                "a" => Event::Add(connection, value),
                "d" => Event::Delete,
                "t" => {
                    marker.catch_up(now, terms);
                    continue;
                }
                _ => {
                    now += 40_000;
                    continue;
                }
            };
            match marker.on(event, now, terms) {
                _ if value == 0 => {}
                Verdict::Fresh | Verdict::Unrelated => verdicts.push('+'),
                Verdict::Doubtful | Verdict::Surplus => verdicts.push('-'),
            }
            assert_eq!(Marker::decode(&marker.encode()).as_ref(), Some(&marker));
        }
        verdicts
    }

    #[test]
    fn a_store_is_dropped_only_while_it_may_answer_a_miss_from_before_the_delete() {
        for (story, verdicts, why) in [
            ("s1x d s1y", "++", "no miss"),
            ("m1 s2x d s3y", "++", "the miss was answered"),
            ("d m1 s1x", "+", "the miss came after the delete"),
            ("m1 d s2x m1 s1y", "-+", "another connection"),
            ("m1 m2 d s1x a2x m1 a1y", "--+", "two readers"),
            ("m1 m2 s1x d s2x", "+-", "the key was filled in between"),
            ("m1 d m2 s2y s1x", "--", "either store may be the old one"),
            (
                "m1 d m2 s2y m2 s2y s1x",
                "-+-",
                "two equal values prove each other",
            ),
            (
                "m1 d m2 s2y m2 s2y d m2 s2y",
                "-+-",
                "a proof ends with the next delete",
            ),
            ("m1 d w m2 s2y w m2 s2z", "-+", "the time is over"),
            (
                "m1 s2y d s1x",
                "+-",
                "a write without a read does not hide the miss",
            ),
            ("m1 d a1x e1 d m2 a2y", "-+", "an echo is not counted"),
            ("m1 d a1x e1 d a1y", "--", "but its own answer is dropped"),
            ("m1 t s2x t m1 s1y", "-+", "a truncated table"),
        ] {
            assert_eq!(play(story, TERMS), verdicts, "{story}: {why}");
        }
    }

    #[test]
    fn nothing_is_stored_until_refill_after() {
        let refill_after = 1000;
        assert_eq!(
            play(
                "d s2x m1 s1x m1 s1x m2 w s2x m1 s1y",
                Terms {
                    refill_after,
                    ..TERMS
                }
            ),
            "----+"
        );
    }

    #[test]
    fn a_popular_key_costs_one_store_for_each_open_miss_and_change() {
        for (add, echo) in [("a2", "e2"), ("a3", "m4")] {
            let round = format!(" d m2 {add}x {echo} m2 {add}x");
            let story = format!("m5 a6x m5 a6x m1{}", round.repeat(50));
            let story = if echo == "e2" { &story[14..] } else { &story };
            assert!(play(story, TERMS).ends_with(&"-+".repeat(50)), "{add}");
        }
    }

    #[test]
    fn any_number_of_misses_is_counted_in_a_small_marker() {
        let (mut marker, clients) = (Marker::default(), || (1..=5000).map(Connection));
        for connection in clients() {
            marker.on(Event::Miss(connection), connection.0.into(), TERMS);
        }
        marker.on(Event::Delete, 6000, TERMS);
        assert!(marker.encode().len() < 1000);
        for connection in clients() {
            assert_eq!(
                marker.on(Event::Set(connection, 7), 6000, TERMS),
                Verdict::Doubtful
            );
        }
        assert_eq!(
            marker.on(Event::Set(Connection(1), 8), 6000, TERMS),
            Verdict::Unrelated
        );
    }
}

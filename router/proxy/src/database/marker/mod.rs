//! The marker of a key: the misses that clients have not answered yet, and which of them came before a delete.
//! It decides whether a store may carry a value from before that delete.
//!
//! A store does not say which miss it answers, and a connection pool may send it over any connection. So the
//! marker counts. If `n` misses from before the delete are open, at most `n` stores are old. A value is *certain*
//! to be fresh if one of these holds:
//!
//! - All misses are answered.
//! - `n + 1` stores have brought the same value. One of them is fresh, so the value is.
//! - The time in which a miss may be answered is over.
//!
//! Connections give only hints, because threads may share them. A value that a hint speaks for is stored
//! *briefly*, so a wrong hint leaves no old value behind. The hints are:
//!
//! - The store comes over a connection that has missed the key since the delete.
//! - Django's `get_or_set` reads the key again after its `add`, and never answers that miss. If such an *echo*
//!   held stores back, each dropped store would cause another one.
//!
//! A lock cannot be stored briefly, so [`Marker::is_lock`] has its own rule.
//!
//! `docs/model/late_stores.rs` includes this module, so it uses only `std` and edition 2021.

pub(crate) mod lost;
mod stored;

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
/// After this many stores in a row over the connection of a miss, each client is taken to have its own connection.
const STREAK_OF_OWN_CONNECTIONS: u8 = 3;
/// After this many more stores than old misses, those are taken to get no answer.
const SPARE_STORES: u32 = 2;
/// Clients that compete for a lock answer their misses within this time.
const COMPETES_WITHIN: Millis = 1000;
/// How long a marker without misses is kept. A store that is under way must still learn of a delete.
const EMPTY_LASTS: Millis = 10_000;

/// What a marker allows for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Terms {
    /// The longest time from a miss to its store.
    pub store_within: Millis,
    /// How long after a delete every store is dropped, and every miss counts as one from before it.
    pub refill_after: Millis,
    /// Whether a rule names the key. Then each change of its row causes an [`Event::Change`].
    pub has_rule: bool,
}

/// Identifies a client's connection among those of all routers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Connection(pub u32);

impl Connection {
    pub(crate) const UNKNOWN: Self = Self(0);

    /// Stands for the connection in a set of 64 bits. The lowest bit of its number is not random.
    const fn bit(self) -> u64 {
        1 << ((self.0 >> 1) % u64::BITS)
    }
}

/// Whether a value expires within [`Terms::store_within`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Life {
    Short,
    Long,
}

/// What happened to the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    Miss(Connection),
    /// A miss of the first get after an `add` over the same connection.
    MissAfterAdd(Connection),
    /// A `set`, with a hash of its value.
    Set(Connection, u64),
    Add(Connection, u64, Life),
    /// A client's delete. It may report a change, or release a lock.
    Delete(Connection),
    /// The router's delete for a changed row.
    Change,
}

/// What to do with a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Verdict {
    /// The request answers no miss. Pass it on.
    Unrelated,
    /// Store the value, and take it back if the key is deleted meanwhile.
    Fresh,
    /// Like `Fresh`, but only a hint says so. Store the value briefly.
    Likely,
    /// The value may be old. Drop it.
    Doubtful,
    /// Drop the value. It contradicts the hint for the brief value that the key holds, so delete that too.
    Surplus,
}

/// Who has deleted the key last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Deleter {
    #[default]
    Router,
    Client,
    /// A client that has added the key over the same connection, as the holder of a lock does.
    Holder,
}

/// What the stores since the last miss and delete have left in the key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Content {
    #[default]
    Nothing,
    Brief,
    Lasting,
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

/// A count of the stores that can still bring an old value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct SuspectStores {
    old: u32,
    /// How many more stores of the value that was offered last are in doubt.
    left: u32,
}

impl SuspectStores {
    /// Counts a store, and returns whether its value is beyond doubt.
    fn clears(&mut self, offered: Option<u64>, value: u64) -> bool {
        let left = match offered == Some(value) {
            true => self.left.min(self.old),
            false => self.old,
        };
        self.left = left.saturating_sub(1);
        left == 0
    }
}

/// The state of one key. It is stored as an item beside the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Marker {
    /// Oldest first.
    misses: Vec<Miss>,
    /// Counts all misses, and all but the echoes. Both counts end at `old_until`.
    certain: SuspectStores,
    likely: SuspectStores,
    old_until: Millis,
    /// Like `old_until`, but without the deletes that may have released a lock.
    changed_until: Millis,
    deletes: u32,
    deleted_at: Millis,
    /// The hash of the last value that was offered since the delete.
    offered: Option<u64>,
    /// After how many more stores the old misses are taken to get no answer.
    timeout: u32,
    /// The connections that have added the key since the delete.
    adders: u64,
    deleter: Deleter,
    content: Content,
    strays: u8,
    streak: u8,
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
                let state = if is_echo { State::Echo } else { State::Open };
                self.missed(connection, state, now, terms);
            }
            Event::Change => self.deleted(Deleter::Router, now, terms),
            Event::Delete(connection) => {
                let is_holder = self.adders & connection.bit() != 0;
                let deleter = if is_holder {
                    Deleter::Holder
                } else {
                    Deleter::Client
                };
                self.deleted(deleter, now, terms);
            }
            Event::Set(connection, value) => return self.stored(connection, value, None, now, terms),
            Event::Add(connection, value, life) => {
                return self.stored(connection, value, Some(life), now, terms);
            }
        }
        Verdict::Unrelated
    }

    /// Records that the key may have been deleted at the time `at`, without a change of its marker.
    pub(crate) fn catch_up(&mut self, at: Millis, terms: Terms) {
        if self.deleted_at < at && self.misses.iter().any(|miss| miss.at < at) {
            self.deleted(Deleter::Router, at, terms);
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

    fn count(&self, state: State) -> u32 {
        let misses = self.misses.iter().filter(|miss| miss.state == state);
        misses.fold(0, |sum, miss| sum.saturating_add(miss.count))
    }

    fn unanswered(&self) -> u32 {
        self.count(State::Open).saturating_add(self.count(State::Echo))
    }

    fn has_old_miss(&self, connection: Connection) -> bool {
        let is_its = |miss: &Miss| miss.connection == connection && miss.state == State::Open;
        self.misses.iter().any(|miss| miss.is_old && is_its(miss))
    }

    fn on_time(&mut self, now: Millis, terms: Terms) {
        let is_pooled = self.is_pooled();
        self.misses.retain_mut(|miss| {
            let is_over = now >= miss.at.saturating_add(terms.store_within);
            // With a pool, this miss may stand for a later one that was taken as answered.
            if is_over && is_pooled && miss.state == State::Open {
                miss.state = State::Echo;
                miss.at = miss.at.saturating_add(terms.store_within);
            }
            now < miss.at.saturating_add(terms.store_within)
        });
        if now >= self.old_until {
            self.certain.old = 0;
            self.likely.old = 0;
        }
        self.limit_doubts();
        if now >= self.echoes_until {
            self.echoes_due = 0;
        }
    }

    /// No more stores can be old than misses are open.
    fn limit_doubts(&mut self) {
        self.certain.old = self.certain.old.min(self.unanswered());
        self.likely.old = self.likely.old.min(self.count(State::Open));
        if self.certain.old == 0 {
            self.changed_until = 0;
        }
    }

    fn missed(&mut self, connection: Connection, state: State, now: Millis, terms: Terms) {
        let is_old = self.is_closed(now, terms);
        if is_old {
            self.certain.old = self.certain.old.saturating_add(1);
            self.likely.old = self.likely.old.saturating_add(u32::from(state == State::Open));
            self.old_until = self.old_until.max(now + terms.store_within);
            self.changed_until = self.old_until;
            self.offered = None;
        }
        self.content = Content::Nothing;
        self.misses.push(Miss {
            connection,
            at: now,
            count: 1,
            state,
            is_old,
        });
        let is_listed = |miss: &Miss| miss.connection != Connection::UNKNOWN;
        let oldest = |state| {
            let fits = |miss: &Miss| is_listed(miss) && miss.state == state;
            self.misses.iter().position(fits)
        };
        let newest = self.misses.len() - 1;
        if connection == Connection::UNKNOWN {
            self.group(newest, terms);
        } else if self.misses.iter().filter(|miss| is_listed(miss)).count() > LISTED_MAX {
            match oldest(State::Taken) {
                Some(place) => drop(self.misses.remove(place)),
                None => self.group(oldest(State::Echo).unwrap_or(newest), terms),
            }
        }
    }

    /// Forgets the connection of a miss, and counts it with others of about the same time.
    fn group(&mut self, place: usize, terms: Terms) {
        let mut miss = self.misses.remove(place);
        // The time is rounded up, so that no miss ends early.
        let step = (terms.store_within / GROUPS).max(1);
        miss.connection = Connection::UNKNOWN;
        miss.at = miss.at.next_multiple_of(step);
        let name = |miss: &Miss| (miss.connection, miss.state, miss.at);
        match self.misses.iter_mut().find(|group| name(group) == name(&miss)) {
            Some(group) => {
                group.count = group.count.saturating_add(1);
                group.is_old |= miss.is_old;
            }
            None => self.misses.insert(place, miss),
        }
    }

    fn deleted(&mut self, deleter: Deleter, at: Millis, terms: Terms) {
        self.misses.iter_mut().for_each(|miss| miss.is_old = true);
        let last = self.misses.iter().map(|miss| miss.at).max().unwrap_or(0);
        self.old_until = last.max(at).saturating_add(terms.store_within);
        let unanswered = self.unanswered();
        let open = self.count(State::Open);
        self.certain.old = unanswered;
        self.likely.old = open;
        if deleter == Deleter::Router || deleter == Deleter::Client && !terms.has_rule {
            self.changed_until = self.old_until;
        }
        self.deleter = deleter;
        self.timeout = self.likely.old.saturating_add(SPARE_STORES);
        self.deletes = self.deletes.wrapping_add(1);
        self.deleted_at = at.max(self.deleted_at);
        self.offered = None;
        self.adders = 0;
        self.content = Content::Nothing;
    }

    /// Judges a store. `add` is `None` for a `set`.
    fn stored(
        &mut self,
        connection: Connection,
        value: u64,
        add: Option<Life>,
        now: Millis,
        terms: Terms,
    ) -> Verdict {
        let verdict = match self.answered(connection) {
            None if self.is_closed(now, terms) => Verdict::Doubtful,
            None => Verdict::Unrelated,
            Some(place) => {
                let miss = self.misses[place];
                let is_lock = add.is_some_and(|life| self.is_lock(connection, life, miss, now, terms));
                let may_be_lock = add.is_some() && self.deleter != Deleter::Router;
                let verdict = match self.judge(connection, value, miss) {
                    Verdict::Likely | Verdict::Surplus if may_be_lock && !self.is_stuck(now) => {
                        Verdict::Doubtful
                    }
                    verdict => verdict,
                };
                self.close(place, connection);
                if is_lock { Verdict::Fresh } else { verdict }
            }
        };
        match (verdict, add) {
            (Verdict::Doubtful, Some(_)) => {}
            (Verdict::Doubtful | Verdict::Surplus, _) => self.content = Content::Nothing,
            (Verdict::Likely, Some(_)) if self.content == Content::Lasting => {}
            (Verdict::Likely, _) => self.content = Content::Brief,
            (Verdict::Fresh | Verdict::Unrelated, _) => self.content = Content::Lasting,
        }
        if self.content != Content::Nothing {
            // The echoes will find a value.
            self.echoes_due = 0;
        } else if add.is_some() && self.is_pooled() {
            self.echoes_due = self.echoes_due.saturating_add(1);
            self.echoes_until = now + ECHO_WITHIN;
        }
        if add.is_some() && matches!(verdict, Verdict::Fresh | Verdict::Unrelated) {
            self.adders |= connection.bit();
        }
        verdict
    }

    /// The miss that a store is taken to answer. The newest one is chosen, so that misses without an answer end.
    fn answered(&self, connection: Connection) -> Option<usize> {
        let last = |fits: &dyn Fn(&Miss) -> bool| self.misses.iter().rposition(fits);
        let open_of = |connection| last(&|miss| miss.connection == connection && miss.state == State::Open);
        let own = || {
            open_of(connection)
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

    /// Whether an `add` that is taken to answer `miss` passes as a lock, although old misses are open.
    ///
    /// Only deletes that may have released the lock may lie behind those misses. If the `add` fills the key after
    /// all, its value must still go: by the delete for the changed row, or because it expires soon.
    fn is_lock(&self, connection: Connection, life: Life, miss: Miss, now: Millis, terms: Terms) -> bool {
        match terms.has_rule {
            _ if now < self.changed_until => false,
            true if miss.connection == connection => !miss.is_old,
            true => self.deleter == Deleter::Holder,
            false => life == Life::Short && !miss.is_old && !self.has_old_miss(connection),
        }
    }

    /// Whether stores are likely to be dropped for long. Only then may a brief value occupy a key that can be a lock.
    fn is_stuck(&self, now: Millis) -> bool {
        let is_slow = |miss: &Miss| {
            miss.is_old && miss.state != State::Taken && now.saturating_sub(miss.at) >= COMPETES_WITHIN
        };
        self.misses.iter().any(is_slow) && (self.likely.old == 0 || self.timeout == 0)
    }

    fn judge(&mut self, connection: Connection, value: u64, miss: Miss) -> Verdict {
        // The counts have lost this miss to a write without a read.
        if miss.state == State::Taken && miss.is_old {
            return Verdict::Doubtful;
        }
        let offered = self.offered.replace(value);
        let is_certain = self.certain.clears(offered, value);
        // In a pool, an open miss stands for any other, so it does not matter whether it is old.
        let may_be_fresh = !miss.is_old || self.is_pooled() && miss.state == State::Open;
        let is_likely = self.likely.clears(offered, value);
        let is_overdue = self.timeout == 0;
        self.timeout = self.timeout.saturating_sub(1);
        let is_own = miss.connection == connection && connection != Connection::UNKNOWN && !self.is_pooled();
        let is_trusted = self.streak >= STREAK_OF_OWN_CONNECTIONS && !self.has_old_miss(connection);
        if is_certain {
            Verdict::Fresh
        } else if may_be_fresh && (is_likely || is_own && (is_trusted || is_overdue)) {
            Verdict::Likely
        } else if miss.state == State::Echo && self.content == Content::Brief {
            Verdict::Surplus
        } else {
            Verdict::Doubtful
        }
    }

    /// Ends the miss at `place`, for a store over `connection`.
    fn close(&mut self, place: usize, connection: Connection) {
        let miss = self.misses[place];
        let is_stray = ![connection, Connection::UNKNOWN].contains(&miss.connection);
        self.strays = (self.strays.saturating_add(u8::from(is_stray))).min(STRAYS_OF_A_POOL);
        self.streak = match miss.connection == connection {
            true => self.streak.saturating_add(1).min(STREAK_OF_OWN_CONNECTIONS),
            false => 0,
        };
        if miss.count > 1 {
            self.misses[place].count -= 1;
        } else if miss.state == State::Open && is_stray && !self.is_pooled() {
            self.misses[place].state = State::Taken;
        } else {
            self.misses.remove(place);
        }
        self.limit_doubts();
    }
}

#[cfg(test)]
mod tests {
    use super::{Connection, Event, Life, Marker, Terms, Verdict};

    const RULE: Terms = Terms {
        store_within: 60_000,
        refill_after: 0,
        has_rule: true,
    };
    const LEASE_ROUTE: Terms = Terms {
        has_rule: false,
        ..RULE
    };

    /// Plays a story, and returns `+` for each store that passes, `~` for a brief one, `-` for one that is
    /// dropped, and `!` for a surplus. `m1` is a miss over connection 1, and `e1` one after an `add`. `s1x` and
    /// `a1x` store the value `x`, and `l1x` adds it with a short life. `d` is a changed row, `r1` a client's delete,
    /// `t` a `TRUNCATE`, and `w` waits 40 s.
    fn play(story: &str, terms: Terms) -> String {
        play_on(Marker::default(), story, terms)
    }

    fn play_on(mut marker: Marker, story: &str, terms: Terms) -> String {
        let mut now = 1_000_000;
        let mut verdicts = String::new();
        for step in story.split_whitespace() {
            now += 1;
            let byte = |place| step.as_bytes().get(place).copied().unwrap_or(0);
            let connection = Connection(u32::from(byte(1)) * 2);
            let value = byte(2).into();
            let event = match &step[..1] {
                "m" => Event::Miss(connection),
                "e" => Event::MissAfterAdd(connection),
                "s" => Event::Set(connection, value),
                "a" => Event::Add(connection, value, Life::Long),
                "l" => Event::Add(connection, value, Life::Short),
                "r" => Event::Delete(connection),
                "d" => Event::Change,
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
                Verdict::Likely => verdicts.push('~'),
                Verdict::Doubtful => verdicts.push('-'),
                Verdict::Surplus => verdicts.push('!'),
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
            ("m1 d m2 s2y m2 s2y s1x", "-+-", "equal values"),
            ("m1 d m2 s2y m2 s2y d m2 s2y", "-+-", "a delete ends a proof"),
            ("m1 d w m2 s2y w m2 s2z", "-+", "the time is over"),
            ("m1 s2y d s1x", "+-", "a write without a read hides no miss"),
            ("m1 d a1x e1 d a1y", "--", "the answer to an echo"),
            ("m1 t s2x t m1 s1y", "-+", "a truncated table"),
        ] {
            assert_eq!(play(story, RULE), verdicts, "{story}: {why}");
        }
    }

    #[test]
    fn a_value_that_only_a_hint_speaks_for_is_stored_briefly() {
        for (story, verdicts, why) in [
            ("m1 d a1x e1 d m2 a2y", "-~", "the echo may be a real miss"),
            ("m1 d a1x e1 d m2 a2x a1y", "-~!", "and was one"),
            ("m1 d a1x e1 d m2 a2y m2 a2y", "-~+", "equal values"),
            ("m1 d m2 s2a m2 s2b m2 s2c m2 s2d", "---~", "values that differ"),
            ("m1 d m1 s1a m1 s1b m1 s1c m1 s1d", "---~", "one connection"),
            ("m1 d m2 s3a m2 s3b m2 s3c m2 s2d", "----", "a connection pool"),
            ("m2 s2a m2 s2a m2 s2a m1 d m2 s2b s1a", "+++~-", "a streak"),
            ("m2 s2a m2 s2a m2 s2a m2 d m2 s2a", "+++-", "a shared connection"),
        ] {
            assert_eq!(play(story, RULE), verdicts, "{story}: {why}");
        }
    }

    #[test]
    fn a_miss_without_an_answer_does_not_block_a_lock() {
        for (story, with_rule, in_lease_route, why) in [
            ("m9 m1 l1a r1 m9 m2 l2b r2 m1 l1c", "+++", "+++", "a monitor"),
            ("m9 m9 l1a r1 m9 l1b r1 m9 l1c", "+++", "+++", "no read first"),
            ("m9 m1 a1a r1 m1 a1b", "++", "+-", "a long life"),
            ("m1 m1 l1a r1 m1 l1b", "++", "+-", "the same connection looked"),
            ("m9 m1 l1a r2 m1 l1b", "++", "+-", "another client deletes"),
            ("m9 m1 l1a r1 l9a", "+-", "+-", "a late fill"),
            ("m9 r1 l2a", "-", "-", "a late fill over another connection"),
            ("m9 m1 l1a r1 m1 s1b", "+-", "+-", "a set is no lock"),
            ("m9 m1 l1a d r1 m1 l1b", "+-", "+-", "the row has changed"),
        ] {
            assert_eq!(play(story, RULE), with_rule, "{story}: {why}");
            assert_eq!(play(story, LEASE_ROUTE), in_lease_route, "{story}: {why}");
        }
    }

    #[test]
    fn a_brief_value_does_not_occupy_a_lock_that_clients_will_soon_get() {
        for (story, verdicts, why) in [
            ("m2 a1x r1 m1 a1y", "++", "a write without a read"),
            (
                "m1 a1x m1 a1x m1 a1x m2 r1 m1 a1y a2z m1 a1y",
                "+++--+",
                "a competitor",
            ),
            (
                "m1 a1x e2 r1 m1 a1y a2z m1 a1y",
                "+--+",
                "one that was refused before",
            ),
            (
                "m1 a1x m1 a1x m9 m1 a1x w r1 m1 a1x e1 a1x",
                "+++-+",
                "equal values",
            ),
            (
                "m1 r2 a1x e1 w r2 m2 a2y",
                "-~",
                "an echo shows that it is no lock",
            ),
        ] {
            assert_eq!(play(story, LEASE_ROUTE), verdicts, "{story}: {why}");
        }
    }

    #[test]
    fn a_marker_of_format_1_still_holds_late_stores_back() {
        for (file, story, verdicts) in [
            ("open-miss", "s1x", "+"),
            ("open-miss", "d s2x m1 s1y", "-+"),
            ("deleted", "s1x a2x m1 a1y", "--+"),
            ("deleted", "m3 l3a", "-"),
            ("deleted", "w w m3 s3y", "+"),
            ("echo", "a1y", "-"),
            ("echo", "m2 a2x a1y", "~!"),
        ] {
            let path = format!("../../tests/stored/marker-1/{file}.bin");
            let marker = Marker::decode(&std::fs::read(path).unwrap()).unwrap();
            assert_eq!(play_on(marker, story, RULE), verdicts, "{file}: {story}");
        }
    }

    #[test]
    fn nothing_is_stored_until_refill_after() {
        let terms = Terms {
            refill_after: 1000,
            ..RULE
        };
        assert_eq!(play("d s2x m1 s1x m1 s1x m2 w s2x m1 s1y", terms), "----+");
        assert_eq!(play("r1 m1 a1x e1 a1x m1 a1x m1 a1x", terms), "----");
    }

    #[test]
    fn a_slow_reader_costs_a_popular_key_at_most_one_store_for_each_change() {
        let own = format!("m2 a2x m2 a2x m2 a2x m1{}", " d m2 a2x".repeat(50));
        assert!(play(&own, RULE).ends_with(&"~".repeat(50)));
        let pool = format!("m5 a6x m5 a6x m1{}", " d m2 a3x m4 m2 a3x".repeat(50));
        assert!(play(&pool, RULE).ends_with(&"-~".repeat(49)));
    }

    #[test]
    fn any_number_of_misses_is_counted_in_a_small_marker() {
        for miss in [Event::Miss, Event::MissAfterAdd] {
            let mut marker = Marker::default();
            let clients = || (1..=5000).map(Connection);
            for connection in clients() {
                marker.on(miss(connection), connection.0.into(), RULE);
            }
            marker.on(Event::Change, 6000, RULE);
            assert!(marker.encode().len() < 1000);
            let mut set = |connection, value| marker.on(Event::Set(connection, value), 6000, RULE);
            for connection in clients() {
                assert_eq!(set(connection, 7), Verdict::Doubtful);
            }
            assert_eq!(set(Connection(1), 8), Verdict::Unrelated);
        }
    }
}

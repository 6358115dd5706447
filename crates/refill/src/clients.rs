//! What clients do with the misses that they get.
//!
//! A miss that nobody stores can have four reasons: the key does not exist, its clients never store anything, they share connections
//! or have disappeared, or the database does not answer. Only in the last case must the limit stay: it may be the only thing that
//! keeps the database from being overloaded when it is back. [`Clients`] recognises this case by keys that clients used to store.

use super::Micros;

/// What clients did is remembered for three such periods. Time without any answer of the database does not count.
const PERIOD: Micros = 10_000_000;
/// So many misses must have had an outcome before anything is concluded from them.
const OUTCOMES_MIN: u32 = 8;
/// Clients store what they miss if one of so many misses is followed by a store.
const STORED_SHARE: u32 = 20;
/// If so many times more misses were followed by a store than not, one that is not followed by a store still waits for the database.
const NEARLY_ALL: u32 = 20;
/// Users share connections if another request came over the connection before one of so many stores.
const SHARED_SHARE: u32 = 100;
/// The database does not answer if clients do not store so many different keys in a row that they used to store. Between two of them
/// is less than this time.
const DOUBTS: u32 = 4;
const DOUBTS_GAP: Micros = 30_000_000;
/// After so long without any store, it is more likely that clients have changed.
const OUTAGE_MAX: Micros = 3_600_000_000;
/// Keys that are remembered. Others with the same place replace them.
const PLACES: usize = 65_536;

/// What is known of all clients together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    Unknown,
    Store,
    DoNotStore,
}

/// What was done with a key when it was missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Past {
    Nothing,
    Stored,
    NotStored,
    /// Twice in a row or more often. A warm cache misses it as often as a cold one, so the database is used to it.
    NeverStored,
}

impl Past {
    /// In the order of their numbers.
    const ALL: [Self; 4] = [Self::Nothing, Self::Stored, Self::NotStored, Self::NeverStored];
}

/// Misses in one period, by what followed.
#[derive(Debug, Clone, Copy, Default)]
struct Outcomes {
    stored: u32,
    not_stored: u32,
    /// Stores before which another request had come over the connection of the miss.
    went_on: u32,
}

#[derive(Debug)]
pub(super) struct Clients {
    outcomes: [Outcomes; 3],
    period: Micros,
    /// For each place, 14 bits of the key's hash and its [`Past`].
    keys: Box<[u16]>,
    stored_at: Micros,
    /// Keys in a row that clients used to store, and did not; and when the last one was missed.
    doubts: (u32, Micros),
    /// Since when the database has not answered.
    away_since: Option<Micros>,
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            outcomes: Default::default(),
            period: 0,
            keys: vec![0; PLACES].into(),
            stored_at: 0,
            doubts: (0, 0),
            away_since: None,
        }
    }
}

impl Clients {
    fn sum(&self, of: fn(&Outcomes) -> u32) -> u32 {
        self.outcomes.iter().map(of).sum()
    }

    pub(super) fn habit(&self) -> Habit {
        let (stored, not_stored) = (self.sum(|of| of.stored), self.sum(|of| of.not_stored));
        if stored + not_stored < OUTCOMES_MIN {
            Habit::Unknown
        } else if stored * STORED_SHARE >= stored + not_stored {
            Habit::Store
        } else {
            Habit::DoNotStore
        }
    }

    /// Whether a miss that is not followed by a store still waits for the database: nearly all others are stored.
    pub(super) fn nearly_all_store(&self) -> bool {
        self.sum(|of| of.stored) > NEARLY_ALL * self.sum(|of| of.not_stored)
    }

    /// Whether requests of several users come over one connection, one after the other. Then a client may still read the database
    /// while the next request comes over its connection.
    pub(super) fn share_connections(&self) -> bool {
        let stored = self.sum(|of| of.stored);
        stored >= OUTCOMES_MIN && self.sum(|of| of.went_on) * SHARED_SHARE >= stored
    }

    /// Whether a client has probably done with a miss when another request comes over its connection. The router cannot know it while
    /// nothing is stored.
    pub(super) fn go_on_when_done(&self) -> bool {
        self.away_since.is_none() && !self.share_connections()
    }

    /// Whether a key was not stored whenever it was missing.
    pub(super) fn never_store(&self, key: u64) -> bool {
        self.past(key) == Past::NeverStored
    }

    /// A key was stored after a miss. `went_on`: another request had come over the connection of the miss before.
    pub(super) fn stored(&mut self, now: Micros, key: u64, went_on: bool) {
        self.outcomes[0].stored += 1;
        self.outcomes[0].went_on += u32::from(went_on);
        self.set_past(key, Past::Stored);
        self.stored_at = now;
        self.doubts = (0, now);
        if self.away_since.take().is_some() {
            self.period = now;
        }
    }

    /// Nobody has stored a key in time that a client missed at `began`.
    pub(super) fn not_stored(&mut self, now: Micros, key: u64, began: Micros) {
        let past = self.past(key);
        if past == Past::Stored && self.stored_at < began && self.habit() == Habit::Store {
            // Each key counts once.
            self.set_past(key, Past::Nothing);
            let (count, last) = self.doubts;
            let goes_on = now < last + DOUBTS_GAP;
            self.doubts = (if goes_on { count + 1 } else { 1 }, now);
            if self.doubts.0 >= DOUBTS && self.away_since.is_none() {
                self.away_since = Some(now);
                // Since the last store, the same was noted of keys that the database has.
                self.keys.iter_mut().for_each(|known| {
                    if *known & 3 != Past::Stored as u16 {
                        *known = 0;
                    }
                });
            }
        }
        if self.away_since.is_some() {
            return;
        }
        self.outcomes[0].not_stored += 1;
        let past = match past {
            Past::Nothing | Past::Stored => Past::NotStored,
            Past::NotStored | Past::NeverStored => Past::NeverStored,
        };
        self.set_past(key, past);
    }

    /// A deleted key may be missing from the database, too.
    pub(super) fn deleted(&mut self, key: u64) {
        if self.past(key) == Past::Stored {
            self.set_past(key, Past::Nothing);
        }
    }

    pub(super) fn on_time(&mut self, now: Micros) {
        match self.away_since {
            Some(since) if now < since + OUTAGE_MAX => return,
            Some(_) => {
                self.away_since = None;
                self.outcomes = Default::default();
            }
            None => {}
        }
        if now >= self.period + PERIOD {
            let [latest, before, _] = self.outcomes;
            // Without traffic for long, nothing is known.
            self.outcomes = match now >= self.period + 3 * PERIOD {
                true => Default::default(),
                false => [Outcomes::default(), latest, before],
            };
            self.period = now;
        }
    }

    fn past(&self, key: u64) -> Past {
        let (place, tag) = place(key);
        match self.keys[place] {
            known if known & !3 == tag => Past::ALL[usize::from(known & 3)],
            _ => Past::Nothing,
        }
    }

    fn set_past(&mut self, key: u64, past: Past) {
        let (place, tag) = place(key);
        self.keys[place] = tag | past as u16;
    }
}

/// Where a key is remembered, and by what.
#[expect(clippy::cast_possible_truncation, reason = "other bits are not needed")]
fn place(key: u64) -> (usize, u16) {
    (key as usize % PLACES, (key >> 32) as u16 & !3)
}

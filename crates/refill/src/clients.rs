//! Learns whether clients store a value after a miss.
//!
//! A miss without a store has four possible causes: the key does not exist, its clients never store, they
//! share connections or have disappeared, or the database is down. Only in the last case must the limit stay,
//! because it protects the database when it comes back. [`Clients`] detects this case when clients stop
//! storing keys that they used to store.

use super::Micros;
use super::reads::Read;

/// Whether clients store their misses is remembered for three periods of this length. Time during a database
/// outage does not count.
const PERIOD: Micros = 10_000_000;
/// At least this many misses must have been observed before the limiter decides whether clients store their
/// misses.
const OUTCOMES_MIN: u32 = 8;
/// Clients count as storing their misses if at least one in this many misses is followed by a store.
const STORED_SHARE: u32 = 20;
/// If misses with a store outnumber those without by this factor, a miss without a store is assumed to be
/// still waiting for the database.
const NEARLY_ALL: u32 = 20;
/// Connections count as shared if, for at least one in this many stores, another request used the connection
/// between the miss and the store.
const SHARED_SHARE: u32 = 100;
/// Waiting for another client's value pays if values that came outnumber those that did not by this factor.
const WAITING_PAYS: u32 = 9;
/// The database counts as down after this many formerly stored keys in a row are missed and not stored, each
/// within `DOUBTS_GAP` of the last.
const DOUBTS: u32 = 4;
/// After this many, the outage is certain enough to refuse misses.
const DOUBTS_CERTAIN: u32 = 32;
const DOUBTS_GAP: Micros = 30_000_000;
/// After this long without a store, assume that the clients have changed and that there is no outage.
const OUTAGE_MAX: Micros = 3_600_000_000;
/// The number of slots in the table that remembers whether each key was stored after its misses. Keys with
/// the same slot replace each other.
const PLACES: usize = 65_536;

/// Whether clients, taken together, store values after a miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    Unknown,
    Store,
    DoNotStore,
}

/// Whether a key was stored after its recent misses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Past {
    Nothing,
    Stored,
    NotStored,
    /// The key was not stored after two or more misses in a row. Such a key misses equally often in a warm
    /// cache, so the database already carries that load.
    NeverStored,
}

impl Past {
    /// All variants, indexed by discriminant.
    const ALL: [Self; 4] = [Self::Nothing, Self::Stored, Self::NotStored, Self::NeverStored];
}

/// Counts the database reads of one period by whether the client stored a key afterwards.
#[derive(Debug, Clone, Copy, Default)]
struct Outcomes {
    stored: u32,
    not_stored: u32,
    /// The number of stores before which another request had used the connection on which the key missed.
    went_on: u32,
    /// The same counts for the reads whose key another client missed meanwhile.
    shared_stored: u32,
    shared_not_stored: u32,
}

#[derive(Debug)]
pub(super) struct Clients {
    outcomes: [Outcomes; 3],
    period: Micros,
    /// The history of recently missed keys. Each slot has 14 bits of a key's hash, and whether the key was
    /// stored ([`Past`]).
    keys: Box<[u16]>,
    stored_at: Micros,
    /// The evidence of a database outage: how many keys in a row were missed and, unlike before, not stored,
    /// and the time of the last one.
    doubts: (u32, Micros),
    /// The time since which the database appears to be down, if it does.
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
        let stored = self.sum(|of| of.stored);
        let not_stored = self.sum(|of| of.not_stored);
        if stored + not_stored < OUTCOMES_MIN {
            Habit::Unknown
        } else if stored * STORED_SHARE >= stored + not_stored {
            Habit::Store
        } else {
            Habit::DoNotStore
        }
    }

    /// Whether clients store a value after nearly all misses. A miss without a store then probably still
    /// waits for the database.
    pub(super) fn nearly_all_store(&self) -> bool {
        self.sum(|of| of.stored) > NEARLY_ALL * self.sum(|of| of.not_stored)
    }

    /// Whether several application clients take turns on one connection. A new request on a connection then
    /// does not mean that the previous client has finished its database read.
    pub(super) fn share_connections(&self) -> bool {
        let stored = self.sum(|of| of.stored);
        stored >= OUTCOMES_MIN && self.sum(|of| of.went_on) * SHARED_SHARE >= stored
    }

    /// Whether the next request on a connection means that its client has finished the previous miss. This is
    /// unknown during an outage.
    pub(super) fn go_on_when_done(&self) -> bool {
        self.away_since.is_none() && !self.share_connections()
    }

    /// Whether the key's last two or more misses were not followed by a store.
    pub(super) fn never_store(&self, key: u64) -> bool {
        self.past(key) == Past::NeverStored
    }

    /// Whether a client that is reading this key is likely to store it.
    pub(super) fn will_store(&self, key: u64) -> bool {
        match self.past(key) {
            Past::Stored => true,
            Past::Nothing => {
                self.sum(|of| of.shared_stored) >= WAITING_PAYS * self.sum(|of| of.shared_not_stored)
            }
            Past::NotStored | Past::NeverStored => false,
        }
    }

    /// Whether clients have stopped storing many keys that they used to store, and have stored nothing for the
    /// time `silence`.
    pub(super) fn show_an_outage(&self, now: Micros, silence: Micros) -> bool {
        self.away_since.is_some() && self.doubts.0 >= DOUBTS_CERTAIN && now >= self.stored_at + silence
    }

    /// Records that a key was stored after a miss.
    pub(super) fn stored(&mut self, key: u64) {
        self.set_past(key, Past::Stored);
    }

    /// Records the first store of a read.
    pub(super) fn answered(&mut self, now: Micros, read: &Read) {
        self.outcomes[0].stored += 1;
        self.outcomes[0].went_on += u32::from(read.went_on);
        self.outcomes[0].shared_stored += u32::from(read.is_shared);
        self.stored_at = now;
        self.doubts = (0, now);
        if self.away_since.take().is_some() {
            self.period = now;
        }
    }

    /// Counts a read that has not stored `keys` in time as a sign of an outage, if clients used to store them.
    pub(super) fn look_for_outage(&mut self, now: Micros, read: &Read, keys: &[u64]) {
        let is_silent = self.stored_at < read.began && self.habit() == Habit::Store;
        if is_silent && keys.iter().any(|key| self.past(*key) == Past::Stored) {
            // Clear the history of the keys, so that each counts only once as a sign of a database outage.
            keys.iter().for_each(|key| self.deleted(*key));
            let (count, last) = self.doubts;
            let goes_on = now < last + DOUBTS_GAP;
            self.doubts = (if goes_on { count + 1 } else { 1 }, now);
            if self.doubts.0 >= DOUBTS && self.away_since.is_none() {
                self.away_since = Some(now);
                self.forget_absent();
            }
        }
    }

    /// Records that a read has not stored `keys` in time.
    pub(super) fn not_stored(&mut self, read: &Read, keys: &[u64]) {
        if self.away_since.is_some() {
            return;
        }
        self.outcomes[0].not_stored += u32::from(!read.is_answered);
        self.outcomes[0].shared_not_stored += u32::from(read.is_shared && !read.is_answered);
        for key in keys {
            let past = match self.past(*key) {
                Past::Nothing | Past::Stored => Past::NotStored,
                Past::NotStored | Past::NeverStored => Past::NeverStored,
            };
            self.set_past(*key, past);
        }
    }

    /// Forgets which keys were not stored after a miss. When reads time out, that happens to keys that exist, too.
    pub(super) fn forget_absent(&mut self) {
        for known in &mut self.keys {
            if *known & 3 != Past::Stored as u16 {
                *known = 0;
            }
        }
    }

    /// Forgets that clients store this key after a miss, because a deleted key may be gone from the database
    /// too.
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
            // After a long time without traffic, discard all counts of stored and unstored misses.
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

/// A key's slot in the history table, and its tag.
#[expect(clippy::cast_possible_truncation, reason = "other bits are not needed")]
fn place(key: u64) -> (usize, u16) {
    (key as usize % PLACES, (key >> 32) as u16 & !3)
}

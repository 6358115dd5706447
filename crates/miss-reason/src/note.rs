//! What a process remembers about one key, and the words in which a `cache-node` passes that on.

/// The hash by which all processes sample the same keys. Its lowest four bits are always `1000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeyHash(pub(crate) u64);

/// The bits of a [`KeyHash`] that a table may use for something else.
pub(crate) const SPARE_BITS: u64 = 0b1111;
/// An exptime below this, 2001 as a Unix time, was not meant as a date.
const DATE_MIN: i64 = 1_000_000_000;
/// The largest exptime that counts from now: 30 days.
const RELATIVE_MAX: i64 = 30 * 86_400;

/// The first 192 bits of the fraction of pi.
const SEEDS: [u64; 3] = [
    0x243F_6A88_85A3_08D3,
    0x1319_8A2E_0370_7344,
    0xA409_3822_299F_31D0,
];

/// Multiplies to 128 bits, and adds the halves without carry.
#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "takes the halves")]
fn fold(one: u64, other: u64) -> u64 {
    let product = u128::from(one) * u128::from(other);
    product as u64 ^ (product >> 64) as u64
}

#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "takes the halves")]
fn mix(state: u64, block: &[u8; 16]) -> u64 {
    let block = u128::from_le_bytes(*block);
    fold(block as u64 ^ SEEDS[0], (block >> 64) as u64 ^ state)
}

/// Mixes the whole blocks of `bytes`.
#[inline]
fn mix_all(state: u64, bytes: &[u8]) -> u64 {
    bytes.as_chunks().0.iter().fold(state, mix)
}

/// Mixes a key of less than 16 bytes.
#[inline(always)]
fn mix_short(state: u64, key: &[u8]) -> u64 {
    let (first, last) = match (key.first_chunk(), key.last_chunk()) {
        (Some(first), Some(last)) => (u64::from_le_bytes(*first), u64::from_le_bytes(*last)),
        _ => (key.iter().fold(0, |bytes, byte| bytes << 8 | u64::from(*byte)), 0),
    };
    fold(first ^ SEEDS[0], last ^ state)
}

impl KeyHash {
    /// Hashes a key. Each write pays for this, so it takes one multiplication for 16 bytes: XXH3 needs twice the
    /// instructions. Keys that are made to collide can only spoil an estimate.
    #[inline(always)]
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        let mut state = SEEDS[1].wrapping_mul(key.len() as u64);
        if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
            state = mix(state, first);
            if key.len() > 32 {
                state = mix_all(state, &key[16..key.len() - 1]);
            }
            state = mix(state, last);
        } else {
            state = fold(mix_short(state, key), SEEDS[2]);
        }
        Self::from_bits(state)
    }

    /// The hash with these bits, as another process has sent them.
    #[inline(always)]
    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits & !SPARE_BITS | 0b1000)
    }

    /// The bits to send to another process.
    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// The hash with a finding in its spare bits.
    #[inline(always)]
    pub(crate) const fn with(self, finding: Finding) -> u64 {
        self.0 & !SPARE_BITS | finding as u64
    }

    /// Whether the key is in the sample of one key in 2 to the power of `level`.
    #[must_use]
    pub const fn is_in(self, level: u32) -> bool {
        self.0.leading_zeros() >= level
    }
}

/// A time in sixteenths of a second, on a clock that starts with its process. It stands still after eight years.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tick(pub u32);

impl Tick {
    /// The ticks in one second.
    pub const PER_SECOND: u32 = 16;
    /// The microseconds in one tick.
    pub const MICROS: u64 = 1_000_000 / Self::PER_SECOND as u64;
    /// The expiry of an item without a time to live.
    pub const NEVER: Self = Self(u32::MAX);
    /// The start of a process. Things that happened just before it still have a time.
    pub const START: Self = Self(60 * Self::PER_SECOND);

    /// The time `seconds` later.
    #[inline(always)]
    #[must_use]
    pub fn plus(self, seconds: u32) -> Self {
        let later = u64::from(self.0) + u64::from(seconds) * u64::from(Self::PER_SECOND);
        Self(u32::try_from(later).unwrap_or(u32::MAX))
    }

    /// The time `seconds` earlier.
    #[must_use]
    pub const fn minus(self, seconds: u32) -> Self {
        Self(self.0.saturating_sub(seconds.saturating_mul(Self::PER_SECOND)))
    }

    /// The time `micros` after the start.
    #[inline(always)]
    #[must_use]
    pub fn from_micros(micros: u64) -> Self {
        let ticks = micros / Self::MICROS + u64::from(Self::START.0);
        Self(u32::try_from(ticks).unwrap_or(u32::MAX))
    }
}

/// The last thing that is known to have happened to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// The key was stored.
    Stored {
        /// When the item expires.
        expires: Tick,
    },
    /// A read has found the key. Its store was not seen.
    Found,
    /// The key was stored, and then deleted.
    Deleted,
    /// The key was deleted. No store of it was seen.
    DeletedUnseen,
    /// The key is read often, and nothing is known of its past.
    Unknown,
    /// The last store of the key has had no effect.
    Futile(Futile),
}

/// Why a store has had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Futile {
    /// The value was refused for its size.
    TooLarge,
    /// The time to live was above 30 days, which the protocol reads as a date that is long past.
    PastDate,
    /// The server had no memory for the value.
    NoMemory,
}

impl Futile {
    /// Whether a store with this exptime is [`Self::PastDate`].
    #[inline(always)]
    #[must_use]
    pub const fn is_past_date(exptime: i64) -> bool {
        exptime > RELATIVE_MAX && exptime < DATE_MIN
    }
}

/// A key's state, and since when it has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Note {
    /// The time of the write, or of a later read that found the item.
    pub at: Tick,
    /// What has happened.
    pub state: State,
}

/// The states without an expiry, by their numbers. No clock shows such a small time.
const PLAIN_STATES: [State; 7] = [
    State::Unknown,
    State::Found,
    State::Deleted,
    State::DeletedUnseen,
    State::Futile(Futile::TooLarge),
    State::Futile(Futile::PastDate),
    State::Futile(Futile::NoMemory),
];

impl Note {
    /// Whether the key has an item at `now`, unless a server has lost it.
    #[must_use]
    pub fn has_item(self, now: Tick) -> bool {
        match self.state {
            State::Stored { expires } => now < expires,
            State::Found => true,
            State::Deleted | State::DeletedUnseen | State::Unknown | State::Futile(_) => false,
        }
    }

    /// The note as one word.
    #[inline(always)]
    #[must_use]
    pub fn bits(self) -> u64 {
        let state = match self.state {
            State::Unknown => 0,
            State::Found => 1,
            State::Deleted => 2,
            State::DeletedUnseen => 3,
            State::Futile(why) => 4 + why as u32,
            State::Stored { expires } => expires.0,
        };
        u64::from(self.at.0) << 32 | u64::from(state)
    }

    /// Reads the result of [`Self::bits`].
    #[inline]
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "takes the halves")]
    pub fn from_bits(bits: u64) -> Self {
        let at = Tick((bits >> 32) as u32);
        let state = bits as u32;
        let stored = State::Stored { expires: Tick(state) };
        let state = PLAIN_STATES.get(state as usize).copied().unwrap_or(stored);
        Self { at, state }
    }

    /// Converts the note to another clock, which shows `own` when the note's clock shows `theirs`.
    #[must_use]
    pub fn shifted(self, theirs: Tick, own: Tick) -> Self {
        let shift = |time: Tick| {
            let shifted = (u64::from(time.0) + u64::from(own.0)).saturating_sub(u64::from(theirs.0));
            Tick(u32::try_from(shifted).unwrap_or(u32::MAX))
        };
        let state = match self.state {
            State::Stored { expires } if expires != Tick::NEVER => State::Stored {
                expires: shift(expires).max(Tick(Tick::PER_SECOND)),
            },
            state => state,
        };
        Self {
            at: shift(self.at),
            state,
        }
    }
}

/// What a `cache-node` found when a key last missed there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// The node has not seen the key stored.
    Nothing,
    /// The item should have been there. It was evicted, if the node has evicted any.
    Vanished,
    /// The node does not know the key's past.
    Unknown,
    /// The item's time to live had ended.
    Expired,
    /// `flush_all` had removed the item.
    Flushed,
    /// A delete by prefix had removed the item.
    Matched,
    /// A client had deleted the key.
    Deleted,
    /// See [`Futile::TooLarge`].
    TooLarge,
    /// See [`Futile::PastDate`].
    PastDate,
    /// See [`Futile::NoMemory`].
    NoMemory,
}

impl From<Futile> for Finding {
    fn from(why: Futile) -> Self {
        match why {
            Futile::TooLarge => Self::TooLarge,
            Futile::PastDate => Self::PastDate,
            Futile::NoMemory => Self::NoMemory,
        }
    }
}

impl Finding {
    /// All findings, by their numbers.
    pub const ALL: [Self; 10] = [
        Self::Nothing,
        Self::Vanished,
        Self::Unknown,
        Self::Expired,
        Self::Flushed,
        Self::Matched,
        Self::Deleted,
        Self::TooLarge,
        Self::PastDate,
        Self::NoMemory,
    ];

    /// Why the key's last store has had no effect, if that is the finding.
    #[must_use]
    pub const fn futile(self) -> Option<Futile> {
        match self {
            Self::TooLarge => Some(Futile::TooLarge),
            Self::PastDate => Some(Futile::PastDate),
            Self::NoMemory => Some(Futile::NoMemory),
            _ => None,
        }
    }

    /// The finding with this number. That of a later release counts as [`Self::Nothing`].
    #[must_use]
    pub fn from_number(number: u64) -> Self {
        let known = usize::try_from(number)
            .ok()
            .and_then(|place| Self::ALL.get(place));
        known.copied().unwrap_or(Self::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyHash, Note, PLAIN_STATES, State, Tick};

    /// Routers and nodes of different releases must sample the same keys.
    #[test]
    fn the_hash_never_changes() {
        let keys = [
            "a",
            "user:123",
            "0123456789abcdef",
            "WANCache:enwiki:page:12345678|#|v",
        ];
        let hashes = keys.map(|key| format!("{:016x}", KeyHash::of(key.as_bytes()).bits()));
        assert_eq!(
            hashes,
            [
                "edd2b0dbce8ac568",
                "afd3e5ea549aefd8",
                "991e40ebe7d0edd8",
                "26522eab3f088638"
            ]
        );
    }

    #[test]
    fn keys_that_differ_in_any_place_are_sampled_evenly() {
        let forms: [fn(u32) -> String; 6] = [
            |n| format!("{n:032}"),
            |n| format!("session:{n:09}"),
            |n| n.to_string(),
            |n| format!("user:{n}"),
            |n| format!("{n}:a-long-and-constant-ending-of-the-key"),
            |n| format!("WANCache:enwiki:page:{n:08}:en:desktop:canonical|#|v"),
        ];
        for form in forms {
            let hashes = Vec::from_iter((0..64_000).map(|n| KeyHash::of(form(n).as_bytes())));
            let sampled = hashes.iter().filter(|hash| hash.is_in(6)).count();
            assert!((880..1120).contains(&sampled), "{}: {sampled}", form(0));
            assert_eq!(std::collections::HashSet::<_>::from_iter(hashes).len(), 64_000);
        }
    }

    #[test]
    fn a_note_keeps_its_meaning_as_a_word_and_on_another_clock() {
        let stored = |expires| State::Stored { expires };
        for state in PLAIN_STATES
            .into_iter()
            .chain([stored(Tick::NEVER), stored(Tick(7))])
        {
            let note = Note { at: Tick(7), state };
            assert_eq!(Note::from_bits(note.bits()), note);
        }
        let on_own_clock = |state| {
            let note = Note {
                at: Tick(5000),
                state,
            }
            .shifted(Tick(9000), Tick(1000));
            Note::from_bits(note.bits())
        };
        assert!(!on_own_clock(stored(Tick(6000))).has_item(Tick(1000)));
        assert_eq!(on_own_clock(stored(Tick(9100))).state, stored(Tick(1100)));
        assert_eq!(on_own_clock(stored(Tick::NEVER)).state, stored(Tick::NEVER));
    }
}

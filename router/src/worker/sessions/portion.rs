//! Decides how many keys of a long multiget are requested in one round trip. This module does no I/O.
//!
//! A portion has two parts:
//!
//! - Its *share* is what every client may request when it has its turn.
//! - Further keys are requested *ahead*, as far as the worker has [`Room`] for them.
//!
//! The size of a value is known only when it arrives, and a shared server connection cannot be paused. A wrong
//! estimate therefore has two limits. Each key that is requested ahead uses a minimum of room, which limits the
//! traffic. The router drops the values above [`Portion::kept_max_bytes`] and requests them again, which limits
//! the memory.

use super::flight::Room;
use super::typical_size::TypicalSize;

/// A client's share has at most this many keys. So has the first portion of a multiget.
const SHARE_KEYS_MAX: usize = 256;
/// The expected size of the values of a client's share.
pub(crate) const SHARE_BYTES: usize = 512 * 1024;
/// The minimum value size assumed for the share of a client that has not received any value yet, and for the
/// keys that a first portion requests ahead.
pub(crate) const UNSEEN_VALUE_BYTES: usize = 16 * 1024;
/// A later portion has at most this many keys.
pub(crate) const LATER_KEYS_MAX: usize = 1024;
/// The minimum value size assumed for the keys that a later portion requests ahead.
const LATER_VALUE_BYTES: usize = 4 * 1024;
/// The router keeps this many times the bytes for which a portion had room, because sizes vary.
const KEPT_FACTOR: usize = 2;
/// The old estimate counts as this many keys beside a portion's real ones, so that a few misses change little.
const ESTIMATE_KEYS: usize = 4;

/// Returns the number of keys in a client's share if its values have this typical size.
pub(crate) fn share_keys(value: TypicalSize) -> usize {
    value.fitting(SHARE_BYTES).clamp(1, SHARE_KEYS_MAX)
}

/// Whether a portion takes another key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fill {
    Open,
    Full,
}

/// The keys of a long multiget that are requested together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Portion {
    /// The typical size of the client's values, if it has received any.
    client_bytes: Option<usize>,
    /// The bytes per key that the previous portion suggests. `None` in the first portion.
    previous_bytes: Option<usize>,
    room: Room,
    keys: usize,
    expected_bytes: usize,
    /// How much of the share is used, or `None` once further keys are requested ahead.
    share_bytes: Option<usize>,
    ahead_bytes: usize,
}

impl Portion {
    pub(crate) fn new(client: TypicalSize, previous_bytes: Option<usize>, room: Room) -> Self {
        Self {
            client_bytes: (!client.is_unknown()).then(|| client.len_bytes()),
            previous_bytes,
            room,
            keys: 0,
            expected_bytes: 0,
            share_bytes: Some(0),
            ahead_bytes: 0,
        }
    }

    /// Adds a key whose pool has values of `pool_bytes`. The pool of a key is known only after it was routed,
    /// so the result assumes that the next key is like this one.
    pub(crate) fn add(&mut self, pool_bytes: usize) -> Fill {
        let key_bytes = self.previous_bytes.or(self.client_bytes).unwrap_or(pool_bytes);
        let (keys_max, room_bytes) = match self.previous_bytes {
            None => (SHARE_KEYS_MAX, key_bytes.max(UNSEEN_VALUE_BYTES)),
            Some(_) => (LATER_KEYS_MAX, key_bytes.max(LATER_VALUE_BYTES)),
        };
        self.keys += 1;
        self.expected_bytes += key_bytes;
        if let Some(used) = self.share_bytes {
            let value_bytes = self.client_bytes.unwrap_or(key_bytes.max(UNSEEN_VALUE_BYTES));
            let has_more = self.keys < SHARE_KEYS_MAX && used + 2 * value_bytes <= SHARE_BYTES;
            self.share_bytes = has_more.then_some(used + value_bytes);
        } else {
            self.ahead_bytes += room_bytes;
        }
        let has_room = self.keys < keys_max
            && self.ahead_bytes + room_bytes <= self.room.ahead_bytes
            && self.expected_bytes + key_bytes <= SHARE_BYTES + self.room.values_bytes;
        match self.share_bytes.is_some() || has_room {
            true => Fill::Open,
            false => Fill::Full,
        }
    }

    pub(crate) const fn keys(&self) -> usize {
        self.keys
    }

    /// The room that the keys beyond the client's share use.
    pub(crate) const fn ahead_bytes(&self) -> usize {
        self.ahead_bytes
    }

    /// The size of the values from which the router drops further ones.
    pub(crate) fn kept_max_bytes(&self) -> usize {
        KEPT_FACTOR * (SHARE_BYTES + self.ahead_bytes.min(self.room.values_bytes))
    }

    /// Estimates the bytes per key of the next portion, after this one has returned `received_bytes`.
    pub(crate) fn next_key_bytes(&self, received_bytes: usize) -> usize {
        let keys = self.keys.max(1);
        let estimate_bytes = self.expected_bytes / keys * ESTIMATE_KEYS;
        ((received_bytes + estimate_bytes) / (keys + ESTIMATE_KEYS)).max(received_bytes / keys)
    }
}

#[cfg(test)]
mod tests {
    use super::{Fill, Portion, Room, TypicalSize};
    use crate::worker::sessions::flight::Flight;

    /// The number of keys in a portion of a client without values.
    fn keys(previous_bytes: Option<usize>, pool_bytes: usize, room: Room) -> usize {
        let mut portion = Portion::new(TypicalSize::UNKNOWN, previous_bytes, room);
        while portion.add(pool_bytes) == Fill::Open {}
        portion.keys()
    }

    #[test]
    fn a_portion_grows_with_the_room_and_shrinks_with_the_values() {
        let idle = Flight::default().room(usize::MAX);
        let short_of_memory = Flight::default().room(0);
        for (previous_bytes, pool_bytes, room, expected) in [
            (None, 0, idle, 256),
            (None, 100_000, idle, 46),
            (None, 16_000_000, idle, 1),
            (Some(0), 1_000_000, idle, 1024),
            (Some(10_000), 0, idle, 451),
            (None, 100, short_of_memory, 256),
            (None, 100_000, short_of_memory, 5),
            (None, 100, Room::NONE, 32),
        ] {
            let case = format!("{previous_bytes:?}, {pool_bytes}, {room:?}");
            assert_eq!(keys(previous_bytes, pool_bytes, room), expected, "{case}");
        }
    }

    #[test]
    fn a_few_misses_among_large_values_do_not_release_many_keys() {
        let mut portion = Portion::new(TypicalSize::UNKNOWN, None, Flight::default().room(usize::MAX));
        while portion.add(1_000_000) == Fill::Open {}
        assert!(portion.next_key_bytes(0) >= 400_000);
    }
}

//! Limits the large replies in flight. This module does no I/O.
//!
//! All clients share the server connections. Without a limit, a set would queue behind all large reads, and
//! their replies would pile up in the router. While too much is in flight, a client that gets large replies
//! waits for its turn before its next request or multiget portion.
//!
//! A [portion](super::portion) may also request keys ahead. These have a limit of their own, and no client ever
//! waits for them.

use std::collections::VecDeque;

use crate::wire::ids::ClientId;

/// Limit on the expected total size of one worker's large replies in flight, in bytes.
const EXPECTED_MAX_BYTES: usize = 2 * 1024 * 1024;
/// Replies below this size do not count against the limit on reply bytes in flight, and their requests never
/// wait for it.
const COUNTED_MIN_BYTES: usize = 256 * 1024;
/// The same size while many replies are unread.
const COUNTED_MIN_SHORT_BYTES: usize = 16 * 1024;
/// Limit on the room that one worker's portions use for keys that they request ahead.
const AHEAD_MAX_BYTES: usize = 4 * 1024 * 1024;

/// How much a portion may request beyond its client's share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Room {
    /// The limit for keys that count with a minimum size, because their estimate may be wrong.
    pub ahead_bytes: usize,
    /// The limit for the expected size of the values.
    pub values_bytes: usize,
}

impl Room {
    pub(crate) const NONE: Self = Self {
        ahead_bytes: 0,
        values_bytes: 0,
    };
}

/// How much of the memory for clients is taken by replies that they have not read.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unread {
    #[default]
    Few,
    /// Replies of a medium size count as large.
    Many,
    /// No large reply is requested.
    TooMany,
}

/// The large replies in flight, and the clients that wait to request one.
#[derive(Debug, Default)]
pub(crate) struct Flight {
    /// Estimated total size of the large replies in flight, in bytes.
    expected: usize,
    /// The room that is used by keys that were requested ahead, in bytes.
    ahead: usize,
    waiting: VecDeque<(ClientId, usize)>,
    unread: Unread,
}

impl Flight {
    /// Whether a reply is large enough to count against the worker's limit on reply bytes in flight.
    #[inline]
    pub(crate) fn is_large(&self, len_bytes: usize) -> bool {
        len_bytes >= COUNTED_MIN_SHORT_BYTES && (len_bytes >= COUNTED_MIN_BYTES || self.unread != Unread::Few)
    }

    pub(crate) fn note_unread(&mut self, unread: Unread) {
        self.unread = unread;
    }

    /// Whether clients wait until others have read their replies.
    #[inline]
    pub(crate) fn awaits_readers(&self) -> bool {
        self.unread == Unread::TooMany && !self.waiting.is_empty()
    }

    /// Moves the `count` newest clients to the front of the queue.
    pub(crate) fn prefer_newest(&mut self, count: usize) {
        self.waiting.rotate_right(count.min(self.waiting.len()));
    }

    /// Whether a reply of about `len_bytes` may be requested now. A large one must also wait behind clients
    /// that are already queued.
    pub(crate) fn takes(&self, len_bytes: usize) -> bool {
        !self.is_large(len_bytes) || self.waiting.is_empty() && self.has_room(len_bytes)
    }

    fn has_room(&self, len_bytes: usize) -> bool {
        self.unread != Unread::TooMany
            && (self.expected == 0 || self.expected + len_bytes <= EXPECTED_MAX_BYTES)
    }

    /// Counts a requested reply against the limit on reply bytes in flight. Pass the result to
    /// [`Flight::end`] when the reply has arrived.
    pub(crate) fn begin(&mut self, len_bytes: usize) -> usize {
        let counted = if self.is_large(len_bytes) { len_bytes } else { 0 };
        self.expected += counted;
        counted
    }

    pub(crate) fn end(&mut self, counted: usize) {
        self.expected -= counted;
    }

    /// Returns the room for a new portion, if its values may take `memory_bytes`. While clients wait for their
    /// turn or many replies are unread, only small values are requested ahead.
    pub(crate) fn room(&self, memory_bytes: usize) -> Room {
        let values_max = match self.waiting.is_empty() && self.unread == Unread::Few {
            true => memory_bytes.min(AHEAD_MAX_BYTES),
            false => 0,
        };
        Room {
            ahead_bytes: AHEAD_MAX_BYTES.saturating_sub(self.ahead),
            values_bytes: values_max.saturating_sub(self.ahead + self.expected),
        }
    }

    /// Counts the keys that a portion has requested ahead. Pass the result to [`Flight::end_ahead`] when their
    /// replies have arrived.
    pub(crate) fn begin_ahead(&mut self, len_bytes: usize) -> usize {
        self.ahead += len_bytes;
        len_bytes
    }

    pub(crate) fn end_ahead(&mut self, counted: usize) {
        self.ahead -= counted;
    }

    /// Queues a client until there is room for its large reply among the replies in flight.
    pub(crate) fn wait(&mut self, client: ClientId, len_bytes: usize) {
        self.waiting.push_back((client, len_bytes));
    }

    /// Whether there is now room for the large reply of the client that has waited longest.
    #[inline]
    pub(crate) fn has_next(&self) -> bool {
        let first = self.waiting.front();
        first.is_some_and(|(_, len_bytes)| self.has_room(*len_bytes))
    }

    /// Returns the next client that was waiting to request a large reply and may now proceed.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<ClientId> {
        if !self.has_next() {
            return None;
        }
        self.waiting.pop_front().map(|(client, _)| client)
    }
}

#[cfg(test)]
mod tests {
    use super::{EXPECTED_MAX_BYTES, Flight, Unread};
    use crate::wire::arena::Arena;
    use crate::wire::ids::ClientTag;

    #[test]
    fn the_more_replies_are_unread_the_more_requests_wait() {
        let sizes = [1000, 100_000, 1_000_000];
        let mut flight = Flight::default();
        flight.note_unread(Unread::Many);
        assert_eq!(sizes.map(|bytes| flight.begin(bytes)), [0, 100_000, 1_000_000]);
        flight.end(1_100_000);
        flight.note_unread(Unread::TooMany);
        assert_eq!(sizes.map(|bytes| flight.takes(bytes)), [true, false, false]);
    }

    #[test]
    fn large_portions_take_turns_and_small_ones_never_wait() {
        let mut clients: Arena<(), ClientTag> = Arena::new();
        let [first, second] = [(); 2].map(|()| clients.insert_with(|_| ()));
        let mut flight = Flight::default();
        assert!(flight.takes(10 * EXPECTED_MAX_BYTES), "one goes, however large");
        let large = flight.begin(10 * EXPECTED_MAX_BYTES);
        assert!(flight.takes(1000) && !flight.takes(1_000_000));
        assert_eq!(flight.begin(1000), 0);
        flight.wait(first, 1_000_000);
        flight.wait(second, 1_000_000);
        assert_eq!(flight.next(), None);
        flight.end(large);
        assert!(!flight.takes(1_000_000), "others came before");
        assert_eq!(flight.next(), Some(first));
        assert_eq!(flight.next(), Some(second));
        assert_eq!(flight.next(), None);
        assert!(flight.takes(1_000_000));
    }

    #[test]
    fn clients_share_the_room_ahead_and_none_waits_for_it() {
        let mut flight = Flight::default();
        let all = flight.begin_ahead(flight.room(usize::MAX).ahead_bytes);
        assert_eq!(flight.room(usize::MAX).ahead_bytes, 0);
        assert!(flight.takes(1_000_000));
        flight.end_ahead(all);
        assert_eq!(flight.room(1000).values_bytes, 1000);
        flight.wait(crate::wire::arena::Id::dangling(), 1_000_000);
        assert_eq!(flight.room(usize::MAX).values_bytes, 0);
    }
}

//! How many large replies may be on their way at a time. Sans-io.
//!
//! All clients share the connections to the servers. If everything that clients want were asked for at once, a set would wait behind
//! all of it, and all of it would wait here for its readers. So a client that gets large replies waits for its turn while too much is
//! on its way: with the next portion of a retrieval, or with its next request.

use std::collections::VecDeque;

use crate::wire::ids::ClientId;

/// What the large replies to one worker's clients may come to at a time, in bytes.
const EXPECTED_MAX_BYTES: usize = 2 * 1024 * 1024;
/// Smaller ones are not counted, and nobody waits for them.
const COUNTED_MIN_BYTES: usize = 256 * 1024;

/// Whether a reply is large.
pub(crate) const fn is_large(len_bytes: usize) -> bool {
    len_bytes >= COUNTED_MIN_BYTES
}

/// The large replies on their way, and the clients whose next has to wait.
#[derive(Debug, Default)]
pub(crate) struct Flight {
    /// What is on its way, in bytes, as far as it can be told before it is there.
    expected: usize,
    waiting: VecDeque<(ClientId, usize)>,
}

impl Flight {
    /// Whether a reply of about `len_bytes` may be asked for now. Whoever is not alone waits behind those who came before.
    pub(crate) fn takes(&self, len_bytes: usize) -> bool {
        !is_large(len_bytes) || self.waiting.is_empty() && self.has_room(len_bytes)
    }

    fn has_room(&self, len_bytes: usize) -> bool {
        self.expected == 0 || self.expected + len_bytes <= EXPECTED_MAX_BYTES
    }

    /// It has been asked for; what [`Flight::end`] has to be told when it is over.
    pub(crate) fn begin(&mut self, len_bytes: usize) -> usize {
        let counted = if is_large(len_bytes) { len_bytes } else { 0 };
        self.expected += counted;
        counted
    }

    pub(crate) fn end(&mut self, counted: usize) {
        self.expected -= counted;
    }

    /// Has a client wait for its turn.
    pub(crate) fn wait(&mut self, client: ClientId, len_bytes: usize) {
        self.waiting.push_back((client, len_bytes));
    }

    /// Whether it is somebody's turn.
    pub(crate) fn has_next(&self) -> bool {
        let mut waiting = self.waiting.iter().take(1);
        waiting.any(|(_, len_bytes)| self.has_room(*len_bytes))
    }

    /// The next client whose turn it is.
    pub(crate) fn next(&mut self) -> Option<ClientId> {
        if !self.has_next() {
            return None;
        }
        self.waiting.pop_front().map(|(client, _)| client)
    }
}

#[cfg(test)]
mod tests {
    use super::{EXPECTED_MAX_BYTES, Flight};
    use crate::wire::arena::Arena;
    use crate::wire::ids::ClientTag;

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
}

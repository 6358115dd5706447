//! The keys that a client has asked for while requests waited for a server. This module does no I/O.
//!
//! A client that times out gets nothing of its multiget, so it stores every key, also those that other servers have
//! answered. The router needs all of them to [shed those stores](crate::worker::writes::shed_gets).

use std::collections::VecDeque;

use super::replies::ReplyQueue;

/// The stores of further keys are not shed.
const KEYS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct DelayedKeys {
    /// The sequence number of each key's reply, and the key's hash. The oldest is first.
    keys: VecDeque<(u32, u64)>,
}

impl DelayedKeys {
    #[cold]
    pub(crate) fn note(&mut self, seq: u32, key: &[u8]) {
        if self.keys.len() < KEYS_MAX {
            self.keys.push_back((seq, placement::spooky64(key)));
        }
    }

    /// Forgets the keys whose replies have left `queue`.
    #[inline]
    pub(crate) fn forget_answered(&mut self, queue: &ReplyQueue) {
        while self.keys.pop_front_if(|(seq, _)| !queue.is_open(*seq)).is_some() {
            if self.keys.is_empty() {
                self.keys = VecDeque::new();
            }
        }
    }

    /// Takes the hashes of the keys whose replies the client lacks.
    pub(crate) fn take(&mut self, queue: &ReplyQueue) -> impl Iterator<Item = u64> + use<> {
        self.forget_answered(queue);
        std::mem::take(&mut self.keys).into_iter().map(|(_, hash)| hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_lacks_all_replies_from_the_first_missing_one_on() {
        let mut queue = ReplyQueue::default();
        let mut delayed = DelayedKeys::default();
        for keys in [&["a"][..], &["b", "c"], &["d"]] {
            let seq = queue.reserve_reply_slot(0);
            keys.iter().for_each(|key| delayed.note(seq, key.as_bytes()));
        }
        for seq in [0, 2] {
            queue.fill(seq, &mut Vec::new(), |_| {});
        }
        let lacking = [b"b", b"c", b"d"].map(|key| placement::spooky64(key));
        assert_eq!(Vec::from_iter(delayed.take(&queue)), lacking);
        assert_eq!(delayed.take(&queue).count(), 0);
    }
}

//! Reads of keys whose server does not answer. Their values cannot be stored, so each client has to read the database itself, and
//! several reads of one key are in progress at a time. [`Gate`](super::Gate) knows one read for each key: each of these gets a key
//! of its own.

use std::collections::{HashMap, VecDeque};

/// Reads that are remembered. Beyond that, all are forgotten: their stores do not end them, and are not measured.
const READS_MAX: usize = 32_768;

/// What has become of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadState {
    Waits,
    InProgress,
    /// It takes longer than reads do, or its client has disappeared.
    Late,
    Over,
}

#[derive(Debug, Default)]
pub(super) struct RepeatedReads {
    /// Oldest first.
    of_key: HashMap<u64, VecDeque<u64>>,
    remembered: usize,
    begun: u64,
}

impl RepeatedReads {
    pub(super) fn is_empty(&self) -> bool {
        self.of_key.is_empty()
    }

    /// What one more read of `key` is known by.
    pub(super) fn begin(&mut self, key: u64) -> u64 {
        if self.remembered >= READS_MAX {
            self.of_key.clear();
            self.remembered = 0;
        }
        self.begun += 1;
        self.remembered += 1;
        let read = key.wrapping_add(self.begun.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        self.of_key.entry(key).or_default().push_back(read);
        read
    }

    /// The read that a store of `key` most likely ends: the oldest in progress, or else the newest that is late.
    pub(super) fn end(&mut self, key: u64, state: impl Fn(u64) -> ReadState) -> Option<u64> {
        let reads = self.of_key.get_mut(&key)?;
        let before = reads.len();
        reads.retain(|read| state(*read) != ReadState::Over);
        let place = reads
            .iter()
            .position(|read| state(*read) == ReadState::InProgress);
        let place = place.or_else(|| reads.iter().rposition(|read| state(*read) == ReadState::Late));
        let read = place.and_then(|place| reads.remove(place));
        self.remembered -= before - reads.len();
        if reads.is_empty() {
            self.of_key.remove(&key);
        }
        read
    }
}

//! Tracks database reads of keys whose cache server is down. Their values cannot be cached, so several
//! clients read the same key at once. [`Gate`](super::Gate) tracks one read per key, so each of these reads
//! gets a synthetic key.

use std::collections::{HashMap, VecDeque};

/// Maximum number of tracked database reads for keys whose server is down. At the limit all are forgotten,
/// and their response times are not measured.
const READS_MAX: usize = 32_768;

/// The state of one client's database read for a missed key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadState {
    Waits,
    InProgress,
    /// The database read takes longer than usual, or its client has disappeared.
    Late,
    Over,
}

#[derive(Debug, Default)]
pub(super) struct RepeatedReads {
    /// The reads of each key, oldest first.
    of_key: HashMap<u64, VecDeque<u64>>,
    remembered: usize,
    begun: u64,
}

impl RepeatedReads {
    pub(super) fn is_empty(&self) -> bool {
        self.of_key.is_empty()
    }

    /// Registers another concurrent database read of `key`, and returns a unique stand-in key under which the
    /// read is tracked.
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

    /// Removes and returns the database read that a store of `key` most likely completes: the oldest one in
    /// progress, or else the newest overdue one.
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

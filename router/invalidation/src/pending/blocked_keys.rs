//! Remembers when another router's announcement last began to block a key at one server. A write uses that to validate
//! its [holds](crate::holds), because the announcement may be gone by then. This module does no I/O.

/// Keys share this many slots. A collision makes a write start again.
const SLOTS: usize = 1024;

/// The times are in [`servers::clock::micros`], and 0 stands for never.
#[derive(Debug, Default)]
pub(crate) struct BlockedKeys {
    all_at_us: u64,
    /// Empty until the first key is blocked.
    slots: Vec<u64>,
}

fn slot_of(key: &[u8]) -> usize {
    crc32fast::hash(key) as usize % SLOTS
}

impl BlockedKeys {
    pub(crate) const fn note_all(&mut self, now_us: u64) {
        self.all_at_us = now_us;
    }

    pub(crate) fn note(&mut self, key: &[u8], now_us: u64) {
        self.slots.resize(SLOTS, 0);
        self.slots[slot_of(key)] = now_us;
    }

    pub(crate) fn last_us(&self, key: &[u8]) -> u64 {
        let of_key = self.slots.get(slot_of(key)).copied().unwrap_or(0);
        of_key.max(self.all_at_us)
    }
}

//! Three variants of `hash % slots`: libmemcached's modula (one slot per server, weights ignored),
//! twemproxy's modula (sorted servers, one slot per unit of weight) and mcrouter's Crc32.
//!
//! Adding or removing a server moves nearly every key. These schemes exist for users who migrate from them.

use super::key_hash::KeyHash;

/// Picks the server for a key as mcrouter's `Crc32` hash does.
pub(super) fn crc32(key: &[u8], servers: u32) -> u32 {
    (crc32fast::hash(key) & 0x7fff_ffff) % servers
}

/// A modulo table: the owner of each slot, and the key hash that selects a slot.
#[derive(Debug, Clone)]
pub(super) struct Modulo {
    hash: KeyHash,
    slots: Box<[u32]>,
}

impl Modulo {
    /// `servers` yields (server index, number of slots) in slot order. There must be at least one slot in
    /// total.
    pub(super) fn new(hash: KeyHash, servers: impl IntoIterator<Item = (u32, u32)>) -> Self {
        let slots = servers
            .into_iter()
            .flat_map(|(server, slots)| (0..slots).map(move |_| server));
        Self {
            hash,
            slots: slots.collect(),
        }
    }

    pub(super) fn owner(&self, key: &[u8]) -> usize {
        self.slots[self.hash.hash(key) as usize % self.slots.len()] as usize
    }
}

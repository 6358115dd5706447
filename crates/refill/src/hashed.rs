//! A map for keys that are already hashes or sequence numbers.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

pub(super) type Map<V> = HashMap<u64, V, BuildHasherDefault<Same>>;

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Same(u64);

impl Hasher for Same {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, number: u64) {
        // Multiply to fill the top bits, which the hash map compares first.
        self.0 = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

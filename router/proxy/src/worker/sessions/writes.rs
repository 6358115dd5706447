//! Tracks a client's writes that are not sent to their servers immediately. The client's later requests for
//! the same keys must not overtake them.

use ahash::AHashMap;
use bytes::Bytes;

/// The map of a client's in-flight writes keeps at most this capacity while it is empty.
const KEPT: usize = 64;
const KEYS_MAX: usize = 4096;
const MAX_BYTES: usize = 8 << 20;

/// The number of in-flight writes per key. A flush uses the empty key and counts as a write of all keys.
///
/// Every pipelined request is checked here, so a lookup must take constant time.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    keys: AHashMap<Bytes, u32>,
    len_bytes: usize,
}

impl Writes {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether the client must wait until its writes have ended. Those with `noreply` have no other limit.
    pub(crate) fn are_many(&self, keys_max: usize) -> bool {
        self.keys.len() >= keys_max.clamp(1, KEYS_MAX) || self.len_bytes >= MAX_BYTES
    }

    pub(crate) fn begin(&mut self, key: &Bytes, len_bytes: usize) {
        self.len_bytes += len_bytes;
        *self.keys.entry(key.clone()).or_default() += 1;
    }

    pub(crate) fn end(&mut self, key: &[u8], len_bytes: usize) {
        self.len_bytes -= len_bytes;
        if let Some(count) = self.keys.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.keys.remove(key);
            }
        }
        if self.keys.is_empty() && self.keys.capacity() > KEPT {
            self.keys = AHashMap::new();
        }
    }

    /// Whether an in-flight write may affect `key`.
    pub(crate) fn include(&self, key: &[u8]) -> bool {
        !self.keys.is_empty() && (self.keys.contains_key(key) || self.keys.contains_key(&[][..]))
    }
}

#[cfg(test)]
mod tests {
    use super::Writes;
    use bytes::Bytes;

    #[test]
    fn a_key_is_written_until_its_last_write_has_ended_and_a_flush_writes_all() {
        let key = Bytes::from_static(b"key");
        let every_key = Bytes::new();
        let mut writes = Writes::default();
        writes.begin(&key, 1);
        writes.begin(&key, 1);
        assert!(writes.include(b"key") && !writes.include(b"other"));
        writes.end(b"key", 1);
        assert!(writes.include(b"key"));
        writes.begin(&every_key, 1);
        assert!(writes.include(b"other"));
        writes.end(b"", 1);
        writes.end(b"key", 1);
        assert!(writes.is_empty() && !writes.include(b"key"));
    }
}

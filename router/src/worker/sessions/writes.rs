//! Tracks a client's writes that are not sent to their servers immediately. The client's later requests for
//! the same keys must not overtake them.

use ahash::AHashMap;
use bytes::Bytes;

/// The map of a client's in-flight writes keeps at most this capacity while it is empty.
const KEPT: usize = 64;

/// The number of in-flight writes per key. A flush uses the empty key and counts as a write of all keys.
///
/// Every pipelined request is checked here, so a lookup must take constant time.
#[derive(Debug, Default)]
pub(crate) struct Writes(AHashMap<Bytes, u32>);

impl Writes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn begin(&mut self, key: &Bytes) {
        *self.0.entry(key.clone()).or_default() += 1;
    }

    pub(crate) fn end(&mut self, key: &[u8]) {
        if let Some(count) = self.0.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.0.remove(key);
            }
        }
        if self.0.is_empty() && self.0.capacity() > KEPT {
            self.0 = AHashMap::new();
        }
    }

    /// Whether the client still has an in-flight write to the key `waited`, for which its next request must
    /// wait. An empty key stands for all writes.
    pub(crate) fn hold_up(&self, waited: &[u8]) -> bool {
        if waited.is_empty() {
            !self.is_empty()
        } else {
            self.include(waited)
        }
    }

    /// Whether an in-flight write may affect `key`.
    pub(crate) fn include(&self, key: &[u8]) -> bool {
        !self.0.is_empty() && (self.0.contains_key(key) || self.0.contains_key(&[][..]))
    }
}

#[cfg(test)]
mod tests {
    use super::Writes;
    use bytes::Bytes;

    #[test]
    fn a_key_is_written_until_its_last_write_has_ended_and_a_flush_writes_all() {
        let (key, every_key) = (Bytes::from_static(b"key"), Bytes::new());
        let mut writes = Writes::default();
        writes.begin(&key);
        writes.begin(&key);
        assert!(writes.include(b"key") && !writes.include(b"other"));
        writes.end(b"key");
        assert!(writes.include(b"key"));
        writes.begin(&every_key);
        assert!(writes.include(b"other"));
        writes.end(b"");
        writes.end(b"key");
        assert!(writes.is_empty() && !writes.include(b"key"));
    }
}

//! Tracks a client's writes that are not sent to their servers immediately. The client's later requests for
//! the same keys must not overtake them, and they must not overtake its earlier gets.

use ahash::AHashMap;
use bytes::Bytes;

use crate::route::engine::task::TaskWaker;

/// The map of a client's in-flight writes keeps at most this capacity while it is empty.
const KEPT: usize = 64;

/// A write whose task begins when the gets with these sequence numbers have their replies, or the client is gone. A
/// get can ask several servers in turn, and would otherwise find the value of the write at the second one.
pub(crate) struct HeldWrite {
    pub reads: Vec<u32>,
    pub task: TaskWaker,
}

impl Drop for HeldWrite {
    fn drop(&mut self) {
        self.task.wake();
    }
}

impl std::fmt::Debug for HeldWrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("HeldWrite").field(&self.reads).finish()
    }
}

/// Begins the writes that have waited only for the get `answered`.
#[cold]
pub(crate) fn release(held: &mut Vec<HeldWrite>, answered: u32) {
    held.retain_mut(|write| {
        write.reads.retain(|read| *read != answered);
        !write.reads.is_empty()
    });
}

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

//! Tracks which versions of a key a get may still return.
//!
//! A version is stale if a later write started after it finished, and that write finished before the get
//! started (the rule of CacheLib's `ValueHistory`). Overlapping writes may apply in either order, so both
//! stay valid. Versions are numbered in start order, so the state takes only a few bytes per key.

/// Tracks the writes to one key, to decide which versions a get may return. The struct is packed, because there
/// is one for each of millions of keys.
#[derive(Debug, Clone, Copy, Default)]
#[repr(Rust, packed(2))]
pub(super) struct History {
    /// The oldest version a get that begins now may return.
    floor: u32,
    /// All writes to the key up to this version have finished.
    settled: u32,
    /// Number of writes to the key that are still in flight.
    open: u16,
}

impl History {
    /// Records the start of a write to the key. `newest` is the key's latest version before this write. Pass
    /// the result to [`History::acked`].
    pub(super) fn begins(&mut self, newest: u32) -> u32 {
        if self.open == 0 {
            self.settled = newest;
        }
        self.open = self.open.saturating_add(1);
        self.settled
    }

    /// Ends a write that the server acknowledged.
    pub(super) fn acked(&mut self, settled_at_begin: u32) {
        self.ended();
        self.floor = self.floor.max(settled_at_begin + 1);
    }

    /// Ends a write whose outcome is unknown.
    pub(super) fn ended(&mut self) {
        self.open = self.open.saturating_sub(1);
    }

    /// Whether a write is in flight.
    pub(super) fn is_open(&self) -> bool {
        self.open > 0
    }

    pub(super) fn floor(&self) -> u32 {
        self.floor
    }
}

#[cfg(test)]
mod tests {
    use super::History;

    #[test]
    fn a_write_rules_out_what_had_ended_before_it_began() {
        let mut history = History::default();
        let first = history.begins(0);
        assert_eq!(history.floor(), 0, "under way, it may or may not be seen");
        history.acked(first);
        assert_eq!(history.floor(), 1);
    }

    #[test]
    fn writes_that_overlap_do_not_rule_each_other_out() {
        let mut history = History::default();
        let first = history.begins(0);
        let second = history.begins(1);
        history.acked(second);
        assert_eq!(history.floor(), 1, "the first may still come after the second");
        history.acked(first);
        assert_eq!(history.floor(), 1, "or have come after it");
        let third = history.begins(2);
        history.acked(third);
        assert_eq!(history.floor(), 3, "but not after the third");
    }

    #[test]
    fn an_unacknowledged_write_makes_no_version_stale() {
        let mut history = History::default();
        let _lost = history.begins(0);
        history.ended();
        assert_eq!(history.floor(), 0);
        let next = history.begins(1);
        history.acked(next);
        assert_eq!(history.floor(), 2);
    }
}

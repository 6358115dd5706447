//! Learns the size of the values on one server. A multiget adds up these sizes for the servers of its keys, so
//! each pool has its own estimate.

/// The newest reply has a weight of one over this number, unless it raises the estimate.
const READ_SMOOTHING: usize = 8;
/// The newest set has a weight of one over this number. One large value among small ones says little.
const STORED_SMOOTHING: usize = 16;

/// The sizes of the values that one connection has recently carried.
#[derive(Debug, Default)]
pub(crate) struct ValueSizes {
    read_bytes: usize,
    stored_bytes: usize,
}

impl ValueSizes {
    /// Records a reply of `len_bytes` to a line of a multiget.
    pub(crate) fn read(&mut self, len_bytes: usize, hits: usize) {
        let value_bytes = len_bytes.checked_div(hits).unwrap_or(0);
        self.read_bytes = average(self.read_bytes, value_bytes, READ_SMOOTHING).max(value_bytes);
    }

    /// Records a set. Sets show that values have grown before a client reads them.
    #[inline]
    pub(crate) fn stored(&mut self, len_bytes: usize) {
        self.stored_bytes = average(self.stored_bytes, len_bytes, STORED_SMOOTHING);
    }

    /// The expected size of a value, or 0 if the connection has carried none.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.read_bytes.max(self.stored_bytes)
    }
}

const fn average(old: usize, new: usize, smoothing: usize) -> usize {
    old - old / smoothing + new / smoothing
}

#[cfg(test)]
mod tests {
    use super::ValueSizes;

    #[test]
    fn the_estimate_follows_a_large_read_at_once_and_large_sets_gradually() {
        let mut sizes = ValueSizes::default();
        sizes.read(2_000_000, 2);
        assert_eq!(sizes.expected_bytes(), 1_000_000);
        (0..60).for_each(|_| sizes.read(5, 0));
        assert!(sizes.expected_bytes() < 1000);
        sizes.stored(1_000_000);
        assert!(sizes.expected_bytes() < 100_000);
        (0..60).for_each(|_| sizes.stored(1_000_000));
        assert!(sizes.expected_bytes() > 900_000);
    }
}

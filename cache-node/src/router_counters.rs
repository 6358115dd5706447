//! The counters that routers raise with `hearth count`, to notice a node whose virtual machine was reverted to a
//! snapshot. They are no items, so neither an eviction nor `flush_all` removes them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The most counters of a node. Another one replaces one of them.
const COUNTERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct RouterCounters(Mutex<BTreeMap<Box<[u8]>, u64>>);

impl RouterCounters {
    /// Adds `step` to a counter, and returns its value. It wraps around as with `incr`. A new counter gets the result
    /// of `draw` as its upper half, so that routers can distinguish it from earlier counters of that name.
    pub(crate) fn raise(&self, name: Box<[u8]>, step: u64, draw: impl FnOnce() -> u32) -> u64 {
        let mut counters = self.0.lock();
        if counters.len() >= COUNTERS_MAX && !counters.contains_key(&name) {
            counters.pop_last();
        }
        let counter = counters
            .entry(name)
            .or_insert_with(|| u64::from(draw()) << u32::BITS);
        *counter = counter.wrapping_add(step);
        *counter
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }
}

#[cfg(feature = "simulation")]
impl Clone for RouterCounters {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::{COUNTERS_MAX, RouterCounters};

    #[test]
    fn counters_rise_separately_and_their_number_is_limited() {
        let counters = RouterCounters::default();
        let raise = |name: usize, step, drawn| counters.raise(name.to_be_bytes().into(), step, || drawn);
        assert_eq!(raise(0, 1, 7), (7 << 32) + 1);
        for name in 1..2 * COUNTERS_MAX {
            assert_eq!(raise(name, 5, 0), 5);
        }
        assert_eq!(counters.count(), COUNTERS_MAX);
        assert_eq!(raise(0, 1, 8), (7 << 32) + 2);
        assert_eq!(raise(0, u64::MAX, 8), (7 << 32) + 1);
    }
}

//! Supported file formats and conversion from older ones.
//!
//! Any change to the saved data must raise [`FORMAT`] and add a [`Step`] from the previous format. Older
//! files pass through all later steps. The directories in `tests/stored` verify that each format still opens.

use crate::store::{RestoredShard, Tables};

/// The version of the saved store's file format. Increase it with every change to the layout of the
/// superblock, a shard's tables or a segment.
pub(super) const FORMAT: u32 = 5;

/// A conversion of a saved shard from one file format version to the next.
struct Step {
    from: u32,
    convert: fn(&mut RestoredShard),
}

/// The format conversions in order, starting from the oldest format that can be read.
const STEPS: &[Step] = &[
    // Format 3 stores distant expiry times in steps of 32 seconds, so that they cover the full 32-bit range.
    Step {
        from: 2,
        convert: RestoredShard::repack_expiries,
    },
    // Format 4 keeps large values in a heap, and in eviction queues of their own.
    Step {
        from: 3,
        convert: RestoredShard::line_up_large_values,
    },
    // Format 5 lets the window of exact expiries move. Earlier shards have the first window.
    Step {
        from: 4,
        convert: |_shard| {},
    },
];

/// The tables that a shard has in this format.
pub(super) const fn tables(format: u32) -> Tables {
    match format {
        ..4 => Tables::WithoutHeap,
        4 => Tables::WithHeap,
        5.. => Tables::WithWindow,
    }
}

/// Whether files of this format can be read.
pub(super) fn is_known(format: u32) -> bool {
    format == FORMAT || STEPS.iter().any(|step| step.from == format)
}

/// Converts a shard that was read in `format` to the current format.
pub(super) fn convert(shard: &mut RestoredShard, format: u32) {
    for step in STEPS.iter().filter(|step| step.from >= format) {
        (step.convert)(shard);
    }
}

#[cfg(test)]
mod tests {
    use super::{FORMAT, STEPS, is_known};

    #[test]
    fn the_steps_lead_from_the_oldest_format_to_the_newest_without_a_gap() {
        let from: Vec<u32> = STEPS.iter().map(|step| step.from).collect();
        assert_eq!(from, (from[0]..FORMAT).collect::<Vec<_>>());
        assert!(is_known(2) && is_known(FORMAT) && !is_known(1) && !is_known(FORMAT + 1));
    }
}

//! Decides which items a full cache evicts, with S3-FIFO (Yang et al., SOSP 2023). The functions work on plain numbers, so
//! the store of `cache-node` and the simulations use the same rules. [`Policy`] adapts them to the traffic.
//!
//! ```text
//!  new ─▶ Small ── read meanwhile ──▶ Main ◀─┐ read meanwhile: once more for each read
//!           │                          │ ────┘
//!           ▼ not read                 ▼ not read
//!      evicted, its key remembered   evicted
//!           └─ comes back soon ──▶ Main
//! ```

mod policy;

pub use policy::{Candidate, Exit, GHOST_AGES, Ghost, Policy, may_stay_unread};

/// The S3-FIFO eviction queue that an item is in. Both queues are first in, first out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Queue {
    /// The queue for new items. Most are never read, and are evicted from here.
    Small,
    /// The queue for items that were read while in `Small`, or stored again soon after their eviction.
    Main,
}

/// The percentage of memory for the small queue in plain S3-FIFO. While that queue uses more, items are evicted
/// from it first.
pub(crate) const SMALL_PERCENT: u32 = 10;
/// The value at which an item's read count saturates.
pub const READS_MAX: u8 = 3;

/// The eviction policy's decision for the oldest item of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The item is kept, and moves to the end of `queue` with a new read count.
    Keep {
        /// The eviction queue that the item moves to.
        queue: Queue,
        /// The item's new read count.
        reads: u8,
    },
    /// The item is evicted from the cache.
    Evict,
}

/// Returns the queue that plain S3-FIFO evicts from next, given the memory that the small queue uses and the total (in any one
/// unit).
#[inline]
#[must_use]
pub const fn victim(small: u32, all: u32) -> Queue {
    if small as u64 * 100 > all as u64 * SMALL_PERCENT as u64 {
        Queue::Small
    } else {
        Queue::Main
    }
}

/// Decides whether the oldest item of `queue` is kept or evicted. `reads` is its read count in that queue.
#[inline]
#[must_use]
pub const fn verdict(queue: Queue, reads: u8) -> Verdict {
    match (queue, reads) {
        (_, 0) => Verdict::Evict,
        (Queue::Small, _) => Verdict::Keep {
            queue: Queue::Main,
            reads: 0,
        },
        (Queue::Main, reads) => Verdict::Keep {
            queue: Queue::Main,
            reads: reads - 1,
        },
    }
}

/// A full flash tier admits one in this many unread items. In simulations this halves the bytes written at
/// the same hit rate.
const UNREAD_SHARE: u64 = 4;

/// Whether an item that is evicted from memory should be written to flash. `draw` is a random number.
#[inline]
#[must_use]
pub const fn is_worth_flash(was_read: bool, flash_is_full: bool, draw: u64) -> bool {
    was_read || !flash_is_full || draw.is_multiple_of(UNREAD_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_stays_for_each_time_it_was_read() {
        let mut place = (Queue::Small, 2);
        let mut turns = Vec::new();
        while let Verdict::Keep { queue, reads } = verdict(place.0, place.1) {
            // Simulate two more reads during the item's first pass through the main queue.
            let more = if turns.is_empty() { 2 } else { 0 };
            place = (queue, reads + more);
            turns.push(place);
        }
        assert_eq!(turns, [(Queue::Main, 2), (Queue::Main, 1), (Queue::Main, 0)]);
    }

    #[test]
    fn new_items_give_way_once_they_have_more_than_their_share() {
        assert_eq!(victim(10, 100), Queue::Main);
        assert_eq!(victim(11, 100), Queue::Small);
        assert_eq!(victim(u32::MAX, u32::MAX), Queue::Small);
    }

    #[test]
    fn a_full_flash_tier_takes_what_was_read_and_a_share_of_the_rest() {
        let taken = |was_read, is_full| {
            (0..400)
                .filter(|draw| is_worth_flash(was_read, is_full, *draw))
                .count()
        };
        assert_eq!(
            (taken(true, true), taken(false, false), taken(false, true)),
            (400, 400, 100)
        );
    }
}

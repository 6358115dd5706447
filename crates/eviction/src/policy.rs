//! S3-FIFO that adapts to the traffic, and weighs an item's size.
//!
//! The cache remembers the keys that it has evicted, each with its [`Exit`]. A read of such a key is a hit that a
//! little more memory would have given. These lost hits per evicted byte show which queue has more use for memory.

use crate::{Queue, Verdict, verdict};

/// Shares and chances count in parts of this.
const WHOLE: u32 = 32;
/// The policy adapts each time one part of the memory has been evicted, by one step. Older counts fade by as much.
const STEP: f64 = 1.0 / WHOLE as f64;
/// The bounds of the small queue's share: about a tenth, as in S3-FIFO, and nine tenths, which is nearly LRU.
const SMALL_PARTS: (u32, u32) = (3, 29);
/// The small queue grows when it loses this many times the hits per byte of the main queue, and shrinks below the
/// second factor. An item that it loses misses only once, because it returns to the main queue.
const GROWS_ABOVE: f64 = 4.0;
const SHRINKS_BELOW: f64 = 3.0;
/// Some items that were read once are always evicted. Otherwise the policy could not learn what that costs.
const ONCE_PARTS_MAX: u32 = 29;
/// The highest chance of an unread small item to stay.
const SMALL_ITEM_CHANCE_MAX: f64 = 0.8;
/// Added to each item's size, for its entry in the index.
const INDEX_BYTES: u64 = 14;

/// Where an item was evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// From the small queue, without a read.
    Unread,
    /// From the small queue, after a read.
    ReadOnce,
    /// From the main queue.
    Main,
}

impl Exit {
    /// The exit of an item that is evicted from `queue` with this read count.
    #[must_use]
    pub const fn of(queue: Queue, reads: u8) -> Self {
        match (queue, reads) {
            (Queue::Small, 0) => Self::Unread,
            (Queue::Small, _) => Self::ReadOnce,
            (Queue::Main, _) => Self::Main,
        }
    }
}

/// The oldest item of a queue.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    /// The queue that the item is in.
    pub queue: Queue,
    /// The item's read count in that queue.
    pub reads: u8,
    /// The item's size, and the mean size of all items.
    pub bytes: (u64, u64),
    /// A random number.
    pub draw: u32,
}

/// What one cache has learned about its traffic.
#[derive(Debug, Clone)]
pub struct Policy {
    /// The small queue's share of the memory.
    small_parts: u32,
    /// The chance of an item that was read once in the small queue to reach the main queue.
    once_parts: u32,
    /// For each exit, the recent lost hits and evicted bytes.
    lost_hits: [f64; 3],
    evicted_bytes: [f64; 3],
    bytes_since_step: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            small_parts: SMALL_PARTS.0,
            once_parts: WHOLE,
            lost_hits: [0.0; 3],
            evicted_bytes: [0.0; 3],
            bytes_since_step: 0,
        }
    }
}

impl Policy {
    /// Returns the queue to evict from next, given the memory that the small queue uses and the total (in any one
    /// unit).
    #[inline]
    #[must_use]
    pub fn victim(&self, small: u32, all: u32) -> Queue {
        if u64::from(small) * u64::from(WHOLE) > u64::from(all) * u64::from(self.small_parts) {
            Queue::Small
        } else {
            Queue::Main
        }
    }

    /// Decides whether the oldest item of a queue is kept or evicted.
    ///
    /// An item that S3-FIFO would evict stays by lot if it is smaller than the mean: a hit is worth the same for any
    /// size, and a small item costs less.
    #[inline]
    #[must_use]
    pub fn verdict(&self, item: Candidate) -> Verdict {
        let Candidate {
            queue,
            reads,
            bytes: (bytes, mean),
            draw,
        } = item;
        let is_doubted = (queue, reads) == (Queue::Small, 1) && draw % WHOLE >= self.once_parts;
        if let keep @ Verdict::Keep { .. } = verdict(queue, if is_doubted { 0 } else { reads }) {
            return keep;
        }
        let chance = 1.0 - (bytes + INDEX_BYTES) as f64 / (mean + INDEX_BYTES) as f64;
        if f64::from(draw) < chance.min(SMALL_ITEM_CHANCE_MAX) * f64::from(u32::MAX) {
            Verdict::Keep {
                queue: Queue::Main,
                reads: 0,
            }
        } else {
            Verdict::Evict
        }
    }

    /// Notes a read of a key that was evicted lately.
    #[inline]
    pub fn note_lost_hit(&mut self, exit: Exit) {
        self.lost_hits[exit as usize] += 1.0;
    }

    /// Notes an eviction from a cache of `all_bytes`.
    #[inline]
    pub fn note_eviction(&mut self, exit: Exit, bytes: u64, all_bytes: u64) {
        self.evicted_bytes[exit as usize] += (bytes + INDEX_BYTES) as f64;
        self.bytes_since_step += bytes + INDEX_BYTES;
        if self.bytes_since_step > all_bytes / u64::from(WHOLE) {
            self.bytes_since_step = 0;
            self.adapt(all_bytes as f64);
        }
    }

    fn adapt(&mut self, all_bytes: f64) {
        let ([unread, once, main], bytes) = (self.lost_hits, self.evicted_bytes);
        // With these extra bytes, an exit that was hardly used seems to lose nothing, and is tried.
        let extra = all_bytes / 200.0;
        let small = (unread + once) / (bytes[0] + bytes[1] + extra);
        let (once, main) = (once / (bytes[1] + extra / 8.0), main / (bytes[2] + extra));
        if small > GROWS_ABOVE * main {
            self.small_parts = (self.small_parts + 1).min(SMALL_PARTS.1);
        } else if small <= SHRINKS_BELOW * main {
            self.small_parts = (self.small_parts - 1).max(SMALL_PARTS.0);
        }
        self.once_parts = if once > main {
            (self.once_parts + 2).min(ONCE_PARTS_MAX)
        } else {
            self.once_parts.saturating_sub(2)
        };
        for count in self.lost_hits.iter_mut().chain(&mut self.evicted_bytes) {
            *count *= 1.0 - STEP;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 such items stay.
    fn kept(policy: &Policy, queue: Queue, reads: u8, bytes: u64) -> usize {
        let item = |number: u32| Candidate {
            queue,
            reads,
            bytes: (bytes, 1_000),
            draw: number.wrapping_mul(0x9E37_79B1),
        };
        (0..1_000)
            .filter(|number| policy.verdict(item(*number)) != Verdict::Evict)
            .count()
    }

    /// Evicts the memory twice through all exits. Only those of `lost` are read again.
    fn teach(policy: &mut Policy, lost: Exit) {
        for exit in [Exit::Unread, Exit::ReadOnce, Exit::Main]
            .into_iter()
            .cycle()
            .take(4_000)
        {
            policy.note_eviction(exit, 1_000, 1_000_000);
            if exit == lost {
                policy.note_lost_hit(exit);
            }
        }
    }

    #[test]
    fn memory_goes_to_the_queue_whose_evicted_items_are_read() {
        let mut policy = Policy::default();
        teach(&mut policy, Exit::Unread);
        assert_eq!(policy.victim(85, 100), Queue::Main);
        teach(&mut policy, Exit::Main);
        assert_eq!(policy.victim(15, 100), Queue::Small);
        assert_eq!(
            [1, 2].map(|reads| kept(&policy, Queue::Small, reads, 1_000)),
            [0, 1_000]
        );
        teach(&mut policy, Exit::ReadOnce);
        assert!(kept(&policy, Queue::Small, 1, 1_000) > 850);
    }

    #[test]
    fn an_unread_item_stays_by_lot_only_if_it_is_small() {
        let stay = [10, 500, 1_000, 50_000].map(|bytes| kept(&Policy::default(), Queue::Main, 0, bytes));
        assert_eq!(stay.map(|kept| (kept + 50) / 100), [8, 5, 0, 0]);
    }
}

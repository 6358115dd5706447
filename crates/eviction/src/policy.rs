//! S3-FIFO that adapts to the traffic, and weighs an item's size.
//!
//! The cache remembers the keys that it has evicted, each as a [`Ghost`]. A read of such a key is a hit that a
//! little more memory would have given. These lost hits per evicted byte show which queue has more use for memory.

use crate::{Queue, Verdict, verdict};

/// The policy adapts each time `1 / STEPS` of the memory has been evicted. Its counters then decay by the
/// same fraction.
const STEPS: u32 = 32;
const STEP: f64 = 1.0 / STEPS as f64;
/// The lowest and highest share of memory for the small queue. The lowest is a little less than in S3-FIFO,
/// and the highest behaves nearly like LRU.
const SMALL_SHARE: (f64, f64) = (0.08, 0.9);
/// The small queue grows when its evictions cost this many times more hits per byte than the main queue's. It
/// shrinks below `SHRINKS_BELOW`.
///
/// The factors exceed 1 because a key that the small queue evicts misses only once: it then enters the main
/// queue.
const GROWS_ABOVE: f64 = 3.0;
const SHRINKS_BELOW: f64 = 2.0;
/// The excess of lost hits per evicted item, compared with the main queue, at which the small queue grows by
/// one step.
///
/// Growth evicts items from the main queue, so weak signals are damped: the number of steps is the square of
/// the signal, but at least `WEAK_GROWTH` times the signal. A scan that is partly read again must not empty
/// the main queue.
const LOST_PER_STEP: f64 = 1.0 / 3.0;
const WEAK_GROWTH: f64 = 0.55;
const GROWTH_STEPS_MAX: f64 = 2.0;
/// The shortfall of lost hits per evicted item at which the small queue shrinks by a whole step. While the main
/// queue loses nothing, the small queue keeps its share.
const SHORTFALL_PER_STEP: f64 = 0.15;
/// The probability that an item read once moves from the small to the main queue: the initial value, and the
/// later maximum.
///
/// The maximum is below 1, because the policy must evict some of these items to learn how many hits that
/// costs.
const ONCE_CHANCE: (f64, f64) = (1.0, 0.875);
/// Items read once are promoted more often while evicting them costs this many times more hits per byte than
/// evicting from the main queue.
const ONCE_RISES_ABOVE: f64 = 1.5;
/// Lost hits per evicted item that are treated as noise. The eviction history stores only fingerprints, which
/// other keys can match by chance.
const LOST_BY_CHANCE: f64 = 0.005;
/// An item without reads may stay if it is smaller than this share of the mean size: in the small queue, and
/// in the main queue.
const SPARED_BELOW: (f64, f64) = (0.7, 0.3);
/// The highest probability that such an item stays. It is below 1, so that all unused items leave in the end.
const SMALL_ITEM_CHANCE_MAX: f64 = 0.98;
/// A miss on an evicted key counts as a lost hit only until this share of the memory has been evicted after
/// the key.
const LOST_WITHIN: f64 = 0.25;
/// An evicted key that is stored again enters the main queue, unless this share of the memory was evicted in
/// between.
///
/// A key that returns later would probably be evicted again before its next read.
const RETURNS_WITHIN: f64 = 1.25;
/// While the small queue has more than this share of the memory, most keys are read once and late. A key that
/// returns after such a read then gets one turn in the main queue instead of two. An item that was read more
/// often takes its next turn in the small queue, which is then the longer one.
const ONE_TURN_ABOVE: f64 = 0.5;
/// If more than this share of the main queue's evicted items is read again, the policy assumes that clients
/// loop over more keys than fit.
const LOOP_ABOVE: f64 = 0.6;
/// Added to each item's size, for its entry in the index.
const INDEX_BYTES: u64 = 14;

/// Whether an item is so much smaller than the mean that it can reach the main queue without a read.
#[must_use]
pub fn may_stay_unread(bytes: u64, mean_bytes: u64) -> bool {
    ((bytes + INDEX_BYTES) as f64) < (mean_bytes + INDEX_BYTES) as f64 * SPARED_BELOW.0
}

/// The number of age steps of a remembered evicted key ([`Ghost`]). A key passes all steps while the cache
/// evicts as many items as it holds.
pub const GHOST_AGES: u32 = 8;

/// The queue that an item was evicted from and, for the small queue, whether the item had been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The item was evicted from the small queue without having been read.
    Unread,
    /// The item was evicted from the small queue although it had been read.
    ReadOnce,
    /// The item was evicted from the main queue.
    Main,
}

impl Exit {
    /// Classifies the eviction of an item from `queue` with this read count.
    #[must_use]
    pub const fn of(queue: Queue, reads: u8) -> Self {
        match (queue, reads) {
            (Queue::Small, 0) => Self::Unread,
            (Queue::Small, _) => Self::ReadOnce,
            (Queue::Main, _) => Self::Main,
        }
    }
}

/// A candidate for eviction: the oldest item of a queue.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    /// The queue that the item is in.
    pub queue: Queue,
    /// The item's read count in that queue.
    pub reads: u8,
    /// The item's size, and the mean size of all items.
    pub bytes: (u64, u64),
    /// A random number for the eviction decisions that are made by chance.
    pub draw: u32,
}

/// A key that was evicted lately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ghost {
    /// The queue that the key's item was evicted from, and whether it had been read there.
    pub exit: Exit,
    /// How long ago the key was evicted, in steps from 0 (most recent) to just below [`GHOST_AGES`].
    pub age: u32,
}

/// The adaptive eviction policy of one cache: its current parameters, and the recent counts that tune them.
#[derive(Debug, Clone)]
pub struct Policy {
    /// The small queue's share of the memory.
    small_share: f64,
    /// The chance of an item that was read once in the small queue to reach the main queue.
    once_chance: f64,
    /// The recent lost hits and evicted bytes, for each kind of eviction (`Exit`).
    lost_hits: [f64; 3],
    evicted_bytes: [f64; 3],
    evicted_items: f64,
    /// The recent reads of keys that the small queue has evicted, by the age of their ghosts.
    small_missed: [f64; GHOST_AGES as usize],
    /// The items that the main queue has evicted recently, and how many such items were read again.
    main_evicted: f64,
    main_missed: f64,
    /// The share of the memory that is evicted while an evicted key ages by one step. It is high if mostly
    /// large items are evicted.
    share_per_age: f64,
    bytes_since_step: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            small_share: SMALL_SHARE.0,
            once_chance: ONCE_CHANCE.0,
            lost_hits: [0.0; 3],
            evicted_bytes: [0.0; 3],
            evicted_items: 0.0,
            small_missed: [0.0; GHOST_AGES as usize],
            main_evicted: 0.0,
            main_missed: 0.0,
            share_per_age: 1.0 / f64::from(GHOST_AGES),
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
        if f64::from(small) > f64::from(all) * self.small_share {
            Queue::Small
        } else {
            Queue::Main
        }
    }

    /// Returns the queue and the read count of a new item.
    ///
    /// If clients loop over more keys than fit, a key that the main queue has evicted restarts in the small
    /// queue. Otherwise the whole loop would pass through the main queue, which would evict each key just
    /// before its read.
    #[inline]
    #[must_use]
    pub fn place(&self, ghost: Option<Ghost>) -> (Queue, u8) {
        let is_loop = self.main_missed > LOOP_ABOVE * self.main_evicted;
        match ghost {
            Some(Ghost { exit: Exit::Main, .. }) if is_loop => (Queue::Small, 0),
            Some(ghost) if self.is_within(ghost, RETURNS_WITHIN) => {
                let is_late_read = ghost.exit == Exit::Unread && self.small_share > ONE_TURN_ABOVE;
                (Queue::Main, u8::from(!is_late_read))
            }
            _new => (Queue::Small, 0),
        }
    }

    /// Whether less than `share` of the memory has been evicted since this key was evicted. Always true at
    /// age 0.
    fn is_within(&self, ghost: Ghost, share: f64) -> bool {
        ghost.age == 0 || (f64::from(ghost.age) + 0.5) * self.share_per_age < share
    }

    /// Decides whether the oldest item of a queue is kept or evicted.
    ///
    /// An item that S3-FIFO would evict has a random chance to stay if it is much smaller than the mean. A
    /// hit is worth the same for any size, and a small item costs less memory. The chance falls steeply with
    /// the size, because items of middle size would take the place of large ones for few more hits.
    #[inline]
    #[must_use]
    pub fn verdict(&self, item: Candidate) -> Verdict {
        let Candidate {
            queue,
            reads,
            bytes: (bytes, mean),
            draw,
        } = item;
        // A short main queue would evict an item in use soon after its last read, and keep unread ones much longer.
        if queue == Queue::Small && reads > 1 && self.small_share > ONE_TURN_ABOVE {
            return Verdict::Keep { queue, reads: 0 };
        }
        let [first_lot, second_lot] = [draw & 0xffff, draw >> 16].map(|half| f64::from(half) / 65_536.0);
        let is_doubted = (queue, reads) == (Queue::Small, 1) && first_lot >= self.once_chance;
        if let keep @ Verdict::Keep { .. } = verdict(queue, if is_doubted { 0 } else { reads }) {
            return keep;
        }
        let spared_below = match queue {
            Queue::Small => SPARED_BELOW.0,
            Queue::Main => SPARED_BELOW.1,
        };
        let size = (bytes + INDEX_BYTES) as f64 / ((mean + INDEX_BYTES) as f64 * spared_below);
        let chance = 1.0 - (size * size) * (size * size);
        if second_lot < chance.min(SMALL_ITEM_CHANCE_MAX) {
            Verdict::Keep {
                queue: Queue::Main,
                reads: 0,
            }
        } else {
            Verdict::Evict
        }
    }

    /// Notes the first read of a key since its eviction.
    #[inline]
    pub fn note_miss(&mut self, ghost: Ghost) {
        if ghost.exit == Exit::Main {
            self.main_missed += 1.0;
        } else if let Some(missed) = self.small_missed.get_mut(ghost.age as usize) {
            *missed += 1.0;
        }
        if self.is_within(ghost, LOST_WITHIN) {
            self.lost_hits[ghost.exit as usize] += 1.0;
        }
    }

    /// Records an eviction, and adapts the policy when that is due. The cache holds `all_items` items in
    /// `all_bytes` of memory.
    #[inline]
    pub fn note_eviction(&mut self, exit: Exit, bytes: u64, (all_items, all_bytes): (u64, u64)) {
        self.evicted_bytes[exit as usize] += (bytes + INDEX_BYTES) as f64;
        self.evicted_items += 1.0;
        self.main_evicted += f64::from(exit == Exit::Main);
        self.bytes_since_step += bytes + INDEX_BYTES;
        if self.bytes_since_step > all_bytes / u64::from(STEPS) {
            self.bytes_since_step = 0;
            self.adapt(all_items as f64, all_bytes as f64);
        }
    }

    /// Returns the hits that the small queue would gain with a much larger share, for each `LOST_WITHIN` of
    /// the memory. Items that wait long for their read gain nothing from a little more.
    fn distant_hits(&self) -> f64 {
        let mut hits = 0.0;
        let mut best = 0.0_f64;
        for (missed, ages) in self.small_missed.iter().zip(1..=GHOST_AGES) {
            hits += missed;
            let share = f64::from(ages) * self.share_per_age;
            if share > LOST_WITHIN && share - self.share_per_age / 2.0 < 1.0 - self.small_share {
                best = best.max(hits * LOST_WITHIN / share);
            }
        }
        best
    }

    fn adapt(&mut self, all_items: f64, all_bytes: f64) {
        let [unread, once, main] = self.lost_hits;
        let bytes = self.evicted_bytes;
        let mean_evicted = bytes.iter().sum::<f64>() / self.evicted_items;
        self.share_per_age = (mean_evicted * all_items / all_bytes).max(1.0) / f64::from(GHOST_AGES);
        // Pad the evicted bytes, so that a queue with few evictions appears to lose almost no hits. The
        // policy then tries evicting more from it.
        let extra = all_bytes / 200.0;
        let small = (unread + once).max(self.distant_hits()) / (bytes[0] + bytes[1] + extra);
        let once = once / (bytes[1] + extra / 8.0);
        let main = main / (bytes[2] + extra);
        let steps = if small > GROWS_ABOVE * main {
            let signal = (small - GROWS_ABOVE * main) * mean_evicted / LOST_PER_STEP;
            (signal * signal.max(WEAK_GROWTH)).min(GROWTH_STEPS_MAX)
        } else {
            -((SHRINKS_BELOW * main - small) * mean_evicted / SHORTFALL_PER_STEP).clamp(0.0, 1.0)
        };
        self.small_share = (self.small_share + steps * STEP).clamp(SMALL_SHARE.0, SMALL_SHARE.1);
        let steps = if once > ONCE_RISES_ABOVE * (main + LOST_BY_CHANCE / mean_evicted) {
            2.0
        } else {
            -3.0
        };
        self.once_chance = (self.once_chance + steps * STEP).clamp(0.0, ONCE_CHANCE.1);
        let counts = self.lost_hits.iter_mut().chain(&mut self.evicted_bytes);
        for count in counts.chain(&mut self.small_missed).chain([
            &mut self.evicted_items,
            &mut self.main_evicted,
            &mut self.main_missed,
        ]) {
            *count *= 1.0 - STEP;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 1,000 eviction candidates with this queue, read count and size the policy keeps.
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

    /// Trains the policy with 4,000 evictions of all three kinds. Only the keys of the kind `lost` are read
    /// again.
    fn teach(policy: &mut Policy, lost: Exit) {
        for exit in [Exit::Unread, Exit::ReadOnce, Exit::Main]
            .into_iter()
            .cycle()
            .take(4_000)
        {
            policy.note_eviction(exit, 1_000, (1_000, 1_000_000));
            if exit == lost {
                policy.note_miss(Ghost { exit, age: 0 });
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
    fn the_small_queue_grows_for_items_that_wait_long_for_their_read() {
        let mut policy = Policy::default();
        for _item in 0..1_000 {
            let exit = Exit::Unread;
            policy.note_eviction(exit, 1_000, (1_000, 1_000_000));
            policy.note_miss(Ghost { exit, age: 3 });
        }
        assert_eq!(policy.victim(50, 100), Queue::Main);
        // The share stays when the misses end, because the main queue loses nothing.
        (0..20_000).for_each(|_item| policy.note_eviction(Exit::Unread, 1_000, (1_000, 1_000_000)));
        assert_eq!(policy.victim(50, 100), Queue::Main);
    }

    #[test]
    fn a_key_returns_to_the_main_queue_only_soon_after_its_eviction_and_not_in_a_loop() {
        let mut policy = Policy::default();
        let queue = |policy: &Policy, exit, age| policy.place(Some(Ghost { exit, age })).0;
        assert_eq!(queue(&policy, Exit::Unread, 7), Queue::Main);
        assert_eq!(queue(&policy, Exit::Main, 0), Queue::Main);
        policy.note_eviction(Exit::Main, 4_000, (1_000, 1_000_000));
        policy.note_miss(Ghost {
            exit: Exit::Main,
            age: 5,
        });
        assert_eq!(queue(&policy, Exit::Main, 0), Queue::Small);
        // The evicted items have four times the mean size, so one age step of an evicted key equals evicting
        // half of the memory.
        (0..100).for_each(|_item| policy.note_eviction(Exit::Unread, 4_000, (1_000, 1_000_000)));
        assert_eq!(
            [1, 3].map(|age| queue(&policy, Exit::Unread, age)),
            [Queue::Main, Queue::Small]
        );
    }

    #[test]
    fn a_key_that_returns_after_its_first_read_gets_one_turn_while_most_keys_wait_for_theirs() {
        let mut policy = Policy::default();
        let reads = |policy: &Policy| {
            [Exit::Unread, Exit::ReadOnce, Exit::Main]
                .map(|exit| policy.place(Some(Ghost { exit, age: 0 })).1)
        };
        assert_eq!(reads(&policy), [1, 1, 1]);
        teach(&mut policy, Exit::Unread);
        assert_eq!(reads(&policy), [0, 1, 1]);
    }

    #[test]
    fn an_unread_item_stays_by_lot_only_if_it_is_small() {
        let stay = [10, 242, 500, 50_000].map(|bytes| kept(&Policy::default(), Queue::Main, 0, bytes));
        assert_eq!(stay.map(|kept| (kept + 25) / 100), [10, 5, 0, 0]);
    }
}

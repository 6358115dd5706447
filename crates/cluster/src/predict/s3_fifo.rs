//! Predicts the warm hit rate of S3-FIFO (Yang et al., SOSP 2023), with the method that Che used for LRU.
//!
//! Every item stays in a FIFO of fixed capacity for nearly the same time. If that time is assumed to be
//! constant, keys become independent and each follows the cycle below. The times are then chosen so that each
//! queue is exactly full.
//!
//! ```text
//!            miss                read meanwhile
//!   unknown ------> small (t_s) ---------------------> main, in rounds of t_m;
//!                     | not read                       n reads in a round earn
//!                     v                                min(n, 3) more rounds; then unknown
//!                   ghost (t_g) --- miss meanwhile ---> main
//! ```

use super::Popularity;

/// The small queue's share of the items.
const SMALL_SHARE: f64 = eviction::SMALL_PERCENT as f64 / 100.0;
/// The number of ghost entries per cached item.
const GHOSTS_PER_ITEM: f64 = 1.0;
/// The iteration stops when every queue's relative size error is below this. The error halves every few
/// steps.
const NEAR: f64 = 1e-6;
const STEPS_MAX: usize = 500;
/// The cap on an item's rounds in the main queue. It stands for infinity.
const ROUNDS_MAX: f64 = 1e15;

/// How long an item stays in each queue, measured in requests.
#[derive(Debug, Clone, Copy)]
struct Times {
    small: f64,
    main: f64,
    ghost: f64,
}

/// Averages for one key's cycle, from being unknown to the cache until it is unknown again.
struct Cycle {
    requests: f64,
    misses: f64,
    in_main: f64,
    /// The probability that the key is evicted from the small queue and becomes a ghost.
    becomes_ghost: f64,
}

impl Popularity {
    /// The steady-state hit rate of an S3-FIFO that holds `items` keys. Like
    /// [`hit_rate_lru`](Self::hit_rate_lru), it also applies to a cluster's total capacity.
    pub fn hit_rate_s3_fifo(&self, items: f64) -> f64 {
        if items <= 0.0 {
            return 0.0;
        }
        if items >= self.sum(|class| class.keys) {
            return 1.0;
        }
        let mut times = Times {
            small: SMALL_SHARE * items,
            main: 2.0 * items,
            ghost: items,
        };
        for _ in 0..STEPS_MAX {
            let mut small = 0.0;
            let mut main = 0.0;
            let mut new_ghosts = 0.0;
            for class in &self.classes {
                let cycle = cycle(class.probability, times);
                small += class.keys * times.small / cycle.requests;
                main += class.keys * cycle.in_main / cycle.requests;
                new_ghosts += class.keys * cycle.becomes_ghost / cycle.requests;
            }
            // The ratio of each queue's target size to its current size.
            let small = SMALL_SHARE * items / small;
            let main = (1.0 - SMALL_SHARE) * items / main;
            let ghost = GHOSTS_PER_ITEM * items / (new_ghosts * times.ghost);
            times.small *= small.sqrt();
            times.main *= main.sqrt();
            times.ghost *= ghost.sqrt();
            if [small, main, ghost].iter().all(|off| (off - 1.0).abs() < NEAR) {
                break;
            }
        }
        let misses = self.sum(|class| {
            let cycle = cycle(class.probability, times);
            class.keys * cycle.misses / cycle.requests
        });
        1.0 - misses
    }
}

fn cycle(probability: f64, times: Times) -> Cycle {
    let becomes_ghost = (-probability * times.small).exp();
    let comes_back = -(-probability * times.ghost).exp_m1();
    let reaches_main = 1.0 - becomes_ghost * (1.0 - comes_back);
    let in_main = reaches_main * rounds(probability * times.main) * times.main;
    // Before each miss, the key is absent for `1 / probability` requests on average.
    let misses = 1.0 + becomes_ghost * comes_back;
    Cycle {
        requests: times.small + in_main + misses / probability,
        misses,
        in_main,
        becomes_ghost,
    }
}

/// The expected number of rounds that an item spends in the main queue if it is read `per_round` times per
/// round on average.
///
/// An item starts a round with 0, 1 or 2 credits. It gains one per read, up to 3, and spends one at the end
/// of the round. Let p(n) be the probability of n reads, and R(i) the remaining rounds with i credits:
/// `R(0) = 1 + p(1) R(0) + p(2) R(1) + p(3..) R(2)`, `R(1) = 1 + p(0) R(0) + p(1) R(1) + p(2..) R(2)`,
/// `R(2) = 1 + p(0) R(1) + p(1..) R(2)`. An item enters with no credits.
fn rounds(per_round: f64) -> f64 {
    let none = (-per_round).exp();
    if none * ROUNDS_MAX < 1.0 {
        return ROUNDS_MAX;
    }
    let one = per_round * none;
    let two = per_round * one / 2.0;
    // The extra rounds in the main queue that an item gains from a read count of 2 instead of 1, and of 1
    // instead of 0.
    let second = 1.0 / none;
    let first = (1.0 + (1.0 - none - one) * second) / none;
    ((1.0 + two * first + (1.0 - none - one - two) * (first + second)) / none).min(ROUNDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::rounds;

    #[test]
    fn an_unread_item_stays_one_round_and_a_hot_item_stays_forever() {
        assert!((rounds(0.0) - 1.0).abs() < 1e-12);
        // At a low read rate, each read adds about one round in the main queue.
        assert!((rounds(0.01) - 1.01).abs() < 0.001, "{}", rounds(0.01));
        assert!(rounds(1.0) < rounds(2.0) && rounds(2.0) < rounds(4.0));
        assert!(rounds(20.0) > 1e12 && rounds(1e6).is_finite());
    }
}

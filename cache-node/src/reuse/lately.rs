//! The misses that an LRU cache of another size would have had lately. Routers need them for a pool with replicas, where
//! a server's own hits say little: another replica may have had the item.

use std::collections::VecDeque;

use super::curve::Curve;

/// The most steps that are kept, each of about ten seconds with gets.
const STEPS_MAX: usize = 60;
/// The newer half of the steps counts, so that a young server's first fill does not. Older ones are added until the
/// sample has this many gets.
const GETS_WANTED: f64 = 1_000.0;

/// Misses per second, unless a field says otherwise.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Misses {
    /// The number of sampled misses.
    pub(crate) sampled: f64,
    pub(crate) all: f64,
    /// The misses that no memory avoids, because the key is new, deleted or expired.
    pub(crate) unavoidable: f64,
    /// The further misses of an LRU cache, for each requested multiple of the capacity.
    pub(crate) of_lru: Vec<f64>,
}

/// The sampled gets of each step with its seconds, newest first.
#[derive(Debug, Default)]
pub(super) struct Lately(VecDeque<(Curve, f64)>);

impl Lately {
    pub(super) fn add(&mut self, step: &Curve, seconds: f64) {
        if step.seen > 0.0 && seconds > 0.0 {
            self.0.truncate(STEPS_MAX - 1);
            self.0.push_front((step.clone(), seconds));
        }
    }

    pub(super) fn misses(&self, capacity_bytes: f64, factors: &[f64]) -> Option<Misses> {
        let mut sum = Curve::new();
        let mut seconds = 0.0;
        for (number, (step, length)) in self.0.iter().enumerate() {
            if number >= self.0.len() / 2 && sum.seen >= GETS_WANTED {
                break;
            }
            sum.add(step);
            seconds += length;
        }
        let missed = sum.gets - sum.hits;
        let of_lru = |factor: &f64| sum.gets_beyond(factor * capacity_bytes) / seconds;
        (seconds > 0.0).then(|| Misses {
            sampled: missed * sum.seen / sum.gets,
            all: missed / seconds,
            unavoidable: (missed - sum.avoidable_misses()).max(0.0) / seconds,
            of_lru: factors.iter().map(of_lru).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::curve::{Reread, Standing};
    use super::{Curve, Lately};

    #[test]
    fn the_first_fill_does_not_count_and_distances_give_the_misses_of_other_sizes() {
        let mut lately = Lately::default();
        let mut fill = Curve::new();
        let mut steady = Curve::new();
        for get in 0..2_000 {
            let distance = f64::from(get) * 1e5;
            let standing = Standing::New;
            fill.count(1.0, false, None);
            steady.count(1.0, distance < 1e8, Some(Reread { distance, standing }));
        }
        assert_eq!(lately.misses(1e8, &[1.0]), None);
        lately.add(&fill, 10.0);
        lately.add(&steady, 10.0);
        let misses = lately.misses(1e8, &[0.5, 1.0, 4.0]).unwrap();
        assert_eq!((misses.all, misses.unavoidable), (100.0, 0.0));
        for (found, expected) in misses.of_lru.iter().zip([150.0, 100.0, 0.0]) {
            assert!((found - expected).abs() < 2.0, "{misses:?}");
        }
    }
}

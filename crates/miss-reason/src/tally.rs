//! Divides an exact number of misses among labels, by a sample of them.

use std::collections::BTreeMap;

/// Whole numbers of misses by label. Their sum is exact, and only its division is an estimate.
#[derive(Debug, Clone)]
pub struct Tally<L> {
    /// For each label its misses, and the part of a miss by which that is too low.
    counts: BTreeMap<L, (u64, f64)>,
    divided: u64,
}

impl<L> Default for Tally<L> {
    fn default() -> Self {
        Self {
            counts: BTreeMap::new(),
            divided: 0,
        }
    }
}

impl<L: Ord + Clone> Tally<L> {
    /// How many of `total` misses have no label yet.
    #[must_use]
    pub const fn rest(&self, total: u64) -> u64 {
        total.saturating_sub(self.divided)
    }

    /// Divides the [rest](Self::rest) of `total` in proportion to `weights`. Returns the misses for a weight of 1.
    /// Without any weight, the rest stays.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the misses of some seconds, and a negative share is 0"
    )]
    pub fn divide(&mut self, total: u64, weights: &BTreeMap<L, f64>) -> f64 {
        let sum: f64 = weights.values().sum();
        if sum <= 0.0 {
            return 0.0;
        }
        let mut rest = self.rest(total);
        let weights = weights.iter().filter(|(_, weight)| **weight > 0.0);
        let scale = rest as f64 / sum;
        self.divided += rest;
        let mut labels = Vec::new();
        for (label, weight) in weights {
            let (count, short) = self.counts.entry(label.clone()).or_default();
            *short += weight * scale;
            let whole = (*short as u64).min(rest);
            *count += whole;
            *short -= whole as f64;
            rest -= whole;
            labels.push((label, *short));
        }
        // Rounding has left a few misses. The labels that are shortest get them.
        labels.sort_by(|one, other| other.1.total_cmp(&one.1));
        for (_, (label, _)) in (0..rest).zip(labels.iter().cycle()) {
            let (count, short) = self.counts.entry((*label).clone()).or_default();
            *count += 1;
            *short -= 1.0;
        }
        scale
    }

    /// Each label with its misses.
    pub fn iter(&self) -> impl Iterator<Item = (&L, u64)> {
        self.counts.iter().map(|(label, (count, _))| (label, *count))
    }

    /// Forgets the labels that are not kept, and their misses.
    pub fn retain(&mut self, is_kept: impl Fn(&L) -> bool) {
        self.counts.retain(|label, _| is_kept(label));
    }
}

#[cfg(test)]
mod tests {
    use super::Tally;

    #[test]
    fn the_sum_is_exact_and_rounding_favours_no_label() {
        let mut tally = Tally::default();
        tally.divide(5, &[].into());
        assert_eq!(tally.rest(5), 5);
        for total in 5..=1000 {
            tally.divide(total, &[('a', 7.0), ('b', 2.0), ('c', 1.0), ('d', 0.0)].into());
            assert_eq!(tally.iter().map(|(_, count)| count).sum::<u64>(), total);
        }
        assert_eq!(
            Vec::from_iter(tally.iter()),
            [(&'a', 700), (&'b', 200), (&'c', 100)]
        );
    }
}

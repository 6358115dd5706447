//! A synthetic key population with the recorded access pattern: classes of keys by access rate, plus one-time
//! keys.

use rand::RngExt as _;

use crate::workload::seed::Random;

/// The forecast groups keys into classes by access rate. This is the ratio between the rates of neighboring
/// classes.
const RATE_STEP: f64 = 1.6;
/// Number of iterations of the Richardson-Lucy algorithm that fits the key access rates. More would not visibly
/// change the simulation.
const ROUNDS: usize = 200;

/// A group of keys with about the same access rate.
#[derive(Debug, Clone, Copy)]
struct Class {
    /// Cumulative fraction of accesses, up to and including this class.
    up_to: f64,
    first: u32,
    keys: u32,
}

/// A synthetic set of keys, grouped by how often each is accessed.
#[derive(Debug, Clone)]
pub(super) struct Population {
    classes: Vec<Class>,
    keys: u32,
    /// The number of the most recently generated key that is requested only once.
    lone: u32,
}

impl Population {
    /// Fits a population to the survival curve `gaps`. Only the fraction `kept` of the keys is created, and
    /// those receive all accesses.
    pub(super) fn fit(gaps: &[(f64, f64)], kept: f64) -> Self {
        let horizon = gaps.last().map_or(1.0, |(time, _)| *time);
        // The fraction of gaps that end in each bin, followed by the fraction beyond the last bin.
        let observed: Vec<f64> = gaps
            .windows(2)
            .map(|pair| (pair[0].1 - pair[1].1).max(0.0))
            .chain(gaps.last().map(|(_, share)| *share))
            .collect();
        let rates: Vec<f64> = std::iter::successors(Some(0.7_f64), |rate| Some(rate / RATE_STEP))
            .take_while(|rate| rate * horizon > 1.0)
            .collect();
        let lone = (0..observed.len()).map(|bin| f64::from(u8::from(bin + 1 == observed.len())));
        let expected: Vec<Vec<f64>> = rates
            .iter()
            .map(|rate| {
                let rests = |time: f64| (-(time - 1.0) * rate).exp();
                let ends = gaps.windows(2).map(|pair| rests(pair[0].0) - rests(pair[1].0));
                ends.chain([rests(horizon)]).collect()
            })
            .chain([lone.collect()])
            .collect();
        let shares = richardson_lucy(&observed, &expected);

        let (mut classes, mut up_to, mut first, mut share) = (Vec::new(), 0.0, 0, 0.0);
        for (one, rate) in shares.iter().zip(&rates) {
            share += one;
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "a number of keys, saturating"
            )]
            let keys = (share * kept / -(-rate).exp_m1()).round() as u32;
            // If this class rounds to zero keys, its accesses carry over to the next, rarer class.
            if keys > 0 {
                up_to += share;
                classes.push(Class { up_to, first, keys });
                first += keys;
                share = 0.0;
            }
        }
        Self {
            classes,
            keys: first,
            lone: first,
        }
    }

    /// Randomly draws the key for the next access.
    pub(super) fn draw(&mut self, random: &mut Random) -> u32 {
        let share: f64 = random.random();
        let class = self.classes.partition_point(|class| class.up_to <= share);
        match self.classes.get(class) {
            Some(class) => class.first + random.random_range(0..class.keys),
            None => {
                self.lone = self.lone.checked_add(1).unwrap_or(self.keys);
                self.lone
            }
        }
    }
}

/// Estimates the component weights of the mixture that most likely produced `observed` (Richardson-Lucy
/// deconvolution).
fn richardson_lucy(observed: &[f64], expected: &[Vec<f64>]) -> Vec<f64> {
    let mut shares = vec![1.0 / expected.len() as f64; expected.len()];
    for _ in 0..ROUNDS {
        let mut ratios = vec![0.0; observed.len()];
        for (share, expected) in shares.iter().zip(expected) {
            for (mixed, expected) in ratios.iter_mut().zip(expected) {
                *mixed += share * expected;
            }
        }
        for (mixed, observed) in ratios.iter_mut().zip(observed) {
            *mixed = if *mixed > 0.0 { observed / *mixed } else { 0.0 };
        }
        for (share, expected) in shares.iter_mut().zip(expected) {
            *share *= ratios
                .iter()
                .zip(expected)
                .map(|(ratio, expected)| ratio * expected)
                .sum::<f64>();
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::Population;
    use crate::forecast::gaps::Gaps;
    use crate::workload::popularity::Popularity;
    use crate::workload::seed::stream;

    #[test]
    fn keys_made_from_a_recording_rest_as_long_as_those_recorded() {
        let mut random = stream(1, "recording", 0);
        let zipf = Popularity::zipf(20_000, 0.9, 1).unwrap();
        let recorded: Vec<u32> = (0..100_000)
            .map(|_| u32::try_from(zipf.draw(&mut random)).unwrap())
            .collect();
        let gaps = Gaps::of(&recorded).unwrap().until(50_000.0, 0.0);
        let mut population = Population::fit(&gaps, 1.0);
        let made: Vec<u32> = (0..100_000).map(|_| population.draw(&mut random)).collect();
        let again = Gaps::of(&made).unwrap().until(50_000.0, 0.0);
        for ((time, recorded), (_, made)) in gaps.iter().zip(&again) {
            assert!((recorded - made).abs() < 0.015, "{time}: {made}, not {recorded}");
        }
    }
}

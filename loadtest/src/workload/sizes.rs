//! Probability distributions for sizes and times. They use mutilate's syntax, such as `fixed:200` and
//! `gev:30.8,8.2,0.08`.

use rand::RngExt;
use rand_distr::{Distribution as _, Exp1, StandardNormal};

use super::seed::{Random, stream};

/// A probability distribution. The caller defines the unit.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Distribution {
    Fixed(f64),
    /// Uniform over `min..=max`.
    Uniform {
        min: f64,
        max: f64,
    },
    Normal {
        mean: f64,
        sd: f64,
    },
    Exponential {
        mean: f64,
    },
    /// Generalised Pareto: `loc + scale·(U^-shape − 1)/shape`.
    Pareto {
        loc: f64,
        scale: f64,
        shape: f64,
    },
    /// Generalised extreme value: `loc + scale·(E^-shape − 1)/shape`, E ~ Exp(1).
    Gev {
        loc: f64,
        scale: f64,
        shape: f64,
    },
    /// Value sizes of Facebook's ETC pool: a table up to 14 bytes, then 15 + generalised Pareto.
    FbValue,
    /// A lognormal distribution. `mean` is the mean of the values themselves, and `sigma` is the standard
    /// deviation of their logarithm.
    Lognormal {
        mean: f64,
        sigma: f64,
    },
}

/// Key sizes of Facebook's ETC pool (Atikoglu et al., SIGMETRICS'12).
const FB_KEY: Distribution = Distribution::Gev {
    loc: 30.7984,
    scale: 8.20449,
    shape: 0.078_688,
};
const NAMES: &str = "expected a number, or fixed:X, uniform:MIN,MAX, normal:MEAN,SD, exponential:MEAN, lognormal:MEAN,SIGMA, \
     pareto:LOC,SCALE,SHAPE, gev:LOC,SCALE,SHAPE, fb_key or fb_value";

impl Distribution {
    /// Parses a distribution such as `fixed:200`. `amount` parses the parameters that have a unit (a shape or
    /// sigma has none).
    ///
    /// # Errors
    /// Returns a message that lists the accepted forms.
    pub(crate) fn parse(text: &str, amount: impl Fn(&str) -> Option<f64>) -> Result<Self, String> {
        let (name, rest) = text.trim().split_once(':').unwrap_or(match text.trim() {
            "fb_value" => return Ok(Self::FbValue),
            "fb_key" => return Ok(FB_KEY),
            number => ("fixed", number),
        });
        let parts: Vec<&str> = match name {
            // One number may have commas of its own. `100,900` is more likely a range that lacks its `uniform:`.
            "fixed"
                if rest
                    .find(',')
                    .is_none_or(|comma| comma < 3 && rest.len() - comma > 3) =>
            {
                vec![rest.trim()]
            }
            _ => rest.split(',').map(str::trim).collect(),
        };
        let amounts: Vec<f64> = parts.iter().map_while(|part| amount(part)).collect();
        let pure = parts.last().and_then(|part| part.parse::<f64>().ok());
        let read = match (name, &amounts[..], pure) {
            ("fixed", [value], _) => Some(Self::Fixed(*value)),
            ("exponential", [mean], _) => Some(Self::Exponential { mean: *mean }),
            ("uniform", [min, max], _) if min <= max => Some(Self::Uniform { min: *min, max: *max }),
            ("normal", [mean, sd], _) => Some(Self::Normal { mean: *mean, sd: *sd }),
            ("lognormal", [mean, ..], Some(sigma)) if parts.len() == 2 => {
                Some(Self::Lognormal { mean: *mean, sigma })
            }
            ("pareto", [loc, scale, ..], Some(shape)) if parts.len() == 3 => Some(Self::Pareto {
                loc: *loc,
                scale: *scale,
                shape,
            }),
            ("gev", [loc, scale, ..], Some(shape)) if parts.len() == 3 => Some(Self::Gev {
                loc: *loc,
                scale: *scale,
                shape,
            }),
            _ => None,
        };
        let are_valid = amounts.iter().all(|amount| *amount >= 0.0 && amount.is_finite());
        match read {
            Some(read) if are_valid => Ok(read),
            _ => Err(NAMES.to_owned()),
        }
    }

    /// Estimates the share of the samples that exceed `most`.
    pub(crate) fn share_above(&self, most: f64) -> f64 {
        const SAMPLES: u32 = 1_000;
        let mut random = stream(0, "share above", 0);
        let above = (0..SAMPLES).filter(|_| draw(self, &mut random) > most);
        above.count() as f64 / f64::from(SAMPLES)
    }
}

/// Draws one sample. It may be negative or huge, so callers must clamp it.
#[must_use]
pub(crate) fn draw(distribution: &Distribution, random: &mut Random) -> f64 {
    match *distribution {
        Distribution::Fixed(x) => x,
        Distribution::Uniform { min, max } => min + (max - min) * random.random::<f64>(),
        Distribution::Normal { mean, sd } => mean + sd * normal(random),
        Distribution::Exponential { mean } => mean * exponential(random),
        Distribution::Pareto { loc, scale, shape } => {
            // Draw U from (0, 1], because U = 0 would give an infinite sample.
            let u = 1.0 - random.random::<f64>();
            if shape == 0.0 {
                loc - scale * u.ln()
            } else {
                loc + scale * (u.powf(-shape) - 1.0) / shape
            }
        }
        Distribution::Gev { loc, scale, shape } => {
            let e = exponential(random).max(f64::MIN_POSITIVE);
            if shape == 0.0 {
                loc - scale * e.ln()
            } else {
                loc + scale * (e.powf(-shape) - 1.0) / shape
            }
        }
        Distribution::FbValue => fb_value(random),
        Distribution::Lognormal { mean, sigma } => {
            // Choose mu so that the distribution's mean, e^(mu + sigma²/2), equals `mean`.
            (mean.ln() - sigma * sigma / 2.0 + sigma * normal(random)).exp()
        }
    }
}

/// Probabilities of value lengths from 0 to 14 bytes in Facebook's ETC pool, as in mutilate's `fb_value`.
/// Longer values follow a generalised Pareto distribution.
const FB_SHORT: [f64; 15] = [
    0.00536, 0.00047, 0.17820, 0.09239, 0.00018, 0.02740, 0.00065, 0.00606, 0.00023, 0.00837, 0.00837,
    0.08989, 0.00092, 0.00326, 0.01980,
];
const FB_LONG: Distribution = Distribution::Pareto {
    loc: 15.0,
    scale: 214.476,
    shape: 0.348_238,
};

fn fb_value(random: &mut Random) -> f64 {
    let mut left: f64 = random.random();
    for (len, share) in (0_u32..).zip(FB_SHORT) {
        if left < share {
            return f64::from(len);
        }
        left -= share;
    }
    draw(&FB_LONG, random)
}

/// Draws a length in bytes, rounded and clamped to `min..=max`. A uniform distribution makes every integer in
/// its range equally likely.
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "clamped to min..=max"
)]
pub(crate) fn draw_len(distribution: &Distribution, random: &mut Random, min: u32, max: u32) -> u32 {
    if let Distribution::Uniform { min: low, max: high } = *distribution {
        let low = low.max(0.0).round() as u32;
        let high = high.max(0.0).round() as u32;
        return random.random_range(low..=high.max(low)).clamp(min, max);
    }
    draw(distribution, random)
        .round()
        .clamp(f64::from(min), f64::from(max)) as u32
}

fn normal(random: &mut Random) -> f64 {
    StandardNormal.sample(random)
}

fn exponential(random: &mut Random) -> f64 {
    Exp1.sample(random)
}

#[cfg(test)]
mod tests {
    use super::{Distribution, draw, draw_len};
    use crate::workload::seed::stream;

    /// Asserts that the fraction of 200,000 draws at or below `x` is within 4 standard errors of `p`.
    fn quantile_is(distribution: &Distribution, p: f64, x: f64) {
        let mut random = stream(5, "sizes", 0);
        let below = (0..200_000)
            .filter(|_| draw(distribution, &mut random) <= x)
            .count();
        let share = f64::from(u32::try_from(below).unwrap()) / 200_000.0;
        let tolerance = 4.0 * (p * (1.0 - p) / 200_000.0_f64).sqrt();
        assert!(
            (share - p).abs() < tolerance,
            "{distribution:?}: P(X <= {x}) is {share}, not {p}"
        );
    }

    #[test]
    fn quantiles_are_those_of_the_formulas() {
        for p in [0.1_f64, 0.5, 0.9, 0.99] {
            let tail = 1.0 - p;
            let (loc, scale, shape) = (0.0, 214.476, 0.348_238);
            let pareto = Distribution::Pareto { loc, scale, shape };
            quantile_is(&pareto, p, loc + scale * (tail.powf(-shape) - 1.0) / shape);
            let (loc, scale, shape) = (30.7984, 8.20449, 0.078_688);
            let gev = Distribution::Gev { loc, scale, shape };
            quantile_is(&gev, p, loc + scale * ((-p.ln()).powf(-shape) - 1.0) / shape);
            quantile_is(&Distribution::Exponential { mean: 5.0 }, p, -5.0 * tail.ln());
            quantile_is(
                &Distribution::Uniform { min: 10.0, max: 20.0 },
                p,
                10.0 + 10.0 * p,
            );
        }
        quantile_is(&Distribution::Normal { mean: 50.0, sd: 10.0 }, 0.841_345, 60.0);
        // The median of a lognormal is its mean over e^(sigma²/2).
        quantile_is(
            &Distribution::Lognormal {
                mean: 273.0,
                sigma: 1.0,
            },
            0.5,
            273.0 / 0.5_f64.exp(),
        );
    }

    #[test]
    fn facebook_values_are_short_in_44_percent_and_pareto_beyond() {
        quantile_is(&Distribution::FbValue, 0.44155, 14.9);
        quantile_is(&Distribution::FbValue, 0.00536 + 0.00047 + 0.17820, 2.0);
        // Half of the long values are below 15 plus the median of the generalised Pareto distribution.
        let median = 15.0 + 214.476 * (0.5_f64.powf(-0.348_238) - 1.0) / 0.348_238;
        quantile_is(&Distribution::FbValue, 0.44155 + 0.55845 / 2.0, median);
    }

    #[test]
    fn lengths_stay_in_their_bounds() {
        let mut random = stream(5, "sizes", 1);
        let normal = Distribution::Normal { mean: 0.0, sd: 100.0 };
        for _ in 0..10_000 {
            assert!((1..=50).contains(&draw_len(&normal, &mut random, 1, 50)));
        }
        assert_eq!(
            draw_len(&Distribution::Fixed(200.0), &mut random, 0, 1 << 20),
            200
        );
    }

    #[test]
    fn what_is_no_distribution_is_refused() {
        let read = |text| Distribution::parse(text, |text| text.parse().ok());
        assert_eq!(read("200"), Ok(Distribution::Fixed(200.0)));
        assert_eq!(
            read("uniform:1, 5"),
            Ok(Distribution::Uniform { min: 1.0, max: 5.0 })
        );
        assert_eq!(
            read("lognormal:273,1"),
            Ok(Distribution::Lognormal {
                mean: 273.0,
                sigma: 1.0
            })
        );
        for wrong in [
            "",
            "fixed",
            "fixed:",
            "fixed:-1",
            "uniform:5,1",
            "normal:1",
            "gev:1,2",
            "zipf:1",
            "inf",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}

//! The metrics of one subject in one time step, and their 16-bit storage format.

/// The metrics that a history records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(usize)]
pub enum Measure {
    /// Requests per second.
    Requests = 0,
    /// Gets per second that found their item.
    Hits = 1,
    /// Get misses per second.
    Misses = 2,
    /// Failed requests per second.
    Errors = 3,
    /// Evicted items per second.
    Evictions = 4,
    /// Bytes of memory in use.
    Memory = 5,
    /// The median request latency, in seconds.
    Median = 6,
    /// The 99th percentile of request latency, in seconds.
    Slow = 7,
}

pub(crate) const MEASURES: usize = 8;

/// The storage resolution of each metric.
const UNITS: [f64; MEASURES] = [1e-3, 1e-3, 1e-3, 1e-3, 1e-3, 1024.0, 1e-7, 1e-7];

/// The stored code for a missing value.
pub(crate) const UNKNOWN: u16 = u16::MAX;
/// The number of mantissa bits in a stored metric value. Values are exact to 1 in 4096.
const MANTISSA_BITS: u32 = 11;
const MANTISSA: u64 = 1 << MANTISSA_BITS;
/// The largest value that can be stored. Larger values are clamped to it.
const LARGEST: u64 = (2 * MANTISSA - 2) << 30;

/// One value per metric. Unknown values are NaN.
#[derive(Debug, Clone, Copy)]
pub struct Point([f64; MEASURES]);

impl Default for Point {
    fn default() -> Self {
        Self([f64::NAN; MEASURES])
    }
}

impl Point {
    /// Returns the point with `measure` set to `value`.
    #[must_use]
    pub fn with(mut self, measure: Measure, value: f64) -> Self {
        self.0[measure as usize] = value;
        self
    }

    /// The value of a metric, or `None` if it is unknown.
    #[must_use]
    pub fn get(&self, measure: Measure) -> Option<f64> {
        Some(self.0[measure as usize]).filter(|value| value.is_finite())
    }

    /// Adds the metrics of two subjects. An unknown value counts as zero if the other is known. The latencies
    /// of the sum are unknown.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        let mut sum = Self::default();
        for measure in 0..Measure::Median as usize {
            let known = [self.0[measure], other.0[measure]]
                .into_iter()
                .filter(|value| value.is_finite());
            sum.0[measure] = known.reduce(|one, two| one + two).unwrap_or(f64::NAN);
        }
        sum
    }

    /// Averages several time steps into one point, skipping unknown values. Latencies are weighted by the
    /// request rate.
    pub(crate) fn mean(points: &[Self]) -> Self {
        let mut mean = Self::default();
        for (measure, value) in mean.0.iter_mut().enumerate() {
            let weight = |point: &Self| match measure >= Measure::Median as usize {
                true => point.get(Measure::Requests).unwrap_or(1.0).max(1e-3),
                false => 1.0,
            };
            let known = points.iter().filter(|point| point.0[measure].is_finite());
            let (sum, weights) = known.fold((0.0, 0.0), |(sum, weights), point| {
                (sum + point.0[measure] * weight(point), weights + weight(point))
            });
            if weights > 0.0 {
                *value = sum / weights;
            }
        }
        mean
    }

    pub(crate) fn pack(&self) -> [u16; MEASURES] {
        std::array::from_fn(|measure| pack(self.0[measure] / UNITS[measure]))
    }

    pub(crate) fn unpack(packed: &[u16; MEASURES]) -> Self {
        Self(std::array::from_fn(|measure| {
            unpack(packed[measure]).map_or(f64::NAN, |value| value * UNITS[measure])
        }))
    }
}

/// Packs a value into 5 bits of exponent and 11 bits of mantissa. Integers up to 2,047 are exact.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "floats saturate, and the exponent is limited"
)]
pub(crate) fn pack(value: f64) -> u16 {
    if !value.is_finite() {
        return UNKNOWN;
    }
    let value = (value.round() as u64).min(LARGEST);
    if value < MANTISSA {
        return value as u16;
    }
    let shift = value.ilog2() - MANTISSA_BITS;
    let rounded = (value + ((1 << shift) >> 1)) >> shift;
    // Add the exponent and the mantissa instead of joining their bits, because rounding the mantissa up can
    // carry into the exponent.
    ((u64::from(shift) << MANTISSA_BITS) + rounded) as u16
}

#[expect(clippy::cast_precision_loss, reason = "it has 12 significant bits")]
pub(crate) fn unpack(code: u16) -> Option<f64> {
    let exponent = u32::from(code) >> MANTISSA_BITS;
    let mantissa = u64::from(code) % MANTISSA;
    match (code, exponent) {
        (UNKNOWN, _) => None,
        (_, 0) => Some(mantissa as f64),
        _ => Some(((MANTISSA + mantissa) << (exponent - 1)) as f64),
    }
}

/// A snapshot of monotonic request counters.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Counted {
    /// The total number of requests.
    pub requests: u64,
    /// The number of gets that found their item.
    pub hits: u64,
    /// The number of gets that missed.
    pub misses: u64,
    /// The number of failed requests.
    pub errors: u64,
}

impl Counted {
    /// The rates between two snapshots. A counter that decreased was reset, and gets a rate of zero.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a rate needs no more than 52 bits")]
    pub fn rates(&self, before: &Self, seconds: f64) -> Point {
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds.max(1e-3);
        Point::default()
            .with(Measure::Requests, rate(self.requests, before.requests))
            .with(Measure::Hits, rate(self.hits, before.hits))
            .with(Measure::Misses, rate(self.misses, before.misses))
            .with(Measure::Errors, rate(self.errors, before.errors))
    }
}

#[cfg(test)]
mod tests {
    use super::{pack, unpack};

    #[test]
    fn numbers_keep_three_digits_from_zero_to_four_trillion() {
        assert_eq!(unpack(pack(f64::NAN)), None);
        for value in [
            0.0, 1.0, 7.0, 2047.0, 2048.0, 2049.0, 4095.0, 4096.0, 123_456.0, 8_191.9, 4.2e12,
        ] {
            let back = unpack(pack(value)).unwrap();
            assert!(
                (back - value).abs() <= value / 4000.0 + 0.5,
                "{value} became {back}"
            );
        }
        assert!(unpack(pack(1e300)).unwrap() > 4e12);
    }
}

//! Three latency histograms: response time (scheduled start to value), service time (send to reply) and
//! generator lag (scheduled start to send). A closed loop has no schedule.

use hdrhistogram::Histogram;

use super::outcome::Percentiles;

/// The highest recorded latency, one minute in µs. Longer ones are clamped to it.
const HIGHEST_US: u64 = 60_000_000;
const DIGITS: u8 = 3;

/// A latency histogram from 1 µs to 60 s, with three significant digits.
#[derive(Debug, Clone)]
pub(crate) struct Micros(Histogram<u64>);

impl Default for Micros {
    fn default() -> Self {
        let histogram = Histogram::new_with_bounds(1, HIGHEST_US, DIGITS);
        Self(histogram.expect("the bounds are constants that make sense"))
    }
}

impl Micros {
    /// Counts one latency in nanoseconds, rounded to the nearest µs but at least 1.
    pub(crate) fn record(&mut self, nanos: u64) {
        self.0
            .saturating_record((nanos.saturating_add(500) / 1000).max(1));
    }

    pub(crate) fn add(&mut self, other: &Self) {
        // Adding cannot fail, because both histograms have the same bounds.
        self.0.add(&other.0).expect("both have the same bounds");
    }

    pub(crate) fn clear(&mut self) {
        self.0.reset();
    }

    #[must_use]
    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    #[must_use]
    pub(crate) fn quantile(&self, quantile: f64) -> u64 {
        if self.0.is_empty() {
            0
        } else {
            self.0.value_at_quantile(quantile)
        }
    }

    #[must_use]
    pub(crate) fn max(&self) -> u64 {
        self.0.max()
    }

    #[must_use]
    pub(crate) fn percentiles(&self) -> Percentiles {
        Percentiles {
            count: self.count(),
            mean_us: self.0.mean(),
            p50_us: self.quantile(0.5),
            p90_us: self.quantile(0.9),
            p99_us: self.quantile(0.99),
            p999_us: self.quantile(0.999),
            max_us: self.max(),
        }
    }
}

/// The response time, service time and lag histograms.
#[derive(Debug, Clone, Default)]
pub(crate) struct Latencies {
    pub response: Micros,
    pub service: Micros,
    pub lag: Micros,
}

impl Latencies {
    /// Records one request from its scheduled start, send time and reply time, all in nanoseconds on the same
    /// clock.
    pub(crate) fn record(&mut self, intended: u64, sent: u64, done: u64) {
        self.response.record(done.saturating_sub(intended));
        self.service.record(done.saturating_sub(sent));
        self.lag.record(sent.saturating_sub(intended));
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.response.add(&other.response);
        self.service.add(&other.service);
        self.lag.add(&other.lag);
    }
}

#[cfg(test)]
mod tests {
    use super::Latencies;

    #[test]
    fn response_is_lag_and_service_together() {
        let mut latencies = Latencies::default();
        for i in 1..=1000 {
            latencies.record(0, i * 1_000_000, i * 1_000_000 + 2_000_000);
        }
        let [response, service, lag] =
            [&latencies.response, &latencies.service, &latencies.lag].map(super::Micros::percentiles);
        assert_eq!((service.p50_us, service.max_us / 10), (2_000, 200));
        assert!(lag.p50_us.abs_diff(500_000) < 1_000, "{}", lag.p50_us);
        assert!(response.p99_us.abs_diff(992_000) < 1_500, "{}", response.p99_us);
        let mut twice = latencies.clone();
        twice.add(&latencies);
        assert_eq!(twice.lag.count(), 2000);
    }

    #[test]
    fn what_is_out_of_range_counts_at_the_edge() {
        let mut latencies = Latencies::default();
        latencies.record(0, 0, 0);
        latencies.record(0, 0, u64::MAX);
        assert_eq!(latencies.lag.max(), 1);
        assert!(latencies.response.max() >= 60_000_000);
    }
}

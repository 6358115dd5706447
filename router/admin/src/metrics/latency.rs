//! Converts the router's histograms to the Prometheus format.

use service::exposition::{Exposition, Labels};
use service::histogram::Totals;

/// Upper bounds of the latency buckets, in microseconds. Each is also the end of a bucket in the router's histogram, so
/// the counts are exact.
const BOUNDS_MICROS: [u64; 14] = [
    63, 127, 255, 511, 1_023, 2_047, 4_095, 8_191, 16_383, 32_767, 131_071, 524_287, 1_048_575, 4_194_303,
];

/// Writes one latency histogram to the metrics page, in seconds.
pub(super) fn histogram(page: &mut Exposition, name: &str, labels: Labels<'_>, totals: &Totals) {
    let buckets = BOUNDS_MICROS.map(|bound| (seconds(bound), totals.up_to(bound)));
    page.histogram(
        name,
        labels,
        buckets,
        (seconds(totals.sum_micros), totals.count()),
    );
}

/// Converts microseconds to seconds, which is Prometheus's base unit.
#[expect(clippy::cast_precision_loss, reason = "a metric")]
fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use service::histogram::{Histogram, Totals};

    use super::BOUNDS_MICROS;

    #[test]
    fn each_published_bound_is_the_end_of_a_bucket() {
        for bound in BOUNDS_MICROS {
            let histogram = Histogram::default();
            histogram.record(bound);
            histogram.record(bound + 1);
            let mut totals = Totals::default();
            histogram.add_to(&mut totals);
            assert_eq!(totals.up_to(bound), 1, "{bound}");
        }
    }
}

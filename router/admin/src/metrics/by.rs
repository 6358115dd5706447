//! Sums connection counters by server or by pool for the metrics page.

use service::exposition::Exposition;

use proxy::counters::ConnectionCounters;

/// Connection counters grouped by the values of a metric label, such as `server` or `pool`.
pub(super) struct By<'c> {
    pub label: &'static str,
    pub groups: Vec<(&'c str, Vec<&'c ConnectionCounters>)>,
}

impl<'c> By<'c> {
    /// Returns the sum of one counter for each value of the label.
    pub(super) fn sum(&self, of: impl Fn(&ConnectionCounters) -> u64) -> Vec<(&'c str, u64)> {
        let sum = |counted: &[&ConnectionCounters]| counted.iter().map(|counted| of(counted)).sum();
        let groups = self.groups.iter();
        groups.map(|(value, counted)| (*value, sum(counted))).collect()
    }

    /// Writes a counter metric with two labels: this grouping's label, such as `server`, and a second label
    /// that takes each value in `parts`.
    pub(super) fn split<P: Copy>(
        &self,
        page: &mut Exposition,
        (metric, help): (&str, &str),
        (label, parts, name): (&str, &[P], impl Fn(P) -> &'static str),
        of: impl Fn(&ConnectionCounters, P) -> u64,
    ) {
        page.metric(metric, "counter", help);
        for &part in parts {
            for (value, sum) in self.sum(|counted| of(counted, part)) {
                page.record(&[(self.label, value), (label, name(part))], sum);
            }
        }
    }
}

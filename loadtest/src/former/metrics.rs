//! Old metric names that thresholds, `explain` and `--fail-on` still accept. A threshold keeps the text that
//! its author wrote.

use crate::measure::metrics::Unit::{Count, Factor, Flag, Seconds, Share};
use crate::measure::metrics::{Metric, Unit, View, metric};
use crate::measure::outcome::{Recovery, ratio};

/// Metrics that are not measured any more. A threshold that names one is left out.
pub const UNMEASURED: [&str; 11] = [
    "hit_rate.slope",
    "hit_rate.first_10k",
    "miss_debt.seconds",
    "affected.hit_rate",
    "unaffected.hit_rate",
    "copies.share",
    "copies.outliving",
    "skew.requests",
    "skew.items",
    "stale.max",
    "predicted.recovery_95.requests",
];

/// Defines an old metric. It has no title, because reports show the title of its current replacement.
const fn former(
    name: &'static str,
    unit: Unit,
    help: &'static str,
    read: fn(&View<'_>) -> Option<f64>,
) -> Metric {
    metric(name, "", unit, help, read)
}

/// Old metric names. A description in backticks names the current equivalent.
pub static METRICS: &[Metric] = &[
    former("hit_rate.mean", Share, "`hit_rate`", |v| v.span.totals.hit_rate()),
    former("hit_rate.first_1k", Share, "`first_1k`", |v| v.event?.first_1k),
    former("hit_rate.first_5k", Share, "`first_5k`", |v| v.event?.first_5k),
    former("hit_rate.first_20k", Share, "`first_20k`", |v| v.event?.first_20k),
    former(
        "effective_hit_rate",
        Share,
        "hits / gets, errors counted as not hit",
        |v| ratio(v.span.totals.hits, v.span.totals.gets),
    ),
    former("is_warm", Flag, "`is_steady`", |v| {
        v.span.is_steady.map(f64::from)
    }),
    former("warm", Share, "`baseline`", |v| v.event?.baseline),
    former("low", Share, "`minimum`", |v| v.event?.after.minimum),
    former("dip", Share, "`baseline` - `minimum`", |v| {
        Some(v.event?.baseline? - v.event?.after.minimum?)
    }),
    former(
        "recovery_95.seconds",
        Seconds,
        "from the event until the hit rate is at 95 % of `baseline`, for three windows",
        |v| recovery(v).map(|(seconds, _)| seconds),
    ),
    former("recovery_95.requests", Count, "the same in gets", |v| {
        recovery(v).map(|(_, gets)| gets)
    }),
    former("amplification", Factor, "`peak`", |v| {
        let baseline = v.event?.baseline?;
        let minimum = v.event?.after.minimum?;
        (baseline < 1.0).then(|| (1.0 - minimum) / (1.0 - baseline))
    }),
    former("miss_debt", Count, "`excess_misses`", |v| {
        v.event?.after.excess_misses
    }),
    former("remap.key_fraction", Share, "`remapped`", |v| v.event?.remapped),
    former("remap.request_weighted", Share, "`remapped`", |v| {
        v.event?.remapped
    }),
    former("remap.formula", Share, "`remapped`", |v| v.event?.remapped),
    former("backend.rate", Count, "`backend.reads` / `elapsed`", |v| {
        let seconds = v.span.end_seconds - v.span.start_seconds;
        (seconds > 0.0).then(|| v.span.totals.backend_reads as f64 / seconds)
    }),
    former("backend.timeouts", Count, "`backend.failed`", |v| {
        Some(v.span.totals.backend_failed as f64)
    }),
    former("dropped_fraction", Share, "`dropped` / `requests`", |v| {
        ratio(v.span.totals.dropped, v.span.totals.offered)
    }),
    former("verified", Count, "hits whose value was checked", |v| {
        Some(v.span.totals.verified as f64)
    }),
    former("lag_p99", Seconds, "`lag.p99`", |v| {
        Some(v.span.lag.p99_us as f64 / 1e6)
    }),
    former("p95", Seconds, "`p99`", |v| {
        Some(v.span.latency.p99_us as f64 / 1e6)
    }),
    former("p9999", Seconds, "`p100`", |v| {
        Some(v.span.latency.max_us as f64 / 1e6)
    }),
];

/// Returns the seconds and gets until the hit rate was back at 95 % of its baseline. Both are infinite if it
/// never recovered.
fn recovery(view: &View<'_>) -> Option<(f64, f64)> {
    match view.event?.after.recovery_95 {
        Recovery::After { seconds, gets } => Some((seconds, gets as f64)),
        Recovery::Never => Some((f64::INFINITY, f64::INFINITY)),
        Recovery::Unknown => None,
    }
}

#[must_use]
pub fn find(name: &str) -> Option<&'static Metric> {
    METRICS.iter().find(|metric| metric.name == name)
}

/// Rewrites old percentile calls in a threshold expression: `p99('resize')` becomes `resize.p99`, and `p99()`
/// becomes `p99`.
#[must_use]
pub fn expression(text: &str) -> String {
    const PERCENTILES: [&str; 7] = ["p50", "p90", "p95", "p99", "p999", "p9999", "p100"];
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('(') {
        let (before, behind) = rest.split_at(at);
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
        let word = before
            .rfind(|c| !is_part(c))
            .map_or(before, |at| &before[at + 1..]);
        let phase = behind[1..].split_once(')').map(|(phase, after)| {
            let quoted = |quote: char| phase.trim().strip_prefix(quote)?.strip_suffix(quote);
            let name = if phase.trim().is_empty() {
                Some("")
            } else {
                quoted('\'').or_else(|| quoted('"'))
            };
            (name, after)
        });
        match phase {
            Some((Some(phase), after)) if PERCENTILES.contains(&word) => {
                out += &before[..before.len() - word.len()];
                if !phase.is_empty() {
                    out += phase;
                    out.push('.');
                }
                out += word;
                rest = after;
            }
            _ => {
                out += before;
                out.push('(');
                rest = &behind[1..];
            }
        }
    }
    out + rest
}

/// Whether an expression names a metric that is not measured any more.
#[must_use]
pub fn is_unmeasured(expression: &str) -> bool {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.');
    expression.split(|c| !is_part(c)).any(|word| {
        UNMEASURED.iter().any(|name| {
            word.strip_suffix(name)
                .is_some_and(|phase| phase.is_empty() || phase.ends_with('.'))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::{expression, find, is_unmeasured};
    use crate::measure::metrics;

    #[test]
    fn no_old_name_is_taken_and_percentiles_are_rewritten() {
        for metric in super::METRICS {
            assert!(metrics::find(metric.name).is_none(), "{}", metric.name);
        }
        assert!(find("remap.key_fraction").is_some());
        for (old, now) in [
            ("p99('resize') < 50ms", "resize.p99 < 50ms"),
            ("p99() < 2 * p50(\"steady\")", "p99 < 2 * steady.p50"),
            ("abs(a.low - (b.low)) < 1", "abs(a.low - (b.low)) < 1"),
            ("max(p99('a'), p99('b')) < 1s", "max(a.p99, b.p99) < 1s"),
            ("p99(resize) < 1", "p99(resize) < 1"),
        ] {
            assert_eq!(expression(old), now);
        }
        assert!(is_unmeasured("back.copies.outliving == 0") && is_unmeasured("skew.items < 1.1"));
        assert!(!is_unmeasured("back.hit_rate > 0.5"));
    }
}

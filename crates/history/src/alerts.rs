//! Alerts computed from the recorded metrics. Their thresholds match the Prometheus alerts in
//! `ops/prometheus/rules/alerts.yml`.

use crate::marks::Tone;
use crate::point::{Measure, Point};
use crate::series::{Kind, LEVELS, Series};

/// Below this many reads per second, the hit rate is too noisy for an alert.
const READS_MIN: f64 = 10.0;
/// The number of 5-minute steps in an hour.
const HOUR: u64 = 3600 / LEVELS[1].seconds;

/// Returns the alerts that start in the newest time step of a series. `last` has the newest step of each
/// resolution.
pub(crate) fn beginning(series: &Series, last: &[u64; LEVELS.len()]) -> Vec<(Tone, String)> {
    // An alert starts in the step in which its condition has held for exactly `seconds`, so that it is reported
    // only once.
    let begins = |seconds: u64, holds: &dyn Fn(u64, Point) -> Option<bool>| {
        let steps = seconds / LEVELS[0].seconds;
        let held = (0..=last[0])
            .rev()
            .take_while(|step| last[0] - step <= steps && holds(*step, series.get(0, *step)) == Some(true));
        held.count() as u64 == steps
    };
    let fails = |_, point: Point| Some(point.get(Measure::Errors)? > 0.01 * point.get(Measure::Requests)?);
    let is_slow = |_, point: Point| Some(point.get(Measure::Slow)? > 0.05);
    let is_low = |step: u64, point: Point| {
        let earlier = (step * LEVELS[0].seconds / LEVELS[1].seconds).checked_sub(HOUR)?;
        Some(hit_rate(point)? < 0.95 * hit_rate(series.get(1, earlier))?)
    };
    let mut alerts = Vec::new();
    match series.subject.kind {
        Kind::All => {
            if begins(120, &fails) {
                alerts.push((Tone::Bad, "Alert: more than 1 % of the requests fail".to_owned()));
            }
            if begins(120, &is_low) {
                alerts.push((
                    Tone::Warn,
                    "Alert: the hit rate is lower than an hour ago".to_owned(),
                ));
            }
        }
        Kind::Server if begins(300, &is_slow) => {
            alerts.push((Tone::Warn, format!("Alert: {} is slow", series.subject.name)));
        }
        Kind::Server | Kind::Pool => {}
    }
    alerts
}

fn hit_rate(point: Point) -> Option<f64> {
    let hits = point.get(Measure::Hits)?;
    let reads = hits + point.get(Measure::Misses)?;
    (reads > READS_MIN).then(|| hits / reads)
}

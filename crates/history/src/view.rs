//! The JSON view of a time range, for the status pages and `GET /history`.

use miss_reason::{Reason, clause};
use serde::{Deserialize, Serialize};

use crate::History;
use crate::marks::Mark;
use crate::point::{Measure, Point};
use crate::series::{LEVELS, Series, Subject};

/// The time range to show.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Range {
    /// The last hour, in steps of 10 seconds.
    #[default]
    Hour,
    /// The last day, in steps of 5 minutes.
    Day,
    /// The last week, in steps of 30 minutes.
    Week,
}

/// The metrics of a time range. Step `i` ends `i * step_seconds` after `first_unix`. Unknown values are null.
/// The hit rate is also null if there were no gets.
#[derive(Debug, Serialize)]
pub struct View {
    range: Range,
    first_unix: u64,
    step_seconds: u64,
    steps: usize,
    marks: Vec<Mark>,
    series: Vec<Figures>,
    reasons: [OfReason; Reason::COUNT],
}

/// The misses of all clients that have one reason.
#[derive(Debug, Serialize)]
struct OfReason {
    reason: Reason,
    words: &'static str,
    /// What follows "80 % of the misses".
    clause: &'static str,
    misses_per_second: Vec<Option<f64>>,
}

#[derive(Debug, Serialize)]
struct Figures {
    #[serde(flatten)]
    subject: Subject,
    hit_rate: Vec<Option<f64>>,
    hits_per_second: Vec<Option<f64>>,
    misses_per_second: Vec<Option<f64>>,
    requests_per_second: Vec<Option<f64>>,
    errors_per_second: Vec<Option<f64>>,
    evictions_per_second: Vec<Option<f64>>,
    memory_bytes: Vec<Option<f64>>,
    p50_seconds: Vec<Option<f64>>,
    p99_seconds: Vec<Option<f64>>,
}

/// Rounds a value, so that it has few digits in the JSON.
fn rounded(value: f64, parts: f64) -> f64 {
    (value * parts).round() / parts
}

impl Figures {
    fn new(series: &Series, points: &[Point]) -> Self {
        let all = |measure, parts| {
            let values = points.iter().map(|point| point.get(measure));
            values
                .map(|value| value.map(|value| rounded(value, parts)))
                .collect()
        };
        let hit_rate = |point: &Point| {
            let hits = point.get(Measure::Hits)?;
            let misses = point.get(Measure::Misses)?;
            (hits + misses > 0.0).then(|| rounded(hits / (hits + misses), 1e5))
        };
        Self {
            subject: series.subject.clone(),
            hit_rate: points.iter().map(hit_rate).collect(),
            hits_per_second: all(Measure::Hits, 1e3),
            misses_per_second: all(Measure::Misses, 1e3),
            requests_per_second: all(Measure::Requests, 1e3),
            errors_per_second: all(Measure::Errors, 1e3),
            evictions_per_second: all(Measure::Evictions, 1e3),
            memory_bytes: all(Measure::Memory, 1.0),
            p50_seconds: all(Measure::Median, 1e7),
            p99_seconds: all(Measure::Slow, 1e7),
        }
    }
}

impl View {
    pub(crate) fn new(history: &History, range: Range) -> Self {
        let index = range as usize;
        let level = LEVELS[index];
        let last = history.last[index];
        let first = (last + 1).saturating_sub(level.steps as u64);
        let first_unix = first * level.seconds;
        let series = history.series.iter();
        let series = series.map(|series| Figures::new(series, &series.steps(index, first, &history.last)));
        let reasons = history.reasons.as_ref();
        let reasons = reasons.map_or_else(Vec::new, |reasons| reasons.steps(index, first, &history.last));
        let of_reason = |reason: Reason| {
            let rate = |step: usize| Some(rounded((*reasons.get(step)?)?[reason], 1e3));
            OfReason {
                reason,
                words: reason.words(),
                clause: clause(reason),
                misses_per_second: (0..level.steps).map(rate).collect(),
            }
        };
        Self {
            range,
            first_unix,
            step_seconds: level.seconds,
            steps: level.steps,
            marks: history
                .marks
                .iter()
                .filter(|mark| mark.at >= first_unix)
                .cloned()
                .collect(),
            series: series.collect(),
            reasons: Reason::ALL.map(of_reason),
        }
    }
}

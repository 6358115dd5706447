//! Describes a scenario's thresholds in words, for the HTML page and the terminal.

use serde::Serialize;

use crate::measure::outcome::{Outcome, ThresholdEnd, ThresholdResult};

/// The results of all thresholds of a run, with a summary heading.
#[derive(Debug, Serialize)]
pub(super) struct Expectations<'a> {
    pub title: String,
    pub rows: Vec<Expectation<'a>>,
}

/// One threshold and its result.
#[derive(Debug, Serialize)]
pub(super) struct Expectation<'a> {
    pub words: &'a str,
    pub why: &'a str,
    /// The threshold expression as written in the scenario. The HTML page shows it in a tooltip.
    pub expr: &'a str,
    pub end: ThresholdEnd,
    pub result: String,
}

impl<'a> Expectations<'a> {
    pub(super) fn of(outcome: &'a Outcome) -> Self {
        let row = |threshold: &'a ThresholdResult| Expectation {
            words: if threshold.words.is_empty() {
                &threshold.expr
            } else {
                &threshold.words
            },
            why: &threshold.why,
            expr: &threshold.expr,
            end: threshold.end,
            result: measured(&threshold.detail),
        };
        let rows: Vec<_> = outcome.thresholds.iter().map(row).collect();
        let held = rows.iter().filter(|row| row.end == ThresholdEnd::Held).count();
        let title = match rows.len() {
            1 if held == 1 => "The expectation was met".to_owned(),
            1 => "The expectation was not met".to_owned(),
            all if held == all => format!("All {all} expectations were met"),
            all => format!("{held} of {all} expectations were met"),
        };
        Self { title, rows }
    }
}

/// Rewrites `81.8 % > 90.0 %` as measured and expected values, so that a failed threshold does not read as a
/// false statement.
fn measured(detail: &str) -> String {
    if let Some((why, comparison)) = detail.split_once(": ") {
        return format!("{why}: {}", measured(comparison));
    }
    let comparison = |text: &str| {
        let operators = [
            (" < ", "below "),
            (" <= ", "at most "),
            (" > ", "above "),
            (" >= ", "at least "),
            (" == ", ""),
            (" != ", "anything but "),
        ];
        let words = operators.iter().find_map(|(operator, words)| {
            let (value, limit) = text.split_once(operator)?;
            Some(format!("measured {value}, expected {words}{limit}"))
        });
        words.unwrap_or_else(|| text.to_owned())
    };
    let parts: Vec<String> = detail.split(" and ").map(comparison).collect();
    parts.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::measured;

    #[test]
    fn a_failed_comparison_is_not_shown_as_a_fact() {
        assert_eq!(
            measured("81.8 % > 90.0 %"),
            "measured 81.8 %, expected above 90.0 %"
        );
        assert_eq!(
            measured("too busy: 3 < 1"),
            "too busy: measured 3, expected below 1"
        );
        assert_eq!(measured("3 == 0"), "measured 3, expected 0");
        assert_eq!(measured("not measured: Hit rate"), "not measured: Hit rate");
    }
}

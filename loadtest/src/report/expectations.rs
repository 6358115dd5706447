//! Describes a scenario's thresholds in words, for the HTML page and the terminal.

use serde::Serialize;

use crate::measure::outcome::{ThresholdEnd, ThresholdResult};
use crate::measure::result::RunResult;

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
    /// The measured value. A result of an earlier release has the whole comparison instead.
    #[serde(skip)]
    pub value: &'a str,
}

impl<'a> Expectations<'a> {
    pub(super) fn of(outcome: &'a RunResult) -> Self {
        let row = |(number, (threshold, result)): (usize, (&'a ThresholdResult, &String))| Expectation {
            words: if threshold.words.is_empty() {
                &threshold.expr
            } else {
                &threshold.words
            },
            why: &threshold.why,
            expr: &threshold.expr,
            end: threshold.end,
            result: result.clone(),
            value: outcome
                .facts
                .threshold_values
                .get(number)
                .unwrap_or(&threshold.detail),
        };
        let rows: Vec<_> = outcome
            .thresholds
            .iter()
            .zip(&outcome.facts.thresholds)
            .enumerate()
            .map(row)
            .collect();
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

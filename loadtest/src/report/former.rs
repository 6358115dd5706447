//! Deprecated items of [`super`] and [`super::page`], for programs that were written for an earlier release.

#![expect(deprecated, reason = "this module implements the deprecated items")]

use serde::Serialize;

use super::compare::Comparison;
use super::{answers, page, table};
use crate::measure::outcome::Outcome;

/// The first sentence of the report of a run.
#[deprecated(note = "use `report::end_card`, which contains this sentence")]
#[must_use]
pub fn headline(outcome: &Outcome) -> String {
    answers::headline(outcome)
}

/// A run and its name in a legend.
#[deprecated(note = "use `report::compare::Group`")]
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Run<'a> {
    name: &'a str,
    outcome: &'a Outcome,
}

impl<'a> Run<'a> {
    #[must_use]
    pub fn new(name: &'a str, outcome: &'a Outcome) -> Self {
        Self { name, outcome }
    }
}

/// A table of metrics. Each row has a name, a description and one cell per column.
#[deprecated(note = "use `report::table::Table`")]
#[derive(Debug, Default, Serialize)]
pub struct Table {
    pub columns: Vec<String>,
    pub rows: Vec<(String, &'static str, Vec<String>)>,
}

impl From<table::Table> for Table {
    fn from(table: table::Table) -> Self {
        let rows = table.rows.into_iter().map(|row| {
            let cells = row.cells.into_iter().map(|cell| cell.text);
            (row.name, row.help, cells.collect())
        });
        Self {
            columns: table.columns,
            rows: rows.collect(),
        }
    }
}

/// The page of one run, or of several runs and their comparison.
///
/// # Panics
/// `runs` is empty.
#[deprecated(note = "use `page::report` or `page::comparison`")]
#[must_use]
pub fn of_runs(runs: &[Run<'_>], comparison: Option<&Comparison>) -> String {
    let runs: Vec<_> = runs.iter().map(|run| (run.name, run.outcome)).collect();
    page::of_named_runs(&runs, comparison)
}

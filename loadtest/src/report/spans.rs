//! Builds a run's report tables: the effect of each change, and the whole run next to its phases.

use super::change::{self, changes};
use super::table::{Cell, Row, Table};
use crate::measure::metrics::{Better, METRICS, Metric, Unit, View, find};
use crate::measure::outcome::{EventSummary, MEASURED_PHASES};
use crate::measure::result::RunResult;
use crate::measure::workloads::scope;

/// Estimated metrics that reports omit, because they show an exact metric instead.
const REPLACED: [&str; 1] = ["excess_misses"];

/// Metrics that depend on the machine's speed when requests are sent as fast as possible.
const OF_CLOCK: [&str; 4] = [
    "recovery.seconds",
    "extra_reads.seconds",
    "backend.peak",
    "elapsed",
];

/// Metrics of the generated load, for which no forecast is shown.
const OF_LOAD: [&str; 4] = ["requests", "gets", "lag.p99", "elapsed"];

/// Returns a metric's value for reports. Returns `None` if it was not measured, or reflects the test machine
/// rather than the cluster.
pub(super) fn value(outcome: &RunResult, metric: &Metric, view: &View<'_>) -> Option<f64> {
    let is_late = (metric.of_time || metric.name == "lag.p99") && outcome.generator.late.is_some();
    if is_late || (outcome.counts_reads() && OF_CLOCK.contains(&metric.name)) {
        return None;
    }
    metric.value(view)
}

/// Whether all values are zero, unless that is the worst result, as for a hit rate.
fn is_no_news(metric: &Metric, values: &[f64]) -> bool {
    let is_worst = metric.name.starts_with("hit_rate");
    !is_worst && values.iter().all(|value| *value == 0.0)
}

/// The figure of exactly this phase or [`scope`], which is also what a threshold judges.
pub(super) fn of_scope(outcome: &RunResult, scope: &str, metric: &Metric) -> Option<f64> {
    value(outcome, metric, &View::of(outcome, scope, false)?)
}

/// Whether [`read`] gives this figure of a whole run or workload for the measured phases, since a warm-up would dominate it.
pub(super) fn is_read_of_measured_phases(metric: &Metric) -> bool {
    matches!(metric.name, "hit_rate" | "hit_rate.min" | "backend.peak")
}

/// Returns the figure by which runs are compared, for a phase or a workload, or for all phases if `phase` is empty.
pub(super) fn read(outcome: &RunResult, phase: &str, metric: &Metric) -> Option<f64> {
    let mut events = changes(outcome);
    events.retain(|event| phase.is_empty() || event.phase == phase);
    if metric.of_change && events.len() > 1 {
        // Several changes have the sum of their extra reads, and the worst of other figures.
        let mut values = events
            .iter()
            .map(|event| value(outcome, metric, &View::of_event(outcome, event)));
        return match metric.better {
            _ if metric.name == "extra_reads" => values.sum(),
            _ if phase.is_empty() => None,
            _ if metric.name == "passing_reads" => values.sum(),
            _ if metric.name.starts_with("level") => values.next_back()?,
            Better::Higher => values.flatten().reduce(f64::min),
            Better::Lower => values.flatten().reduce(f64::max),
            Better::Neither => values.next()?,
        };
    }
    let phases = outcome.measured.measured_phases();
    match (phase, metric.name) {
        ("", "hit_rate") => outcome.measured.measured_totals().hit_rate(),
        ("", "hit_rate.min") if outcome.measured.measured_phases().next().is_some() => {
            phases.filter_map(|phase| phase.hit_rate_min).reduce(f64::min)
        }
        // The database's busiest second of a whole run is its first one, when the cache is empty.
        ("", "backend.peak") => phases
            .filter_map(|phase| value(outcome, metric, &View::of(outcome, &phase.name, false)?))
            .reduce(f64::max),
        (workload, "hit_rate")
            if let Some(rate) = of_scope(outcome, &scope(MEASURED_PHASES, workload), metric) =>
        {
            Some(rate)
        }
        _ => of_scope(outcome, phase, metric),
    }
}

/// Returns the other metric that often has the same value as `metric`. Report tables omit `metric` when the two
/// are equal.
pub(super) fn twin(metric: &Metric) -> Option<&'static Metric> {
    match metric.name {
        "hit_rate.min" => find("minimum"),
        "misses" => find("backend.reads"),
        "gets" => find("requests"),
        "errors" => find("requests.failed"),
        _ => None,
    }
}

/// The metrics that reports show.
pub(super) fn shown() -> impl Iterator<Item = &'static Metric> {
    METRICS.iter().filter(|metric| !REPLACED.contains(&metric.name))
}

/// A table with one column per change. A cell notes the forecast if it differs.
#[must_use]
pub(super) fn of_changes(outcome: &RunResult) -> Table {
    let changes = changes(outcome);
    let forecast = |event: &EventSummary| {
        let events = &outcome.predicted.as_ref()?.events;
        let same = |other: &&EventSummary| other.phase == event.phase && other.label == event.label;
        events.iter().find(same)
    };
    let rows = shown().filter(|metric| metric.of_change).filter_map(|metric| {
        let value = |event: &EventSummary| value(outcome, metric, &View::of_event(outcome, event));
        let cells = changes.iter().map(|event| {
            let mut cell = cell(metric, value(event), forecast(event).and_then(value));
            if metric.unit == Unit::Seconds && value(event) == Some(f64::INFINITY) {
                cell.text = format!("not in {}", change::observed(outcome, event).0);
            }
            cell
        });
        let values: Vec<f64> = changes.iter().filter_map(|event| value(event)).collect();
        // Always show `extra_reads`, because zero is an important result.
        let is_quiet = metric.name != "extra_reads" && is_no_news(metric, &values);
        (!values.is_empty()).then(|| Row::of(metric, cells.collect(), is_quiet))
    });
    Table {
        rows: rows.collect(),
        columns: changes.iter().map(|event| change::what(outcome, event)).collect(),
    }
}

/// The columns of a table of phases: the whole run, which has no name, the sum of the measured phases, and its `measure`
/// phases.
pub(super) fn shown_phases(outcome: &RunResult) -> Vec<&str> {
    let phases = outcome
        .measured
        .phases
        .iter()
        .filter(|phase| phase.kind == "measure");
    let mut names: Vec<&str> = std::iter::once("")
        .chain(phases.map(|phase| phase.name.as_str()))
        .collect();
    // The only phase of a run is the whole run, so omit its column.
    if outcome.measured.phases.len() == 1 {
        names.truncate(1);
    }
    if let Some(measured) = measured_period(outcome).filter(|measured| !names.contains(measured)) {
        names.insert(1, measured);
    }
    names
}

/// The only measured phase, or [`MEASURED_PHASES`]. `None` if they are the whole run.
pub(super) fn measured_period(outcome: &RunResult) -> Option<&str> {
    Some(match outcome.measured.measured_phases.as_ref()?.name.as_str() {
        "" => MEASURED_PHASES,
        name => name,
    })
}

pub(super) fn heading(phase: &str) -> String {
    match phase {
        "" => "Whole run".to_owned(),
        MEASURED_PHASES => "Measured phases".to_owned(),
        name => format!("Phase “{name}”"),
    }
}

/// Builds the table for the whole run and its `measure` phases. Metrics of single changes are left out.
#[must_use]
pub(super) fn of_phases(outcome: &RunResult) -> Table {
    let names = &shown_phases(outcome);
    let rows = shown().filter(|metric| !metric.of_change).filter_map(|metric| {
        let measured = |metric, phase| value(outcome, metric, &View::of(outcome, phase, false)?);
        let is_same = |twin| {
            names
                .iter()
                .all(|phase| measured(twin, phase) == measured(metric, phase))
        };
        if twin(metric).is_some_and(is_same) {
            return None;
        }
        let value = |phase: &str, predicted| value(outcome, metric, &View::of(outcome, phase, predicted)?);
        let is_forecast = !metric.of_time && !outcome.simulated && !OF_LOAD.contains(&metric.name);
        let forecast = |phase: &str| if is_forecast { value(phase, true) } else { None };
        let cells = names
            .iter()
            .map(|phase| cell(metric, value(phase, false), forecast(phase)));
        let values: Vec<f64> = names.iter().filter_map(|phase| value(phase, false)).collect();
        let is_quiet = is_no_news(metric, &values);
        (!values.is_empty()).then(|| Row::of(metric, cells.collect(), is_quiet))
    });
    Table {
        rows: rows.collect(),
        columns: names.iter().map(|name| heading(name)).collect(),
    }
}

pub(super) fn cell(metric: &Metric, measured: Option<f64>, forecast: Option<f64>) -> Cell {
    let text = |value: f64| metric.unit.text(value);
    let measured = measured.map_or_else(|| "–".to_owned(), text);
    let note = forecast.map(text).filter(|forecast| *forecast != measured);
    Cell {
        text: measured,
        note: note.map_or_else(String::new, |note| format!("forecast {note}")),
        verdict: "",
    }
}

#[cfg(test)]
mod tests {
    use super::of_phases;
    use crate::measure::outcome::{Outcome, Totals};
    use crate::report::sentences;

    #[test]
    fn figures_have_titles_and_those_that_are_zero_are_quiet() {
        let mut outcome = Outcome::default();
        outcome.measured.run.totals = Totals {
            hits: 9,
            misses: 1,
            ..Totals::default()
        };
        let rows = of_phases(&sentences::read(&outcome)).rows;
        let row = |name: &str| rows.iter().find(|row| row.name == name).unwrap();
        assert_eq!(
            (row("hit_rate").title.as_str(), row("hit_rate").is_quiet),
            ("Hit rate", false)
        );
        assert!(row("stale_reads").is_quiet);
        outcome.measured.run.totals.hits = 0;
        let rows = of_phases(&sentences::read(&outcome)).rows;
        assert!(rows.iter().any(|row| row.name == "hit_rate" && !row.is_quiet));
    }

    #[test]
    fn misses_are_listed_only_if_they_differ_from_the_database_reads() {
        for (backend_reads, is_listed) in [(7, false), (5, true)] {
            let mut outcome = Outcome::default();
            outcome.measured.run.totals = Totals {
                misses: 7,
                backend_reads,
                ..Totals::default()
            };
            let rows = of_phases(&sentences::read(&outcome)).rows;
            assert_eq!(rows.iter().any(|row| row.name == "misses"), is_listed);
        }
    }
}

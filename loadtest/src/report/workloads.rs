//! What a report says of the named workloads: their tables, and what their users have suffered.

use service::number::{count, percent};

use super::spans::{cell, heading, measured_period, of_scope};
use super::table::{Row, Table};
use crate::measure::metrics::{Metric, find};
use crate::measure::outcome::ratio;
use crate::measure::result::RunResult;
use crate::measure::workloads::{Checks, scope};
use crate::text::lower_first;

/// The figures that a terminal shows for each workload, if any has them.
const MAIN: [&str; 9] = [
    "requests",
    "hit_rate",
    "logouts",
    "logout_rate",
    "second_holders",
    "lost_locks",
    "wrong_counts",
    "requests.failed",
    "p99",
];

/// A row with a cell for each workload and phase. `None` if none of them has the figure.
fn row(outcome: &RunResult, metric: &'static Metric, scopes: &[String]) -> Option<Row> {
    let values = Vec::from_iter(scopes.iter().map(|scope| of_scope(outcome, scope, metric)));
    let cells = values.iter().map(|value| cell(metric, *value, None));
    let is_zero = values.iter().flatten().all(|value| *value == 0.0);
    let is_quiet = !MAIN.contains(&metric.name) && (metric.of_time || is_zero);
    values
        .iter()
        .any(Option::is_some)
        .then(|| Row::of(metric, cells.collect(), is_quiet))
}

/// The main figures of the whole run, with a column for each workload. A last row has the hit rate of the measured phases.
pub(super) fn side_by_side(outcome: &RunResult) -> Table {
    let names = Vec::from_iter(
        outcome
            .measured
            .workloads
            .iter()
            .map(|workload| workload.name.clone()),
    );
    let metrics = MAIN.into_iter().filter_map(find);
    let mut rows = Vec::from_iter(metrics.filter_map(|metric| row(outcome, metric, &names)));
    if let Some((period, metric)) = measured_period(outcome).zip(find("hit_rate")) {
        let scopes = Vec::from_iter(names.iter().map(|name| scope(period, name)));
        rows.extend(row(outcome, metric, &scopes).map(|row| Row {
            title: format!("{} ({})", row.title, lower_first(&heading(period))),
            ..row
        }));
    }
    Table { rows, columns: names }
}

/// The title and the table of each workload, with a column for the whole run and for each measured phase.
pub(super) fn by_phase(outcome: &RunResult) -> Vec<(String, Table)> {
    let phases = super::spans::shown_phases(outcome);
    let tables = outcome.measured.workloads.iter().map(|workload| {
        let scopes = Vec::from_iter(phases.iter().map(|phase| scope(phase, &workload.name)));
        let metrics = workload.kind.metrics().filter_map(find);
        let table = Table {
            rows: metrics
                .filter_map(|metric| row(outcome, metric, &scopes))
                .collect(),
            columns: phases.iter().map(|phase| heading(phase)).collect(),
        };
        (format!("Workload “{}”", workload.name), table)
    });
    tables.collect()
}

fn counted(number: u64, one: &str, several: &str) -> Option<String> {
    let words = if number == 1 { one } else { several };
    (number > 0).then(|| format!("{} {words}.", count(number)))
}

/// A sentence for each kind of loss that the checks have found.
fn losses(checks: &Checks) -> Vec<String> {
    let logouts = (checks.logouts > 0).then(|| {
        let share = percent(ratio(checks.logouts, checks.visits));
        format!(
            "{} of {} visits ended in a logout ({share}).",
            count(checks.logouts),
            count(checks.visits)
        )
    });
    let others = [
        counted(
            checks.second_holders,
            "lock had a second holder",
            "locks had a second holder",
        ),
        counted(
            checks.lost_locks,
            "lock was lost while it was held",
            "locks were lost while they were held",
        ),
        counted(
            checks.wrong_counts,
            "count of a rate limit was wrong",
            "counts of a rate limit were wrong",
        ),
    ];
    logouts.into_iter().chain(others.into_iter().flatten()).collect()
}

/// Whether the cache has lost a session, a lock or a count.
pub(super) fn has_losses(outcome: &RunResult) -> bool {
    !losses(&outcome.measured.run.checks).is_empty()
}

fn failed(outcome: &RunResult) -> u64 {
    let workloads = outcome.measured.workloads.iter();
    workloads.map(|workload| workload.run.totals.failed()).sum()
}

pub(super) fn has_failures(outcome: &RunResult) -> bool {
    failed(outcome) > 0
}

/// The losses and the failed requests of the workloads, with a space after each sentence.
pub(super) fn news(outcome: &RunResult) -> String {
    let mut sentences = losses(&outcome.measured.run.checks);
    sentences.extend(counted(
        failed(outcome),
        "request of a named workload failed",
        "requests of named workloads failed",
    ));
    sentences.iter().flat_map(|sentence| [sentence, " "]).collect()
}

/// The same in a few words each, for the line with the verdict.
pub(super) fn facts(outcome: &RunResult) -> impl Iterator<Item = String> {
    let checks = &outcome.measured.run.checks;
    let counts = [
        (failed(outcome), "failed in named workloads"),
        (checks.logouts, "logged out"),
        (checks.second_holders, "locked twice"),
        (checks.wrong_counts, "miscounted"),
    ];
    let found = counts.into_iter().filter(|(number, _)| *number > 0);
    found.map(|(number, words)| format!("{} {words}", count(number)))
}

/// What to do about these losses and failures.
pub(super) fn advice(outcome: &RunResult) -> Option<&'static str> {
    if !has_losses(outcome) {
        return has_failures(outcome)
            .then_some("Check that the clients of the named workloads cope with errors.");
    }
    let mut events = outcome.measured.events.iter();
    let has_outage = events.any(|event| matches!(event.action.as_str(), "stop_node" | "network" | "outage"));
    let has_evicted = outcome.nodes.iter().any(|node| node.evictions > 0);
    Some(if has_outage && !outcome.facts.cluster.has_copies {
        "Keep sessions, locks and counters on two replicas, as `hearth serve` does, so that they outlast a server."
    } else if has_evicted && outcome.facts.cluster.has_copies {
        "Repeat the run with more memory, to see whether the lost sessions, locks or counters were evicted. The servers \
         were full, and then more replicas in the same memory keep each item for less time. That can first show around \
         an outage."
    } else {
        "Find out why sessions, locks or counters were lost. The report has their figures for each phase. \
         Losses in a phase without an event point to evictions, and so to too little memory."
    })
}

#[cfg(test)]
mod tests {
    use crate::measure::outcome::{EventSummary, NodeRow, Outcome};
    use crate::report::sentences;

    #[test]
    fn logouts_around_a_crash_of_a_full_cluster_with_replicas_point_to_its_memory() {
        for (evictions, is_blamed) in [(0, false), (900, true)] {
            let mut outcome = Outcome {
                cluster: "3 nodes of 16 MiB with 3 copies".to_owned(),
                ..Outcome::default()
            };
            outcome.measured.run.checks.logouts = 40;
            outcome.measured.events.push(EventSummary {
                action: "stop_node".to_owned(),
                ..EventSummary::default()
            });
            outcome.nodes.push(NodeRow {
                evictions,
                ..NodeRow::default()
            });
            let advice = super::advice(&sentences::read(&outcome)).unwrap();
            assert_eq!(advice.contains("more replicas"), is_blamed, "{advice}");
        }
    }
}

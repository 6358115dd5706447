//! Notes in a report that explain how the results were measured and what is missing from them.

use crate::measure::outcome::Outcome;
use crate::program;

/// Returns notes that explain why latencies or the forecast are missing from the report.
#[must_use]
pub(super) fn notes(outcome: &Outcome) -> Vec<String> {
    let late = outcome.generator.late.as_ref().filter(|_| !outcome.simulated);
    let late = late.map(|why| format!("There are no latencies: {why}."));
    let forecast = outcome
        .unpredictable
        .as_ref()
        // The forecast is about the scenario's events, so a report without events leaves this note out.
        .filter(|_| !outcome.measured.events.is_empty())
        .map(|why| format!("There is no forecast: {why}."));
    let has_changes = outcome
        .measured
        .events
        .iter()
        .any(|event| event.after.minimum.is_some());
    let estimate = (has_changes && outcome.unpredictable.is_some()).then(|| {
        "Lost hits are an estimate, because the run without the changes cannot be simulated.".to_owned()
    });
    let notes = late.into_iter().chain(forecast).chain(estimate);
    notes.chain(outcome.caveats.iter().cloned()).collect()
}

/// Returns short texts on how the run was set up: scenario, cluster, workload, machine and seed.
#[must_use]
pub(super) fn method(outcome: &Outcome) -> Vec<String> {
    let again = format!(
        "Seed {}. The same seed repeats the same requests: `{} run … --seed {}`.",
        outcome.seed,
        program::name(),
        outcome.seed
    );
    [
        &outcome.description,
        &outcome.cluster,
        &outcome.workload,
        &outcome.environment,
        &again,
    ]
    .into_iter()
    .filter(|fact| !fact.is_empty())
    .cloned()
    .collect()
}

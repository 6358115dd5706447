//! Notes in a report that explain how the results were measured and what is missing from them.

use crate::measure::caveat::Caveat;
use crate::measure::result::RunResult;
use crate::program;

/// Returns notes that explain why latencies or the forecast are missing from the report.
#[must_use]
pub(super) fn notes(outcome: &RunResult) -> Vec<String> {
    let late = if outcome.simulated {
        None
    } else {
        outcome.generator.late.as_ref()
    };
    let late = late.map(|why| format!("There are no latencies: {why}."));
    // A running cluster has no simulation, but the run counts the price of most of its events.
    let mut events = outcome.measured.events.iter();
    let is_estimated = events.any(|event| event.after.minimum.is_some() && event.after.effect.is_none());
    let why = if is_estimated {
        outcome.unpredictable.as_ref()
    } else {
        None
    };
    let estimate =
        why.map(|why| format!("Lost hits are an estimate, because the run cannot be simulated: {why}."));
    let notes = late.into_iter().chain(estimate);
    // The headline has these.
    let told = [
        outcome.caveat(Caveat::Unsure),
        outcome.caveat(Caveat::StillFilling),
        outcome.caveat(Caveat::UnlikeRecording),
        outcome.caveat(Caveat::NoWorkloads),
        super::change::without_timeouts(outcome),
    ];
    let caveats = outcome
        .caveats
        .iter()
        .filter(|caveat| !told.contains(&Some(caveat.as_str())));
    notes.chain(caveats.cloned()).collect()
}

/// Returns short texts on how the run was set up: scenario, cluster, workload, machine and seed.
#[must_use]
pub(super) fn method(outcome: &RunResult) -> Vec<String> {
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

//! Prices the changes of a finished run. A change costs what it adds to the same requests with all earlier changes, from
//! its start to the end of the run. So its price does not depend on what follows it, and the prices add up to the total.
//!
//! ```text
//!                  change 1     change 2          end
//! no change      ─────┼────────────┼───────────────┤  simulated
//! change 1       ─────┼────────────┼─── rest of 1 ─┤  simulated, compared with the line above
//! the run itself ─────┼─── 1 ──────┼─── 2 ─────────┤  compared with the first line, then with the second
//! ```

use std::time::Duration;

use super::timeline::Pool;
use super::{Course, Prepared, simulated_with_first};
use crate::measure::effect::{Lasting, Pair, Stretch, answered, sum};
use crate::measure::outcome::{EventSummary, Figures, Outcome, Recovery, is_change};
use crate::scenario::{Length, Loop, Scenario};

/// Each change after the first needs a simulation of its own. Those beyond this number are all compared with the last
/// of these simulations.
const SIMULATIONS_MAX: usize = 16;

/// What it means if a run's hit rate differs from that of its simulation before the first change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Baseline {
    /// The simulation has an error, which lasts.
    Settled,
    /// The difference fades, so it must not be extended over the changes.
    Unsettled,
}

impl Baseline {
    /// A warm start compresses a long time into seconds, but keep-alives follow the clock. So the speed of the machine
    /// decides which replicas full servers hold at first. That lasts at least until a server could have
    /// replaced its items, for which it needs as many misses.
    fn of(scenario: &Scenario, prepared: &Prepared, course: &Course, outcome: &Outcome) -> Self {
        let has_keep_alives = scenario.cluster.has_copies() && scenario.cluster.node.program.is_none();
        if prepared.warm_phase.is_none() || !has_keep_alives {
            return Self::Settled;
        }
        let first_change = outcome.measured.events.iter().find(|event| event.is_change());
        let before = 0..first_change.map_or(0, |event| event.at_get);
        let misses = sum(&course.stretches, &before, |stretch| stretch.gets - stretch.hits);
        let items_per_server = outcome.nodes.iter().map(|row| row.items).max().unwrap_or(0);
        match misses < items_per_server as f64 {
            true => Self::Unsettled,
            false => Self::Settled,
        }
    }
}

/// The run's requests with only its first changes.
#[derive(Debug)]
struct Reference {
    /// The number of these changes.
    changes: usize,
    stretches: Vec<Stretch>,
}

/// Adds the cost of each cluster change to a run's outcome.
///
/// `course` belongs to the run itself. `predicted` is that of its simulation, and empty for a dry run.
pub(super) fn price(
    scenario: &Scenario,
    prepared: &Prepared,
    course: &Course,
    predicted: &Course,
    outcome: &mut Outcome,
) {
    let run = &outcome.measured;
    if !run.events.iter().any(EventSummary::is_change) {
        return;
    }
    let reference = |changes| simulate(changes, scenario, prepared, run, course);
    let later = reference_points(run, &course.pools);
    if is_counted(scenario, outcome) {
        // Changes that have cost nothing leave nothing to the later ones.
        let has_cost = run.run.totals.misses_by_reason.of_changes() > 0;
        let earlier = match has_cost {
            true => later.into_iter().filter_map(reference).collect(),
            false => Vec::new(),
        };
        judge_by_reasons(&mut outcome.measured, course, &earlier);
        if let Some(figures) = &mut outcome.predicted {
            judge_by_reasons(figures, predicted, &earlier);
        }
    } else if let Some(unchanged) = reference(0) {
        let mut references = vec![unchanged];
        references.extend(later.into_iter().filter_map(reference));
        let baseline = Baseline::of(scenario, prepared, course, outcome);
        judge(&mut outcome.measured, course, &references, baseline);
        if let Some(figures) = &mut outcome.predicted {
            judge(figures, predicted, &references, Baseline::Settled);
        }
    }
}

/// For each change with figures but the first, the number of changes before it.
///
/// A change that ends an outage is left out, and so is compared with the same run as that outage. Otherwise the outage
/// would be charged as if it had never ended.
fn reference_points(run: &Figures, pools: &[Pool]) -> Vec<usize> {
    let ends_outage = |event: &EventSummary| {
        let mut pairs = pools.array_windows();
        event.action == "start_node"
            || pairs
                .any(|[before, after]| after.from_get == event.at_get && !before.is_whole && after.is_whole)
    };
    let changes = run.events.iter().filter(|event| event.is_change()).enumerate();
    let later = changes.filter(|(_, event)| event.after.minimum.is_some()).skip(1);
    let own = later.filter(|(_, event)| !ends_outage(event));
    own.map(|(before, _)| before).take(SIMULATIONS_MAX).collect()
}

/// Whether the reasons of the misses give the exact cost of the changes: each key had a server all the time, and no
/// item was evicted or expired. A comparison with a simulation would add the noise of the machine's timing.
fn is_counted(scenario: &Scenario, outcome: &Outcome) -> bool {
    let by_chance = |run: &Figures| {
        let reasons = run.run.totals.misses_by_reason;
        reasons.evicted + reasons.expired
    };
    // A miss without another reason counts as evicted, even if no server has evicted anything.
    let has_room = outcome
        .predicted
        .as_ref()
        .is_some_and(|predicted| by_chance(predicted) == 0)
        && outcome.measured.run.totals.misses_by_reason.expired == 0
        && outcome.nodes.iter().all(|row| row.evictions == 0);
    let keeps_serving = |event: &EventSummary| match event.action.as_str() {
        "add_node" | "remove_node" | "replace_node" => true,
        "stop_node" | "start_node" => {
            scenario.cluster.has_copies() && outcome.measured.run.totals.failed() == 0
        }
        _ => false,
    };
    let mut changes = outcome.measured.events.iter().filter(|event| event.is_change());
    (has_room || by_chance(&outcome.measured) == 0) && changes.all(keeps_serving)
}

/// Derives the run without changes from the reasons of the misses. The simulations with `earlier` changes only say how
/// many misses those still cause.
fn judge_by_reasons(run: &mut Figures, with: &Course, earlier: &[Reference]) {
    // Nothing was evicted or expired, so the changes also account for the misses without a reason.
    let charged = |stretch: &Stretch| Stretch {
        of_changes: stretch.of_changes + stretch.by_chance,
        by_chance: 0,
        ..*stretch
    };
    let without: Vec<Stretch> = with
        .stretches
        .iter()
        .map(|stretch| charged(stretch).without_changes())
        .collect();
    let without = answered(&without);
    let mut references = Vec::from_iter(earlier.iter().map(|simulation| {
        Reference {
            changes: simulation.changes,
            stretches: Vec::from_iter(
                without
                    .iter()
                    .map(|one| one.with_changes_of(&simulation.stretches)),
            ),
        }
    }));
    let unchanged = Reference {
        changes: 0,
        stretches: without,
    };
    references.insert(0, unchanged);
    judge(run, with, &references, Baseline::Settled);
}

/// Simulates the requests of `run` with only its first `changes`.
fn simulate(
    changes: usize,
    scenario: &Scenario,
    prepared: &Prepared,
    run: &Figures,
    course: &Course,
) -> Option<Reference> {
    let mut other = scenario.clone();
    // A closed loop drains its requests for each event, which a run without changes has no reason to do.
    if changes == 0 {
        other.events.retain(|event| !is_change(event.action.name()));
    }
    for (phase, span) in other.phases.iter_mut().zip(&run.phases) {
        phase.length = match scenario.load.mode {
            Loop::Closed => Length::Requests(span.totals.offered),
            Loop::Open => {
                Length::Time(Duration::try_from_secs_f64(span.end_seconds - span.start_seconds).ok()?)
            }
        };
    }
    let (_, _, course) = simulated_with_first(changes, &other, prepared, course.returns.clone()).ok()?;
    Some(Reference {
        changes,
        stretches: course.stretches,
    })
}

/// Prices each change of the run `with`. The `references` have ever more of its changes, and the first has none.
fn judge(run: &mut Figures, with: &Course, references: &[Reference], baseline: Baseline) {
    let Some(first) = run.events.iter().find(|event| event.is_change()) else {
        return;
    };
    // A change takes time, and its cost counts from the group of gets in which it began.
    let began = |event: &EventSummary| {
        let pool = with
            .pools
            .iter()
            .find(|pool| pool.from_get == event.at_get && pool.began_get < pool.from_get);
        let group = pool.and_then(|pool| with.stretches.iter().rfind(|one| one.first_get <= pool.began_get));
        group.map_or(event.at_get, |group| group.first_get)
    };
    let first = began(first);
    let evicts = run.run.totals.misses_by_reason.evicted > 0;
    // A database that stays overloaded keeps the cache cold.
    let overload = run.metastable.then_some(Lasting::Loss);
    let changes = run
        .events
        .iter_mut()
        .filter(|event| event.is_change())
        .enumerate();
    let mut changes = Vec::from_iter(changes.filter(|(_, event)| event.after.minimum.is_some()));
    changes.sort_by_key(|(_, event)| event.at_get);
    // A change that too few gets follow has no figures. Its cost counts for a neighbour, so the sum is complete.
    let later = changes.iter().skip(1).map(|(_, event)| began(event));
    let starts: Vec<u64> = [first].into_iter().chain(later).chain([u64::MAX]).collect();
    let reference_of = |earlier: usize| {
        references
            .iter()
            .rposition(|one| one.changes <= earlier)
            .unwrap_or(0)
    };
    let own_references = Vec::from_iter(changes.iter().map(|(earlier, _)| reference_of(*earlier)));
    let pair = |reference: usize| match baseline {
        Baseline::Settled => Pair::new(&with.stretches, &references[reference].stretches, first),
        Baseline::Unsettled => Pair::between(&with.stretches, &references[reference].stretches),
    };
    let unchanged = pair(0);
    let pool_before = |get: u64| with.pools.iter().rfind(|pool| pool.from_get < get);
    let can_last = |from, to| overload.unwrap_or_else(|| lasting(from, to, evicts));
    // The servers that the current reference ends with.
    let mut reference_pool = with.pools.first();
    for (number, (_, event)) in changes.into_iter().enumerate() {
        let gets = starts[number]..starts[number + 1];
        let own = own_references[number];
        let pool = pool_before(gets.end);
        let at_seconds = event.at_seconds;
        let after = &mut event.after;
        // The hit rate is back, or stays away, in comparison with the run without any change.
        unchanged.judge_back(gets.clone(), at_seconds, after);
        unchanged.judge_cost(
            gets.clone(),
            at_seconds,
            can_last(with.pools.first(), pool),
            after,
        );
        let own_lasting = can_last(reference_pool, pool);
        if own > 0 {
            let mut added = *after;
            let earlier = pair(own);
            earlier.judge_back(gets.clone(), at_seconds, &mut added);
            earlier.judge_cost(gets.clone(), at_seconds, own_lasting, &mut added);
            // Earlier changes that raise the hit rate for a while must not hide a slow recovery.
            let has_gained = can_last(with.pools.first(), reference_pool) == Lasting::Gain;
            if !has_gained && own_lasting != Lasting::Loss && added.recovery.gets() > after.recovery.gets() {
                after.recovery = added.recovery;
                after.fell = added.fell;
            }
            after.take_cost_of(&added);
        }
        if event.recovery() == Recovery::Never {
            event.after.recovery = Recovery::Never;
        }
        if let Some(next) = own_references.get(number + 1).filter(|next| **next > own) {
            let rest = Pair::between(&references[*next].stretches, &references[own].stretches);
            rest.add_rest(gets.end, own_lasting, &mut event.after);
            reference_pool = pool;
        }
    }
}

/// What can last if the servers go `from` one pool `to` another. A server that is down loses hits for as long as it is
/// down. Another number of servers matters only if they evict.
fn lasting(from: Option<&Pool>, to: Option<&Pool>, evicts: bool) -> Lasting {
    match from.zip(to) {
        Some((_, to)) if !to.is_whole => Lasting::Loss,
        Some((from, to)) if evicts && to.servers < from.servers => Lasting::Loss,
        Some((from, to)) if evicts && to.servers > from.servers => Lasting::Gain,
        _ => Lasting::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::{Course, EventSummary, Figures, Stretch, judge_by_reasons};

    #[test]
    fn reads_after_timeouts_are_extra_reads_of_a_warm_change() {
        let mut event = EventSummary {
            action: "add_node".to_owned(),
            at_get: 2_000,
            ..EventSummary::default()
        };
        event.after.minimum = Some(0.0);
        let mut run = Figures {
            events: vec![event],
            ..Figures::default()
        };
        let stretch = |(number, failed): (u64, u64)| Stretch {
            first_get: number * 1_000,
            gets: 1_000,
            hits: (1_000 - failed) * 9 / 10,
            failed,
            backend_reads: failed + (1_000 - failed) / 10,
            ..Stretch::default()
        };
        let with = Course {
            stretches: (0..).zip([0, 0, 0, 500, 1_000, 0, 0, 0]).map(stretch).collect(),
            ..Course::default()
        };
        judge_by_reasons(&mut run, &with, &[]);
        assert_eq!(run.events[0].after.extra_reads, Some(1_350.0));
    }
}

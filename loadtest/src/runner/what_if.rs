//! Examines a finished load test: prices its changes, and simulates possible remedies such as more memory, to see
//! which help.

use std::ops::Range;

use super::pricing::price;
use super::{Course, Prepared, periods, simulated};
use crate::cluster::EARLY_JITTER;
use crate::measure::effect::{Stretch, sum};
use crate::measure::outcome::{EventSummary, Figures, Outcome, Recovery, Remedy, Totals, ratio};
use crate::measure::remedy::RemedyKind;
use crate::measure::result::RunResult;
use crate::scenario::{Action, Fill, OnNodeDown, RouterSpec, Routers, Scenario};

/// More memory or longer TTLs are simulated as a remedy if evictions or expiry make more than this fraction
/// of reads miss.
const AVOIDABLE: f64 = 0.02;
/// Remedies for cluster changes are simulated if the changes cause more than this fraction of the misses of their
/// time.
const COSTLY: f64 = 0.01;
/// The fraction of database reads that a remedy must save to be recommended: first, of a cluster change's
/// cost or of the peak; second, of all reads.
const HELPS: (f64, f64) = (0.25, 0.05);
/// The TTL jitter that is simulated as a remedy for keys that all expire together.
const JITTER: f64 = 0.3;

/// Adds the cost of each cluster change, and the remedies that help, to a run's outcome.
///
/// `course` belongs to the run itself. `predicted` is that of its simulation, and empty for a dry run.
pub(super) fn examine(
    scenario: &Scenario,
    prepared: &Prepared,
    course: &Course,
    predicted: &Course,
    outcome: &mut RunResult,
) {
    let has_failed = outcome.measured.events.iter().any(|event| event.error.is_some());
    if outcome.interrupted || has_failed || outcome.unpredictable.is_some() || scenario.search.is_some() {
        return;
    }
    outcome.add_caveats(periods::cut_short(scenario, &outcome.measured));
    price(scenario, prepared, course, predicted, outcome);
    if !outcome.measured.metastable && prepared.advises {
        let simulated = if predicted.stretches.is_empty() {
            course
        } else {
            predicted
        };
        outcome.add_remedies(remedies(scenario, prepared, &simulated.stretches, outcome));
    }
}

/// Simulates the remedies that the run suggests, and returns those that help. `stretches` are the simulated
/// gets of the run as it is.
fn remedies(
    scenario: &Scenario,
    prepared: &Prepared,
    stretches: &[Stretch],
    outcome: &Outcome,
) -> Vec<(RemedyKind, Remedy)> {
    let run = &outcome.measured;
    let cost = run.events.iter().map(EventSummary::cost).sum::<f64>();
    let is_costly = cost >= 1.0 && cost > COSTLY * run.misses_during_changes();
    let as_is = outcome.predicted.as_ref().unwrap_or(run);
    // What expiry costs is judged over whole periods, wherever the run itself ends.
    let long = periods::period(scenario).and_then(|period| periods::lengthened(scenario, period));
    let long = long.and_then(|long| {
        Some((
            simulated(&long, prepared, Vec::new()).ok()?.0.outcome.measured,
            long,
        ))
    });
    let (periodic, long) = long
        .as_ref()
        .map_or((as_is, scenario), |(figures, long)| (figures, long));
    let mut candidates = if is_costly {
        for_changes(scenario)
    } else {
        Vec::new()
    };
    candidates.extend(for_evictions(scenario, &run.measured_totals()));
    let of_run = candidates.into_iter().map(|candidate| (candidate, as_is));
    let of_periods = for_expiry(long, &periodic.measured_totals()).map(|candidate| (candidate, periodic));
    let helping = of_run
        .chain(of_periods)
        .filter_map(|((kind, aim, other), figures)| {
            let advice = kind.advice();
            let (other, _, other_course) = simulated(&other, prepared, Vec::new()).ok()?;
            let both = [figures, &other.measured];
            // The reads of a lengthened run are scaled back to the length of this one.
            let share = as_is.measured_totals().gets as f64 / figures.measured_totals().gets.max(1) as f64;
            let [reads, peaks] = [both.map(|run| reads(run) * share), both.map(peak)];
            let remedy = |[before, after]: [f64; 2], needed: f64, advice: String| {
                (before - after >= needed.max(1.0)).then_some((
                    kind,
                    Remedy {
                        advice,
                        is_of_peak: aim == Aim::Peak,
                        before,
                        after,
                    },
                ))
            };
            match aim {
                // The items that a change loses might have expired later. The total then hides the burst.
                Aim::Change => remedy(reads, HELPS.0 * cost, advice.to_owned()).or_else(|| {
                    let (gets, cost) = burst(as_is)?;
                    let reads = [stretches, &other_course.stretches]
                        .map(|run| sum(run, &gets, |one| one.backend_reads));
                    remedy(
                        reads,
                        HELPS.0 * cost,
                        format!("{advice} That helps right after the change."),
                    )
                }),
                Aim::Peak => remedy(peaks, HELPS.0 * peaks[0], advice.to_owned()),
                Aim::Misses => remedy(reads, HELPS.1 * reads[0], advice.to_owned()),
            }
        });
    helping.collect()
}

/// The gets in which the costliest change had its passing cost, and that cost.
fn burst(run: &Figures) -> Option<(Range<u64>, f64)> {
    let event = run.events.iter().max_by(|a, b| a.cost().total_cmp(&b.cost()))?;
    match event.after.extra_reads_within {
        Recovery::After { gets, .. } => {
            Some((event.at_get..event.at_get + gets, event.after.effect?.passing))
        }
        Recovery::Never | Recovery::Unknown => None,
    }
}

/// The database reads of the measured phases. Without a database, each miss counts.
fn reads(run: &Figures) -> f64 {
    let totals = run.measured_totals();
    totals.backend_reads.max(totals.misses) as f64
}

fn peak(run: &Figures) -> f64 {
    let peaks = run.measured_phases().filter_map(|phase| phase.backend_peak);
    peaks.fold(0.0, f64::max)
}

/// Which database reads a remedy should reduce: those caused by a cluster change, the peak, or all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aim {
    Change,
    /// The database reads of the busiest second.
    Peak,
    Misses,
}

type Candidate = (RemedyKind, Aim, Scenario);

fn with(scenario: &Scenario, change: impl FnOnce(&mut Scenario)) -> Scenario {
    let mut other = scenario.clone();
    change(&mut other);
    other
}

/// Lists remedies for the scenario's cluster changes, such as copying items, that it does not already use.
fn for_changes(scenario: &Scenario) -> Vec<Candidate> {
    let any = |is: fn(&Action) -> bool| scenario.events.iter().any(|event| is(&event.action));
    let cluster = &scenario.cluster;
    let routers = match &cluster.router {
        Some(RouterSpec::Started(routers)) => Some(routers.clone()),
        Some(RouterSpec::Running(_)) | None => None,
    };
    let replicas = routers.as_ref().is_some_and(|routers| routers.warm);
    let copying = Some(RouterSpec::Started(Routers {
        warm: true,
        ..routers.unwrap_or_default()
    }));
    let mut candidates = Vec::new();
    if !replicas
        && any(|action| {
            matches!(
                action,
                Action::AddNode { .. }
                    | Action::RemoveNode { .. }
                    | Action::ReplaceNode { .. }
                    | Action::SetHash { .. }
            )
        })
    {
        let other = with(scenario, |other| other.cluster.router.clone_from(&copying));
        candidates.push((RemedyKind::CopyItems, Aim::Change, other));
    }
    let restarts_empty = any(|action| {
        matches!(
            action,
            Action::StopNode {
                down: Some(_),
                warm: false,
                ..
            }
        )
    });
    if restarts_empty && cluster.node.program.is_none() {
        let mut other = scenario.clone();
        for event in &mut other.events {
            if let Action::StopNode {
                down: Some(_), warm, ..
            } = &mut event.action
            {
                *warm = true;
            }
        }
        candidates.push((RemedyKind::Persist, Aim::Change, other));
    }
    if !cluster.has_copies()
        && any(|action| matches!(action, Action::StopNode { .. } | Action::Network { .. }))
    {
        let other = with(scenario, |other| {
            other.cluster.router = copying;
            other.cluster.copies = 2;
            other.cluster.on_node_down = OnNodeDown::Miss;
        });
        candidates.push((RemedyKind::SecondCopy, Aim::Change, other));
    }
    if scenario.workload.fill == Fill::Lookaside
        && any(|action| matches!(action, Action::Expire { rank: Some(_) }))
    {
        let other = with(scenario, |other| other.workload.fill = Fill::Lease);
        candidates.push((RemedyKind::Leases, Aim::Change, other));
    }
    candidates
}

fn is_frequent(misses: u64, totals: &Totals) -> bool {
    ratio(misses, totals.gets).is_some_and(|share| share > AVOIDABLE)
}

/// The remedy for evictions, if they cause many misses.
fn for_evictions(scenario: &Scenario, totals: &Totals) -> Option<Candidate> {
    is_frequent(totals.misses_by_reason.evicted, totals).then(|| {
        let other = with(scenario, |other| {
            other.cluster.node.memory.0 = other.cluster.node.memory.0.saturating_mul(2)
        });
        (RemedyKind::MoreMemory, Aim::Misses, other)
    })
}

/// The remedy for items that expire together, or else for expiry that causes many misses.
fn for_expiry(scenario: &Scenario, totals: &Totals) -> Option<Candidate> {
    let mut other = scenario.clone();
    let ttl = other.workload.ttl.as_mut()?;
    if periods::expires_all(scenario) {
        ttl.jitter = Some(ttl.jitter.unwrap_or(0.0).max(JITTER));
        // These win over a `--ttl-jitter` that the scenario gives its servers.
        let share = if scenario.cluster.node.program.is_none() {
            ttl.jitter
        } else {
            None
        };
        let share = share.map(|share| format!("--ttl-jitter={:.1}%", share * 100.0));
        other
            .cluster
            .node
            .args
            .extend(share.into_iter().chain([EARLY_JITTER.to_owned()]));
        return Some((RemedyKind::Jitter, Aim::Peak, other));
    }
    let bases = ttl.base.iter_mut().map(|base| &mut base.0);
    for time in bases.chain(ttl.mix.iter_mut().map(|one| &mut one.ttl)) {
        *time = time.saturating_mul(2);
    }
    let mut actions = scenario.events.iter().map(|event| &event.action);
    let is_by_event = actions.any(|action| matches!(action, Action::Expire { .. }));

    (is_frequent(totals.misses_by_reason.expired, totals) && !is_by_event).then_some((
        RemedyKind::LongerLife,
        Aim::Misses,
        other,
    ))
}

#[cfg(test)]
mod tests {
    use super::price;
    use crate::measure::metrics::{View, find};
    use crate::measure::outcome::{NodeRow, Outcome};
    use crate::measure::result::RunResult;
    use crate::report::card;
    use crate::runner::{Course, prepare, simulate, simulated};
    use crate::scenario::{Overrides, from_text};

    #[test]
    fn a_lead_or_a_lag_from_the_warm_start_of_replicas_is_not_charged_to_a_change() {
        let text = r#"
            name = "members"
            cluster = { members = true, nodes = 3, node = { memory = "2MiB" } }
            workload = { keys = 4_000, popularity = { dist = "zipf", alpha = 0.9 }, value_size = 1000 }
            load = { rate = 1000 }
            phase = [
                { name = "fill", kind = "warmup", until = "steady", max = "20s" },
                { name = "steady", kind = "baseline", duration = "5s" },
                { name = "after", kind = "measure", duration = "20s" },
            ]
            event = [{ at = "after", do = "stop_node", node = "node1", down = "2s" }]
            "#;
        let scenario = from_text("members.toml", text, &Overrides::default()).unwrap();
        let prepared = prepare(&scenario).unwrap();
        // The run has this many more hits than its simulation in each 1,000 gets before the change.
        let extra_reads = |lead: i64| {
            let (mut result, _, mut course) = simulated(&scenario, &prepared, Vec::new()).unwrap();
            let change = result.outcome.measured.events[0].at_get;
            for stretch in &mut course.stretches {
                if stretch.first_get + stretch.gets < change && stretch.gets >= 500 {
                    stretch.hits = stretch.hits.saturating_add_signed(lead);
                }
            }
            result.outcome.nodes.push(NodeRow {
                items: 2_000,
                ..NodeRow::default()
            });
            price(
                &scenario,
                &prepared,
                &course,
                &Course::default(),
                &mut result.outcome,
            );
            result.outcome.measured.events[0].after.extra_reads.unwrap()
        };
        let simulated_reads = extra_reads(0);
        assert!(simulated_reads > 0.0);
        assert_eq!([extra_reads(15), extra_reads(-15)], [simulated_reads; 2]);
    }

    /// Simulates `event` on a full cache: `nodes` servers of 1 MiB each, for 4 MB of items.
    fn full(nodes: u32, warm: bool, event: &str) -> RunResult {
        let text = format!(
            r#"
            name = "full"
            cluster = {{ nodes = {nodes}, router = {{ warm = {warm} }}, node = {{ memory = "1MiB" }} }}
            workload = {{ keys = 4_000, popularity = {{ dist = "uniform" }}, value_size = 1000 }}
            load = {{ mode = "closed" }}
            phase = [
                {{ name = "fill", kind = "warmup", requests = 10_000 }},
                {{ name = "steady", kind = "baseline", requests = 5_000 }},
                {{ name = "after", kind = "measure", requests = 20_000 }},
            ]
            event = [{event}]
            "#
        );
        let scenario = from_text("full.toml", &text, &Overrides::default()).unwrap();
        simulate(&scenario, &prepare(&scenario).unwrap()).unwrap()
    }

    #[test]
    #[ignore = "slow"]
    fn lost_hits_are_the_difference_from_the_same_run_without_the_change() {
        for (nodes, warm, action) in [
            (2, true, "add_node"),
            (2, false, "add_node"),
            (3, true, "remove_node"),
            (2, true, "flush"),
        ] {
            let with = full(nodes, warm, &format!(r#"{{ at = "after+0s", do = "{action}" }}"#));
            let misses = |run: &Outcome| run.measured.run.totals.misses as f64;
            let difference = misses(&with) - misses(&full(nodes, warm, ""));
            let lost = with.measured.events[0].after.effect.unwrap().lost;
            let card = card::text(&with);
            let card = card.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                (lost - difference).abs() < 50.0,
                "{action}: {lost}, not {difference}"
            );
            assert_eq!(card.contains("No hits were lost"), difference < 0.0, "{card}");
            assert!(
                !(warm && card.contains("migrate the items")),
                "the router migrates already: {card}"
            );
            assert!(card.contains("twice the memory"), "{card}");
        }
    }

    /// The report as one line.
    fn flowing(outcome: &RunResult) -> String {
        card::text(outcome)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Simulates `events` on four servers that have room for all items.
    fn roomy(workload: &str, events: &[&str]) -> RunResult {
        let events: Vec<String> = events.iter().map(|event| format!("{{ {event} }}")).collect();
        let text = format!(
            r#"
            name = "roomy"
            cluster = {{ nodes = 4, router = {{ warm = false }} }}
            workload = {{ keys = 2_000, popularity = {{ dist = "uniform" }}, {workload} }}
            load = {{ rate = 1000 }}
            phase = [
                {{ name = "fill", kind = "warmup", duration = "12s" }},
                {{ name = "steady", kind = "baseline", duration = "3s" }},
                {{ name = "after", kind = "measure", duration = "9s" }},
            ]
            event = [{}]
            "#,
            events.join(", ")
        );
        let scenario = from_text("roomy.toml", &text, &Overrides::default()).unwrap();
        simulate(&scenario, &prepare(&scenario).unwrap()).unwrap()
    }

    #[test]
    fn the_table_of_several_changes_adds_up_to_the_total() {
        let events = r#"{ at = "after+0s", do = "add_node" }, { at = "after+12000 requests", do = "flush" }"#;
        let outcome = full(2, true, events);
        let card = card::text(&outcome);
        let row = card
            .lines()
            .find_map(|line| line.strip_prefix("Extra database reads"));
        let cells = row.unwrap().replace(',', "").replace('−', "-");
        let cells: Vec<f64> = cells
            .split_whitespace()
            .map(|cell| cell.parse().unwrap())
            .collect();
        let total = service::number::whole((cells[0] + cells[1]).abs());
        assert!(
            cells[0] < 0.0 && card.lines().next().unwrap().contains(&format!("{total} ")),
            "{card}"
        );
    }

    #[test]
    fn changes_in_quick_succession_are_measured_against_the_time_before_the_first() {
        let outcome = roomy(
            "lone_get = 0.1",
            &[
                r#"at = "after+0s", do = "replace_node", node = "node1""#,
                r#"at = "after+2s", do = "replace_node", node = "node2""#,
                r#"at = "after+4s", do = "replace_node", node = "node3""#,
                r#"at = "after+6s", do = "replace_node", node = "node4""#,
            ],
        );
        let events = &outcome.measured.events;
        let card = flowing(&outcome);
        let lowest = events
            .iter()
            .filter_map(|event| event.after.minimum)
            .fold(1.0, f64::min);
        let times = (1.0 - lowest) / (1.0 - events[0].baseline.unwrap());
        let told = card.split("can answer ").last().unwrap().split(' ').next();
        assert!(
            (told.unwrap().parse::<f64>().unwrap() - times).abs() < 0.1,
            "{times}: {card}"
        );
        assert!(card.contains("not in ") && !card.contains("never"), "{card}");
    }

    #[test]
    fn a_moved_key_that_would_have_expired_is_not_a_lost_hit() {
        let workload = r#"ttl = { base = "4s" }"#;
        let with = roomy(
            workload,
            &[r#"at = "after+0s", do = "set_hash", hash = "modulo""#],
        );
        let added = roomy(workload, &[r#"at = "after+0s", do = "add_node", count = 4"#]);
        let without = roomy(workload, &[]).measured.run.totals.misses as f64;
        for run in [with, added] {
            let difference = run.measured.run.totals.misses as f64 - without;
            let told = run.measured.events[0].after.extra_reads.unwrap();
            assert!((told - difference).abs() < 100.0, "{told}, not {difference}");
        }
    }

    #[test]
    fn misses_that_read_no_database_are_not_extra_requests() {
        let card = flowing(&roomy(
            r#"fill = "none", mix = { get = 0.5, set = 0.5 }"#,
            &[r#"at = "after+0s", do = "flush""#],
        ));
        assert!(
            card.contains("Extra database reads 0 ") && !card.contains("No hits"),
            "{card}"
        );
    }

    #[test]
    fn events_that_overlap_get_one_common_price() {
        let unchanged = roomy("", &[]).measured.run.totals.backend_reads as f64;
        let stop = r#"at = "after+0s", do = "stop_node", node = "node1""#;
        for (events, words) in [
            (
                &[stop, r#"at = "after+0s", do = "stop_node", node = "node2""#][..],
                "node1 and node2 stopped",
            ),
            (
                &[stop, r#"at = "after+3s", do = "stop_node", node = "node2""#],
                "node1 and node2 stopped",
            ),
            (
                &[r#"at = "after+0s", do = "stop_node", count = 2"#],
                "node4 and node3 stopped",
            ),
            (
                &[r#"at = "after+0s", do = "restart_node", count = 3"#],
                "node4, node3 and node2 went down and came back empty",
            ),
            (
                &[
                    r#"at = "after+0s", do = "add_node""#,
                    r#"at = "after+0s", do = "remove_node", node = "node1""#,
                ],
                "node5 joined and node1 left",
            ),
            (
                &[
                    r#"at = "steady+2.9s", do = "flush""#,
                    r#"at = "after+0s", do = "add_node""#,
                ],
                "all servers were emptied and node5 joined",
            ),
        ] {
            let outcome = roomy("", events);
            let extra = outcome.measured.run.totals.backend_reads as f64 - unchanged;
            let view = View::of(&outcome, "after", false).unwrap();
            let told = find("extra_reads").unwrap().value(&view);
            let card = flowing(&outcome);
            assert!((told.unwrap() - extra).abs() < 30.0, "{extra}: {card}");
            assert!(card.contains(&format!("hits were lost when {words}.")), "{card}");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn a_change_costs_what_it_adds_to_the_run_with_the_earlier_changes() {
        let flush = r#"at = "steady+2s", do = "flush""#;
        let add = r#"at = "steady+2s", do = "add_node", count = 4"#;
        let removal = r#"at = "after+2s", do = "remove_node", node = "node1""#;
        // The flush moves the expiries. Without a TTL, the costs are counted by the reasons of the misses.
        for (workload, first) in [(r#"ttl = { base = "8s" }"#, flush), ("", add)] {
            let runs = [&[][..], &[first], &[first, removal]].map(|events| roomy(workload, events));
            let reads = runs
                .each_ref()
                .map(|run| run.measured.run.totals.backend_reads as f64);
            for (number, phase) in ["steady", "after"].into_iter().enumerate() {
                let view = View::of(&runs[2], phase, false).unwrap();
                let told = find("extra_reads").unwrap().value(&view).unwrap();
                let added = reads[number + 1] - reads[number];
                assert!(
                    (told - added).abs() < 60.0,
                    "{first}, {phase}: {told}, not {added}"
                );
            }
        }
    }

    #[test]
    fn a_server_that_starts_again_ends_its_stop_and_saves_nothing() {
        let events = [
            r#"at = "steady+2s", do = "stop_node""#,
            r#"at = "after+2s", do = "start_node""#,
        ];
        let runs = [&[][..], &events].map(|events| roomy("", events));
        let reads = runs
            .each_ref()
            .map(|run| run.measured.run.totals.backend_reads as f64);
        let costs = [0, 1].map(|event| runs[1].measured.events[event].extra_reads().unwrap());
        assert!(costs.iter().all(|cost| *cost > 300.0), "{costs:?}");
        assert!(
            (costs[0] + costs[1] - (reads[1] - reads[0])).abs() < 60.0,
            "{costs:?}, {reads:?}"
        );
    }

    #[test]
    fn a_saving_has_one_value_in_the_table_in_thresholds_and_in_json() {
        let outcome = full(2, true, r#"{ at = "after+0s", do = "add_node" }"#);
        let view = View::of(&outcome, "after", false).unwrap();
        let metric = find("extra_reads").unwrap();
        let reads = metric.value(&view).unwrap();
        assert!(reads < 0.0, "{reads}");
        assert_eq!(
            outcome.measured.events[0].after.extra_reads.map(f64::round),
            Some(reads)
        );
        assert!(card::text(&outcome).contains(&metric.unit.text(reads)));
    }
}

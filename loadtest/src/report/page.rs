//! The HTML page for a run, a comparison or a live run. It is one self-contained file.

use serde::Serialize;

use super::answers::{Answer, answers, answers_so_far, headline};
use super::change;
use super::compare::{Comparison, Runs, caveats, lateness, noise};
use super::expectations::Expectations;
use super::notes::{method, notes};
use super::overload;
use super::spans::{of_changes, of_phases};
use super::survival::Survival;
use super::table;
use super::tiles::{self, Tile};
use super::verdict::Verdict;
use super::workloads;
use crate::measure::caveat::Caveat;
use crate::measure::event::clause;
use crate::measure::result::RunResult;
use crate::text::lower_first;

const PAGE: charts::Page<'_> = charts::Page {
    title: "Report",
    style: include_str!("page.css"),
    body: r#"<main>
<header><span id="state" class="state"></span><span id="about" class="dim"></span></header>
<div id="large" class="large"></div>
<h1 id="headline">Waiting for the run to begin…</h1>
<div id="first" class="body"></div>
<div id="answers" class="answers"></div>
<div id="notes"></div>
<div id="body" class="body"></div>
</main>"#,
    script: include_str!("page.js"),
};

/// A run's data for the charts, with its name for the legend.
#[derive(Debug, Serialize)]
struct Series<'a> {
    name: String,
    outcome: &'a RunResult,
    /// The chart label of each event, or `None` if the event is not marked.
    marks: Vec<Option<String>>,
}

impl<'a> Series<'a> {
    fn new(name: String, outcome: &'a RunResult) -> Self {
        // Do not mark a rolling restart itself, because each server's stop follows as its own event.
        let marks = outcome
            .events()
            .map(|(event, facts)| {
                (!facts.label.is_announcement()).then(|| clause(&event.action, &facts.label))
            })
            .collect();
        Self { name, outcome, marks }
    }
}

/// The heading and notes that accompany a comparison table.
#[derive(Debug, Serialize)]
struct Compared {
    heading: &'static str,
    quiet: &'static str,
    noise: String,
}

#[derive(Debug, Serialize)]
struct Data<'a> {
    title: String,
    headline: String,
    /// Why the tiles say "late". It follows the chart, which it would otherwise push off a phone's screen.
    late: String,
    /// The run's status label. `mood` selects its colour.
    state: &'static str,
    mood: &'static str,
    /// The table with which the page of an example begins.
    survival: Option<serde_json::Value>,
    large: Vec<Tile>,
    /// Whether the headline limits what the large figures mean, and so stands above them.
    is_doubtful: bool,
    answers: Vec<Answer>,
    notes: Vec<String>,
    changes: table::Table,
    figures: table::Table,
    /// The title and the table of each named workload.
    workloads: Vec<(String, table::Table)>,
    expectations: Expectations<'a>,
    compared: Option<Compared>,
    method: Vec<String>,
    /// Whether the run is a replay, whose charts count reads instead of seconds on the x-axis.
    is_replay: bool,
    runs: Vec<Series<'a>>,
}

/// The label and the colour of a run's state. A run can meet its thresholds, and still have news that they do not cover.
fn state(outcome: &RunResult) -> (&'static str, &'static str) {
    match Verdict::of(outcome) {
        Verdict::Passed if change::unexpected_stale_reads(outcome) > 0 => ("Stale values", "bad"),
        Verdict::Passed if change::down_from_start(outcome).is_some() => ("A server was down", "bad"),
        Verdict::Passed if change::has_unexpected_failures(outcome) => ("Requests failed", "bad"),
        Verdict::Passed if workloads::has_losses(outcome) => ("Sessions, locks or counts were lost", "warn"),
        Verdict::Passed if workloads::has_failures(outcome) => ("Requests failed", "warn"),
        Verdict::Passed if overload::sentence(outcome).is_some() => ("Database over its capacity", "warn"),
        verdict @ Verdict::Passed => (verdict.state(), "good"),
        verdict @ (Verdict::Void | Verdict::Interrupted) => (verdict.state(), "warn"),
        verdict => (verdict.state(), "bad"),
    }
}

fn is_doubtful(outcome: &RunResult) -> bool {
    state(outcome).1 != "good"
        || outcome.caveat(Caveat::Unsure).is_some()
        || outcome.caveat(Caveat::UnlikeRecording).is_some()
}

fn of_run(outcome: &RunResult) -> Data<'_> {
    let (state, mood) = state(outcome);
    let late = change::lateness(outcome).unwrap_or_default();
    Data {
        title: outcome.scenario.clone(),
        headline: headline(outcome).replace(&late, ""),
        late,
        state,
        mood,
        survival: None,
        large: tiles::of_run(outcome),
        is_doubtful: is_doubtful(outcome),
        answers: answers(outcome),
        notes: notes(outcome),
        changes: of_changes(outcome),
        figures: of_phases(outcome),
        workloads: workloads::by_phase(outcome),
        expectations: Expectations::of(outcome),
        compared: None,
        method: method(outcome),
        is_replay: outcome.facts.is_replay,
        runs: vec![Series::new(String::new(), outcome)],
    }
}

/// Renders a run's report as an HTML page.
#[must_use]
pub(crate) fn report(outcome: &RunResult) -> String {
    PAGE.html(&of_run(outcome))
}

/// Renders a comparison of runs as an HTML page. Charts show only the first run of each group.
///
/// # Panics
/// There is no group, or a group has no run.
#[must_use]
pub(crate) fn comparison(groups: &[Runs], comparison: &Comparison) -> String {
    let runs = groups
        .iter()
        .map(|group| Series::new(group.name_of_first_run(), &group.runs[0]));
    let further_notes = caveats(groups)
        .into_iter()
        .filter(|note| !comparison.notes.contains(note));
    PAGE.html(&Data {
        title: comparison.title.clone(),
        headline: comparison.sentence.replace(&lateness(groups), ""),
        late: lateness(groups),
        state: "Comparison",
        mood: "dim",
        answers: comparison.answers(groups),
        figures: comparison.table(),
        large: tiles::of_groups(groups, comparison),
        is_doubtful: groups.iter().flat_map(|group| &group.runs).any(is_doubtful) || comparison.has_warning,
        notes: comparison.notes.iter().cloned().chain(further_notes).collect(),
        compared: Some(Compared {
            heading: comparison.heading(),
            quiet: comparison.quiet(),
            noise: noise(groups),
        }),
        runs: runs.collect(),
        ..of_run(&groups[0].runs[0])
    })
}

/// The table of a site, and below it the charts of an example. Its further figures would read as those of the site.
pub(crate) fn of_example(
    title: String,
    table: &Survival,
    headline: String,
    groups: &[Runs],
    notes: &[String],
) -> String {
    let first = &groups[0].runs[0];
    PAGE.html(&Data {
        title,
        headline,
        late: String::new(),
        state: "Limits",
        mood: "dim",
        survival: Some(table.page_data()),
        large: Vec::new(),
        answers: Vec::new(),
        notes: Vec::new(),
        changes: table::Table::default(),
        figures: table::Table::default(),
        method: [notes, &method(first)].concat(),
        runs: groups
            .iter()
            .map(|group| Series::new(group.name.clone(), &group.runs[0]))
            .collect(),
        ..of_run(first)
    })
}

/// The page for a run in progress. It polls [`json_so_far`] every second.
#[must_use]
pub(crate) fn live() -> String {
    PAGE.html(&None::<()>)
}

/// Returns the results so far as JSON, which the [`live`] page polls.
#[must_use]
pub(crate) fn live_json(outcome: &RunResult) -> String {
    let data = Data {
        late: String::new(),
        state: "Running",
        mood: "warn",
        headline: format!("So far: {}", lower_first(&headline(outcome))),
        answers: answers_so_far(outcome),
        ..of_run(outcome)
    };
    serde_json::to_string(&data).expect("plain numbers and text always serialise")
}

#[cfg(test)]
mod tests {
    use super::{Series, report};
    use crate::measure::outcome::{EventSummary, Outcome, ThresholdEnd, ThresholdResult};
    use crate::report::sentences;

    #[test]
    fn a_restart_of_each_server_has_one_mark_per_server() {
        let mut outcome = Outcome::default();
        outcome.measured.events = Vec::from(["stop node", "stop node node1"].map(|label| EventSummary {
            action: "stop_node".to_owned(),
            label: label.to_owned(),
            ..EventSummary::default()
        }));
        let marks = Series::new(String::new(), &sentences::read(&outcome)).marks;
        assert_eq!(marks, [None, Some("node1 stopped".to_owned())]);
    }

    #[test]
    fn a_run_with_failed_requests_has_not_passed_unless_a_threshold_allows_them() {
        for (errors, action, expr, expected) in [
            (70, "mark", "mismatches == 0", "Requests failed"),
            (5, "outage", "mismatches == 0", "Requests failed"),
            (5, "mark", "mismatches == 0", "Passed"),
            (70, "outage", "before.errors == 0", "Requests failed"),
            (70, "outage", "error_rate < 10%", "Passed"),
        ] {
            let mut outcome = Outcome::default();
            let totals = &mut outcome.measured.run.totals;
            totals.offered = 1_000;
            totals.done = 1_000 - errors;
            totals.errors = errors;
            outcome.measured.events = vec![EventSummary {
                action: action.to_owned(),
                ..EventSummary::default()
            }];
            outcome.thresholds = vec![ThresholdResult {
                expr: expr.to_owned(),
                end: ThresholdEnd::Held,
                ..ThresholdResult::default()
            }];
            assert_eq!(
                super::state(&sentences::read(&outcome)).0,
                expected,
                "{errors}, {action}, {expr}"
            );
        }
    }

    #[test]
    fn the_name_of_a_scenario_stays_text() {
        let outcome = Outcome {
            scenario: "</script><img src=x>".to_owned(),
            ..Outcome::default()
        };
        let page = report(&sentences::read(&outcome));
        assert!(!page.contains("<img") && page.contains("\\u003c/script>\\u003cimg"));
    }

    #[test]
    fn the_live_page_does_not_say_that_the_run_has_ended() {
        let mut outcome = Outcome::default();
        let mut event = EventSummary {
            action: "stop_node".to_owned(),
            baseline: Some(0.99),
            ..EventSummary::default()
        };
        (event.after.minimum, event.after.extra_reads) = (Some(0.6), Some(500.0));
        outcome.measured.events = vec![event];
        assert_eq!(
            report(&sentences::read(&outcome))
                .matches("the run ended")
                .count(),
            2
        );
        let live = super::live_json(&sentences::read(&outcome));
        assert!(!live.contains("ended") && live.contains("not back yet"), "{live}");
    }
}

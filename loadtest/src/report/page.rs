//! The page of a run, of a comparison, and of a run that goes on. It is one file that needs no network.

use serde::Serialize;

use super::answers::{Answer, answers, headline};
use super::compare::{Comparison, Group, noise};
use super::expectations::Expectations;
use super::notes::{method, notes};
use super::spans::{of_changes, of_phases};
use super::table;
use super::verdict::Verdict;
use crate::measure::event::happened;
use crate::measure::outcome::{EventSummary, Outcome};

#[expect(deprecated, reason = "keeps the former paths")]
pub use super::former::{Run, Table, of_runs};

const PAGE: charts::Page<'_> = charts::Page {
    title: "Report",
    style: include_str!("page.css"),
    body: r#"<main>
<header><span id="state" class="state"></span><span id="about" class="dim"></span><h1 id="headline">Waiting for the run to begin…</h1></header>
<div id="answers" class="answers"></div>
<div id="notes"></div>
<div id="body" class="body"></div>
</main>"#,
    script: include_str!("page.js"),
};

/// A run and its name in a legend.
#[derive(Debug, Serialize)]
struct Series<'a> {
    name: String,
    outcome: &'a Outcome,
    /// The texts of its events on a chart. `None`: the event has no mark.
    marks: Vec<Option<String>>,
}

impl<'a> Series<'a> {
    fn new(name: String, outcome: &'a Outcome) -> Self {
        // An event that stops each server in turn is followed by one event per server.
        let mark = |event: &EventSummary| (event.label != "stop node").then(|| happened(event));
        let marks = outcome.measured.events.iter().map(mark).collect();
        Self { name, outcome, marks }
    }
}

/// The texts around the table of a comparison.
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
    /// How the run ended, and a colour for it.
    state: &'static str,
    mood: &'static str,
    answers: Vec<Answer>,
    notes: Vec<String>,
    changes: table::Table,
    figures: table::Table,
    expectations: Expectations<'a>,
    compared: Option<Compared>,
    method: Vec<String>,
    /// Charts count in reads instead of seconds.
    is_replay: bool,
    runs: Vec<Series<'a>>,
}

fn of_run(outcome: &Outcome) -> Data<'_> {
    let verdict = Verdict::of(outcome);
    Data {
        title: outcome.scenario.clone(),
        headline: headline(outcome),
        state: verdict.state(),
        mood: match verdict {
            Verdict::Passed => "good",
            Verdict::Void | Verdict::Interrupted => "warn",
            _ => "bad",
        },
        answers: answers(outcome),
        notes: notes(outcome),
        changes: of_changes(outcome),
        figures: of_phases(outcome),
        expectations: Expectations::of(outcome),
        compared: None,
        method: method(outcome),
        is_replay: outcome.is_replay(),
        runs: vec![Series::new(String::new(), outcome)],
    }
}

/// The report of a run.
#[must_use]
pub fn report(outcome: &Outcome) -> String {
    PAGE.html(&of_run(outcome))
}

/// Runs beside one another. Of a group that was repeated the first run is drawn.
///
/// # Panics
/// There is no group, or one without a run.
#[must_use]
pub fn comparison(groups: &[Group], comparison: &Comparison) -> String {
    let runs = groups
        .iter()
        .map(|group| Series::new(group.name_of_first_run(), &group.runs[0]));
    PAGE.html(&Data {
        title: comparison.title.clone(),
        headline: comparison.sentence.clone(),
        state: "Comparison",
        mood: "dim",
        answers: comparison.answers(groups),
        figures: comparison.table(),
        notes: Vec::new(),
        compared: Some(Compared {
            heading: comparison.heading(),
            quiet: comparison.quiet(),
            noise: noise(groups),
        }),
        runs: runs.collect(),
        ..of_run(&groups[0].runs[0])
    })
}

/// The report of the first run, with the curves of all runs. A comparison replaces its headline and figures.
pub(super) fn of_named_runs(runs: &[(&str, &Outcome)], comparison: Option<&Comparison>) -> String {
    let series = runs.iter().map(|&(name, run)| Series::new(name.to_owned(), run));
    let mut data = Data {
        runs: series.collect(),
        ..of_run(runs[0].1)
    };
    if let Some(comparison) = comparison {
        data = Data {
            title: comparison.title.clone(),
            headline: comparison.sentence.clone(),
            state: "Comparison",
            mood: "dim",
            answers: Vec::new(),
            figures: comparison.table(),
            notes: Vec::new(),
            compared: Some(Compared {
                heading: comparison.heading(),
                quiet: comparison.quiet(),
                noise: String::new(),
            }),
            ..data
        };
    }
    PAGE.html(&data)
}

/// The page of a run that goes on. It asks for [`json_so_far`] every second.
#[must_use]
pub fn live() -> String {
    PAGE.html(&None::<()>)
}

/// The data for [`live`].
#[must_use]
pub fn json_so_far(outcome: &Outcome) -> String {
    let data = Data {
        state: "Running",
        mood: "warn",
        ..of_run(outcome)
    };
    serde_json::to_string(&data).expect("plain numbers and text always serialise")
}

#[cfg(test)]
mod tests {
    use super::{Series, report};
    use crate::measure::outcome::{EventSummary, Outcome};

    #[test]
    fn a_restart_of_each_server_has_one_mark_per_server() {
        let mut outcome = Outcome::default();
        outcome.measured.events = Vec::from(["stop node", "stop node node1"].map(|label| EventSummary {
            action: "stop_node".to_owned(),
            label: label.to_owned(),
            ..EventSummary::default()
        }));
        let marks = Series::new(String::new(), &outcome).marks;
        assert_eq!(marks, [None, Some("node1 stopped".to_owned())]);
    }

    #[test]
    fn the_name_of_a_scenario_stays_text() {
        let outcome = Outcome {
            scenario: "</script><img src=x>".to_owned(),
            ..Outcome::default()
        };
        let page = report(&outcome);
        assert!(!page.contains("<img") && page.contains("\\u003c/script>\\u003cimg"));
    }
}

//! The end card, which is a run's report for an 80-column terminal: the headline, the thresholds, the tables of
//! figures, the advice and the verdict.

use service::number::{count, percent, seconds};

use super::advice::advice;
use super::answers::{QUESTIONS, headline};
use super::change::{self, Dip};
use super::expectations::{Expectation, Expectations};
use super::notes::notes;
use super::spans::{cell, heading, measured_period, of_changes, of_scope};
use super::table::{Cell, Row, Table, wrapped};
use super::verdict::Verdict;
use super::workloads;
use crate::measure::metrics::{Unit, find};
use crate::measure::outcome::ThresholdEnd;
use crate::measure::result::RunResult;

const WIDTH: usize = 80;
/// The metrics of the run that its table always shows, and those that it shows unless they are 0.
const OF_RUN: [&str; 3] = ["hit_rate", "backend.reads", "backend.peak"];
const UNLESS_ZERO: [&str; 7] = [
    "backend.failed",
    "requests.failed",
    "fills.failed",
    "writes.abandoned",
    "capacity",
    "p50",
    "p99",
];
/// Maximum number of changes shown side by side.
const CHANGES_MAX: usize = 4;

/// Formats the terminal summary of a run, without the line with the HTML report's path.
#[must_use]
pub(crate) fn text(outcome: &RunResult) -> String {
    let simulated = if outcome.simulated { "Simulated: " } else { "" };
    let mut sentences = lines(&format!("{} {}", QUESTIONS[2], advice(outcome)), "");
    sentences.extend(notes(outcome).iter().map(|note| lines(note, "")));
    if let Some(example) = outcome.examples.first() {
        sentences += &format!("Wrong and stale values\n{}", lines(example, "  "));
    }
    let parts = [
        lines(&format!("{simulated}{}{}", headline(outcome), fall(outcome)), ""),
        Expectations::of(outcome).rows.iter().map(threshold).collect(),
        figures(outcome),
        figures_of_changes(outcome),
        figures_of_workloads(outcome),
        sentences,
        facts(outcome),
    ];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("\n")
}

/// How deep the hit rate fell, because a number of lost hits alone does not show whether a change was severe.
fn fall(outcome: &RunResult) -> String {
    match Dip::of(outcome) {
        Dip::Fell { before, lowest } => {
            let [before, lowest] = [before, lowest].map(|rate| percent(Some(rate)));
            format!(" The hit rate went from {before} to {lowest}.")
        }
        Dip::Unknown | Dip::Level { .. } => String::new(),
    }
}

/// The verdict of one run among several, and the first threshold that it has not met.
pub(crate) fn verdict(name: &str, outcome: &RunResult) -> String {
    let totals = &outcome.measured.run.totals;
    let mut facts = vec![Verdict::of(outcome).word().to_owned(), name.to_owned()];
    let troubles = [(totals.mismatches, "wrong"), (totals.stale_reads, "outdated")].into_iter();
    facts.extend(
        troubles
            .filter(|(reads, _)| *reads > 0)
            .map(|(reads, what)| format!("{} {what}", count(reads))),
    );
    facts.push(format!("{} failed", count(totals.failed())));
    facts.extend(workloads::facts(outcome));
    let rows = Expectations::of(outcome).rows;
    let unmet = Vec::from_iter(rows.iter().filter(|row| row.end != ThresholdEnd::Held));
    facts.extend(
        (!rows.is_empty()).then(|| format!("{} of {} thresholds held", rows.len() - unmet.len(), rows.len())),
    );
    let failed = unmet.iter().find(|row| row.end == ThresholdEnd::Failed);
    let first = failed.or(unmet.first()).map(|row| match row.end {
        ThresholdEnd::Failed if row.value.is_empty() => format!("✗ {}: not measured", row.expr),
        ThresholdEnd::Failed => format!("✗ {}: {}", row.expr, row.value),
        ThresholdEnd::Void | ThresholdEnd::Held => format!("? {}: not judged", row.expr),
    });
    in_lines(facts) + &first.map_or_else(String::new, |first| lines(&first, "  "))
}

/// A threshold with its mark. One that has held has its value at the right margin, and any other its result below.
fn threshold(row: &Expectation<'_>) -> String {
    let (mark, below) = match row.end {
        ThresholdEnd::Held => ('✓', String::new()),
        ThresholdEnd::Failed => ('✗', lines(&row.result, "    ")),
        ThresholdEnd::Void => ('?', lines(&format!("not judged: {}", row.result), "    ")),
    };
    let mut text = format!("{mark} {}", lines(row.words, "  ").trim());
    if row.end == ThresholdEnd::Held {
        let used = text.lines().last().map_or(0, |line| line.chars().count());
        text += &match WIDTH.saturating_sub(used) {
            room if room >= row.value.chars().count() + 2 => format!("{:>room$}", row.value),
            _ => format!("\n{:>WIDTH$}", row.value),
        };
    }
    text + "\n" + &below
}

/// The metrics of a change that say something about this run. The lowest hit rate of a run without a dip is chance.
fn of_change(outcome: &RunResult) -> Vec<&'static str> {
    let mut names = vec!["baseline", "extra_reads"];
    if matches!(Dip::of(outcome), Dip::Fell { .. }) {
        names.extend(["minimum", "peak", "recovery.seconds"]);
        names.extend(outcome.counts_reads().then_some("recovery.gets"));
    }
    if change::lasting(outcome).is_some() {
        names.extend(["level", "level.unchanged"]);
    }
    names
}

/// Formats the main figures of the run. If the measured phases are only a part of it, each period has a column.
fn figures(outcome: &RunResult) -> String {
    let periods = Vec::from_iter(measured_period(outcome).into_iter().chain([""]));
    let rows = OF_RUN.iter().chain(&UNLESS_ZERO).filter_map(|name| {
        let metric = find(name)?;
        of_scope(outcome, "", metric).filter(|value| *value != 0.0 || OF_RUN.contains(name))?;
        let cells = periods
            .iter()
            .map(|period| cell(metric, of_scope(outcome, period, metric), None));
        Some(Row::of(metric, cells.collect(), false))
    });
    let table = Table {
        rows: rows.collect(),
        columns: match &periods[..] {
            [_] => vec![String::new()],
            _ => periods.iter().map(|period| heading(period)).collect(),
        },
    };
    table.text(WIDTH).trim_start_matches('\n').to_owned()
}

fn figures_of_workloads(outcome: &RunResult) -> String {
    match workloads::side_by_side(outcome).text(WIDTH) {
        table if table.is_empty() => table,
        table => format!("Workloads in the whole run\n{table}"),
    }
}

/// Formats the figures of the first changes. Several changes get a column each.
fn figures_of_changes(outcome: &RunResult) -> String {
    let changes = of_changes(outcome);
    let names = of_change(outcome);
    let all = changes.columns.len();
    let shown = all.min(CHANGES_MAX);
    let mut table = Table::default();
    let mut legend = String::new();
    if all == 1 {
        table.columns.push(String::new());
    } else {
        for (number, what) in (1..).zip(&changes.columns[..shown]) {
            table.columns.push(format!("change {number}"));
            legend += &lines(&format!("Change {number}: {what}."), "");
        }
    }
    for mut row in changes
        .rows
        .into_iter()
        .filter(|row| names.contains(&row.name.as_str()))
    {
        row.cells = row.cells[..shown]
            .iter()
            .map(|cell| Cell::new(&cell.text))
            .collect();
        row.is_quiet = false;
        table.rows.push(row);
    }
    if all > shown {
        let others = change::changes(outcome).into_iter().skip(shown);
        let reads = Unit::Count.text(others.map(change::extra_reads).sum());
        legend += &format!(
            "The report has {} more of these changes, with {reads} extra database reads.\n",
            all - shown
        );
    }
    table.text(WIDTH).trim_start_matches('\n').to_owned() + &legend
}

/// Formats the summary's last line: the verdict word that scripts match on, followed by the run's totals.
fn facts(outcome: &RunResult) -> String {
    let totals = &outcome.measured.run.totals;
    let latency = &outcome.measured.run.latency;
    let mut facts = vec![
        Verdict::of(outcome).word().to_owned(),
        match outcome.simulated {
            true => format!("{} requests", count(totals.offered)),
            false => format!(
                "{} requests in {}",
                count(totals.offered),
                seconds(outcome.elapsed_seconds)
            ),
        },
        format!("{} hit", percent(outcome.measured.measured_totals().hit_rate())),
        format!(
            "{} wrong, {} outdated",
            count(totals.mismatches),
            count(totals.stale_reads)
        ),
        format!("{} failed", count(totals.failed())),
    ];
    facts.extend(workloads::facts(outcome));
    if !outcome.simulated && outcome.generator.late.is_none() {
        let time = |micros: u64| seconds(micros as f64 / 1e6);
        facts.push(format!("99 % took at most {}", time(latency.p99_us)));
    }
    in_lines(facts)
}

fn in_lines(facts: Vec<String>) -> String {
    let mut lines: Vec<String> = Vec::new();
    for fact in facts {
        match lines.last_mut() {
            Some(line) if format!("{line} · {fact}").chars().count() <= WIDTH => {
                *line += &format!(" · {fact}")
            }
            _ => lines.push(fact),
        }
    }
    lines.join("\n") + "\n"
}

/// Wraps text to the terminal width and prefixes each line with `indent`.
fn lines(text: &str, indent: &str) -> String {
    let lines = wrapped(text, WIDTH - indent.len());
    lines.iter().map(|line| format!("{indent}{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use crate::measure::outcome::{After, EventSummary, Figures, Outcome, Recovery, ThresholdResult};
    use crate::report::sentences;

    #[test]
    fn the_card_begins_with_a_sentence_and_fits_a_terminal() {
        let event = |at: u32| EventSummary {
            action: "warmup_route".to_owned(),
            label: format!("warmup route node{at} node6 node7 node8"),
            baseline: Some(0.951),
            after: After {
                minimum: Some(0.76),
                recovery: Recovery::After {
                    seconds: 161.0,
                    gets: 500_000,
                },
                excess_misses: Some(123_456.0),
                level: Some(0.951),
                ..After::default()
            },
            ..EventSummary::default()
        };
        for events in [1, 2, 6] {
            let figures = Figures {
                events: (0..events).map(event).collect(),
                ..Figures::default()
            };
            let outcome = Outcome {
                predicted: Some(Figures::default()),
                measured: figures,
                thresholds: vec![ThresholdResult {
                    expr: "abs(first.hit_rate.first_5k - first.predicted.hit_rate.first_5k) < 0.03".to_owned(),
                    words: "Hit rate in the first 5,000 requests after the change is within 3 points of the forecast".to_owned(),
                    why: "a quarter of the keys is cold, and no more".to_owned(),
                    detail: "12.3 % < 3.0 %".to_owned(),
                    ..ThresholdResult::default()
                }],
                ..Outcome::default()
            };
            let card = super::text(&sentences::read(&outcome));
            assert!(card.starts_with("1 of 1 expectations failed. "), "{card}");
            assert!(
                card.contains("\n✗ Hit rate in") && card.contains("\nLowest hit rate after"),
                "{card}"
            );
            assert!(
                card.replace('\n', " ").contains("from 95.1 % to 76.0 %"),
                "{card}"
            );
            assert!(card.contains("123,456") && !card.contains("first_5k"), "{card}");
            assert!(card.lines().all(|line| line.chars().count() <= 80), "{card}");
        }
    }
}

//! The end card, which is a run's report for an 80-column terminal. It uses the same wording and order as the
//! HTML page.

use super::answers::{self, answers, headline};
use super::change;
use super::expectations::Expectations;
use super::notes::notes;
use super::spans::of_changes;
use super::table::wrapped;
use super::verdict::Verdict;
use crate::measure::metrics::Unit;
use crate::measure::outcome::ThresholdEnd;
use crate::measure::result::RunResult;
use crate::number::{count, percent, seconds};

const WIDTH: usize = 80;
/// The metrics of a change that the terminal report shows. The HTML page shows all of them.
const FIGURES: [&str; 5] = ["baseline", "minimum", "extra_reads", "recovery.seconds", "level"];
/// Maximum number of changes shown side by side.
const CHANGES_MAX: usize = 4;

/// Formats the terminal summary of a run, without the line with the HTML report's path.
#[must_use]
pub(crate) fn text(outcome: &RunResult) -> String {
    let simulated = if outcome.simulated { "Simulated: " } else { "" };
    let mut out = lines(&format!("{simulated}{}", headline(outcome)), "");
    out += &answers::text(&answers(outcome), WIDTH);
    out += "\n";
    let notes: String = notes(outcome).iter().map(|note| lines(note, "")).collect();
    let examples = outcome.examples.first().map_or_else(String::new, |example| {
        format!("Wrong and outdated values\n{}", lines(example, "  "))
    });
    for part in [notes, changes(outcome), expectations(outcome), examples] {
        if !part.is_empty() {
            out += &format!("{part}\n");
        }
    }
    out + &facts(outcome)
}

/// Lists the thresholds that failed or were not judged. Passed ones are omitted, just as the HTML page
/// collapses them.
fn expectations(outcome: &RunResult) -> String {
    let Expectations { title, rows } = Expectations::of(outcome);
    let mut out = String::new();
    for row in rows {
        let end = match row.end {
            ThresholdEnd::Held => continue,
            ThresholdEnd::Failed => "FAILED",
            ThresholdEnd::Void => "Not judged",
        };
        out += &lines(&format!("{end} {}", row.words), "");
        out += &lines(&row.result, "  ");
    }
    if out.is_empty() {
        out
    } else {
        format!("{title}\n{out}")
    }
}

/// Formats a table with the main metrics of the first few cluster changes.
fn changes(outcome: &RunResult) -> String {
    let mut table = of_changes(outcome);
    let all = table.columns.len();
    // A single cluster change needs no table, because the summary text already contains its figures.
    if all < 2 {
        return String::new();
    }
    table.rows.retain(|row| FIGURES.contains(&row.name.as_str()));
    table.columns.truncate(CHANGES_MAX);
    for row in &mut table.rows {
        row.cells.truncate(CHANGES_MAX);
        row.cells.iter_mut().for_each(|cell| cell.note.clear());
    }
    let more = match all.saturating_sub(CHANGES_MAX) {
        0 => String::new(),
        more => {
            let others = change::changes(outcome).into_iter().skip(CHANGES_MAX);
            let reads = Unit::Count.text(others.map(change::extra_reads).sum());
            format!("The report has {more} more of these changes, with {reads} extra database reads.\n")
        }
    };
    format!("What each change did\n{}{more}", table.text(WIDTH))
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
    if !outcome.simulated && outcome.generator.late.is_none() {
        let time = |micros: u64| seconds(micros as f64 / 1e6);
        facts.push(format!("99 % took at most {}", time(latency.p99_us)));
    }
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
    use crate::report::end_card;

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
            let card = end_card(&outcome);
            assert!(card.starts_with("1 of 1 expectations failed. "), "{card}");
            assert!(
                card.contains("What happened to the hit rate?\n  It fell"),
                "{card}"
            );
            assert!(card.contains("123,456") && !card.contains("first_5k"), "{card}");
            assert!(card.lines().all(|line| line.chars().count() <= 80), "{card}");
        }
    }
}

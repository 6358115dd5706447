//! The report for a CI job: a summary in Markdown, and JUnit XML with a test case for each threshold.

use std::fmt::Write as _;

use super::answers::{answers, headline};
use super::expectations::{Expectation, Expectations};
use super::notes::notes;
use super::spans::{of_changes, of_phases};
use super::verdict::Verdict;
use super::workloads;
use crate::measure::outcome::ThresholdEnd;
use crate::measure::result::RunResult;

/// Formats a run's report as GitHub-flavoured Markdown: the summary, the threshold results, and the metrics
/// of each change and of the whole run.
#[must_use]
pub(super) fn markdown(outcome: &RunResult) -> String {
    let mut out = format!(
        "### {}: {}\n\n{}\n\n",
        outcome.scenario,
        Verdict::of(outcome).word(),
        headline(outcome)
    );
    for answer in answers(outcome) {
        let texts: Vec<&str> = answer.parts.iter().map(|(_, text)| text.as_str()).collect();
        let _ = writeln!(out, "**{}** {}\n", answer.question, texts.join(" "));
    }
    for note in notes(outcome) {
        let _ = writeln!(out, "{note}\n");
    }
    if !outcome.thresholds.is_empty() {
        out += "| | expectation | result |\n|---|---|---|\n";
    }
    for expectation in Expectations::of(outcome).rows {
        let mark = match expectation.end {
            ThresholdEnd::Held => "✓",
            ThresholdEnd::Failed => "✗",
            ThresholdEnd::Void => "–",
        };
        let _ = writeln!(out, "| {mark} | {} | {} |", expectation.words, expectation.result);
    }
    let of_run = [of_changes(outcome), of_phases(outcome)].map(|table| (String::new(), table));
    for (title, table) in of_run.into_iter().chain(workloads::by_phase(outcome)) {
        if table.columns.is_empty() {
            continue;
        }
        let _ = writeln!(
            out,
            "\n| {}| {} |\n|---|{}",
            if title.is_empty() { title } else { title + " " },
            table.columns.join(" | "),
            "---|".repeat(table.columns.len())
        );
        for row in table.rows.iter().filter(|row| !row.is_quiet) {
            let cells: Vec<&str> = row.cells.iter().map(|cell| cell.text.as_str()).collect();
            let _ = writeln!(out, "| {} | {} |", row.title, cells.join(" | "));
        }
    }
    out
}

#[must_use]
pub(super) fn junit(outcome: &RunResult) -> String {
    // A run whose thresholds were not all judged must not look green, because its exit code is not 0 either.
    let sound = matches!(Verdict::of(outcome), Verdict::Passed | Verdict::Failed);
    let case = |name: &str, end: ThresholdEnd, detail: &str| {
        let name = escape(name);
        let detail = escape(detail);
        let inside = match end {
            ThresholdEnd::Held => String::new(),
            ThresholdEnd::Failed => format!("<failure message=\"{detail}\"/>"),
            ThresholdEnd::Void => format!("<skipped message=\"{detail}\"/>"),
        };
        format!(
            "  <testcase classname=\"{}\" name=\"{name}\">{inside}</testcase>\n",
            escape(&outcome.scenario)
        )
    };
    let soundness = if sound {
        ThresholdEnd::Held
    } else {
        ThresholdEnd::Failed
    };
    let mut cases = vec![case("the run is sound", soundness, &headline(outcome))];
    let rows = Expectations::of(outcome).rows;
    cases.extend(rows.iter().map(|row| case(row.expr, row.end, &message(row))));
    let with = |end: ThresholdEnd| {
        outcome
            .thresholds
            .iter()
            .filter(|threshold| threshold.end == end)
            .count()
    };
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" skipped=\"{}\" time=\"{:.3}\">\n{}</testsuite>\n",
        escape(&outcome.scenario),
        cases.len(),
        with(ThresholdEnd::Failed) + usize::from(!sound),
        with(ThresholdEnd::Void),
        outcome.elapsed_seconds,
        cases.concat()
    )
}

/// What was measured and expected, and why. The comparison with its values would read as a false statement.
fn message(row: &Expectation<'_>) -> String {
    let start = match row.end {
        ThresholdEnd::Void => "not judged: ",
        ThresholdEnd::Held | ThresholdEnd::Failed => "",
    };
    match row.why {
        "" => format!("{start}{}", row.result),
        why => format!("{start}{}. {why}", row.result),
    }
}

fn escape(text: &str) -> String {
    let text: String = text.chars().filter(|c| !c.is_control()).collect();
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

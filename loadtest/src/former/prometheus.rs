//! Exports a running load test's Prometheus metrics under their old names too, so that existing dashboards
//! keep working.

use std::fmt::{Display, Write as _};

use crate::measure::event::clause;
use crate::measure::outcome::Outcome;
use crate::measure::result::RunResult;

struct Page(String);

impl Page {
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let escaped = |text: &str| {
            text.replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n")
        };
        let labels: Vec<String> = labels
            .iter()
            .map(|(label, text)| format!("{label}=\"{}\"", escaped(text)))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        let _ = writeln!(self.0, "{name}{labels} {value}");
    }

    fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.sample(name, &[], value);
    }
}

pub(crate) fn of_result(outcome: &RunResult) -> String {
    let mut page = Page(String::new());
    page.family("loadtest_info", "gauge", "Always 1; what is run is in the labels");
    let seed = outcome.seed.to_string();
    let labels = [
        ("scenario", outcome.scenario.as_str()),
        ("seed", &seed),
        ("version", service::internal::version()),
    ];
    page.sample("loadtest_info", &labels, 1);
    by_phase(&mut page, outcome);
    let totals = &outcome.measured.run.totals;
    for (name, help, value) in [
        (
            "loadtest_offered_total",
            "Arrivals: sent or dropped",
            totals.offered,
        ),
        (
            "loadtest_done_total",
            "Requests answered in time and without error",
            totals.done,
        ),
        (
            "loadtest_errors_total",
            "Error replies, broken connections, timeouts",
            totals.errors + totals.timeouts,
        ),
        (
            "loadtest_timeouts_total",
            "The share of the errors that were timeouts",
            totals.timeouts,
        ),
        (
            "loadtest_dropped_total",
            "Arrivals never sent: too many were unanswered",
            totals.dropped,
        ),
        (
            "loadtest_stale_reads_total",
            "Hits older than the last acknowledged write",
            totals.stale_reads,
        ),
        (
            "loadtest_mismatches_total",
            "Hits with a value never stored under their key",
            totals.mismatches,
        ),
        (
            "loadtest_backend_arrivals_total",
            "Reads the backing store was asked for",
            totals.backend_reads,
        ),
        (
            "loadtest_backend_completed_total",
            "Reads the backing store answered",
            totals.backend_reads.saturating_sub(totals.backend_failed),
        ),
        (
            "loadtest_backend_timeouts_total",
            "Reads given up on",
            totals.backend_failed,
        ),
    ] {
        page.one(name, "counter", help, value);
    }
    let last = outcome.series.last();
    let queue = last.map_or(0, |row| row.backend_queue);
    page.one(
        "loadtest_backend_queue",
        "gauge",
        "Reads that wait at the backing store",
        queue,
    );
    let warm = outcome
        .measured
        .events
        .iter()
        .rev()
        .find_map(|event| event.baseline);
    for (name, help, value) in [
        ("loadtest_hit_rate_warm", "Hit rate before the last change", warm),
        (
            "loadtest_hit_rate_predicted",
            "What the simulation has for the last second",
            last.and_then(|row| row.predicted),
        ),
    ] {
        if let Some(value) = value {
            page.one(name, "gauge", help, value);
        }
    }
    cluster(&mut page, outcome);
    page.0
}

fn by_phase(page: &mut Page, outcome: &Outcome) {
    let phases = &outcome.measured.phases;
    page.family(
        "loadtest_requests_total",
        "counter",
        "Requests that ended, by operation and result",
    );
    for phase in phases {
        let totals = &phase.totals;
        for (op, result, count) in [
            ("get", "hit", totals.hits),
            ("get", "miss", totals.misses),
            ("set", "done", totals.sets),
            ("delete", "done", totals.deletes),
            ("fill", "done", totals.fills),
            ("fill", "error", totals.fill_errors),
        ] {
            page.sample(
                "loadtest_requests_total",
                &[("op", op), ("result", result), ("phase", &phase.name)],
                count,
            );
        }
    }
    page.family("loadtest_misses_total", "counter", "Misses by reason");
    for phase in phases {
        for (reason, count) in phase.totals.misses_by_reason.named() {
            page.sample(
                "loadtest_misses_total",
                &[("reason", reason), ("phase", &phase.name)],
                count,
            );
        }
    }
    let current = outcome.series.last().map_or("", |row| row.phase.as_str());
    page.family("loadtest_phase_info", "gauge", "1 for the phase the run is in");
    for phase in phases {
        let labels = [("phase", phase.name.as_str()), ("kind", &phase.kind)];
        page.sample("loadtest_phase_info", &labels, u8::from(phase.name == current));
    }
}

fn cluster(page: &mut Page, outcome: &RunResult) {
    let second = outcome.nodes.last().map_or(0.0, |row| row.t);
    page.family("loadtest_node_up", "gauge", "1: the node answers");
    #[expect(clippy::float_cmp, reason = "rows of one second have the same time")]
    let rows = outcome.nodes.iter().filter(|row| row.t == second);
    for row in rows {
        page.sample("loadtest_node_up", &[("node", &row.node)], u8::from(row.up));
    }
    let name = "loadtest_event_timestamp_seconds";
    page.family(name, "gauge", "When an event was carried out, Unix time");
    for (event, facts) in outcome.events() {
        let node = facts.label.servers().first().map_or("", String::as_str);
        let text = clause(&event.action, &facts.label);
        let labels = [
            ("action", event.action.as_str()),
            ("node", node),
            ("event", &event.label),
            ("text", &text),
        ];
        page.sample(
            name,
            &labels,
            outcome.started_unix_seconds as f64 + event.at_seconds,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::text;
    use crate::measure::metrics::METRICS;
    use crate::measure::outcome::{Outcome, Span, Totals};

    #[test]
    fn old_names_are_told_and_none_is_one_of_today() {
        let mut outcome = Outcome {
            scenario: "a \"b\"".to_owned(),
            ..Outcome::default()
        };
        outcome.measured.phases.push(Span {
            name: "steady".to_owned(),
            totals: Totals {
                hits: 3,
                ..Totals::default()
            },
            ..Span::default()
        });
        let text = text(&outcome);
        assert!(
            text.contains("loadtest_requests_total{op=\"get\",result=\"hit\",phase=\"steady\"} 3"),
            "{text}"
        );
        assert!(text.contains("scenario=\"a \\\"b\\\"\""));
        for metric in METRICS {
            let today = format!("# TYPE loadtest_{} ", metric.name.replace('.', "_"));
            assert!(!text.contains(&today), "{today}");
        }
    }
}

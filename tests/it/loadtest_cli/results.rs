//! Tests that a report says what its result holds, also for results of earlier builds.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::outputs::{SCENARIO, run_in};

const FLUSH: &str = r#"--set event=[{at="after",do="flush"}]"#;

fn directory() -> TempDir {
    let directory = TempDir::new().expect("a scratch folder");
    fs::write(directory.path().join("mine.toml"), SCENARIO).expect("written");
    directory
}

fn said(directory: &TempDir, line: &str) -> String {
    let (code, output) = run_in(directory.path(), line);
    assert_eq!(code, Some(0), "{line}: {output}");
    output
}

/// Simulates a run, edits its result, and returns its report as text and as a page.
fn report_after(flags: &str, edit: impl Fn(&mut Value)) -> (String, String) {
    let directory = directory();
    let read = |name: &str| fs::read_to_string(directory.path().join(name)).expect("written");
    said(
        &directory,
        &format!("run @mine.toml --dry-run --json @run.json {flags}"),
    );
    let mut run = serde_json::from_str(&read("run.json")).expect("JSON");
    edit(&mut run);
    fs::write(directory.path().join("run.json"), run.to_string()).expect("written");
    (said(&directory, "report @"), read("report.html"))
}

#[test]
fn results_of_earlier_builds_open_with_the_figures_of_their_own_summary() {
    let figures = |text: &str| {
        let words = text
            .split_whitespace()
            .filter(|word| word.starts_with(|first: char| first.is_ascii_digit()));
        Vec::from_iter(words.map(|word| word.trim_end_matches(['.', ',']).to_owned()))
    };
    for name in ["run-c6fb93d", "run-7a253d9", "run-7a253d9-sample", "run-7d4a15b"] {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored").join(name);
        let directory = directory();
        fs::copy(stored.join("run.json"), directory.path().join("run.json")).expect("copied");
        let summary = fs::read_to_string(stored.join("summary.txt")).expect("stored");
        let report = said(&directory, "report @");
        // The terminal's table has no row for the time within which most extra reads came.
        let summary = summary.replace("90 % of them came within ", "_");
        let shown = figures(&report);
        let lacking = Vec::from_iter(
            figures(&summary)
                .into_iter()
                .filter(|figure| !shown.contains(figure)),
        );
        assert!(lacking.is_empty(), "{name} lacks {lacking:?}: {report}");
        assert!(report.contains("when node5 joined"), "{name}: {report}");
    }
}

#[test]
fn a_report_reads_the_facts_of_a_result_and_not_its_sentences() {
    let (text, _) = report_after(r#"--set event=[{at="after",do="stop_node"}]"#, |run| {
        run["measured"]["events"][0]["label"] = json!("other words");
        (run["caveats"], run["facts"]["caveats"]) = (json!(["Not warm."]), json!(["still_filling"]));
    });
    assert!(
        text.starts_with("Simulated: Not warm.") && text.contains("node4 stopped"),
        "{text}"
    );
}

#[test]
fn a_late_run_has_the_simulated_price_beside_its_own() {
    let (text, page) = report_after(FLUSH, |run| {
        run["predicted"] = run["measured"].clone();
        run["predicted"]["events"][0]["after"]["effect"]["lost"] = json!(7);
        (run["simulated"], run["generator"]["was_starved"]) = (json!(false), json!(true));
    });
    let (headline, _) = text.split_once(" Hit rate ").expect("the table");
    assert!(
        headline.contains("busy") && headline.contains("loses 7 hits"),
        "{text}"
    );
    assert!(page.contains("hits lost (late)") && page.contains("simulated: 7"));
}

#[test]
fn a_change_without_a_dip_has_no_tile_with_a_lowest_hit_rate() {
    let (text, page) = report_after(r#"--set event=[{at="after",do="add_node"}]"#, |_| {});
    assert!(
        !text.contains("Lowest hit rate") && page.contains("no dip") && !page.contains("\"lowest hit rate\""),
        "{text}"
    );
}

#[test]
fn failures_while_a_change_is_made_or_after_the_last_request_belong_to_the_change() {
    let slow = r#"--set event=[{at="after+2.5s",do="flush"},{at="after+2.5s",do="backend",capacity=10}]"#;
    let (text, _) = report_after(slow, |run| run["measured"]["events"][0]["at_seconds"] = json!(9));
    assert!(
        text.contains("failed after") && !text.contains("before any change"),
        "{text}"
    );
}

#[test]
fn a_comparison_that_varies_nothing_offers_no_choice() {
    for (vary, advice) in [
        ("load.pipeline=1,8", "no effect"),
        ("load.connections=1,8", "Do not choose"),
    ] {
        let text = said(
            &directory(),
            &format!("run @mine.toml --dry-run {FLUSH} --vary {vary}"),
        );
        let (_, last) = text.rsplit_once("What should I do?").expect("advice");
        assert!(last.contains(advice) && !last.contains("freely"), "{last}");
    }
}

#[test]
fn a_scenario_takes_numbers_as_resize_does() {
    let run = |settings: &str| {
        said(
            &directory(),
            &format!(
                "run @mine.toml --dry-run --set {}",
                settings.replace(' ', " --set ")
            ),
        )
    };
    assert_eq!(
        run(
            "workload.keys=1,500 workload.value_size=2KB workload.ttl=1d load.rate=0.5k/s phase.after.duration=2s500ms"
        ),
        run(
            "workload.keys=1500 workload.value_size=2048 workload.ttl=24h load.rate=500 phase.after.duration=2.5s"
        ),
    );
}

#[test]
fn help_and_version_are_commands_too() {
    for (command, option) in [
        ("help add", "add --help"),
        ("help trace stat", "trace stat --help"),
        ("help", "--help"),
        ("version", "--version"),
    ] {
        assert_eq!(said(&directory(), command), said(&directory(), option));
    }
}

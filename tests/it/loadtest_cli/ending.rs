//! Tests how a run ends in the terminal, and that an overloaded database comes first.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tests::process::{Program, run_to_end};

const SHRINK: &str = r#"name = "shrink"
phase = [
  { name = "fill", kind = "warmup", until = "steady", max = "1m" },
  { name = "before", kind = "baseline", duration = "4s" },
  { name = "after", kind = "measure", duration = "8s" },
]
event = [{ at = "after", do = "remove_node", count = 2 }]
cluster = { nodes = 5, router = { warm = false } }
workload = { keys = 2000, popularity = { dist = "zipf", alpha = 0.8 }, mix = { get = 0.96, delete = 0.04 } }
load = { rate = 500 }
"#;

fn simulate(scenario: &str, flags: &str) -> (Option<i32>, String) {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("s.toml").display().to_string();
    fs::write(&file, scenario).expect("written");
    let args = Vec::from_iter(
        ["run", &file, "--dry-run"]
            .into_iter()
            .chain(flags.split_whitespace()),
    );
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
    assert!(!stdout.is_empty(), "{flags}: {stderr}");
    (code, stdout)
}

#[test]
fn a_run_ends_with_its_thresholds_its_tables_the_advice_and_the_verdict() {
    let (code, text) = simulate(SHRINK, "--threshold mismatches==0 --threshold after.minimum>90%");
    let [_, thresholds, of_run, of_change, advice, verdict] = Vec::from_iter(text.split("\n\n"))[..] else {
        panic!("not six parts: {text}")
    };
    let marks = Vec::from_iter(thresholds.lines());
    assert!(marks[0].starts_with('✓') && marks[0].ends_with("  0"), "{text}");
    assert!(
        marks[1].starts_with('✗') && marks[2].contains("measured"),
        "{text}"
    );
    assert!(
        of_run
            .lines()
            .next()
            .unwrap()
            .ends_with("Phase “after”  Whole run"),
        "{text}"
    );
    for table in [of_run, of_change] {
        let widths = Vec::from_iter(table.lines().map(|line| line.chars().count()));
        assert!(
            widths.len() > 3 && widths.iter().all(|width| *width == widths[0]),
            "{text}"
        );
    }
    assert!(
        advice.starts_with("What should I do?") && advice.lines().count() < 8,
        "{text}"
    );
    assert!(code == Some(99) && verdict.starts_with("FAIL"), "{text}");
}

#[test]
fn varied_runs_have_a_verdict_each_and_one_table_within_40_lines() {
    for (vary, runs) in [
        ("cluster.router.warm=false,true", 2),
        (
            "cluster.hash=modulo,ketama,jump --vary cluster.router.warm=false,true",
            6,
        ),
    ] {
        let (code, text) = simulate(SHRINK, &format!("--vary {vary}"));
        let verdicts = text.lines().filter(|line| line.starts_with("PASS")).count();
        assert!(
            code == Some(0) && verdicts == runs && text.lines().count() <= 40,
            "{text}"
        );
        assert_eq!(text.matches("What should I do?").count(), 1, "{text}");
    }
}

#[test]
fn a_database_that_gets_more_reads_than_its_capacity_comes_first() {
    for (flags, first) in [
        (
            "--set backend.capacity=60",
            "Simulated: The database was overloaded",
        ),
        (
            "--set backend.capacity=60 --set backend.timeout=1m",
            "Simulated: The database fell behind",
        ),
        (
            "--vary backend.capacity=60,1000",
            "Simulated: The database was overloaded",
        ),
    ] {
        let (_, text) = simulate(SHRINK, flags);
        assert!(
            text.lines().any(|line| line.starts_with(first)) && !text.contains("cope with errors"),
            "{text}"
        );
    }
    let (_, json) = simulate(SHRINK, "--set backend.capacity=1000 --json");
    let run: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(run["facts"]["database"]["load"], "within");
}

#[test]
#[ignore = "slow"]
fn a_sample_with_too_few_database_reads_does_not_pass() {
    let site = r#"name = "site"
        phase = [{ name = "fill", kind = "warmup", until = "steady", max = "1m" }, { name = "day", kind = "measure", duration = "30s" }]
        cluster = { nodes = 8, node = { memory = "64GiB" } }
        workload = { keys = 200_000_000, value_size = 10, popularity = "uniform", lone_get = 0.001 }
        load = { rate = 100_000 }
        backend = { capacity = 70 }"#;
    let (code, text) = simulate(site, "");
    assert!(code == Some(3) && text.contains("cannot know"), "{text}");
}

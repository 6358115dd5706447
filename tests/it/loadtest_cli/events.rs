//! Runs each event in each layout on real servers, and compares its cost with the simulation.
//!
//! The clients wait for their replies, so the figures do not depend on the machine's speed.
//! `tests/bench/agreement` does the same at a fixed request rate, and with random scenarios.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tests::process::{Program, run_to_end};

use super::{number, outcome, run_directory};

const ADD: &str = r#"do = "add_node""#;
const REMOVE: &str = r#"do = "remove_node""#;
const REPLACE: &str = r#"do = "replace_node""#;
const RESTART: &str = r#"do = "stop_node", down = "100ms""#;
const FLUSH: &str = r#"do = "flush""#;

/// Runs one event on four servers with 600 keys, and returns `run.json`.
fn run(cluster: &str, workload: &str, event: &str) -> Value {
    let directory = TempDir::new().expect("a scratch folder");
    let (file, out) = (directory.path().join("s.toml"), directory.path().join("runs"));
    let scenario = format!(
        r#"name = "events"
        cluster = {{ {cluster} }}
        workload = {{ keys = 600, popularity = "uniform", {workload} }}
        load = {{ mode = "closed", connections = 2, pipeline = 16, timeout = "30s" }}
        backend = {{ latency = "fixed:0ms", timeout = "30s" }}
        phase = [
            {{ name = "fill", kind = "baseline", requests = 3000 }},
            {{ name = "after", kind = "measure", requests = 5500 }},
        ]
        event = [{{ at = "after", {event} }}]"#
    );
    fs::write(&file, scenario).expect("the scenario is written");
    let [file, directory] = [&file, &out].map(|path| path.to_str().expect("a plain path"));
    let (code, stdout, stderr) = run_to_end(
        Program::Loadtest,
        &["run", file, "--view", "quiet", "--out", directory],
    );
    assert_eq!(code, Some(0), "{cluster}, {event}: {stdout}{stderr}");
    outcome(&run_directory(&out))
}

/// Checks each event: whether it costs hits, that the simulation agrees, and that no request fails.
fn check(layout: &str, warm: bool, events: &[(&str, bool)]) {
    // A server that is slow on a busy machine must not count as failed.
    let patient = r#"args = ["--server-timeout=30s", "--connect-timeout=30s", "--replica-read-lease=0ms"]"#;
    let cluster = format!("{layout}router = {{ warm = {warm}, {patient} }}");
    for &(event, costs_hits) in events {
        let run = run(&cluster, "", event);
        let [real, simulated] = ["measured", "predicted"].map(|which| {
            run[which]["events"][0]["after"]["extra_reads"]
                .as_f64()
                .expect("extra reads")
        });
        let told = format!("{cluster}, {event}: {real} real, {simulated} simulated");
        assert_eq!(real > 25.0, costs_hits, "{told}");
        assert!(
            (real - simulated).abs() <= 25_f64.max(real.max(simulated) / 4.0),
            "{told}"
        );
        let failed = ["errors", "timeouts"].map(|kind| number(&run, &format!("/measured/run/totals/{kind}")));
        assert_eq!(failed, [0, 0], "{told}");
    }
}

#[test]
#[ignore = "slow"]
fn without_copying_each_event_costs_what_the_simulation_says() {
    check(
        "",
        false,
        &[ADD, REMOVE, REPLACE, RESTART, FLUSH].map(|event| (event, true)),
    );
}

#[test]
#[ignore = "slow"]
fn with_copying_only_a_restart_and_a_flush_cost_hits() {
    let events = [
        (ADD, false),
        (REMOVE, false),
        (REPLACE, false),
        (RESTART, true),
        (FLUSH, true),
    ];
    check("", true, &events);
}

#[test]
#[ignore = "slow"]
fn with_two_replicas_only_a_flush_costs_hits() {
    let events = [
        (ADD, false),
        (REMOVE, false),
        (REPLACE, false),
        (RESTART, false),
        (FLUSH, true),
    ];
    check("copies = 2, ", true, &events);
}

#[test]
#[ignore = "slow"]
fn with_replicas_only_a_flush_costs_hits() {
    let events = [
        (ADD, false),
        (REMOVE, false),
        (REPLACE, false),
        (RESTART, false),
        (FLUSH, true),
    ];
    check("nodes = 3, replicated = true, ", true, &events);
}

#[test]
#[ignore = "slow"]
fn two_servers_that_leave_together_take_both_replicas_along_unless_they_are_copied() {
    let both = r#"do = "remove_node", count = 2"#;
    check("copies = 2, ", false, &[(both, true)]);
    check("copies = 2, ", true, &[(both, false)]);
}

#[test]
#[ignore = "slow"]
fn deletes_succeed_while_a_replica_is_down() {
    let cluster = r#"nodes = 3, replicated = true, router = { args = "--server-timeout=30s" }"#;
    let run = run(
        cluster,
        r#"mix = { get = "95%", delete = "5%" }"#,
        r#"do = "stop_node""#,
    );
    assert!(
        number(&run, "/measured/phases/1/totals/deletes") > 200,
        "{}",
        run["measured"]["phases"][1]
    );
    assert_eq!(number(&run, "/measured/run/totals/errors"), 0);
}

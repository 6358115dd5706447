//! The main job in a short form. `tests/run` plays the whole demo.
//!
//! Cargo builds `hearth` for this test, so the process tests of the workspace also find it.

use std::process::Command;

use serde_json::Value;

const SCENARIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/short-demo.toml");

/// Runs the scenario with real processes. Its thresholds allow no error, and no wrong or old value.
fn lost_hits(setting: &str) -> u64 {
    let directory = tempfile::tempdir().expect("a scratch folder");
    let run = Command::new(env!("CARGO_BIN_EXE_hearth"))
        .args(["run", SCENARIO, "--set", setting, "--json"])
        .current_dir(directory.path())
        .output()
        .expect("hearth starts");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    let outcome: Value = serde_json::from_slice(&run.stdout).expect("one JSON document");
    let misses = &outcome["measured"]["run"]["totals"]["misses_by_reason"];
    let count = |reason| misses[reason].as_u64().expect("a number of misses");
    count("remapped") + count("node_cold")
}

#[test]
fn a_server_joins_and_one_leaves_at_a_twentieth_of_the_cost_of_consistent_hashing() {
    let cold = lost_hits("cluster.router.warm=false");
    let warm = lost_hits("cluster.router.warm=true");
    assert!(
        cold > 200 && warm * 20 <= cold,
        "lost hits: {cold} cold, {warm} warm"
    );
}

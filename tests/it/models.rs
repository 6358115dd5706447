//! Runs the executable specifications in `docs/model`. The full designs must hold, and removing a rule must
//! break them as expected.

use std::{path::Path, process::Command};

use tempfile::TempDir;

fn check(name: &str, command: &mut Command) {
    let output = match command.output() {
        Ok(output) => output,
        Err(error) => return crate::skipped(name, &error.to_string()),
    };
    let found = String::from_utf8_lossy(&output.stdout);
    let complaint = String::from_utf8_lossy(&output.stderr);
    let as_expected = output.status.success() && !found.contains("NOT AS EXPECTED");
    assert!(as_expected, "{name}: {found}{complaint}");
}

fn explore(name: &str, ops: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/model");
    let scratch = TempDir::new().expect("a scratch folder");
    let program = scratch.path().join(name);
    let mut build = Command::new("rustc");
    build.args(["-O", "--edition", "2021", "-o"]).arg(&program);
    check("rustc", build.arg(directory.join(name).with_extension("rs")));
    check(name, Command::new(&program).args(["--ops", ops]));
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_coordination_is_as_expected() {
    explore("coordination", "2");
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_writes_is_as_expected() {
    explore("writes", "3");
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_staged_writes_is_as_expected() {
    explore("staged_writes", "2");
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_outages_is_as_expected() {
    explore("outages", "2");
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_views_is_as_expected() {
    explore("views", "2");
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_marker_copies_is_as_expected() {
    explore("marker_copies", "3");
}

#[test]
#[ignore = "needs rustc"]
fn the_model_of_late_stores_is_as_expected() {
    explore("late_stores", "3");
}

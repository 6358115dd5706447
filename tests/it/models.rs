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

#[test]
fn the_models_are_as_expected() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/model");
    let scratch = TempDir::new().expect("a scratch folder");
    for (name, ops) in [
        ("coordination", "2"),
        ("writes", "3"),
        ("marker_copies", "3"),
        ("late_stores", "3"),
    ] {
        let program = scratch.path().join(name);
        let mut build = Command::new("rustc");
        build.args(["-O", "--edition", "2021", "-o"]).arg(&program);
        check("rustc", build.arg(folder.join(name).with_extension("rs")));
        check(name, Command::new(&program).args(["--ops", ops]));
    }
}

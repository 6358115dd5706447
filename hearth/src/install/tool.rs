//! Runs the system's own programs, and reports to the operator.

use std::process::{Command, Stdio};

/// Returns the program's output, or why it has failed.
pub(super) fn run(program: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!(
        "`{program} {}` has failed: {}",
        args.join(" "),
        why.trim()
    ))
}

/// The command goes on if nobody reads its output.
pub(super) fn say(line: &str) {
    let _nobody_reads = service::print(&format!("{line}\n"));
}

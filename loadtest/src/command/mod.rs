//! The subcommands, one per module. Each reads its arguments, calls the library, prints the result and
//! returns an exit code.

pub mod ask;
pub mod backend;
pub mod bench;
pub mod both_ways;
pub mod check;
pub mod compare;
pub mod completions;
pub mod explain;
pub mod forecast;
mod observe;
pub mod record;
pub mod report;
pub mod run;
pub mod topology;
pub mod trace;

use indicatif::{ProgressBar, ProgressStyle};

use crate::exit::Exit;
use crate::program;

/// Creates a progress bar on stderr. It is hidden if stderr is not a terminal.
fn progress(what: &str, steps: u64) -> ProgressBar {
    let style =
        ProgressStyle::with_template("{msg}  {bar:30} {percent:>3} %  {elapsed}").expect("a valid template");
    ProgressBar::new(steps)
        .with_style(style)
        .with_message(what.to_owned())
}

/// Writes a command's output to stdout.
fn print(text: &str) -> Exit {
    match service::print(text) {
        Err(error) => {
            eprintln!("{}: cannot write to stdout: {error}", program::name());
            Exit::RunError
        }
        Ok(()) => Exit::Pass,
    }
}

/// Warns about obsolete settings in a scenario that no longer have any effect.
fn tell_without_effect(name: &str, scenario: &crate::scenario::Scenario) {
    if !scenario.without_effect.is_empty() {
        let settings = scenario.without_effect.join(", ");
        eprintln!(
            "{}: {name} has settings that have no effect any more: {settings}",
            program::name()
        );
    }
}

/// Prints the error to stderr and returns `exit`.
fn refuse(error: &dyn std::fmt::Display, exit: Exit) -> Exit {
    eprintln!("{}: {error}", program::name());
    exit
}

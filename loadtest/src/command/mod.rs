//! The subcommands, one per module. Each reads its arguments, calls the library, prints the result and
//! returns an exit code.

pub(crate) mod ask;
pub(crate) mod bench;
pub(crate) mod both_ways;
pub(crate) mod check;
pub(crate) mod compare;
pub(crate) mod completions;
pub(crate) mod explain;
pub(crate) mod forecast;
mod observe;
mod output;
mod own_cluster;
pub(crate) mod playground;
pub(crate) mod record;
pub(crate) mod report;
pub(crate) mod resize;
pub(crate) mod run;
mod running;
mod sightings;
pub(crate) mod topology;
pub(crate) mod trace;

use std::io;
use std::net::SocketAddr;

use indicatif::{ProgressBar, ProgressStyle};

use crate::cluster::Behaviour;
use crate::exit::Exit;
use crate::program;
use crate::scenario::Scenario;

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

/// Warns about the settings of a scenario that have no effect.
fn tell_without_effect(name: &str, settings: &[String]) {
    if !settings.is_empty() {
        let settings = settings.join(", ");
        eprintln!(
            "{}: {name} has settings that have no effect: {settings}",
            program::name()
        );
    }
}

/// Warns about the thresholds whose number seems to lack its unit, such as `hit_rate > 90` or `p99 < 5`.
fn warn_of_missing_units(scenario: &Scenario) {
    for threshold in &scenario.thresholds {
        for warning in threshold.condition.missing_units() {
            eprintln!("{}: warning: in `{}`, {warning}", program::name(), threshold.expr);
        }
    }
}

/// Refuses a scenario whose servers or routers would refuse their options.
fn check_options(name: &str, scenario: &Scenario) -> Result<(), Exit> {
    match Behaviour::of(scenario) {
        Ok(_) => Ok(()),
        Err(why) => Err(refuse(&format!("{name}: {why}"), Exit::BadInput)),
    }
}

/// How the user starts this program. Under `cargo run`, it is probably not on the PATH.
fn typed_name() -> &'static str {
    match std::env::var_os("CARGO") {
        Some(_) => "cargo run -q --",
        None => program::name(),
    }
}

/// Says why nothing can listen at the address of an option.
fn cannot_listen(option: &str, address: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("{address} is in use. Stop the process there, or choose another with {option}")
        }
        _ => format!("{option}: cannot listen at {address}: {error}"),
    }
}

/// Prints the error to stderr and returns `exit`.
fn refuse(error: &dyn std::fmt::Display, exit: Exit) -> Exit {
    eprintln!("{}: {error}", program::name());
    exit
}

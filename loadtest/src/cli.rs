//! The command line of the program `loadtest`, which `cargo run` starts. Without arguments, it runs the demo.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::subcommands::{add_commands, parse, run};
use crate::{command, program};

const EXAMPLES: &str = "\
Without a command: the same as `loadtest demo`.

Examples:
  loadtest resize --from 5 --to 3        what does it cost, cold and warm?
  loadtest resize --from 8 --to 10 --items 3.5M --rate 20000 --hit-rate 95%
                                         will my database survive it?
  loadtest resize --from 4 --to 5 --hash modulo
                                         modulo against consistent hashing
  loadtest list                          list the built-in scenarios
  loadtest run builtin:resize            add and remove a fifth server
  loadtest run builtin:resize --dry-run  the same, simulated in seconds
  loadtest run builtin:lose-node --vary cluster.copies=1,2
                                         one run each, compared
  loadtest run --router 127.0.0.1:11211 --allow-writes
                                         put traffic on your own cluster
  loadtest forecast --servers A,B,C      how much memory do my servers need?
  loadtest explain excess_misses         explain a metric

Exit codes:
  0    all thresholds hold
  99   a threshold failed
  3    some thresholds were not judged (busy machine, simulation), others hold
  2    wrong input, nothing was started
  1    the run failed
  130  interrupted, the report was written
How to write a scenario: docs/reference/scenarios.md";

#[derive(Debug, Parser)]
#[command(
    name = "loadtest",
    version = service::version(),
    about = "Measures the hit rate of a cache cluster while servers join and leave, and forecasts the cost of a change",
    after_help = EXAMPLES,
    disable_help_subcommand = true,
    max_term_width = 80
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// The help omits these. They are here because the playground suggests them, and `cargo run` builds no other program.
#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Operator(operator::Command),
    /// Make this router the coordinator
    Promote(operator::Promote),
}

fn command_line() -> clap::Command {
    add_commands(
        Cli::command().mut_subcommands(|command| command.hide(true)),
        program::BUILT,
    )
}

/// Runs the program `loadtest`. `args` begins with its path.
pub fn main(args: Vec<OsString>) -> ExitCode {
    if args.len() <= 1 {
        return command::both_ways::main().into();
    }
    let mut cli = command_line();
    let matches = parse(&mut cli, args);
    if let Some(exit) = run(cli, &matches) {
        return exit;
    }
    match Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) {
        Command::Operator(command) => operator::run(&command),
        Command::Promote(args) => operator::run_promote(&args),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_help_text_fits_into_80_columns() {
        let mut command = super::command_line();
        command.build();
        let mut pages = vec![command];
        while let Some(mut page) = pages.pop() {
            for help in [page.render_help(), page.render_long_help()] {
                for line in help.to_string().lines() {
                    assert!(line.chars().count() <= 80, "{}: {line}", page.get_name());
                }
            }
            pages.extend(page.get_subcommands().cloned());
        }
    }
}

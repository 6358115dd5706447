//! The command line of `hearth`: `serve`, `install` and `init`, the operator's commands, and the commands of `loadtest`.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use router::embedded::member::{KeptSockets, take_stored};

use crate::error::Error;
use crate::options::Options;
use crate::{entry, install, serve};

/// The end of the help.
const EXAMPLES: &str = "\
Without a command: this help. The manual begins at docs/README.md.

Examples:
  hearth demo                            see what a resize costs
  hearth resize --from 8 --to 10 --items 3.5M --rate 20000 --hit-rate 95%
                                         will my database survive it?
  hearth token | ssh B hearth token --set
                                         create a cluster's token, and copy it
  hearth install --join A,B,C -m 1024    on each machine of the cluster
  hearth init                            then once, on any of them
                                         (clients connect to 127.0.0.1:11211)
  hearth status                          is all well?
  hearth wait --safe                     may the next machine reboot?
  hearth remove web3                     retire a machine without losing hits
  hearth top                             which keys are hot?
  hearth delete --prefix shop:           delete all keys with this prefix
  hearth forecast                        what would more memory give?

Exit codes:
  0    success: all is well, and all thresholds of a run hold
  1    the command failed, or `status` found a problem
  2    wrong input or no confirmation, nothing was changed
  3    some thresholds of a run were not judged, the others hold
  99   a threshold of a run failed
  130  a run was interrupted, the report was written
Commands for a cluster: docs/reference/hearth.md
How to write a scenario: docs/reference/scenarios.md";

/// The end of the help of `install`, which stands in for a second list of the options of `serve`.
const ABOUT_INSTALL: &str = "\
Run it as root, with the options that `hearth serve --help` lists. It saves them
in /etc/default/hearth, and installs this binary, the user and the unit, unless
a package owns those.

Run it again to upgrade, or to replace all options. Without options, it keeps
the former ones. It checks them, waits until a stop is safe, and restarts the
service only if something has changed.

Example: hearth install --join 10.0.0.1,10.0.0.2,10.0.0.3 -m 1024
Manual: docs/operate/serve.md";

/// The headings of the help, each with its commands. The operator's commands stand under the one at `OPERATE`, and
/// all others under the last.
const TASKS: [(&str, &[&str]); 8] = [
    ("See what a resize costs", &["demo", "resize", "forecast"]),
    (
        "Start a cluster",
        &["token", "install", "serve", "init", "uninstall"],
    ),
    ("Operate a cluster", &[]),
    (
        "Separate routers and servers",
        &["cache-node", "router", "playground"],
    ),
    (
        "Load tests",
        &["run", "list", "check", "compare", "report", "explain"],
    ),
    (
        "Examine running servers",
        &["record", "trace", "bench", "topology"],
    ),
    ("For scripts and containers", &["ask", "leave"]),
    ("Help", &["completions", "man"]),
];
const OPERATE: usize = 2;

#[derive(Debug, Parser)]
#[command(
    name = "hearth",
    version = service::version(),
    about = "A memcached-compatible cache cluster that stays warm: server, router, operator's commands and load tester",
    after_help = EXAMPLES,
    disable_help_subcommand = true,
    max_term_width = 80
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(Box<Options>),
    /// Install or upgrade this machine's member as a systemd service
    #[command(
        override_usage = "hearth install [OPTIONS OF SERVE]",
        help_template = "{about-with-newline}\n{usage-heading} {usage}{after-help}",
        after_help = ABOUT_INSTALL
    )]
    Install(Box<Options>),
    Uninstall(install::Uninstall),
    Init(operator::Init),
    Token(operator::TokenArgs),
    #[command(flatten)]
    Operator(operator::Command),
    /// Make this router the coordinator
    Promote(operator::Promote),
}

/// Runs the program with the command line and the environment of this process.
pub fn main() -> ExitCode {
    // This comes before the options are parsed, so that a mistake in them refuses the clients too.
    let kept = match std::env::args_os().nth(1) {
        Some(command) if command == "serve" => take_stored(),
        _ => KeptSockets::default(),
    };
    entry::start(|args| run(args, kept))
}

fn run(mut args: Vec<OsString>, kept: KeptSockets) -> ExitCode {
    let name = args.first().map(Path::new).and_then(Path::file_name);
    let name = name.map_or_else(|| "hearth".to_owned(), |name| name.to_string_lossy().into_owned());
    // Packages and images install the other programs as links to this one.
    match name.as_str() {
        "cache-node" => return cache_node::embedded::process_main(args),
        "router" => return router::embedded::process_main(args),
        "loadtest" => return loadtest::main(args),
        _ => {}
    }
    if args.len() == 1 {
        args.push("--help".into());
    }
    let mut cli = command_line(&name);
    let matches = loadtest::parse(&mut cli, args.clone());
    if let Some(exit) = loadtest::run(cli, &matches) {
        return exit;
    }
    loadtest::end_with_owner();
    match Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) {
        Command::Serve(options) => serve::main(&options, kept),
        // The service gets the words as they were typed.
        Command::Install(_) => {
            install::install(&args[2..]).map_or_else(Error::report, |()| ExitCode::SUCCESS)
        }
        Command::Uninstall(args) => {
            install::uninstall(&args).map_or_else(Error::report, |()| ExitCode::SUCCESS)
        }
        Command::Init(args) => operator::init(&args),
        Command::Token(args) => operator::token(&args),
        Command::Operator(command) => operator::run(&command),
        Command::Promote(args) => operator::run_promote(&args),
    }
}

fn command_line(name: &str) -> clap::Command {
    grouped(loadtest::add_commands(Cli::command(), name))
}

fn is_for_operators(command: &str) -> bool {
    operator::Command::has_subcommand(command) || command == "promote"
}

/// Lists the commands by task in the help.
fn grouped(cli: clap::Command) -> clap::Command {
    let task = |name: &str| {
        let named = TASKS.iter().position(|(_, names)| names.contains(&name));
        named.unwrap_or(if is_for_operators(name) {
            OPERATE
        } else {
            TASKS.len() - 1
        })
    };
    let mut list = String::new();
    for (number, (heading, names)) in TASKS.iter().enumerate() {
        let commands = cli.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<_> = commands
            .filter(|command| task(command.get_name()) == number)
            .collect();
        commands.sort_by_key(|command| names.iter().position(|name| *name == command.get_name()));
        if !commands.is_empty() {
            list += &format!("\n{heading}:\n");
        }
        for command in commands {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let about = service::text::wrap(&about, 80 - 15).join(&format!("\n{:15}", ""));
            list += &format!("  {:<12} {about}\n", command.get_name());
        }
    }
    cli.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{list}\nOptions:\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::is_for_operators;

    #[test]
    fn every_help_text_fits_into_80_columns() {
        let mut command = super::command_line("hearth");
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

    #[test]
    fn the_help_lists_each_command_once_under_its_task() {
        let mut command = super::command_line("hearth");
        let help = command.render_help().to_string();
        let (list, _) = help.split_once("Options:").unwrap();
        for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
            let name = inner.get_name();
            let has_task = super::TASKS.iter().any(|(_, names)| names.contains(&name));
            assert!(has_task || is_for_operators(name), "{name}");
            assert_eq!(list.matches(&format!("\n  {name} ")).count(), 1, "{name}: {list}");
        }
        assert!(list.contains("Operate a cluster:\n  status "), "{list}");
    }
}

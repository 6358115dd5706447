//! Parses the command line and runs the chosen command. Without arguments, `loadtest` runs the demo.
//!
//! The same code is the program `hearth`. It includes both services (`hearth cache-node …`, `hearth router …`)
//! and the operator's commands.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use service::internal::{USE_COMMAS, looks_like_server};
use service::mistake::stray_word;

use self::internal::Addition;
use crate::cluster::process;
use crate::report::table::wrapped;
use crate::{command, entry, program};

/// The program's name where it is installed.
const INSTALLED: &str = "hearth";

const ABOUT_ALL: &str = "A memcached-compatible cache cluster that stays warm: server, router, operator's commands and load tester";

/// The last help line, which says what the program does when no command is given.
const ALONE: &str = "Without a command: the same as `loadtest demo`.";

/// The end of the help of `hearth`.
const EXAMPLES_INSTALLED: &str = "\
Without a command: this help. The manual begins at docs/README.md.

Examples:
  hearth demo                            see what a resize costs
  hearth resize --from 8 --to 10 --items 3.5M --rate 20000 --hit-rate 95%
                                         will my database survive it?
  hearth serve --join A,B,C --admin-token FILE -m 1024
                                         on each machine of a cluster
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

const EXAMPLES: &str = "\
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

/// The headings of the help, each with its commands. The operator's commands stand under the one at `OPERATE`, and
/// all others under the last.
const TASKS: [(&str, &[&str]); 8] = [
    ("See what a resize costs", &["demo", "resize", "forecast"]),
    ("Start a cluster", &["serve", "init"]),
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
    name = "loadtest",
    version = service::internal::version(),
    about = "Measures the hit rate of a cache cluster while servers join and leave, and forecasts the cost of a change",
    disable_help_subcommand = true,
    max_term_width = 80
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    fn read(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        let mut cli = Self::from_arg_matches(matches)?;
        if let (Command::Run(run), Some((_, given))) = (&mut cli.command, matches.subcommand())
            && given.value_source("scenario") != Some(ValueSource::CommandLine)
        {
            run.find_scenario_after_json();
        }
        Ok(cli)
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Operator(operator::Command),
    /// Make this router the coordinator
    Promote(operator::internal::Promote),
    /// Start a memcached server. See `loadtest help cache-node`
    #[command(name = "cache-node", disable_help_flag = true)]
    CacheNode(ServiceArgs),
    /// Start a proxy in front of memcached servers. See `loadtest help router`
    #[command(disable_help_flag = true)]
    Router(ServiceArgs),
    /// Add and remove a server, with and without Hearth, and compare the hits (2 minutes)
    Demo,
    /// Start a small cluster with traffic on this machine, to try the commands
    Playground(command::playground::PlaygroundArgs),
    /// Estimate what a resize would cost, cold and warm. Your cluster is not changed
    Resize(Box<command::resize::ResizeArgs>),
    /// Run a scenario, and write a report to ./runs/
    Run(Box<command::run::RunArgs>),
    /// Check a scenario and print its steps. Nothing is started
    Check(command::check::CheckArgs),
    /// Create the report of a finished run again
    Report(command::report::ReportArgs),
    /// Find out if a running cluster is sharded or replicated
    Topology(command::topology::TopologyArgs),
    /// List the built-in scenarios
    List,
    /// Measure the speed of servers, and compare their CPU time per request
    Bench(Box<command::bench::BenchArgs>),
    /// Compare finished runs. The first one is the baseline
    Compare(command::compare::CompareArgs),
    /// Size running servers, or forecast the cost of changing them. Nothing is changed
    Forecast(Box<command::forecast::ForecastCommand>),
    /// Record the traffic of running servers as a trace. Cached values are not read
    Record(Box<command::record::RecordArgs>),
    /// Describe a trace, print its first rows, or convert it to CSV
    Trace(command::trace::TraceArgs),
    /// Explain a metric
    Explain(command::explain::ExplainArgs),
    /// Send a request to an admin address, for health checks. Exit code 0 means success
    Ask(command::ask::AskArgs),
    /// Like `remove`, for the shutdown hook of a server that is about to stop
    Leave(command::ask::LeaveArgs),
    /// Print completions for a shell
    Completions(command::completions::CompletionsArgs),
    /// Print the man page
    Man,
}

/// The command line of another program.
#[derive(Debug, clap::Args)]
struct ServiceArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    args: Vec<OsString>,
}

/// Runs the program with the command line and the environment of this process.
#[must_use]
pub fn start() -> ExitCode {
    entry::start(main)
}

/// Runs the program: parses `args`, whose first element is the program's name, and runs the chosen command.
#[must_use]
pub fn main(args: Vec<OsString>) -> ExitCode {
    main_with(args, &[])
}

/// Items that only Hearth's own crates use. They may change in any release.
#[doc(hidden)]
pub mod internal {
    use std::process::ExitCode;

    /// A command that the program `hearth` has, and `loadtest` lacks.
    #[derive(Debug)]
    pub struct Addition {
        pub command: clap::Command,
        pub run: fn(&clap::ArgMatches) -> ExitCode,
    }

    /// Like [`start`](super::start), with further commands.
    #[must_use]
    pub fn start_with(additions: &[Addition]) -> ExitCode {
        crate::entry::start(|args| super::main_with(args, additions))
    }
}

fn main_with(mut args: Vec<OsString>, additions: &[Addition]) -> ExitCode {
    let called = args.first().map(Path::new).and_then(Path::file_name);
    for service in ["cache-node", "router"] {
        if called.is_some_and(|name| name == service) {
            return process::serve(service, args.split_off(1));
        }
    }
    program::started_as(&called.unwrap_or_default().to_string_lossy());
    let is_installed = called.is_some_and(|name| name == INSTALLED);
    if args.len() <= 1 {
        if is_installed {
            args.push("--help".into());
        } else {
            return command::both_ways::main().into();
        }
    }
    if args[1] == "help" {
        args.remove(1);
        args.retain(|arg| arg != "help" && arg != "version");
        args.push("--help".into());
    } else if args[1] == "version" {
        args[1] = "--version".into();
    }
    let addition = additions
        .iter()
        .find(|addition| args[1] == addition.command.get_name());
    // Keys, prefixes and the options of other programs must reach their commands exactly as they were typed.
    let is_literal = addition.is_some() || args[1].to_str().is_some_and(is_for_operators);
    if !is_literal {
        args = service::arguments::normalize(command_line(is_installed), args);
    }
    let mut cli = command_line_with(is_installed, additions);
    // clap prints its own message and exits with 2 for a bad command line, or with 0 for `--help`.
    let typed = args.get(1).cloned().unwrap_or_default();
    let matches = cli.try_get_matches_from_mut(args);
    if let (Some(addition), Ok(Some((_, given)))) =
        (addition, matches.as_ref().map(|matches| matches.subcommand()))
    {
        process::end_with_owner();
        return (addition.run)(given);
    }
    let command = matches
        .and_then(|matches| Cli::read(&matches))
        .map_or_else(|error| with_hint(error, &typed).exit(), |cli| cli.command);
    let serve = |service, args| process::serve_as(&format!("{} {service}", program::name()), service, args);
    let exit = match command {
        Command::Operator(command) => return operator::run(&command),
        Command::Promote(args) => return operator::internal::run_promote(&args),
        Command::CacheNode(service) => return serve("cache-node", service.args),
        Command::Router(service) => return serve("router", service.args),
        Command::Demo => command::both_ways::main(),
        Command::Playground(args) => command::playground::main(&args),
        Command::Resize(args) => command::resize::main(*args),
        Command::Run(args) => command::run::main(*args),
        Command::Check(args) => command::check::main(&args),
        Command::Report(args) => command::report::main(&args),
        Command::Topology(args) => command::topology::main(&args),
        Command::List => command::check::list(),
        Command::Bench(args) => command::bench::main(&args),
        Command::Compare(args) => command::compare::main(&args),
        Command::Forecast(forecast) => forecast.main(),
        Command::Record(args) => command::record::main(&args),
        Command::Trace(args) => command::trace::main(&args),
        Command::Explain(args) => command::explain::main(&args),
        Command::Ask(args) => command::ask::ask(&args),
        Command::Leave(args) => command::ask::leave(&args),
        Command::Completions(args) => command::completions::completions(&args, &mut cli),
        Command::Man => command::completions::man(cli),
    };
    exit.into()
}

fn is_for_operators(command: &str) -> bool {
    operator::Command::has_subcommand(command) || command == "promote"
}

/// Adds a hint to the error of `command` if its servers were given in a wrong way.
fn with_hint(mut error: clap::Error, command: &OsStr) -> clap::Error {
    let is_router = matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(option)) if option == "--router");
    let hint = match stray_word(&error) {
        Some(word) if looks_like_server(word) => USE_COMMAS,
        _ if is_router && command == "record" => {
            "this command watches the servers behind the router: list them with --servers"
        }
        _ => return error,
    };
    error.remove(ContextKind::SuggestedArg);
    error.remove(ContextKind::Usage);
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![hint.into()]),
    );
    error
}

/// Builds the clap command, with the name and help texts for the name that the program was started under.
fn command_line(is_installed: bool) -> clap::Command {
    command_line_with(is_installed, &[])
}

fn command_line_with(is_installed: bool, additions: &[Addition]) -> clap::Command {
    let cli = match is_installed {
        true => Cli::command()
            .name(INSTALLED)
            .about(ABOUT_ALL)
            .after_help(EXAMPLES_INSTALLED),
        false => Cli::command()
            .after_help(format!("{ALONE}\n\n{EXAMPLES}"))
            .mut_subcommands(|command| {
                let is_hidden = command.is_hide_set() || is_for_operators(command.get_name());
                command.hide(is_hidden)
            }),
    };
    let cli = cli.subcommands(additions.iter().map(|addition| addition.command.clone()));
    let cli = called(cli, program::name());
    if is_installed { grouped(cli) } else { cli }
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
            let about = wrapped(&about, 80 - 15).join(&format!("\n{:15}", ""));
            list += &format!("  {:<12} {about}\n", command.get_name());
        }
    }
    cli.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{list}\nOptions:\n{{options}}{{after-help}}"
    ))
}

/// Replaces `loadtest` with `name` in all help texts of the command and its subcommands.
fn called(mut command: clap::Command, name: &str) -> clap::Command {
    if name == program::BUILT {
        return command;
    }
    let told = |text: &dyn ToString| text.to_string().replace("loadtest ", &format!("{name} "));
    if let Some(text) = command.get_after_help().map(|text| told(text)) {
        command = command.after_help(text);
    }
    if let Some(text) = command.get_about().map(|text| told(text)) {
        command = command.about(text);
    }
    let command = command.mut_args(|mut arg| {
        if let Some(text) = arg.get_help().map(|text| told(text)) {
            arg = arg.help(text);
        }
        if let Some(text) = arg.get_long_help().map(|text| told(text)) {
            arg = arg.long_help(text);
        }
        arg
    });
    let commands: Vec<String> = command
        .get_subcommands()
        .map(|command| command.get_name().to_owned())
        .collect();
    commands.into_iter().fold(command, |command, inner| {
        command.mut_subcommand(inner, |inner| called(inner, name))
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::CommandFactory as _;

    use super::{Cli, called, is_for_operators};

    #[test]
    fn every_help_text_has_the_name_that_people_type() {
        let mut pages = vec![called(
            Cli::command().name("hearth").after_help(super::EXAMPLES),
            "hearth",
        )];
        while let Some(mut page) = pages.pop() {
            let help = page.render_long_help().to_string();
            let typed = help.lines().find(|line| line.contains("loadtest "));
            assert_eq!(typed, None, "{}", page.get_name());
            pages.extend(page.get_subcommands().cloned());
        }
    }

    #[test]
    fn every_help_text_fits_into_80_columns() {
        for (name, is_installed) in [("loadtest", false), ("hearth", true)] {
            let mut command = super::command_line(is_installed);
            command.build();
            let mut pages = vec![called(command, name)];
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

    #[test]
    fn a_flag_and_its_value_may_come_in_one_argument() {
        let typed = [
            "loadtest",
            "run",
            "",
            "resize",
            "--set load.rate=500",
            "--repeat 3\r",
        ];
        let args = service::arguments::normalize(super::command_line(false), typed.map(OsString::from));
        let read = super::command_line(false).try_get_matches_from(args).unwrap();
        let run = read.subcommand_matches("run").unwrap();
        assert_eq!(run.get_one::<u32>("repeat"), Some(&3));
        assert_eq!(
            run.get_many::<String>("set").unwrap().collect::<Vec<_>>(),
            ["load.rate=500"]
        );
    }

    #[test]
    fn each_command_asks_for_commas_between_its_servers() {
        for line in [
            "record --servers",
            "record --nodes",
            "forecast --servers",
            "topology --router h:9 --nodes",
        ] {
            let read = |list: &str| {
                let line = format!("loadtest {line} {list}");
                super::command_line(false).try_get_matches_from(line.split(' '))
            };
            read("h:1,h:2").unwrap();
            let error = super::with_hint(read("h:1 h:2").unwrap_err(), "".as_ref()).to_string();
            assert!(error.contains("commas"), "{error}");
        }
    }

    #[test]
    fn an_empty_value_does_not_swallow_the_next_option() {
        let typed = ["loadtest", "run", "--set", "", "--dry-run"].map(OsString::from);
        assert_eq!(
            service::arguments::normalize(super::command_line(false), typed.clone()),
            typed
        );
    }

    #[test]
    fn live_takes_an_address_or_none() {
        for (line, address) in [
            ("run --live 127.0.0.1:8000 a.toml", "127.0.0.1:8000"),
            ("run a.toml --live", "127.0.0.1:0"),
        ] {
            let words = ["loadtest"]
                .into_iter()
                .chain(line.split(' '))
                .map(OsString::from);
            let args = service::arguments::normalize(super::command_line(false), words);
            let read = super::command_line(false).try_get_matches_from(args).unwrap();
            let live = read
                .subcommand_matches("run")
                .unwrap()
                .get_one::<std::net::SocketAddr>("live");
            assert_eq!(live.unwrap().to_string(), address);
        }
    }

    #[test]
    fn the_help_lists_each_command_once_under_its_task() {
        let mut command = super::command_line(true);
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

//! The commands that the programs `loadtest` and `hearth` share. A program adds them to its own, parses its arguments
//! with [`parse`], and offers the result to [`run`].

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches as _, Subcommand};
use service::mistake::stray_word;
use service::{USE_COMMAS, looks_like_server};

use crate::cluster::process;
use crate::{command, program};

#[derive(Debug, Subcommand)]
enum Command {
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

/// Adds the commands to a program. Their help texts call that program `name`.
#[must_use]
pub fn add_commands(cli: clap::Command, name: &str) -> clap::Command {
    called(Command::augment_subcommands(cli), name)
}

/// Parses `args`, whose first element is the program's path. Prints the help or a mistake and exits, as clap does.
pub fn parse(cli: &mut clap::Command, mut args: Vec<OsString>) -> ArgMatches {
    let name = args.first().map(Path::new).and_then(Path::file_name);
    program::started_as(&name.unwrap_or_default().to_string_lossy());
    match args.get(1).and_then(|first| first.to_str()) {
        Some("help") => {
            args.retain(|arg| arg != "help" && arg != "version");
            args.push("--help".into());
        }
        Some("version") => args[1] = "--version".into(),
        _ => {}
    }
    // The program's own commands take keys, prefixes and the options of other programs, which must stay as typed.
    let named = args.get(1).and_then(|first| cli.find_subcommand(first));
    if named.is_none_or(|command| Command::has_subcommand(command.get_name())) {
        args = service::arguments::normalize(cli.clone(), args);
    }
    cli.try_get_matches_from_mut(args)
        .unwrap_or_else(|error| with_hint(error).exit())
}

/// Runs the chosen command. Returns `None` if it is one of the program's own.
#[must_use]
pub fn run(mut cli: clap::Command, matches: &ArgMatches) -> Option<ExitCode> {
    let (name, given) = matches.subcommand()?;
    if !Command::has_subcommand(name) {
        return None;
    }
    let command = Command::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
    let line = |service: ServiceArgs| {
        let usage = format!("{} {name}", program::name());
        [vec![usage.into()], service.args].concat()
    };
    let exit = match command {
        Command::CacheNode(service) => {
            process::end_with_owner();
            return Some(cache_node::embedded::process_main(line(service)));
        }
        Command::Router(service) => {
            process::end_with_owner();
            return Some(router::embedded::process_main(line(service)));
        }
        Command::Run(mut args) => {
            if given.value_source("scenario") != Some(ValueSource::CommandLine) {
                args.find_scenario_after_json();
            }
            command::run::main(*args)
        }
        Command::Demo => command::both_ways::main(),
        Command::Playground(args) => command::playground::main(&args),
        Command::Resize(args) => command::resize::main(*args),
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
    Some(exit.into())
}

/// Adds a hint to the error of a command whose servers were given without commas.
fn with_hint(mut error: clap::Error) -> clap::Error {
    if !stray_word(&error).is_some_and(looks_like_server) {
        return error;
    }
    error.remove(ContextKind::SuggestedArg);
    error.remove(ContextKind::Usage);
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![USE_COMMAS.into()]),
    );
    error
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
    use std::net::SocketAddr;

    use clap::ArgMatches;

    use super::{add_commands, with_hint};

    fn program(name: &'static str) -> clap::Command {
        add_commands(clap::Command::new(name), name)
    }

    /// The options of `run`.
    fn run(words: &[&str]) -> ArgMatches {
        let args = ["loadtest", "run"].iter().chain(words).map(OsString::from);
        let args = service::arguments::normalize(program("loadtest"), args);
        let mut matches = program("loadtest").try_get_matches_from(args).unwrap();
        matches.remove_subcommand().unwrap().1
    }

    #[test]
    fn every_help_text_has_the_name_that_people_type() {
        let mut pages = vec![program("hearth")];
        while let Some(mut page) = pages.pop() {
            let help = page.render_long_help().to_string();
            let typed = help.lines().find(|line| line.contains("loadtest "));
            assert_eq!(typed, None, "{}", page.get_name());
            pages.extend(page.get_subcommands().cloned());
        }
    }

    #[test]
    fn a_flag_and_its_value_may_come_in_one_argument() {
        let run = run(&["", "resize", "--set load.rate=500", "--repeat 3\r"]);
        assert_eq!(run.get_one::<u32>("repeat"), Some(&3));
        assert_eq!(
            run.get_many::<String>("set").unwrap().collect::<Vec<_>>(),
            ["load.rate=500"]
        );
    }

    #[test]
    fn an_empty_value_does_not_swallow_the_next_option() {
        assert!(run(&["--set", "", "--dry-run"]).get_flag("dry_run"));
    }

    #[test]
    fn live_takes_an_address_or_none() {
        let live = |words: &[&str]| run(words).get_one::<SocketAddr>("live").unwrap().to_string();
        assert_eq!(live(&["--live", "127.0.0.1:8000", "a.toml"]), "127.0.0.1:8000");
        assert_eq!(live(&["a.toml", "--live"]), "127.0.0.1:0");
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
                program("loadtest").try_get_matches_from(line.split(' '))
            };
            read("h:1,h:2").unwrap();
            let error = with_hint(read("h:1 h:2").unwrap_err()).to_string();
            assert!(error.contains("commas"), "{error}");
        }
    }
}

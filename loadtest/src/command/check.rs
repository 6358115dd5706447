//! `loadtest check` validates a scenario and prints what it would do. `loadtest list` lists the built-in
//! scenarios.

use std::fmt::Write as _;

use service::amount::time_text;
use service::number::{count, whole_time};

use crate::cluster::{Behaviour, Cluster};
use crate::exit::Exit;
use crate::measure::workloads::Kind;
use crate::model::jitter;
use crate::program;
use crate::report::table::wrapped;
use crate::scenario::{Length, Loop, Mode, Overrides, Scenario, builtin, check_only, load};

/// The arguments of `loadtest check`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CheckArgs {
    /// A scenario file, or `builtin:NAME`
    #[arg(value_name = "FILE|builtin:NAME")]
    pub scenario: String,
    #[command(flatten)]
    pub overrides: Overrides,
    /// Print the complete scenario, as a start for your own
    #[arg(long)]
    pub toml: bool,
}

/// Validates the scenario and prints its summary, or its full TOML.
#[must_use]
pub(crate) fn main(args: &CheckArgs) -> Exit {
    match check_only(&args.scenario, &args.overrides) {
        Ok(scenario) => {
            if let Err(exit) = super::check_options(&args.scenario, &scenario) {
                return exit;
            }
            super::tell_without_effect(&args.scenario, &scenario.without_effect);
            super::warn_of_missing_units(&scenario);
            super::print(&if args.toml {
                scenario.toml
            } else {
                summary(&scenario)
            })
        }
        Err(diagnostic) => {
            eprintln!("{diagnostic}");
            Exit::BadInput
        }
    }
}

fn summary(scenario: &Scenario) -> String {
    let mut out = format!("{}: {}\n", scenario.name, scenario.description);
    let _ = writeln!(out, "cluster    {}", Cluster::describe(&scenario.cluster));
    if scenario.cluster.mode == Mode::Attach {
        let _ = writeln!(out, "touches    {}", touches(scenario));
    }
    let pace = match scenario.load.mode {
        Loop::Open => format!("{} requests/s, even if replies are slow", scenario.load.rate),
        Loop::Closed => "as fast as replies come".to_owned(),
    };
    let _ = writeln!(out, "load       {pace}");
    for workload in &scenario.workloads {
        let kind = workload.kind.text();
        let keys = count(workload.keys);
        let _ = writeln!(
            out,
            "workload   {}: {kind}, {} requests/s, {keys} keys",
            workload.name, workload.rate
        );
    }
    let behaviour = Behaviour::of(scenario).ok();
    if let Some(range) = behaviour.and_then(|behaviour| jitter::range(scenario, &behaviour)) {
        let _ = writeln!(out, "ttl        {}", wrapped(&range, 69).join("\n           "));
    }
    // An event with `count` stands there once for each server.
    let mut events = scenario.events.clone();
    events.dedup_by(|one, other| one == other && one.text.contains("count"));
    for (number, phase) in scenario.phases.iter().enumerate() {
        let length = match phase.length {
            Length::Time(time) => time_text(time),
            Length::Requests(requests) => format!("{} requests", count(requests)),
            Length::Steady(max) => format!("until the hit rate is steady, {} at most", time_text(max)),
            Length::TraceEnd => "until the trace ends".to_owned(),
        };
        let _ = writeln!(out, "{:<10} {:<9} {length}", phase.name, phase.kind.text());
        for event in events.iter().filter(|event| event.phase == Some(number)) {
            let _ = writeln!(out, "{:<10} ↳ {}", "", event.text);
        }
    }
    for event in events.iter().filter(|event| event.phase.is_none()) {
        let _ = writeln!(out, "{:<10} ↳ {}", "", event.text);
    }
    for threshold in &scenario.thresholds {
        let _ = writeln!(out, "expected   {}   {}", threshold.expr, threshold.why);
    }
    for need in &scenario.needs {
        let _ = writeln!(out, "needs      {}   {}", need.flag, need.why);
    }
    let next = match scenario.cluster.mode {
        Mode::Attach => "what to expect of a cluster that runs: {} forecast",
        Mode::Managed | Mode::Embedded => "what to expect of it: {} run … --dry-run",
    };
    let _ = writeln!(out, "valid; {}", next.replace("{}", program::name()));
    out
}

/// Describes how the run will modify an existing cluster that it attaches to.
fn touches(scenario: &Scenario) -> String {
    let events = scenario.events.iter().map(|event| &event.action);
    let changes: Vec<&str> = events
        .filter(|action| action.touches_cluster())
        .map(|action| action.name())
        .collect();
    let mut line = match scenario.own_prefix() {
        None => "the cluster is only read".to_owned(),
        Some(prefix) => {
            let stay = match scenario.workload.ttl {
                Some(_)
                    if scenario
                        .workloads
                        .iter()
                        .any(|one| one.ttl.is_none() && one.kind != Kind::RateLimit) =>
                {
                    "until they are evicted: a named workload gives them no ttl"
                }
                Some(_) => "until they expire",
                None => "until they are evicted: [workload] gives them no ttl",
            };
            format!("keys that begin with `{prefix}` are stored and deleted, no others; they stay {stay}")
        }
    };
    if !changes.is_empty() {
        let _ = write!(line, "; events change the cluster: {}", changes.join(", "));
    }
    line
}

/// Prints the built-in scenarios, each with its duration and description.
#[must_use]
pub(crate) fn list() -> Exit {
    let mut out = String::new();
    for name in builtin::names() {
        match load(&format!("builtin:{name}"), &Overrides::default()) {
            Ok(scenario) => {
                let runs: usize = scenario.vary.iter().map(|(_, values)| values.len()).product();
                let length = scenario
                    .planned_time()
                    .map_or_else(|| "≤ 3m".to_owned(), |time| format!("~{}", whole_time(time)));
                let times = if runs > 1 {
                    format!(" × {runs}")
                } else {
                    String::new()
                };
                // Wrap the description so that the line fits in 80 columns.
                let lines = wrapped(&scenario.description, 53).join(&format!("\n{:26}", ""));
                let _ = writeln!(out, "{name:<16} {:<8} {lines}", length + &times);
            }
            Err(diagnostic) => {
                eprintln!("{diagnostic}");
                return Exit::RunError;
            }
        }
    }
    let name = program::name();
    let _ = writeln!(
        out,
        "\nRun a scenario:  {name} run builtin:NAME\nPrint its file:  {name} check builtin:NAME --toml"
    );
    super::print(&out)
}

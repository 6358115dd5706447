//! `loadtest run`: runs a scenario and reports the verdict. It can repeat the run or vary settings.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::builder::ArgPredicate;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::LocalSet;

use super::output::{self, Content};
use super::{own_cluster, refuse};
use crate::access::AccessArgs;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::live::{Live, Show};
use crate::measure::caveat::Caveat;
use crate::measure::result::RunResult;
use crate::model::scale::Purpose;
use crate::program;
use crate::report::compare::{Comparison, Runs};
use crate::report::{self, Artefacts, Verdict, card};
use crate::runner::{self, Meter, Prepared, RunError, Stage};
use crate::scenario::{self, Diagnostic, Length, Scenario, Source, threshold};

/// Limit on `--vary` combinations. More is probably a mistake, because each run takes a minute or two.
const COMBINATIONS_MAX: usize = 64;

/// The file name with which `--json` prints the figures.
const STDOUT: &str = "-";

/// The arguments of `loadtest run`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct RunArgs {
    /// A scenario file, or `builtin:NAME` (see `loadtest list`)
    #[arg(
        value_name = "FILE|builtin:NAME",
        default_value = "builtin:trace-c52",
        default_value_if("router", ArgPredicate::IsPresent, "builtin:traffic")
    )]
    pub scenario: String,
    #[command(flatten)]
    pub overrides: scenario::Overrides,
    /// Simulate the run. This starts no process. A large site runs as a sample of its keys
    #[arg(long)]
    pub dry_run: bool,
    /// Repeat the run with other seeds, to see how much the figures vary. Example: --repeat 5
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub repeat: u32,
    /// Run once with each value, and compare the runs. Repeat it for combinations. Example: --vary cluster.hash=modulo,ketama
    #[arg(long, value_name = "PATH=A,B,…")]
    pub vary: Vec<String>,
    /// Directory for reports. Each run creates a subdirectory with its name and time. Example: --out reports
    #[arg(short, long, value_name = "DIR", default_value = "runs")]
    pub out: PathBuf,
    /// Output during the run. Example: --view plain
    #[arg(long, value_enum, value_name = "KIND", default_value_t = Show::Auto)]
    pub view: Show,
    /// Serve the report during the run. Without an address, a free port of 127.0.0.1 is used. Example: --live 127.0.0.1:8000
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:0")]
    pub live: Option<SocketAddr>,
    /// Serve metrics for Prometheus at this address, under /metrics. Example: --prom 127.0.0.1:9400
    #[arg(long, value_name = "HOST:PORT")]
    pub prom: Option<SocketAddr>,
    /// Keep the servers running after the run, until you press Ctrl-C. Their addresses are printed
    #[arg(long)]
    pub keep_cluster: bool,
    /// Write the figures as JSON, as in the run.json of a run. Without a file, they take the place of the text on stdout. Example: --dry-run --json figures.json
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STDOUT)]
    pub json: Option<PathBuf>,
    /// Send the requests to your own router, at the address that clients use or at its admin address. It needs no scenario, but --allow-writes. Example: --router 127.0.0.1:11311
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "dry_run")]
    pub router: Option<String>,
    #[command(flatten)]
    pub access: AccessArgs,
}

impl RunArgs {
    /// For a command line without a scenario: in `run --json mine.toml`, the word after `--json` is the scenario.
    pub(crate) fn find_scenario_after_json(&mut self) {
        let is_scenario = |path: &&mut PathBuf| {
            path.extension()
                .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
                || path.to_string_lossy().starts_with("builtin:")
                || Content::Json.would_destroy(path)
        };
        if let Some(path) = self.json.as_mut().filter(is_scenario) {
            self.scenario = std::mem::replace(path, STDOUT.into())
                .to_string_lossy()
                .into_owned();
        }
    }

    fn prints_json(&self) -> bool {
        self.json.as_deref() == Some(Path::new(STDOUT))
    }

    fn json_file(&self) -> Option<&Path> {
        self.json.as_deref().filter(|path| *path != Path::new(STDOUT))
    }

    /// Prints a report for people. It gives way to JSON.
    fn print(&self, text: &str) -> Exit {
        if !self.prints_json() {
            return super::print(text);
        }
        eprint!("{text}");
        Exit::Pass
    }
}

/// Runs the scenario and reports.
#[must_use]
pub(crate) fn main(mut args: RunArgs) -> Exit {
    let setting = args.router.as_ref().map(|router| {
        let router = router.trim().trim_start_matches("http://").trim_end_matches('/');
        format!(
            "cluster={{ mode = \"attach\", router = {} }}",
            toml::Value::from(router)
        )
    });
    args.overrides.set.splice(0..0, setting.clone());
    run(&args, setting.as_deref()).unwrap_or_else(|exit| exit)
}

/// Prints a mistake under the name of the option that the user has typed. `of_router` is the setting that stands for
/// `--router`.
fn tell(mut diagnostic: Diagnostic, args: &RunArgs, of_router: Option<&str>) -> Exit {
    let source = &diagnostic.origin.source;
    if Some(source.text.as_str()) == of_router {
        return refuse(
            &format!("--router: {}: {}", diagnostic.message, diagnostic.expected),
            Exit::BadInput,
        );
    }
    if source.name == "--set" && !args.overrides.set.contains(&source.text) {
        diagnostic.origin.source = Arc::new(Source {
            name: if args.vary.is_empty() { "[vary]" } else { "--vary" }.to_owned(),
            text: source.text.clone(),
            has_lines: false,
        });
    }
    eprintln!("{diagnostic}");
    Exit::BadInput
}

fn run(args: &RunArgs, of_router: Option<&str>) -> Result<Exit, Exit> {
    let load = |overrides: &scenario::Overrides| {
        // A dry run contacts no server, so it needs no permission flags.
        let load = if args.dry_run {
            scenario::check_only
        } else {
            scenario::load
        };
        let scenario =
            load(&args.scenario, overrides).map_err(|diagnostic| tell(diagnostic, args, of_router))?;
        super::check_options(&args.scenario, &scenario).map(|()| scenario)
    };
    if let Some(path) = args.json_file() {
        output::check("--json", path, Content::Json, &[Path::new(&args.scenario)])?;
    }
    let first = load(&args.overrides)?;
    super::warn_of_missing_units(&first);
    let of_real_runs = [
        ("--live", args.live.is_some()),
        ("--prom", args.prom.is_some()),
        ("--keep-cluster", args.keep_cluster),
    ];
    for (flag, _) in of_real_runs
        .iter()
        .filter(|(_, is_given)| *is_given && args.dry_run)
    {
        eprintln!("{}: {flag} has no effect with --dry-run", program::name());
    }
    let vary = match &args.vary[..] {
        [] => first.vary,
        asked => asked
            .iter()
            .map(|text| {
                axis(text)
                    .ok_or_else(|| refuse(&format!("--vary {text}: expected PATH=A,B,…"), Exit::BadInput))
            })
            .collect::<Result<_, _>>()?,
    };
    let paths = Vec::from_iter(vary.iter().map(|(path, _): &(String, _)| path.trim().to_owned()));
    let cases = combinations(&joined(vary));
    if cases.len() > COMBINATIONS_MAX {
        return Err(refuse(
            &format!(
                "--vary makes {} runs, and at most {COMBINATIONS_MAX} are possible",
                cases.len()
            ),
            Exit::BadInput,
        ));
    }
    // Load all cases first, so that an invalid one is reported before any run starts.
    let mut groups = Vec::new();
    for case in cases {
        let mut overrides = args.overrides.clone();
        overrides.set.extend(case.iter().cloned());
        let scenarios = (0..args.repeat).map(|repetition| {
            let mut scenario = load(&overrides)?;
            scenario.seed += u64::from(repetition);
            Ok(scenario)
        });
        groups.push((
            name_of(&case),
            scenarios.collect::<Result<Vec<Scenario>, Exit>>()?,
        ));
    }
    let scenarios = groups.iter().flat_map(|(_, scenarios)| scenarios);
    let mut without_effect: Vec<String> = scenarios.flat_map(|one| one.without_effect.clone()).collect();
    without_effect.sort();
    without_effect.dedup();
    super::tell_without_effect(&args.scenario, &without_effect);
    let single = groups.len() == 1 && args.repeat == 1;
    if args.keep_cluster && !single {
        return Err(refuse(
            &"--keep-cluster works with a single run only",
            Exit::BadInput,
        ));
    }
    let mut finished: Vec<Runs> = Vec::new();
    let mut worst = Exit::Pass;
    for (name, scenarios) in &groups {
        let mut runs = Vec::new();
        for scenario in scenarios {
            let mut label = if name.is_empty() { &scenario.name } else { name }.clone();
            if args.repeat > 1 {
                label += &format!(", seed {}", scenario.seed);
            }
            let outcome = carry_out(args, scenario, (!single).then_some(&label))?;
            let exit = Verdict::of(&outcome).exit();
            worst = worst.max(exit);
            if exit == Exit::Interrupted {
                return Ok(exit);
            }
            runs.push(outcome);
        }
        let name = if name.is_empty() {
            scenarios_name(&runs)
        } else {
            name.clone()
        };
        finished.push(Runs { name, runs });
    }
    write_json(args, &finished)?;
    if !single {
        let page = (!args.dry_run).then(|| args.out.join("comparison.html"));
        let firsts: Vec<&Scenario> = groups.iter().map(|(_, scenarios)| &scenarios[0]).collect();
        let longer = (groups.len() > 1)
            .then(|| runner::over_whole_periods(&firsts))
            .flatten();
        let longer = finished
            .iter()
            .zip(longer.unwrap_or_default())
            .map(|(group, run)| Runs {
                name: group.name.clone(),
                runs: vec![run],
            });
        let longer = Vec::from_iter(longer);
        let mut comparison = Comparison::of(&finished);
        if !longer.is_empty() {
            comparison.correct_by(&finished, &longer);
        }
        if let Some(advice) = nothing_varies(&paths, &without_effect, &finished) {
            comparison.advice = Some(advice);
        }
        if args.dry_run {
            comparison.sentence.insert_str(0, "Simulated: ");
        }
        match super::compare::conclude(&finished, &comparison, &[], page.as_deref(), |text| {
            args.print(&format!("\n{text}"))
        }) {
            Exit::Pass => {}
            failed => return Ok(failed),
        }
    }
    Ok(worst)
}

/// The advice for runs that do not test the settings at `paths`. Such runs cannot show that the choice is free.
fn nothing_varies(paths: &[String], without_effect: &[String], groups: &[Runs]) -> Option<String> {
    let [first, others @ ..] = groups else { return None };
    // Each entry begins with the path of a setting or of its table.
    let is_varied = |entry: &&String| {
        let idle = entry.split(' ').next().unwrap_or_default();
        paths
            .iter()
            .all(|path| path == idle || path.starts_with(&format!("{idle}.")))
    };
    let is_same = |other: &Runs| other.runs[0].simulated && other.runs[0].measured == first.runs[0].measured;
    match without_effect.iter().find(is_varied) {
  _ if others.is_empty() => None,
  Some(setting) => Some(format!("Vary another setting. This one has no effect here: {setting}.")),
  None => others.iter().all(is_same).then(|| format!(
            "Do not choose by these runs. All their figures are equal, so nothing in this simulation depends on \
             {}. Add an event that does, or leave out --dry-run.", paths.join(" or "))),
 }
}

/// Carries out `--json`. A real run has copied its `run.json` to a file already.
fn write_json(args: &RunArgs, groups: &[Runs]) -> Result<(), Exit> {
    if !args.dry_run && !args.prints_json() {
        return Ok(());
    }
    let Some(path) = &args.json else {
        return Ok(());
    };
    let runs = groups
        .iter()
        .flat_map(|group| group.runs.iter().map(move |run| (&group.name, run)));
    let json = match &Vec::from_iter(runs)[..] {
        [(_, only)] => json!(only),
        runs => {
            json!({ "runs": Vec::from_iter(runs.iter().map(|(name, run)| json!({ "name": name, "run": run }))) })
        }
    };
    let text = format!("{json}\n");
    if args.prints_json() {
        return match super::print(&text) {
            Exit::Pass => Ok(()),
            failed => Err(failed),
        };
    }
    // If the directory cannot be made, the write fails and names the reason.
    let _ = path.parent().map(std::fs::create_dir_all);
    report::write(path, &text).map_err(|error| refuse(&error, Exit::RunError))
}

fn scenarios_name(runs: &[RunResult]) -> String {
    runs.first().map_or_else(String::new, |run| run.scenario.clone())
}

fn axis(text: &str) -> Option<(String, Vec<String>)> {
    let (path, values) = text.split_once('=')?;
    let values: Vec<String> = values.split(',').map(|value| value.trim().to_owned()).collect();
    let good = !path.is_empty() && values.iter().all(|value| !value.is_empty());
    good.then(|| (path.to_owned(), values))
}

/// Makes one axis of those with the same path. Otherwise the last one would overwrite the others in every run.
fn joined(axes: Vec<(String, Vec<String>)>) -> Vec<(String, Vec<String>)> {
    let mut joined: Vec<(String, Vec<String>)> = Vec::new();
    for (path, values) in axes {
        match joined.iter_mut().find(|(known, _)| *known == path) {
            Some((_, earlier)) => earlier.extend(values),
            None => joined.push((path, values)),
        }
    }
    joined
}

/// Builds a short label for a `--vary` case. For example, `cluster.router.warm=true` becomes `warm=true`.
fn name_of(case: &[String]) -> String {
    let short = |setting: &String| {
        let name = setting.split('=').next().unwrap_or_default();
        let short = &setting[name.rfind('.').map_or(0, |dot| dot + 1)..];
        // An option names itself.
        short.strip_prefix("args=").unwrap_or(short).to_owned()
    };
    case.iter().map(short).collect::<Vec<_>>().join(" ")
}

/// Returns every combination of the `--vary` values as a list of `PATH=VALUE` settings. The last axis varies
/// fastest.
fn combinations(axes: &[(String, Vec<String>)]) -> Vec<Vec<String>> {
    axes.iter().fold(vec![Vec::new()], |cases, (path, values)| {
        let with = |case: &Vec<String>, value: &String| [&case[..], &[format!("{path}={value}")]].concat();
        cases
            .iter()
            .flat_map(|case| values.iter().map(move |value| with(case, value)))
            .collect()
    })
}

/// Runs a scenario, writes its report and prints a summary. One of several runs has a `label`, and prints only its
/// verdict. Errors are already printed when it returns.
fn carry_out(args: &RunArgs, scenario: &Scenario, label: Option<&str>) -> Result<RunResult, Exit> {
    let (outcome, report) = match args.dry_run {
        true => (simulate(scenario)?, None),
        false => {
            let live = Live::new(args.view, label.unwrap_or(&scenario.name));
            let (outcome, report) = one(scenario, None, &args.out, live, args)?;
            (outcome, Some(report))
        }
    };
    // The comparison does not say why a run has stopped or which values were wrong.
    let is_told = matches!(
        Verdict::of(&outcome),
        Verdict::Passed | Verdict::Void | Verdict::Failed | Verdict::Unanswered
    );
    let mut text = match label {
        Some(label) if is_told => card::verdict(label, &outcome),
        _ => card::text(&outcome),
    };
    text.extend(report.map(|report| format!("report: {}\n", report.display())));
    match args.print(&text) {
        Exit::Pass => Ok(outcome),
        failed => Err(failed),
    }
}

/// Simulates a scenario and judges its thresholds. If a sample cannot answer, the whole site follows where it can.
pub(super) fn simulate(scenario: &Scenario) -> Result<RunResult, Exit> {
    let prepared = runner::prepare(scenario).map_err(report_run_error)?;
    let can_be_whole = prepared.can_be_whole;
    let result = simulate_prepared(scenario, prepared)?;
    let is_open = result.caveat(Caveat::Unsure).is_some()
        || threshold::is_hindered_by_sample(&scenario.thresholds, &result);
    if !(is_open && can_be_whole) {
        return Ok(result);
    }
    simulate_prepared(
        scenario,
        runner::prepare_for(scenario, Purpose::OneIn(1.0)).map_err(report_run_error)?,
    )
}

/// Like [`simulate`], with keys that were prepared before.
pub(super) fn simulate_prepared(scenario: &Scenario, mut prepared: Prepared) -> Result<RunResult, Exit> {
    prepared.meter.get_or_insert_with(|| Meter::new().into());
    let mut outcome = runner::simulate(scenario, &prepared).map_err(|why| refuse(&why, Exit::RunError))?;
    threshold::judge(&scenario.thresholds, &mut outcome);
    Ok(outcome)
}

pub(super) fn report_run_error(error: RunError) -> Exit {
    let exit = if matches!(error, RunError::Trace(_)) {
        Exit::BadInput
    } else {
        Exit::RunError
    };
    refuse(&error, exit)
}

/// Runs the scenario with only a progress bar as output. Its files go to a new directory under `root`.
pub(super) fn in_one_line(
    scenario: &Scenario,
    prepared: Option<Prepared>,
    root: &Path,
) -> Result<RunResult, Exit> {
    let args = RunArgs {
        scenario: String::new(),
        overrides: scenario::Overrides::default(),
        dry_run: false,
        repeat: 1,
        vary: Vec::new(),
        out: root.to_owned(),
        view: Show::Line,
        live: None,
        prom: None,
        keep_cluster: false,
        access: AccessArgs::default(),
        json: None,
        router: None,
    };
    let requests = scenario.phases.iter().map(|phase| match phase.length {
        Length::Requests(count) => count,
        Length::Time(_) | Length::Steady(_) | Length::TraceEnd => 0,
    });
    let live = match requests.sum() {
        _ if prepared.as_ref().is_some_and(|prepared| prepared.meter.is_some()) => Live::new(Show::Quiet, ""),
        0 => Live::new(Show::Line, &scenario.name),
        requests => Live::of_requests(&scenario.name, requests),
    };
    one(scenario, prepared, root, live, &args).map(|(outcome, _)| outcome)
}

/// Executes one run and writes its files. Returns the outcome and the report's path.
fn one(
    scenario: &Scenario,
    prepared: Option<Prepared>,
    root: &Path,
    mut live: Live,
    args: &RunArgs,
) -> Result<(RunResult, PathBuf), Exit> {
    if scenario.cluster.mode != scenario::Mode::Attach && args.access != AccessArgs::default() {
        let why = "TLS and --login are for a running cluster: set `mode = \"attach\"` in [cluster]";
        return Err(refuse(&why, Exit::BadInput));
    }
    let access = args.access.load().map_err(|why| refuse(&why, Exit::BadInput))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| refuse(&error, Exit::RunError))?;
    let (interrupted, interrupt) = watch::channel(false);
    let local = LocalSet::new();
    local.block_on(&runtime, async {
        let scenario = &own_cluster::examined(scenario, &access).await?;
        for (option, address, what, path) in [
            ("--live", args.live, "live page", ""),
            ("--prom", args.prom, "metrics", "metrics"),
        ] {
            let Some(address) = address else { continue };
            let served = live.serve(&[address]);
            let served = served
                .map_err(|error| refuse(&super::cannot_listen(option, address, &error), Exit::RunError))?;
            eprintln!("{what}: http://{}/{path}", served[0]);
        }
        let artefacts = Artefacts::create(root, &scenario.name, &scenario.toml)
            .map_err(|error| refuse(&error, Exit::RunError))?;
        let run = async {
            let mut ends = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
            let listening = tokio::task::spawn_local(async move {
                for _ in 0..2 {
                    let [interrupt, terminate] = &mut ends;
                    tokio::select! {
                        _ = interrupt.recv() => {}
                        _ = terminate.recv() => {}
                    }
                    if interrupted.send_replace(true) {
                        // On a second signal, exit immediately. The kernel stops our child processes.
                        std::process::exit(i32::from(Exit::Interrupted.code()));
                    }
                }
            });
            let stage = Stage {
                logs: artefacts.folder().join("logs"),
                observer: Box::new(live),
                interrupt: interrupt.clone(),
                access,
                kept: args.keep_cluster.then(RefCell::default),
            };
            let mut prepared =
                prepared.map_or_else(|| runner::prepare_for(scenario, Purpose::RealRun), Ok)?;
            if matches!(args.view, Show::Auto | Show::Plain) {
                prepared.meter = Some(Meter::new().into());
            }
            let mut outcome = runner::run(scenario, prepared, &stage).await?;
            // Drop the live view to clear the terminal before printing.
            drop(stage.observer);
            threshold::judge(&scenario.thresholds, &mut outcome);
            if let Some(cluster) = stage.kept.and_then(RefCell::into_inner) {
                print_addresses(&cluster);
                let mut interrupt = interrupt;
                // The signal task above holds the sender, so the channel stays open.
                let _ = interrupt.wait_for(|interrupted| *interrupted).await;
                cluster.shutdown().await;
            }
            listening.abort();
            Ok(outcome)
        };
        let outcome = run.await.map_err(report_run_error)?;
        let failed = |error: report::ArtefactError| refuse(&error, Exit::RunError);
        artefacts.write(&outcome).map_err(failed)?;
        if let Some(path) = args.json_file() {
            artefacts.copy("run.json", path).map_err(failed)?;
        }
        Ok((outcome, artefacts.report_html()))
    })
}

/// Prints the addresses of a cluster left running by `--keep-cluster`.
fn print_addresses(cluster: &Cluster) {
    let routers = cluster
        .router_addresses()
        .into_iter()
        .map(|address| format!("router={address}"));
    let nodes = cluster
        .nodes()
        .iter()
        .filter(|node| node.is_up())
        .map(|node| format!("{}={}", node.name, node.front()));
    let all: Vec<String> = routers.chain(nodes).collect();
    eprintln!("cluster kept until Ctrl-C: {}", all.join(" "));
}

#[cfg(test)]
mod tests {
    use super::{axis, combinations};

    #[test]
    fn every_combination_comes_once() {
        let axes = ["cluster.hash=modulo,ketama", "cluster.nodes=4,8"].map(|text| axis(text).unwrap());
        let cases = combinations(&axes);
        assert_eq!(cases.len(), 4);
        assert_eq!(cases[0], ["cluster.hash=modulo", "cluster.nodes=4"]);
        assert_eq!(cases[3], ["cluster.hash=ketama", "cluster.nodes=8"]);
        assert_eq!(super::name_of(&cases[3]), "hash=ketama nodes=8");
        assert_eq!(combinations(&[]), [Vec::<String>::new()]);
        for wrong in ["hash", "=4", "hash=", "hash=a,,b"] {
            assert_eq!(axis(wrong), None, "{wrong}");
        }
    }
}

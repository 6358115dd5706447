//! `loadtest resize`: changes the number of servers cold and warm, with the same requests.

mod plan;

use std::path::PathBuf;

use cluster::HashKind;
use serde_json::json;

use self::plan::{Plan, Way};
use super::{refuse, run};
use crate::exit::Exit;
use crate::measure::caveat::Caveat;
use crate::measure::outcome::{Outcome, ratio};
use crate::program;
use crate::report::cold_warm::{Cost, of_hashes, sentences};
use crate::report::compare::{Comparison, Group};
use crate::report::table::wrapped;
use crate::report::{self, Artefacts, Verdict, kept, page};
use crate::scenario::Bytes;

const WIDTH: usize = 80;

/// The arguments of `loadtest resize`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ResizeArgs {
    /// Number of servers before the change. Example: --from 5
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=64))]
    from: u64,
    /// Number of servers after the change. Example: --to 3
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=64))]
    to: u64,
    /// Your own requests, such as a file of `loadtest record`. Example: --trace monday.csv [default: a trace of Twitter]
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Memory of each server. A number alone means MiB. Example: --memory 8MiB [default: as recorded, or room for all items]
    #[arg(short, long, value_name = "SIZE", value_parser = memory)]
    memory: Option<Bytes>,
    /// Number of servers that hold each key. Example: --copies 2 [default: as recorded, or 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=8))]
    copies: Option<u64>,
    /// Compare this hash with consistent hashing, or several with each other. Example: --hash modulo [default: as recorded, or rendezvous]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    hash: Vec<HashKind>,
    /// Start this server instead of cache-node. Example: --program /usr/bin/memcached [default: memcached for a recording of full ones]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Simulate the runs. This starts no process, and writes no report
    #[arg(long)]
    dry_run: bool,
    /// Print the figures as one JSON document
    #[arg(long)]
    json: bool,
    /// Folder for reports. Example: --out reports
    #[arg(short, long, value_name = "DIR", default_value = "runs")]
    out: PathBuf,
}

fn memory(text: &str) -> Result<Bytes, String> {
    match text.trim().parse::<u64>() {
        Ok(mebibytes) => format!("{mebibytes}MiB").parse(),
        Err(_) => text.parse(),
    }
}

/// Runs the change both ways and prints what it cost.
pub(crate) fn main(args: &ResizeArgs) -> Exit {
    resize(args).unwrap_or_else(|exit| exit)
}

fn resize(args: &ResizeArgs) -> Result<Exit, Exit> {
    let wrong = |why: String| refuse(&why, Exit::BadInput);
    let plan = Plan::new(args).map_err(wrong)?;
    let ways = plan.ways();
    let name = format!("resize-{}-to-{}", args.from, args.to);
    let (groups, folder) = carry_out(args, &plan, &ways, &name)?;
    let runs: Vec<(&str, &Outcome)> = groups
        .iter()
        .map(|group| (group.name.as_str(), &group.runs[0]))
        .collect();
    let (warm_run, cold_runs) = runs.split_last().expect("there is a warm run");
    let warm = Cost::of(warm_run.1);
    let cold = ways
        .iter()
        .zip(cold_runs)
        .map(|(way, (_, run))| (way.hash.to_string(), Cost::of(run)));
    let cold: Vec<(String, Cost)> = cold.collect();
    let mut sentences = sentences(args.from, args.to, [&cold[0].1, &warm]);
    if cold.len() > 1 {
        sentences[1] = of_hashes(&cold);
        sentences.insert(3, format!("The next figures are for {}.", cold[0].0));
    }
    let difference = Caveat::UnlikeRecording.of(warm_run.1);
    let difference = difference.map(|difference| format!("{difference} {}", plan.remedy()));
    let difference = difference.or_else(|| plan.difference(warm.hit_rate_before));
    let before = warm_run
        .1
        .measured
        .phases
        .iter()
        .find(|phase| phase.kind == "baseline");
    let never_stored =
        before.and_then(|phase| ratio(phase.totals.misses_by_reason.compulsory, phase.totals.gets));
    let mut notes = plan.notes(never_stored.unwrap_or(0.0));
    let caveats = warm_run.1.caveats.iter();
    notes.extend(
        caveats
            .filter(|one| Some(one.as_str()) != Caveat::UnlikeRecording.of(warm_run.1))
            .cloned(),
    );
    let report = folder.map(|folder| folder.report_html());
    if let Some(report) = &report {
        let mut comparison = Comparison::of(&groups);
        let first: Vec<&str> = difference
            .iter()
            .chain(&sentences[..3])
            .map(String::as_str)
            .collect();
        (comparison.title, comparison.sentence) = (name, first.join(" "));
        comparison.notes.clone_from(&notes);
        report::write(report, &page::comparison(&groups, &comparison))
            .map_err(|error| refuse(&error, Exit::RunError))?;
    }
    if args.json {
        let by_hash: serde_json::Map<_, _> = cold
            .iter()
            .map(|(hash, cost)| (hash.clone(), json!(cost)))
            .collect();
        let all = json!({
            "from": args.from, "to": args.to, "copies": plan.copies, "memory_bytes": plan.memory_bytes,
            "program": plan.program.as_ref().map(|path| path.to_string_lossy()), "trace": plan.trace,
            "requests": plan.requests, "simulated": args.dry_run, "hash": cold[0].0, "cold": cold[0].1,
            "cold_by_hash": by_hash, "warm": warm, "notes": Vec::from_iter(difference.iter().chain(&notes)),
            "report": report.as_ref().map(|path| path.to_string_lossy()),
        });
        return Ok(super::print(&format!("{all:#}\n")));
    }
    let end = match report {
        Some(report) => format!("report: {}\n", report.display()),
        None => lines(&format!(
            "This was a simulation. Without --dry-run, `{} resize` starts real servers.",
            program::name()
        )),
    };
    let first = difference.map_or_else(String::new, |difference| lines(&difference) + "\n");
    let text: String = sentences
        .iter()
        .chain(&notes)
        .map(|sentence| lines(sentence))
        .collect();
    Ok(super::print(&format!(
        "\n{first}{}{text}{end}",
        kept::titled(cold_runs, *warm_run)
    )))
}

/// Runs or simulates each way. Real runs write their files into a folder with this name.
fn carry_out(
    args: &ResizeArgs,
    plan: &Plan<'_>,
    ways: &[Way],
    name: &str,
) -> Result<(Vec<Group>, Option<Artefacts>), Exit> {
    let mut scenarios = Vec::new();
    for way in ways {
        let scenario = plan.scenario(way).map_err(|why| refuse(&why, Exit::BadInput))?;
        super::check_options("resize", &scenario)?;
        scenarios.push(scenario);
    }
    eprint!("{}", lines(&plan.describe()));
    let folder = (!args.dry_run).then(|| Artefacts::create(&args.out, name, &scenarios[ways.len() - 1].toml));
    let folder = folder
        .transpose()
        .map_err(|error| refuse(&error, Exit::RunError))?;
    let mut groups = Vec::new();
    for scenario in scenarios {
        let outcome = match &folder {
            Some(folder) => run::in_one_line(&scenario, folder.folder())?,
            None => run::simulate(&scenario)?,
        };
        let exit = Verdict::of(&outcome).exit();
        if exit != Exit::Pass {
            eprint!("{}", report::end_card(&outcome));
            return Err(exit);
        }
        groups.push(Group {
            name: scenario.name,
            runs: vec![outcome],
        });
    }
    Ok((groups, folder))
}

fn lines(text: &str) -> String {
    wrapped(text, WIDTH).join("\n") + "\n"
}

//! `loadtest resize`: changes the number of servers cold and warm, with the same requests.

mod dashboard;
mod plan;
mod site;
mod way;

use std::path::PathBuf;

use cluster::HashKind;
use serde_json::{Value, json};

use self::dashboard::DashboardArgs;
use self::plan::{Plan, is_installed};
use self::site::Site;
use self::way::Way;
use super::{refuse, run};
use crate::exit::Exit;
use crate::measure::caveat::Caveat;
use crate::measure::outcome::{Recovery, ratio};
use crate::measure::result::RunResult;
use crate::number::seconds;
use crate::program;
use crate::quantity;
use crate::report::change::Cost;
use crate::report::cold_warm::{details, headline};
use crate::report::compare::{Comparison, Runs, lateness};
use crate::report::table::wrapped;
use crate::report::{self, Artefacts, Verdict, calculated, page, terminal_chart};
use crate::runner::Prepared;
use crate::scenario::{Bytes, Scenario};
use crate::workload::fit::Outlook;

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
    #[command(flatten)]
    dashboard: DashboardArgs,
}

impl ResizeArgs {
    fn check(&self) -> Result<(), String> {
        if self.from == self.to {
            return Err(format!(
                "--from and --to are both {}, so no server changes",
                self.to
            ));
        }
        match self.program.as_ref().filter(|program| !is_installed(program)) {
            Some(program) => Err(format!("--program {}: no such program", program.display())),
            None => Ok(()),
        }
    }

    /// Returns `copies` if the other options allow as many. `source` says who asks for them.
    fn checked_copies(&self, copies: u64, source: &str) -> Result<u64, String> {
        if copies > self.from.min(self.to) {
            return Err(format!(
                "{source} needs {copies} or more servers in --from and in --to"
            ));
        }
        if copies > 1 && self.hash.iter().any(|hash| *hash != HashKind::Rendezvous) {
            return Err(format!("{source} places the keys by itself. Leave out --hash"));
        }
        Ok(copies)
    }

    fn name(&self) -> String {
        format!("resize-{}-to-{}", self.from, self.to)
    }
}

fn memory(text: &str) -> Result<Bytes, String> {
    match quantity::decimal(text).filter(|number| number.fract() == 0.0) {
        Some(mebibytes) => format!("{mebibytes}MiB").parse(),
        None => text.parse(),
    }
}

/// Runs the change both ways and prints what it cost.
pub(crate) fn main(args: &ResizeArgs) -> Exit {
    resize(args).unwrap_or_else(|exit| exit)
}

fn wrong(why: String) -> Exit {
    refuse(&why, Exit::BadInput)
}

fn resize(args: &ResizeArgs) -> Result<Exit, Exit> {
    args.check().map_err(wrong)?;
    match Site::new(args).map_err(wrong)? {
        Some(site) => of_site(args, &site)?,
        None => of_trace(args, &Plan::new(args).map_err(wrong)?)?,
    }
    .tell(args)
}

/// The runs of `resize`, and what it says about them.
struct Answer {
    /// The cold runs, and then the warm one.
    groups: Vec<Runs>,
    folder: Option<Artefacts>,
    /// The cost of the cold change with each hash, and that of the warm one.
    cold: Vec<(String, Cost)>,
    warm: Cost,
    /// Why the figures may be far off.
    warning: Option<String>,
    headline: Vec<String>,
    details: Vec<String>,
    /// What follows from the numbers of a site.
    calculated: Vec<String>,
    notes: Vec<String>,
    /// What the JSON document has beside the costs and the notes.
    facts: Value,
}

fn of_trace(args: &ResizeArgs, plan: &Plan<'_>) -> Result<Answer, Exit> {
    let runs = Way::all(args, plan.hash()).into_iter();
    let runs = runs.map(|way| Ok((plan.scenario(&way)?, None)));
    let runs = runs.collect::<Result<_, _>>().map_err(wrong)?;
    let mut answer = carry_out(args, runs, &plan.describe(), args.dry_run, "")?;
    let warm = &answer.groups[answer.cold.len()].runs[0];
    let difference = warm.caveat(Caveat::UnlikeRecording);
    let difference = difference.map(|difference| format!("{difference} {}", plan.remedy()));
    let warning = difference.or_else(|| plan.difference(answer.warm.hit_rate_before));
    answer.warning = answer.warning.or(warning);
    let before = warm.measured.phases.iter().find(|phase| phase.kind == "baseline");
    let never_stored =
        before.and_then(|phase| ratio(phase.totals.misses_by_reason.compulsory, phase.totals.gets));
    answer.notes.splice(0..0, plan.notes(never_stored.unwrap_or(0.0)));
    answer.facts = json!({
        "copies": plan.copies, "memory_bytes": plan.memory_bytes,
        "program": plan.program.as_ref().map(|path| path.to_string_lossy()), "trace": plan.trace,
        "requests": plan.requests,
    });
    Ok(answer)
}

fn of_site(args: &ResizeArgs, site: &Site<'_>) -> Result<Answer, Exit> {
    let ways = Way::all(args, HashKind::Rendezvous);
    let run = |way| {
        let scenario = site.scenario(way)?;
        let prepared = site.prepared(&scenario)?;
        Ok((scenario, Some(prepared)))
    };
    let runs = ways.iter().map(run).collect::<Result<_, _>>().map_err(wrong)?;
    let span = format!(" in the first {}", seconds(site.after_seconds));
    let mut answer = carry_out(args, runs, &site.describe(), site.is_simulated, &span)?;
    let moved = answer.cold[0]
        .1
        .keys_moved
        .filter(|_| ways[0].hash != HashKind::Rendezvous);
    let (lost, numbers) = (moved.unwrap_or_else(|| site.lost_share()), site.numbers);
    let mut outlook = site.outlook(lost);
    // The run is one more site with these numbers.
    let cold = &answer.groups[0].runs[0].measured;
    let back = cold
        .events
        .first()
        .filter(|event| event.after.fell)
        .map(|event| event.after.recovery);
    if let (
        Outlook::Back { seconds, .. },
        Some(Recovery::After {
            seconds: measured, ..
        }),
    ) = (&mut outlook, back)
        && site.is_simulated
    {
        *seconds = seconds.start().min(measured)..=seconds.end().max(measured);
    }
    let hit_rate = 1.0 - numbers.miss_rate;
    answer
        .calculated
        .push(calculated::first_moment(hit_rate, lost, numbers.reads));
    let shrinking = args.from as f64 / args.to as f64;
    answer
        .calculated
        .push(calculated::recovery(&outlook, &numbers, shrinking));
    answer.notes.splice(0..0, site.assumptions());
    let ends = |range: &std::ops::RangeInclusive<f64>| [*range.start(), *range.end()];
    let (back, extra, level) = match &outlook {
        Outlook::Back {
            seconds,
            extra_misses,
        } => (
            Some(ends(seconds).map(f64::round)),
            Some(ends(extra_misses).map(f64::round)),
            None,
        ),
        Outlook::Lower { hit_rate } => (None, None, Some(ends(hit_rate))),
    };
    answer.facts = json!({
        "copies": site.copies, "memory_bytes": site.memory_bytes,
        "program": args.program.as_ref().map(|path| path.to_string_lossy()), "trace": null,
        "requests": cold.run.totals.offered, "seconds_after": site.after_seconds,
        "calculated": {
            "items_lost": lost, "first_hit_rate": hit_rate * (1.0 - lost), "recovery_seconds": back,
            "extra_reads": extra, "lasting_hit_rate": level,
        },
    });
    Ok(answer)
}

/// Runs or simulates each way, with the keys that were prepared for it. Unless this is a dry run, the runs write
/// their files into a new folder. `span` says which time the lost hits cover.
fn carry_out(
    args: &ResizeArgs,
    runs: Vec<(Scenario, Option<Prepared>)>,
    description: &str,
    is_simulated: bool,
    span: &str,
) -> Result<Answer, Exit> {
    for (scenario, _) in &runs {
        super::check_options("resize", scenario)?;
    }
    eprint!("{}", lines(description));
    let toml = &runs[runs.len() - 1].0.toml;
    let folder = (!args.dry_run).then(|| Artefacts::create(&args.out, &args.name(), toml));
    let folder = folder
        .transpose()
        .map_err(|error| refuse(&error, Exit::RunError))?;
    let (mut groups, mut costs) = (Vec::new(), Vec::new());
    for (scenario, prepared) in runs {
        let outcome = match (folder.as_ref().filter(|_| !is_simulated), prepared) {
            (Some(folder), prepared) => run::in_one_line(&scenario, prepared, folder.folder())?,
            (None, Some(prepared)) => run::simulate_prepared(&scenario, prepared)?,
            (None, None) => run::simulate(&scenario)?,
        };
        let exit = Verdict::of(&outcome).exit();
        if exit != Exit::Pass {
            eprint!("{}", report::card::text(&outcome));
            return Err(exit);
        }
        costs.push((scenario.cluster.hash.to_string(), Cost::of(&outcome)));
        groups.push(Runs {
            name: scenario.name,
            runs: vec![outcome],
        });
    }
    let (_, warm) = costs.pop().expect("there is a warm run");
    let mut headline = headline(args.from, args.to, &costs, &warm, span);
    headline.extend(Some(lateness(&groups)).filter(|late| !late.is_empty()));
    let warm_run = &groups[costs.len()].runs[0];
    let notes = warm_run
        .caveats()
        .filter(|(kind, _)| !matches!(kind, Caveat::StillFilling | Caveat::UnlikeRecording));
    Ok(Answer {
        warning: warm_run.caveat(Caveat::StillFilling).map(str::to_owned),
        notes: notes.map(|(_, text)| text.to_owned()).collect(),
        details: details(&costs, &warm),
        groups,
        folder,
        cold: costs,
        warm,
        headline,
        calculated: Vec::new(),
        facts: Value::Null,
    })
}

impl Answer {
    /// Writes the report, and prints the answer.
    fn tell(&self, args: &ResizeArgs) -> Result<Exit, Exit> {
        let report = self.folder.as_ref().map(Artefacts::report_html);
        if let Some(report) = &report {
            let mut comparison = Comparison::of_runs(&self.groups);
            let first = self.warning.iter().chain(&self.headline);
            let how = self.groups[0].runs[0]
                .simulated
                .then_some("The runs were simulated.");
            comparison.sentence = Vec::from_iter(first.map(String::as_str).chain(how)).join(" ");
            comparison.title = args.name();
            comparison.has_warning = self.warning.is_some();
            comparison.notes = self.calculated.iter().chain(&self.notes).cloned().collect();
            report::write(report, &page::of_comparison(&self.groups, &comparison))
                .map_err(|error| refuse(&error, Exit::RunError))?;
        }
        let runs = self
            .groups
            .iter()
            .map(|group| (group.name.as_str(), &group.runs[0]));
        let runs: Vec<(&str, &RunResult)> = runs.collect();
        let (warm_run, cold_runs) = runs.split_last().expect("there is a warm run");
        if args.json {
            let late = Some(lateness(&self.groups).trim().to_owned()).filter(|late| !late.is_empty());
            let by_hash = self.cold.iter().map(|(hash, cost)| (hash.clone(), json!(cost)));
            let costs = json!({
                "simulated": warm_run.1.simulated, "hash": self.cold[0].0, "cold": self.cold[0].1,
                "cold_by_hash": serde_json::Map::from_iter(by_hash), "warm": self.warm,
                "notes": Vec::from_iter(self.warning.iter().chain(&late).chain(&self.notes)),
                "report": report.as_ref().map(|path| path.to_string_lossy()),
            });
            let parts = [
                json!({ "from": args.from, "to": args.to }),
                self.facts.clone(),
                costs,
            ];
            let all = parts.iter().filter_map(Value::as_object).flat_map(Clone::clone);
            return Ok(super::print(&format!("{:#}\n", Value::Object(all.collect()))));
        }
        let end = match report {
            Some(report) => format!("report: {}\n", report.display()),
            None => lines(&format!(
                "This was a simulation. Without --dry-run, `{} resize` starts real servers.",
                program::name()
            )),
        };
        let first = self
            .warning
            .as_ref()
            .map_or_else(String::new, |warning| lines(warning) + "\n");
        let text: String = self
            .headline
            .iter()
            .chain(&self.details)
            .chain(&self.calculated)
            .chain(&self.notes)
            .map(|text| lines(text))
            .collect();
        Ok(super::print(&format!(
            "\n{first}{}{text}{end}",
            terminal_chart::titled(cold_runs, *warm_run)
        )))
    }
}

fn lines(text: &str) -> String {
    wrapped(text, WIDTH).join("\n") + "\n"
}

//! `loadtest resize`: changes the number of servers cold and warm, with the same requests.

mod brief;
mod calculation;
mod dashboard;
mod measured;
mod memory;
mod plan;
mod predicted;
mod same_servers;
mod site;
mod way;

use std::path::PathBuf;
use std::sync::Arc;

use placement::HashKind;
use serde_json::{Value, json};
use service::number::count;

use self::calculation::Calculation;
use self::dashboard::DashboardArgs;
use self::measured::{Measured, Planned};
use self::plan::{Plan, is_installed};
use self::predicted::Predicted;
use self::site::Site;
use self::way::Way;
use super::refuse;
use super::running::RunningArgs;
use crate::exit::Exit;
use crate::measure::caveat::Caveat;
use crate::measure::outcome::ratio;
use crate::program;
use crate::quantity;
use crate::report::cold_warm::{details, example, headline};
use crate::report::compare::Comparison;
use crate::report::page;
use crate::report::table::wrapped;
use crate::runner::Meter;
use crate::scenario::{Bytes, NODES_MAX};

const WIDTH: usize = 80;

/// The arguments of `loadtest resize`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ResizeArgs {
    /// Number of servers before the change. Example: --from 5 [default: ask the running cluster for this and all other numbers]
    #[arg(long = "from", id = "from", value_name = "N", value_parser = quantity::count::<u64, 1, 1_000_000_000>)]
    given_from: Option<u64>,
    #[arg(skip)]
    from: u64,
    /// Number of servers after the change. Example: --to 3
    #[arg(long, value_name = "N", value_parser = quantity::count::<u64, 1, 1_000_000_000>)]
    to: u64,
    /// Your own requests, such as a file of `loadtest record`. Example: --trace monday.csv [default: a trace of Twitter]
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Memory of each server. A number alone means MiB. Example: --memory 8MiB [default: as recorded, or room for all items]
    #[arg(short, long, value_name = "SIZE", value_parser = memory)]
    memory: Option<Bytes>,
    /// Replication factor: servers that hold each key. Example: --copies 2 [default: as recorded, or 1]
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
    /// Directory for reports. Example: --out reports
    #[arg(short, long, value_name = "DIR", default_value = "runs")]
    out: PathBuf,
    #[command(flatten)]
    dashboard: DashboardArgs,
    #[command(flatten)]
    running: RunningArgs,
    /// The cluster's forecast, unless the user's numbers describe another cluster.
    #[arg(skip)]
    predicted: Predicted,
    /// The reads on which the cluster's hit rate rests, if they are too few for a verdict.
    #[arg(skip)]
    too_few_reads: Option<f64>,
}

impl ResizeArgs {
    /// Takes what the user has not given from the running cluster, if the command line asks for that.
    fn complete(&mut self) -> Result<(), Exit> {
        self.from = self.given_from.unwrap_or(0);
        if self.given_from.is_some() && self.running.router.is_none() {
            return Ok(());
        } else if self.trace.is_some() {
            return Err(wrong("--trace needs --from, and no --router".to_owned()));
        }
        let failed = |why: String| refuse(&format!("no numbers from the cluster: {why}"), Exit::RunError);
        let pool = self
            .running
            .ask("Without a cluster, give --from")
            .map_err(failed)?;
        if pool.items < 1.0 {
            return Err(failed("its servers hold no items".to_owned()));
        }
        self.from = pool.servers.len() as u64;
        if self.given_from.is_some_and(|given| given != self.from) {
            return Err(wrong(format!(
                "the cluster has {} servers. Leave out --from",
                self.from
            )));
        }
        let memory = *self.memory.get_or_insert(Bytes(pool.memory_bytes));
        let replicas = *self.copies.get_or_insert(pool.copies as u64);
        if memory.0 == pool.memory_bytes
            && replicas == pool.copies as u64
            && !self.dashboard.describes_items()
        {
            self.predicted = Predicted::of(&pool, self.to);
        }
        if self.dashboard.hit_rate.is_none() {
            self.too_few_reads = predicted::too_few_reads(&pool);
        }
        self.dashboard.complete(&pool, replicas);
        // An example would start servers beside those that run, on what is probably a production machine.
        self.dashboard.no_run |= !self.dry_run;
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        self.dashboard.check()?;
        let is_replay = self.dashboard.items.is_none();
        if is_replay && self.from.max(self.to) > NODES_MAX as u64 {
            return Err(format!(
                "a run has at most {NODES_MAX} servers in --from and --to. For more, give --items, --rate and --hit-rate"
            ));
        }
        if is_replay && self.from == self.to && self.memory.is_none() && self.copies.is_none() {
            return Err(format!(
                "--from and --to are both {}, so no server changes. Add --memory or --copies to compare those",
                self.to
            ));
        }
        match self
            .program
            .as_ref()
            .filter(|program| !self.dashboard.no_run && !is_installed(program))
        {
            Some(program) => Err(format!("--program {}: no such binary", program.display())),
            None => Ok(()),
        }
    }

    /// Returns `replicas` if the other options allow as many. `source` says who asks for them.
    fn checked_replicas(&self, replicas: u64, source: &str) -> Result<u64, String> {
        if replicas > self.from.min(self.to) {
            return Err(format!(
                "{source} needs {replicas} or more servers in --from and in --to"
            ));
        }
        if replicas > 1 && self.hash.iter().any(|hash| *hash != HashKind::Rendezvous) {
            return Err(format!("{source} places the keys by itself. Leave out --hash"));
        }
        Ok(replicas)
    }

    fn name(&self) -> String {
        format!("resize-{}-to-{}", self.from, self.to)
    }
}

fn memory(text: &str) -> Result<Bytes, String> {
    match quantity::decimal(text) {
        Some(mebibytes) => format!("{mebibytes}MiB").parse(),
        None => text.parse(),
    }
}

/// Runs the change both ways and prints what it cost.
pub(crate) fn main(mut args: ResizeArgs) -> Exit {
    args.complete()
        .and_then(|()| resize(&args))
        .unwrap_or_else(|exit| exit)
}

fn wrong(why: String) -> Exit {
    refuse(&why, Exit::BadInput)
}

fn resize(args: &ResizeArgs) -> Result<Exit, Exit> {
    args.check().map_err(wrong)?;
    match args.dashboard.site() {
        Some(site) => of_site(args, &Calculation::new(args, site).map_err(wrong)?),
        None if args.from == args.to => same_servers::compare(args),
        None => of_trace(args, &Plan::new(args).map_err(wrong)?),
    }
}

fn of_trace(args: &ResizeArgs, plan: &Plan<'_>) -> Result<Exit, Exit> {
    let runs = Way::all(args, plan.hash()).into_iter();
    let runs = runs.map(|way| Ok((plan.scenario(&way)?, None)));
    let runs = runs.collect::<Result<_, _>>().map_err(wrong)?;
    eprint!("{}", lines(&plan.describe()));
    let mut answer = Measured::carry_out(args, runs, args.dry_run)?;
    let warm = &answer.groups[answer.cold.len()].runs[0];
    let difference = warm.caveat(Caveat::UnlikeRecording);
    let difference = difference.map(|difference| format!("{difference} {}", plan.remedy()));
    let warning = difference.or_else(|| plan.difference(answer.warm.hit_rate_before));
    answer.warning = answer.warning.or(warning);
    let before = warm.measured.phases.iter().find(|phase| phase.kind == "baseline");
    let never_stored =
        before.and_then(|phase| ratio(phase.totals.misses_by_reason.compulsory, phase.totals.gets));
    answer.notes.splice(0..0, plan.notes(never_stored.unwrap_or(0.0)));
    let mut headline = headline(args.from, args.to, &answer.cold, &answer.warm);
    headline.extend(answer.lateness());
    let report = answer.write_report(|| {
        let mut comparison = Comparison::of(&answer.groups);
        comparison.sentence = [answer.warning.as_slice(), &headline].concat().join(" ");
        comparison.title = args.name();
        comparison.has_warning = answer.warning.is_some();
        comparison.notes.clone_from(&answer.notes);
        page::comparison(&answer.groups, &comparison)
    })?;
    if args.json {
        let facts = json!({
            "copies": plan.replicas,
            "memory_bytes": plan.memory_bytes,
            "program": plan.program.as_ref().map(|path| path.to_string_lossy()),
            "trace": plan.trace,
            "requests": plan.requests,
        });
        return Ok(print_json(args, [facts, Measured::json(Some(&answer))]));
    }
    let end = report.unwrap_or_else(|| {
        lines(&format!(
            "This was a simulation. Without --dry-run, `{} resize` starts real servers.",
            program::name()
        ))
    });
    let first = answer
        .warning
        .as_ref()
        .map_or_else(String::new, |warning| lines(warning) + "\n");
    let paragraphs = [
        headline,
        details(&answer.cold, &answer.warm),
        answer.notes.clone(),
    ]
    .concat();
    let text: String = paragraphs.iter().map(|text| lines(text)).collect();
    let chart = Some(answer.chart("Hit rate")).filter(|chart| !chart.is_empty());
    let chart = chart.unwrap_or_else(|| {
        lines(&format!(
            "There is no chart, because the trace is too short: it has {} reads after the change, and a chart needs 2,000.",
            count(answer.warm.reads_after)
        )) + "\n"
    });
    Ok(super::print(&format!("\n{first}{chart}{text}{end}")))
}

/// Prints the table at once, and then runs an example.
fn of_site(args: &ResizeArgs, calculation: &Calculation<'_>) -> Result<Exit, Exit> {
    let text = match args.dashboard.details {
        true => lines(&brief::verdict(calculation)) + "\n" + &calculation.table.text(),
        false => brief::text(calculation),
    };
    if !args.json && super::print(&text) != Exit::Pass {
        return Err(Exit::RunError);
    }
    let site = &calculation.site;
    let mut facts = json!({
        "copies": calculation.replicas,
        "memory_bytes": args.memory.map(|memory| memory.0),
        "program": args.program.as_ref().map(|path| path.to_string_lossy()),
        "trace": null,
        "requests": null,
        "seconds_after": null,
        "verdict": brief::verdict(calculation),
        "numbers": {
            "items": site.items,
            "rate": site.reads,
            "hit_rate": site.hit_rate,
            "bytes": args.dashboard.bytes,
            "evictions": site.evictions,
            "busiest": site.busiest,
        },
        "calculated": calculation.json(),
    });
    let planned = (!args.dashboard.no_run && args.from != args.to).then(|| plan_example(args, calculation));
    let planned = planned.and_then(|plan| {
        plan.inspect_err(|why| eprint!("{}", lines(&format!("There is no example run: {why}."))))
            .ok()
    });
    let Some((site, runs)) = planned else {
        return Ok(if args.json {
            print_json(args, [facts, Measured::json(None)])
        } else {
            Exit::Pass
        });
    };
    let is_simulated = site.is_simulated;
    let after_seconds = site.after_seconds;
    let assumptions = site.assumptions();
    facts["memory_bytes"] = json!(site.memory_bytes);
    facts["seconds_after"] = json!(after_seconds);
    // The progress bar then ends with the last run.
    drop(site);
    let mut answer = Measured::carry_out(args, runs, is_simulated)?;
    facts["requests"] = json!(answer.groups[0].runs[0].measured.run.totals.offered);
    answer.notes.splice(0..0, assumptions);
    let gained = answer.warm.hits_gained;
    let costs = answer
        .cold
        .iter_mut()
        .map(|(_, cost)| cost)
        .chain([&mut answer.warm]);
    costs.for_each(|cost| cost.leave_out_gain(gained));
    let title = format!(
        "An example with invented keys, {}",
        if is_simulated {
            "simulated"
        } else {
            "on real servers"
        }
    );
    let mut sentences = example(&answer.groups, [&answer.cold[0].1, &answer.warm], after_seconds);
    sentences.extend(answer.warning.clone());
    let headline = format!("{title}. {}", sentences.join(" "));
    let report = answer.write_report(|| {
        page::of_example(
            args.name(),
            &calculation.table,
            headline,
            &answer.groups,
            &answer.notes,
        )
    })?;
    if args.json {
        return Ok(print_json(args, [facts, Measured::json(Some(&answer))]));
    }
    let chart = Some(answer.chart(&format!("{title}: hit rate"))).filter(|chart| !chart.is_empty());
    let text: String = sentences.iter().map(|text| lines(text)).collect();
    Ok(super::print(&format!(
        "\n{}{text}{}",
        chart.unwrap_or_else(|| title + ".\n"),
        report.unwrap_or_default()
    )))
}

fn plan_example<'a>(
    args: &'a ResizeArgs,
    calculation: &Calculation<'_>,
) -> Result<(Site<'a>, Vec<Planned>), String> {
    let ways = Way::all(args, HashKind::Rendezvous);
    let meter = Arc::new(Meter::overall(super::progress("example", 6 * ways.len() as u64)));
    let site = Site::new(args, calculation, Arc::clone(&meter))?;
    // Each way is simulated with and without its change.
    meter.expect_further(ways.len() as u64 * (2 + u64::from(!site.is_simulated)));
    let run = |way| {
        let scenario = site.scenario(way)?;
        let prepared = site.prepared(&scenario)?;
        Ok((scenario, Some(prepared)))
    };
    let runs = ways.iter().map(run).collect::<Result<_, String>>()?;
    Ok((site, runs))
}

fn print_json(args: &ResizeArgs, parts: [Value; 2]) -> Exit {
    let servers = [json!({ "from": args.from, "to": args.to })];
    let all = servers
        .iter()
        .chain(&parts)
        .filter_map(Value::as_object)
        .flat_map(Clone::clone);
    super::print(&format!("{:#}\n", Value::Object(all.collect())))
}

fn lines(text: &str) -> String {
    wrapped(text, WIDTH).join("\n") + "\n"
}

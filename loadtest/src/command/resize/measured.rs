//! Carries out the runs of `resize`, and keeps what they have cost.

use serde_json::{Value, json};

use super::ResizeArgs;
use crate::command::{check_options, refuse, run};
use crate::exit::Exit;
use crate::measure::caveat::Caveat;
use crate::report::change::Cost;
use crate::report::compare::{Runs, lateness};
use crate::report::{self, Artefacts, Verdict, terminal_chart};
use crate::runner::Prepared;
use crate::scenario::Scenario;

/// A run, with its keys if they were prepared before.
pub(super) type Planned = (Scenario, Option<Prepared>);

pub(super) struct Measured {
    /// The cold runs, and then the warm one.
    pub(super) groups: Vec<Runs>,
    directory: Option<Artefacts>,
    /// The cost of the cold change with each hash, and that of the warm one.
    pub(super) cold: Vec<(String, Cost)>,
    pub(super) warm: Cost,
    /// Why the figures may be far off.
    pub(super) warning: Option<String>,
    pub(super) notes: Vec<String>,
}

impl Measured {
    /// Unless this is a dry run, the runs write their files into a new directory.
    pub(super) fn carry_out(args: &ResizeArgs, runs: Vec<Planned>, is_simulated: bool) -> Result<Self, Exit> {
        for (scenario, _) in &runs {
            check_options("resize", scenario)?;
        }

        let toml = &runs[runs.len() - 1].0.toml;
        let directory = (!args.dry_run).then(|| Artefacts::create(&args.out, &args.name(), toml));
        let directory = directory
            .transpose()
            .map_err(|error| refuse(&error, Exit::RunError))?;
        let mut groups = Vec::new();
        let mut costs = Vec::new();
        for (scenario, prepared) in runs {
            let run_directory = if is_simulated { None } else { directory.as_ref() };
            let outcome = match (run_directory, prepared) {
                (Some(directory), prepared) => run::in_one_line(&scenario, prepared, directory.folder())?,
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

        let warm_run = &groups[costs.len()].runs[0];
        let notes = warm_run
            .caveats()
            .filter(|(kind, _)| !matches!(kind, Caveat::StillFilling | Caveat::UnlikeRecording));
        Ok(Self {
            warning: warm_run.caveat(Caveat::StillFilling).map(str::to_owned),
            notes: notes.map(|(_, text)| text.to_owned()).collect(),
            groups,
            directory,
            cold: costs,
            warm,
        })
    }

    pub(super) fn lateness(&self) -> Option<String> {
        Some(lateness(&self.groups).trim().to_owned()).filter(|late| !late.is_empty())
    }

    /// Returns the line that names the report. A dry run has none.
    pub(super) fn write_report(&self, page: impl FnOnce() -> String) -> Result<Option<String>, Exit> {
        let Some(path) = self.directory.as_ref().map(Artefacts::report_html) else {
            return Ok(None);
        };
        report::write(&path, &page()).map_err(|error| refuse(&error, Exit::RunError))?;
        Ok(Some(format!("report: {}\n", path.display())))
    }

    pub(super) fn chart(&self, title: &str) -> String {
        let runs = Vec::from_iter(
            self.groups
                .iter()
                .map(|group| (group.name.as_str(), &group.runs[0])),
        );
        let (warm, cold) = runs.split_last().expect("there is a warm run");
        terminal_chart::titled(title, cold, *warm)
    }

    /// The fields of the JSON document. Without runs, they are empty.
    pub(super) fn json(runs: Option<&Self>) -> Value {
        let by_hash = runs
            .iter()
            .flat_map(|runs| &runs.cold)
            .map(|(hash, cost)| (hash.clone(), json!(cost)));
        let notes =
            runs.map(|runs| [runs.warning.as_slice(), runs.lateness().as_slice(), &runs.notes].concat());
        let report = runs
            .and_then(|runs| runs.directory.as_ref())
            .map(Artefacts::report_html);
        json!({
            "simulated": runs.map(|runs| runs.groups[0].runs[0].simulated),
            "hash": runs.map(|runs| &runs.cold[0].0),
            "cold": runs.map(|runs| &runs.cold[0].1),
            "cold_by_hash": serde_json::Map::from_iter(by_hash),
            "warm": runs.map(|runs| &runs.warm),
            "notes": notes.unwrap_or_default(),
            "report": report.as_ref().map(|path| path.to_string_lossy()),
        })
    }
}

//! Starts a run warm, and says if its cache was not warm when the measurement began.

use std::sync::Arc;
use std::time::Duration;

use service::number::{percent, whole_time};

use super::build::pace;
use super::run::Run;
use super::world::World;
use crate::drive::warm_plan::Plan;
use crate::measure::caveat::{Caveat, Remark};
use crate::measure::outcome::{Outcome, Row, ratio};
use crate::measure::result::RunResult;
use crate::model::site::{Site, planned_rate};
use crate::scenario::{Loop, Mode, PhaseKind, Scenario};
use crate::workload::arrival::Nanos;
use crate::workload::long_run::{NEVER, solve};
use crate::workload::seed::stream;

/// A cache is still filling if it has this share more misses than a warm one, within these bounds on the difference.
const MORE_MISSES: f64 = 0.1;
const DIFFERENCE: (f64, f64) = (0.002, 0.01);
/// A trace is still filling the cache if it has this many times the first reads of keys that it has at its end.
const MORE_NEW_KEYS: f64 = 1.5;
/// A warm start has not reached its state if this share of its requests has failed.
const FAILED: f64 = 0.01;

const STEADY: &str = "Give the warm-up `until = \"steady\"`";

impl<W: World> Run<'_, W> {
    /// The site of a scenario with generated requests.
    fn site(&self, rate: f64) -> Option<Site> {
        let popularity = self.prepared.popularity.as_ref()?;
        let item_len = self.prepared.item_len;
        Some(Site::of(
            self.scenario,
            self.behaviour,
            popularity,
            item_len,
            rate,
        ))
    }

    /// Brings the servers into the state that the traffic has in the long run. No request may be in flight.
    pub(super) async fn start_warm(&mut self) {
        let (Some(site), Some(popularity)) =
            (self.site(planned_rate(self.scenario)), &self.prepared.popularity)
        else {
            return;
        };
        self.world.log("storing the items of a warm cache");
        let plan = Arc::new(Plan::new(site.traffic, popularity, site.idle_limit));
        let random = stream(self.scenario.seed, "warm start", 0);
        self.world
            .with(|core, now| core.begin_warm_start(plan, site.jitter_factor, random, now));
        while self.world.core().is_warming() && !self.world.is_interrupted() {
            self.wait(Nanos::MAX).await;
        }
        self.not_warmed = self.world.with(|core, _| core.end_warm_start());
    }

    /// Like [`Run::start_warm`], after other phases.
    pub(super) async fn pause_and_start_warm(&mut self) {
        self.drain().await;
        self.start_warm().await;
        let scenario = self.scenario;
        let prepared = self.prepared;
        self.world
            .with(|core, now| core.resume(pace(scenario, prepared, now)));
    }

    /// Adds the caveats about the state of the cache before the first change.
    pub(super) fn add_warmth(&self, outcome: &mut RunResult) {
        let scenario = self.scenario;
        if self.prepared.warm_phase.is_some() {
            // A simulated server refuses only what a warm one refuses too, such as values that are too large.
            let failed = (W::IS_REAL && self.not_warmed > FAILED).then(|| {
                Caveat::StillFilling.with(&format!(
                    ": {} of the requests that should make it warm have failed. Repeat the run on a machine that is \
                     less busy, and check that the servers accept its values.",
                    percent(Some(self.not_warmed))
                ))
            });
            return outcome.add_caveats(failed);
        }
        if scenario.search.is_none() && self.prepared.recording.is_none() {
            outcome.add_caveats(self.still_filling(outcome));
        }
        let why = scenario.steady_warm_up().and(why_not_warm(scenario));
        let why = if self.prepared.recording.is_none() {
            why
        } else {
            None
        };
        outcome.add_caveats(why.map(|why| {
            format!("The run could not start warm, because {why}. So its warm-up waited for a steady hit rate, or for `max`.")
        }));
    }

    fn still_filling(&self, outcome: &Outcome) -> Option<Remark> {
        let run = &outcome.measured.run;
        let scenario = self.scenario;
        let (gets, when) = measured_from(outcome)?;
        let rate = match scenario.load.mode {
            Loop::Open => scenario.load.rate,
            Loop::Closed => run.totals.offered as f64 / (run.end_seconds - run.start_seconds).max(1e-3),
        };
        let site = match self.site(rate) {
            Some(site) if !scenario.ranks_by_writes() => site,
            _ => {
                let [then, at_end] = first_reads(&outcome.windows, gets, run.totals.gets)?;
                return (then > MORE_NEW_KEYS * at_end && then - at_end > DIFFERENCE.1).then(|| {
                Caveat::StillFilling.with(&format!(
                    " {when}: {} of the reads were the first of their key, and {} at the end. Make the warm-up longer, \
                     or replay a file of `{} record`, which starts warm.",
                    percent(Some(then)),
                    percent(Some(at_end)),
                    crate::program::name()
                ))
            });
            }
        };
        let allowed = (MORE_MISSES * site.miss_rate()).clamp(DIFFERENCE.0, DIFFERENCE.1);
        let lacking = site.lacking(gets as f64 / site.traffic.reads());
        (lacking > allowed).then(|| {
            let needed = solve(1.0, NEVER, |seconds| site.lacking(seconds) <= allowed / 2.0);
            let needed = whole_time(Duration::from_secs_f64(needed.ceil()));
            let cure = match (why_not_warm(scenario), scenario.phases[0].kind) {
                _ if scenario.warm_start().is_some() => {
                    format!("Add --dry-run, which starts warm, or give the warm-up a duration of {needed}")
                }
                (Some(_), _) => format!("Give the warm-up a duration of {needed}, or use fewer keys"),
                (None, _) if scenario.steady_warm_up().is_some() => {
                    "Let all events come after the warm-up".to_owned()
                }
                (None, PhaseKind::Warmup) => format!("{STEADY} and a `max`, in place of its length"),
                (None, _) => format!("Begin with a phase of the kind `warmup`. {STEADY} and a `max`"),
            };
            Caveat::StillFilling.with(&format!(
                " {when}: about {} of the reads missed an item that a warm cache has. {cure}.",
                percent(Some(lacking))
            ))
        })
    }
}

/// Why a run of this scenario has not stored the state of the long run.
fn why_not_warm(scenario: &Scenario) -> Option<&'static str> {
    match () {
        () if scenario.cluster.mode == Mode::Attach => Some("a running cluster holds the items of others"),
        () if scenario.replays() => Some("a trace does not say what its servers held"),
        () if !scenario.workloads.is_empty() => Some("named workloads share the memory"),
        () if scenario.ranks_by_writes() => Some("the hot keys change with each set"),
        () if scenario.warm_start().is_some() => Some("its items are too many to store first"),
        () => None,
    }
}

/// The number of the get whose cache must be warm, and words for its time. That is the last get before the first
/// change, or else the middle of the measured phases.
fn measured_from(outcome: &Outcome) -> Option<(u64, &'static str)> {
    let figures = &outcome.measured;
    if let Some(change) = figures.events.iter().find(|event| event.is_change()) {
        return Some((change.at_get, "before the change"));
    }
    let first = figures.measured_phases().next()?;
    let before = figures.phases.iter().take_while(|phase| phase.name != first.name);
    let before: u64 = before.map(|phase| phase.totals.gets).sum();
    Some((
        before + figures.measured_totals().gets / 2,
        "when it was measured",
    ))
}

/// The share of the reads that were the first of their key: shortly before the get `until`, and at the end.
fn first_reads(windows: &[Row], until: u64, all: u64) -> Option<[f64; 2]> {
    let share = |end: u64| {
        let gets = end.saturating_sub(until / 5)..end;
        let rows = windows.iter().filter(|row| gets.contains(&row.first_get));
        let first = rows.clone().map(|row| row.misses_by_reason.compulsory).sum();
        ratio(first, rows.map(Row::gets_of_window).sum())
    };
    Some([share(until)?, share(all)?])
}

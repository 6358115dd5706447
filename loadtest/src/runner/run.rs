//! Executes the phases of a run in order and fires events when they are due, on a real or simulated cluster.
//!
//! In an open loop, the load continues during an event. A closed loop drains its requests first and pauses,
//! so an event happens at an exact request number.

use std::sync::Arc;
use std::time::Duration;

use super::build::pace;
use super::herd::Herd;
use super::timeline::{Fired, Later, Pool};
use super::world::{TICK, World};
use super::{Prepared, Progress, facts, left_out};
use crate::cluster::Behaviour;
use crate::drive::io_driver::nanos;
use crate::fleet::Fleet;
use crate::measure::causes::Notice;
use crate::measure::event::clause;
use crate::measure::label::Label;
use crate::measure::outcome::{EventSummary, Figures, Probe, Recovery, Row, Span};
use crate::measure::recorder::{Curves, Expired, Recorder, STEP};
use crate::measure::recovery::{Point, stands_still};
use crate::measure::result::RunResult;
use crate::model::scale;
use crate::scenario::{Action, Event, Length, Offset, PhaseKind, Scenario, Search};
use crate::workload::arrival::Nanos;
use crate::workload::seed::{Random, stream};

/// Extra time, on top of the request timeouts, for in-flight requests to finish when the run stops.
const DRAIN_GRACE: Duration = Duration::from_secs(2);
/// The load generator counts as overloaded if it drops more than this fraction of requests, or if its send
/// delay exceeds `LAG_P99_MAX_US`. Latencies are then invalid.
const DROPPED_MAX: f64 = 0.001;
const LAG_P99_MAX_US: u64 = 10_000;
/// A phase that waits for a steady hit rate lasts at least this many seconds. It looks again whenever it has become
/// longer by one part in `STEADY_LOOKS`, because each look is a chance to end by luck.
const STEADY_SECONDS: usize = 10;
const STEADY_LOOKS: usize = 8;
/// A run is metastable if, this many seconds after the last event, the backing store is still saturated and
/// successful requests are still 10 % below the baseline.
const METASTABLE_AFTER_SECONDS: f64 = 30.0;
const METASTABLE_ROWS_MIN: usize = 5;
/// The search for the highest request rate ends when its upper bound is within this factor of its lower bound.
/// A failing rate is tried `TRIES` times.
const CLOSE: f64 = 1.03;
const TRIES: usize = 2;
/// In a capacity search, a request rate fails if more than this fraction of requests get errors, regardless of
/// latency.
const ERRORS_MAX: f64 = 0.01;

pub(super) struct Run<'a, W> {
    pub(super) scenario: &'a Scenario,
    pub(super) prepared: &'a Prepared,
    pub(super) behaviour: &'a Behaviour,
    pub(super) world: W,
    pub(super) fleet: Fleet,
    pub(super) fired: Vec<Fired>,
    /// A mark for each server that has come back. In the outcome, they follow the scenario's events.
    pub(super) returns: Vec<(EventSummary, Label)>,
    pub(super) later: Vec<Later>,
    pub(super) random: Random,
    pub(super) predicted: Option<Figures>,
    pub(super) phase: String,
    /// The Unix time at which the run's clock was 0. Live dashboards add event times to it.
    pub(super) started_unix_seconds: u64,
    /// Whether `fired` holds the events of others too. `told_notices` of them have been logged.
    pub(super) is_explained: bool,
    told_notices: usize,
    /// The share of the warm start that has failed.
    pub(super) not_warmed: f64,
    /// The servers after each change of them.
    pub(super) pools: Vec<Pool>,
    /// Whether an event has moved keys without their items.
    pub(super) has_moved_cold: bool,
    /// The single keys that have expired beside a sample.
    pub(super) herds: Vec<Herd>,
    /// How many more changes the run carries out. A simulation that is to price a change leaves out the rest.
    pub(super) changes_left: usize,
    probes: Vec<Probe>,
    /// The time and the number of issued requests at the start of the current phase.
    phase_started: (Nanos, u64),
    /// The index of the current phase.
    phase_number: usize,
    told_at: Nanos,
    interrupted: bool,
}

impl<'a, W: World> Run<'a, W> {
    pub(super) fn new(
        scenario: &'a Scenario,
        prepared: &'a Prepared,
        behaviour: &'a Behaviour,
        world: W,
    ) -> Self {
        Self {
            scenario,
            prepared,
            behaviour,
            world,
            fleet: Fleet::new(&scenario.cluster),
            fired: Vec::new(),
            returns: Vec::new(),
            later: Vec::new(),
            random: stream(scenario.seed, "events", 0),
            predicted: None,
            phase: String::new(),
            started_unix_seconds: 0,
            is_explained: false,
            has_moved_cold: false,
            told_notices: 0,
            not_warmed: 0.0,
            pools: Vec::new(),
            herds: Vec::new(),
            changes_left: usize::MAX,
            probes: Vec::new(),
            phase_started: (0, 0),
            phase_number: 0,
            told_at: 0,
            interrupted: false,
        }
    }

    /// Attaches the simulation's prediction for this run.
    pub(super) fn predict(&mut self, curves: Arc<Curves>, figures: Figures) {
        self.world.with(|core, _| core.recorder.predict(curves));
        self.predicted = Some(figures);
    }

    /// The error of the first failed event, which invalidates the rest of the timeline.
    pub(super) fn failure(&self) -> Option<String> {
        self.fired.iter().find_map(|fired| fired.summary.error.clone())
    }

    fn is_over(&self) -> bool {
        self.interrupted || self.failure().is_some()
    }

    pub(super) async fn drive(&mut self) {
        self.world.with(|core, _| core.begin_preload());
        while self.world.core().is_preloading() && !self.interrupted {
            self.world.wait(Nanos::MAX).await;
            self.interrupted = self.world.is_interrupted();
        }
        self.note_pool(None);
        if self.prepared.one_in() > 1.0 {
            self.world.log(&format!(
                "the run is a sample of 1 in {} of the keys and of the load",
                self.prepared.one_in()
            ));
        }
        let scenario = self.scenario;
        let prepared = self.prepared;
        if prepared.warm_phase == Some(0) {
            self.start_warm().await;
        }
        let start = self.world.now();
        self.world
            .with(|core, now| core.start(pace(scenario, prepared, now), now));
        let mut pending: Vec<&Event> = scenario.events.iter().collect();
        for (number, phase) in scenario.phases.iter().enumerate() {
            self.phase_number = number;
            if number > 0 && prepared.warm_phase == Some(number) && !self.is_over() {
                self.pause_and_start_warm().await;
            }
            if let (Some(search), PhaseKind::Search) = (&scenario.search, phase.kind) {
                while W::IS_REAL
                    && !self.is_over()
                    && let Some(rate) = next_rate(&self.probes, search)
                {
                    self.world.with(|core, now| core.set_rate(rate, now));
                    let name = format!("{}{}", phase.name, self.probes.len() + 1);
                    self.run_phase(number, &name, &mut pending, start).await;
                    self.end_probe(search, rate);
                }
            } else if !self.is_over() {
                self.run_phase(number, &phase.name, &mut pending, start).await;
            }
        }
        self.settle().await;
    }

    /// Runs one phase and fires its events, until the phase ends or the user interrupts.
    async fn run_phase(&mut self, number: usize, name: &str, pending: &mut Vec<&'a Event>, run_start: Nanos) {
        let phase = &self.scenario.phases[number];
        self.phase = name.to_owned();
        self.phase_started = self.world.with(|core, now| {
            // In a closed loop, pause sending until the events at the start of the phase have fired.
            core.set_mark(core.issued());
            core.recorder.begin_phase(now, name, phase.kind.text());
            (now, core.issued())
        });
        self.world
            .with_site(|site| site.begin_phase(name, phase.kind.text()));
        self.world.log(&format!("phase {name} ({})", phase.kind.text()));
        let length = self.length_of(number);
        let first_row = self.world.core().recorder.series().len();
        let mut next_look = STEADY_SECONDS;
        let (end_time, end_request) = match length {
            Length::Time(length) | Length::Steady(length) => (self.phase_started.0 + nanos(length), u64::MAX),
            Length::Requests(count) => (Nanos::MAX, self.phase_started.1 + count),
            Length::TraceEnd => (Nanos::MAX, u64::MAX),
        };
        while !self.is_over() {
            self.interrupted = self.world.is_interrupted();
            let now = self.world.now();
            let (issued, standing, exhausted) = {
                let core = self.world.core();
                let idle = core.in_flight() == 0;
                (
                    core.issued(),
                    core.is_open_loop() || idle,
                    core.source().is_empty() && idle,
                )
            };
            let moments = pending.iter().map(|event| self.moment(event, number, run_start));
            let moments: Vec<(Nanos, u64)> = moments.collect();
            let next_time = moments.iter().map(|moment| moment.0).min().unwrap_or(Nanos::MAX);
            let next_request = moments.iter().map(|moment| moment.1).min().unwrap_or(u64::MAX);
            let due = moments
                .iter()
                .position(|(time, request)| now >= *time || issued >= *request);
            let step = (0..self.later.len()).min_by_key(|place| self.later[*place].at);
            let step_at = step.map_or(Nanos::MAX, |place| self.later[place].at);
            if let Some(place) = step
                && now >= step_at
                && due.is_none()
            {
                let later = self.later.remove(place);
                self.do_later(later).await;
                continue;
            }
            let steady = matches!(length, Length::Steady(_)) && self.is_steady(first_row, &mut next_look);
            let over = now >= end_time || issued >= end_request || steady || exhausted;
            if due.is_none() && !over {
                self.world
                    .with(|core, _| core.set_mark(next_request.min(end_request)));
                self.wait(next_time.min(end_time).min(step_at)).await;
            } else if !standing {
                // Pause sending and wait for in-flight requests to finish.
                self.world.with(|core, _| core.set_mark(core.issued()));
                self.wait(Nanos::MAX).await;
            } else if let Some(place) = due {
                let event = pending.remove(place);
                // Servers that leave at the same moment are one change, as in `hearth remove a b`.
                let others = pending.extract_if(.., |other| is_one_change(event, other));
                let actions: Vec<&Action> = std::iter::once(event)
                    .chain(others)
                    .map(|one| &one.action)
                    .collect();
                self.fire(&actions).await;
            } else {
                return;
            }
        }
    }

    fn length_of(&self, number: usize) -> Length {
        match self.prepared.warm_phase == Some(number) {
            true => self.scenario.settling(number),
            false => self.scenario.phases[number].length,
        }
    }

    /// Returns the time and the request count at which an event is due. Reaching either one fires it.
    fn moment(&self, event: &Event, phase: usize, run_start: Nanos) -> (Nanos, u64) {
        let (time, request) = match event.phase {
            None => (run_start, 0),
            Some(own) if own == phase => self.phase_started,
            // An event that did not become due during its own phase fires now.
            Some(own) if own < phase => return (0, 0),
            Some(_) => return (Nanos::MAX, u64::MAX),
        };
        match event.offset {
            Offset::Time(after) => (time + nanos(after), u64::MAX),
            Offset::Requests(after) => (Nanos::MAX, request + after),
        }
    }

    pub(super) async fn wait(&mut self, until: Nanos) {
        self.world.wait(until).await;
        let now = self.world.now();
        if let Some(meter) = self
            .prepared
            .meter
            .as_ref()
            .filter(|meter| !W::IS_REAL || meter.is_overall())
        {
            let core = self.world.core();
            match core.warmed() {
                Some(done) if meter.is_overall() => meter.show("", done / 4.0),
                Some(done) => meter.show("warm start", done),
                None => meter.show(&self.phase, self.done(now, core.issued()).min(1.0)),
            }
        }
        if !self.world.is_watched() || now < self.told_at + nanos(TICK) {
            return;
        }
        self.told_at = now;
        let seen = self.seen();
        seen.iter()
            .skip(self.told_notices)
            .for_each(|mark| self.world.log(&mark.label));
        self.told_notices = seen.len();
        let hit_rate = self.world.with(|core, _| core.recorder.take_recent());
        let progress = {
            let core = self.world.core();
            let totals = core.recorder.totals();
            let last = core.recorder.series().last();
            let members = self.fleet.members();
            Progress {
                elapsed: Duration::from_nanos(now),
                phase: core.warmed().map_or_else(
                    || self.phase.clone(),
                    |done| format!("warm start, {:.0} %", done * 100.0),
                ),
                done: self.done(now, core.issued()).min(1.0),
                phase_hit_rate: core.recorder.hit_rate_of_phase(),
                hit_rate,
                predicted: last.and_then(|row| row.predicted),
                baseline: self.fired.iter().find_map(|fired| fired.summary.baseline),
                backend_rate: last.map_or(0.0, |row| row.backend_reads as f64 / row.seconds)
                    * self.prepared.one_in(),
                failed: totals.failed(),
                mismatches: totals.mismatches,
                nodes_up: members
                    .iter()
                    .filter(|node| self.fleet.nodes[**node].reachable)
                    .count(),
                nodes: members.len(),
            }
        };
        self.world.report_progress(&progress, || {
            let mut so_far = self.outcome();
            if self.prepared.sample.is_some() {
                so_far.scale(self.prepared.one_in(), 1.0);
            }
            so_far
        });
    }

    /// A mark for each event that the run has seen on a cluster of others, until the run has explained them.
    fn seen(&self) -> Vec<EventSummary> {
        if self.is_explained {
            return Vec::new();
        }
        let Some(observations) = self.world.observations() else {
            return Vec::new();
        };
        let mark = |notice: &Notice| EventSummary {
            action: "mark".to_owned(),
            label: clause(notice.action, &notice.label),
            at_get: self.world.core().recorder.get_at(notice.at),
            ..notice.summary()
        };
        observations.notices.iter().map(mark).collect()
    }

    /// The completed fraction of the run: by requests or by time if all phases allow it, and otherwise by phases.
    fn done(&self, now: Nanos, issued: u64) -> f64 {
        let phases = &self.scenario.phases;
        let rows = self.prepared.rows.as_ref().map_or(0, |rows| rows.len() as u64);
        let requests = phases.iter().try_fold(0, |sum: u64, phase| match phase.length {
            Length::Requests(count) => Some(sum.saturating_add(count)),
            Length::TraceEnd => Some(rows.max(sum)),
            Length::Time(_) | Length::Steady(_) => None,
        });
        let share = |part: u64, all: u64| part as f64 / all.max(1) as f64;
        if let Some(requests) = requests {
            return share(issued, requests);
        }
        if let Some(planned) = self.scenario.planned_time()
            && self.prepared.warm_phase == self.scenario.warm_start()
        {
            // The first row begins after the items of a warm start were stored.
            let core = self.world.core();
            let began = core
                .recorder
                .series()
                .first()
                .map_or(now as f64, |row| row.t * 1e9);
            return (now as f64 - began).max(0.0) / nanos(planned).max(1) as f64;
        }
        let (began, first) = self.phase_started;
        let of_phase = match self.length_of(self.phase_number) {
            Length::Time(length) | Length::Steady(length) => share(now - began, nanos(length)),
            Length::Requests(count) => share(issued - first, count),
            Length::TraceEnd => share(issued - first, rows.saturating_sub(first)),
        };
        (self.phase_number as f64 + of_phase.min(1.0)) / phases.len() as f64
    }

    /// Whether the hit rate of the phase that began with this row stands still. It looks only from `next_look` rows on.
    fn is_steady(&self, first_row: usize, next_look: &mut usize) -> bool {
        let core = self.world.core();
        let rows = &core.recorder.series()[first_row..];
        if rows.len() < *next_look {
            return false;
        }
        *next_look = rows.len() + rows.len().div_ceil(STEADY_LOOKS);
        stands_still(&Vec::from_iter(rows.iter().map(point)))
    }

    /// Notes the servers as they are from the next get on. `began_get` is the first get during their change.
    pub(super) fn note_pool(&mut self, began_get: Option<u64>) {
        let members = self.fleet.members();
        let from_get = self.world.core().recorder.totals().gets;
        self.pools.push(Pool {
            from_get,
            began_get: began_get.unwrap_or(from_get),
            servers: members.len(),
            is_whole: members.iter().all(|number| self.fleet.nodes[*number].reachable),
        });
    }

    /// Records whether the rate just tried met the latency and error limits.
    fn end_probe(&mut self, search: &Search, rate: f64) {
        let (totals, latency_us, lag_us) = self.world.core().recorder.phase_so_far(search.quantile);
        let errors = totals.failed() as f64 / totals.offered.max(1) as f64;
        let held = u128::from(latency_us) <= search.limit.0.as_micros() && errors <= ERRORS_MAX;
        let end = if held { "holds" } else { "does not hold" };
        self.world.log(&format!(
            "{rate:.0} requests/s: {:.2} ms, {end}",
            latency_us as f64 / 1e3
        ));
        self.probes.push(Probe {
            rate,
            latency_us,
            lag_us,
            held,
        });
    }

    /// Drains in-flight requests and takes a final sample of the node statistics.
    async fn settle(&mut self) {
        self.drain().await;
        self.world.with(|core, now| core.recorder.finish(now, 0));
        self.world.final_sample().await;
    }

    /// Stops the load, and waits for the requests in flight.
    pub(super) async fn drain(&mut self) {
        self.world.with(|core, _| core.stop());
        let timeout = self.scenario.load.timeout.0 + self.scenario.backend.timeout.0 + DRAIN_GRACE;
        let deadline = self.world.now() + nanos(timeout);
        while self.world.core().in_flight() > 0 && self.world.now() < deadline {
            self.world.wait(deadline).await;
        }
    }

    /// Builds the outcome from everything measured so far.
    pub(super) fn outcome(&self) -> RunResult {
        let mut outcome = facts(self.scenario, self.prepared);
        let core = self.world.core();
        let (run, phases) = core.recorder.spans();
        outcome.series = core.recorder.series().to_vec();
        outcome.windows = core.recorder.windows();
        outcome.interrupted = self.interrupted;
        outcome.started_unix_seconds = self.started_unix_seconds;
        outcome.elapsed_seconds = self.world.now() as f64 / 1e9;
        outcome.examples.clone_from(&core.examples);
        outcome.probes.clone_from(&self.probes);
        outcome.predicted.clone_from(&self.predicted);
        if core.is_open_loop() {
            outcome.generator.late = match &self.scenario.search {
                Some(search) => late_in_search(&self.probes, search),
                None => late(&run),
            };
            let timeout_us = self.scenario.load.timeout.0.as_micros();
            outcome.generator.was_starved =
                run.lag.p99_us > LAG_P99_MAX_US || 2 * u128::from(run.lag.max_us) > timeout_us;
        }
        outcome.unpaced = !core.is_open_loop();
        outcome.facts.database = core.database(&phases, self.prepared.one_in());
        outcome.measured = Figures {
            measured_phases: None,
            events: Vec::new(),
            metastable: is_metastable(
                &outcome.series,
                &phases,
                self.fired.last(),
                core.backend_capacity()
                    .map(|capacity| capacity / self.prepared.one_in().max(1.0)),
            ),
            miss_limit: None,
            workloads: Vec::new(),
            run,
            phases,
        };
        let summaries = summaries(&self.fired, &core.recorder, self.prepared.one_in());
        for (summary, fired) in summaries.into_iter().zip(&self.fired) {
            outcome.add_event(summary, fired.label.clone(), fired.began_seconds);
        }
        let seen = self
            .seen()
            .into_iter()
            .map(|mark| (mark.clone(), Label::Text(mark.label)));
        for (mark, label) in self.returns.iter().cloned().chain(seen) {
            let at_seconds = mark.at_seconds;
            outcome.add_event(mark, label, at_seconds);
        }
        self.prepared.add_caveats(&mut outcome, core.issued());
        // A real run of named workloads has no simulation that could leave something out.
        if !W::IS_REAL || self.scenario.workloads.is_empty() {
            outcome.add_caveats(left_out(self.scenario, self.behaviour));
        }
        outcome.add_caveats(crate::model::jitter::range(self.scenario, self.behaviour));
        drop(core);
        self.world.complete(&mut outcome);
        if self.prepared.one_in() > 1.0 {
            let core = self.world.core();
            let protects = self
                .behaviour
                .router
                .as_ref()
                .is_some_and(|router| router.protect_database != router::ProtectDatabase::Off);
            let is_needed = core.has_sample_overloaded_backend()
                || outcome.measured.miss_limit.is_some()
                || !self.herds.is_empty();
            let limited = (protects && is_needed).then_some("`--protect-database` acts on the whole load");
            outcome.add_caveats(scale::doubt(
                self.scenario,
                limited.or(core.doubt_of_sample(self.world.now())),
            ));
        }
        outcome
    }
}

fn is_one_change(one: &Event, other: &Event) -> bool {
    let stop = |event: &Event| match event.action {
        Action::StopNode {
            zone: None,
            each: false,
            down,
            warm,
            ..
        } => Some((down, warm)),
        _ => None,
    };
    let are_alike = match (&one.action, &other.action) {
        (Action::RemoveNode { .. }, Action::RemoveNode { .. })
        | (Action::ReplaceNode { .. }, Action::ReplaceNode { .. }) => true,
        _ => stop(one).is_some() && stop(one) == stop(other),
    };
    are_alike && (one.phase, one.offset) == (other.phase, other.offset)
}

/// Adds to each event what the hit rate did after it. Each get stands for `one_in` gets of the site.
fn summaries(all: &[Fired], recorder: &Recorder, one_in: f64) -> Vec<EventSummary> {
    // The hit rate from before an earlier change, for as long as it has not come back, and that change's epoch.
    let mut awaited: Option<(f64, usize)> = None;
    let summary = |(place, fired): (usize, &Fired)| {
        let mut summary = fired.summary.clone();
        let Some(epoch) = fired.epoch else {
            return summary;
        };
        let higher = awaited.filter(|(earlier, _)| Some(*earlier) > summary.baseline);
        let (earlier, earlier_epoch) = higher.unzip();
        let baseline = earlier.or(summary.baseline);
        let baseline_of = earlier_epoch.unwrap_or(epoch);
        // Items expire with or without a change, unless the change itself, or one that overlaps it, makes them.
        let overlapping = all[place + 1..].iter().take_while(|later| later.epoch.is_none());
        let expires_items = overlapping
            .chain([fired])
            .any(|one| one.summary.action == "expire");
        let expiry = match summary.is_change() && !expires_items {
            true => Expired::LeftOut { baseline_of },
            false => Expired::Counted,
        };
        summary.after = recorder.after(epoch, baseline, fired.felt_after_seconds, expiry);
        if let Some(price) = fired.price {
            price.apply(&mut summary.after);
            // The price is counted, so it needs no whole window.
            summary.after.minimum = summary.after.minimum.or(recorder.hit_rate_of(epoch));
        }
        summary.after.earlier_baseline = summary.after.minimum.and(earlier);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a small count"
        )]
        let first = |steps: f64| recorder.first(epoch, (steps / one_in).round() as u64 * STEP);
        [summary.first_1k, summary.first_5k, summary.first_20k] = [1.0, 5.0, 20.0].map(first);
        // Fewer servers may hit less for good.
        let is_over =
            summary.action == "remove_node" || matches!(summary.after.recovery, Recovery::After { .. });
        awaited = if is_over {
            None
        } else {
            baseline.zip(Some(baseline_of))
        };
        summary
    };
    all.iter().enumerate().map(summary).collect()
}

fn point(row: &Row) -> Point {
    Point {
        hits: row.hits,
        misses: row.misses,
        ..Point::default()
    }
}

/// Returns a reason if the generator fell behind so far that timing results are invalid.
fn late(run: &Span) -> Option<String> {
    let dropped = run.totals.dropped as f64 / run.totals.offered.max(1) as f64;
    if dropped > DROPPED_MAX {
        return Some(format!(
            "{:.1} % of the requests were never sent",
            dropped * 100.0
        ));
    }
    (run.lag.p99_us > LAG_P99_MAX_US).then(|| {
        format!(
            "1 % of the requests were sent at least {} ms late",
            run.lag.p99_us / 1000
        )
    })
}

/// Returns a reason if the load generator, not the cluster, limited a capacity search: at the lowest failing
/// rate its send delay used over half of the latency limit.
fn late_in_search(probes: &[Probe], search: &Search) -> Option<String> {
    let found = highest_held(probes);
    let beyond = probes.iter().filter(|probe| !probe.held && probe.rate > found);
    let edge = beyond.min_by(|a, b| a.rate.total_cmp(&b.rate).then(b.lag_us.cmp(&a.lag_us)))?;
    (u128::from(edge.lag_us) * 2 > search.limit.0.as_micros()).then(|| {
        let late = edge.lag_us as f64 / 1e3;
        format!("at {:.0} requests/s they were sent {late:.1} ms late", edge.rate)
    })
}

fn highest_held(probes: &[Probe]) -> f64 {
    let held = probes.iter().filter(|probe| probe.held);
    held.map(|probe| probe.rate).fold(0.0, f64::max)
}

/// Returns whether the overload outlived its cause: long after the last event, the backing store is still
/// saturated and requests still fail.
fn is_metastable(series: &[Row], phases: &[Span], last: Option<&Fired>, capacity: Option<f64>) -> bool {
    let baseline = phases.iter().find(|phase| phase.kind == "baseline");
    let (Some(capacity), Some(last), Some(baseline)) = (capacity, last, baseline) else {
        return false;
    };
    let mean = |rows: &[&Row], part: fn(&Row) -> f64| {
        rows.iter().map(|row| part(row)).sum::<f64>() / rows.len().max(1) as f64
    };
    let good = |row: &Row| row.done as f64 - row.failed as f64;
    let after = last.summary.at_seconds + METASTABLE_AFTER_SECONDS;
    let after: Vec<&Row> = series
        .iter()
        .filter(|row| row.t >= after && row.seconds > 0.9)
        .collect();
    let before: Vec<&Row> = series.iter().filter(|row| row.phase == baseline.name).collect();
    after.len() >= METASTABLE_ROWS_MIN
        && mean(&after, good) < 0.9 * mean(&before, good)
        && mean(&after, |row| row.backend_reads as f64) >= 0.95 * capacity
}

/// Returns the next rate to try, or `None` when the search is done. The rate doubles until it fails, then is
/// bisected on a log scale. A failing rate is retried once, to rule out brief noise from other processes.
fn next_rate(probes: &[Probe], search: &Search) -> Option<f64> {
    let same = |probe: &&Probe, rate: f64| probe.rate.total_cmp(&rate).is_eq();
    let failures = |rate: f64| {
        probes
            .iter()
            .filter(|probe| same(probe, rate) && !probe.held)
            .count()
    };
    if let Some(last) = probes
        .last()
        .filter(|last| !last.held && failures(last.rate) < TRIES)
    {
        return Some(last.rate);
    }
    let low = highest_held(probes);
    let failed = probes
        .iter()
        .map(|probe| probe.rate)
        .filter(|rate| *rate > low && failures(*rate) >= TRIES);
    let high = failed.fold(f64::INFINITY, f64::min);
    if low >= search.to || high <= search.from || high / low < CLOSE {
        return None;
    }
    Some(match (low > 0.0, high.is_finite()) {
        (false, _) => search.from,
        (true, false) => (2.0 * low).min(search.to),
        (true, true) => (low * high).sqrt(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{highest_held, late_in_search, next_rate};
    use crate::measure::outcome::Probe;
    use crate::scenario::{Search, Time};

    /// Runs a rate search against a mock cluster with this `capacity`. Returns the rates tried and the
    /// highest that passed. With `busy`, the first try of each rate fails.
    fn search(capacity: f64, busy: bool) -> (Vec<f64>, f64) {
        let search = Search {
            limit: Time(Duration::from_millis(5)),
            quantile: 0.99,
            from: 500.0,
            to: 5000.0,
        };
        let mut probes: Vec<Probe> = Vec::new();
        while let Some(rate) = next_rate(&probes, &search) {
            assert!((search.from..=search.to).contains(&rate), "{rate}");
            let first = !probes.iter().any(|probe| probe.rate.total_cmp(&rate).is_eq());
            probes.push(Probe {
                rate,
                held: rate <= capacity && !(busy && first),
                ..Probe::default()
            });
        }
        let found = highest_held(&probes);
        (probes.iter().map(|probe| probe.rate.round()).collect(), found)
    }

    #[test]
    fn a_search_is_void_where_the_generator_used_up_the_limit() {
        let search = Search {
            limit: Time(Duration::from_millis(5)),
            quantile: 0.99,
            from: 500.0,
            to: 5000.0,
        };
        let probe = |rate, lag_us, held| Probe {
            rate,
            latency_us: 6_000,
            lag_us,
            held,
        };
        for (probes, late) in [
            (vec![probe(500.0, 200, false), probe(500.0, 4_000, false)], true),
            (
                vec![
                    probe(500.0, 4_000, false),
                    probe(500.0, 100, true),
                    probe(1000.0, 300, false),
                ],
                false,
            ),
            (vec![probe(5000.0, 4_000, true)], false),
        ] {
            assert_eq!(late_in_search(&probes, &search).is_some(), late, "{probes:?}");
        }
    }

    #[test]
    fn the_edge_is_found_to_three_percent_in_a_handful_of_steps() {
        assert_eq!(
            search(1e9, false),
            (vec![500.0, 1000.0, 2000.0, 4000.0, 5000.0], 5000.0)
        );
        assert_eq!(
            search(100.0, false),
            (vec![500.0, 500.0], 0.0),
            "not even the lowest"
        );
        for capacity in [600.0, 1_000.0, 2_500.0, 4_900.0] {
            let (tried, found) = search(capacity, false);
            assert!(
                found <= capacity && capacity < found * 1.03,
                "{capacity}: {found}"
            );
            assert!(tried.len() <= 15, "{capacity}: {tried:?}");
        }
        assert!(
            search(1e9, true).1 >= 5000.0,
            "one bad moment does not end the search"
        );
    }
}

//! Defines `Outcome`, which holds the figures of a run as `run.json` has them.
//!
//! Hit rates and shares are fractions from 0 to 1, times are seconds since
//! the start of the run, and latencies are microseconds. A value that was not measured is `None`, never zero.
//! "Never recovered" is a separate value.

use serde::{Deserialize, Serialize};

use super::workloads::{Checks, Kind};

/// The version of the `run.json` schema. Increment it when a field is changed or removed, but not when one is
/// added.
pub(crate) const SCHEMA_VERSION: u32 = 2;

/// The complete results of one run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    /// The [`SCHEMA_VERSION`] of the program that wrote this file.
    pub schema: u32,
    /// The scenario's name.
    pub scenario: String,
    pub description: String,
    /// The seed from which all of the run's random numbers were derived.
    pub seed: u64,
    /// When the run began, Unix seconds.
    pub started_unix_seconds: u64,
    /// The run's duration, including cluster startup and shutdown.
    pub elapsed_seconds: f64,
    /// Whether the run was interrupted. If so, the results cover only the load until then.
    pub interrupted: bool,
    /// Whether this was a dry run, in which the cluster, the clients and the clock were simulated.
    pub simulated: bool,
    /// Whether clients sent each request as soon as an earlier one was answered, instead of at a fixed rate.
    pub unpaced: bool,
    /// One-line descriptions of the cluster and the workload.
    pub cluster: String,
    pub workload: String,
    /// A description of the program version, the machine and the command line.
    pub environment: String,
    pub measured: Figures,
    /// The results that a simulation predicted for this run.
    pub predicted: Option<Figures>,
    /// For a metastable run: the results of simulating it again with routers that reject misses above their
    /// limit.
    pub protected: Option<Figures>,
    /// The suggested setting changes that reduced database reads in a simulation. `None` if none could be
    /// simulated.
    pub remedies: Option<Vec<Remedy>>,
    /// Sentences on how the workload differs from its trace.
    pub caveats: Vec<String>,
    /// Whether those differences make the hit rate higher than that of the recorded traffic.
    pub hits_too_often: bool,
    /// The highest request rate that a capacity search was allowed to try.
    pub search_end: Option<f64>,
    /// The reason why there is no prediction, if there is none.
    pub unpredictable: Option<String>,
    /// The run's time series, with one row per second (the last may be shorter). `windows` has one row per
    /// fixed number of gets instead.
    pub series: Vec<Row>,
    pub windows: Vec<Row>,
    /// Server statistics, with one row per node and second.
    pub nodes: Vec<NodeRow>,
    pub generator: Generator,
    /// Descriptions of the first wrong or stale values that were read.
    pub examples: Vec<String>,
    /// The request rates that a capacity search tried, with their results.
    pub probes: Vec<Probe>,
    pub thresholds: Vec<ThresholdResult>,
}

impl Outcome {
    /// Takes back the reason "evicted" if no server has evicted anything. The reason of those misses is then unknown.
    pub(crate) fn doubt_evictions(&mut self) {
        if self.nodes.iter().all(|row| row.evictions == 0) {
            self.measured_misses().for_each(|misses| misses.evicted = 0);
        }
    }

    /// For a run whose changes were all warm. A key that was evicted has no item to copy, so its miss is no cost of
    /// moving. On servers that evict nothing, such a miss shows a failed copy, and keeps its reason.
    pub(crate) fn blame_evictions_for_moved_keys(&mut self) {
        if self.measured.run.totals.misses_by_reason.evicted > 0 {
            self.measured_misses()
                .for_each(|misses| misses.evicted += std::mem::take(&mut misses.remapped));
        }
    }

    /// Gives `run.json` the derived figures that reports and thresholds have: recoveries, and sums of the measured phases.
    pub(crate) fn store_derived(&mut self) {
        let figures = [
            Some(&mut self.measured),
            self.predicted.as_mut(),
            self.protected.as_mut(),
        ];
        for figures in figures.into_iter().flatten() {
            for event in &mut figures.events {
                event.after.recovery = event.recovery();
            }
            figures.sum_measured_phases();
        }
    }

    /// The reasons of the run, of its phases and of its charts.
    fn measured_misses(&mut self) -> impl Iterator<Item = &mut MissCounts> {
        let spans = self.measured.phases.iter_mut().chain([&mut self.measured.run]);
        let rows = self.series.iter_mut().chain(&mut self.windows);
        let of_spans = spans.map(|span| &mut span.totals.misses_by_reason);
        of_spans.chain(rows.map(|row| &mut row.misses_by_reason))
    }
}

/// The measured or predicted results of a run, from which metrics are computed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    pub run: Span,
    /// The sum of the [measured phases](Self::measured_phases). `None` if they are the whole run, and until its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measured_phases: Option<Span>,
    /// The results of each phase, in the order the phases ran.
    pub phases: Vec<Span>,
    /// The results of each event, in the order the events fired.
    pub events: Vec<EventSummary>,
    /// Whether the backing store stayed overloaded after the cause of the overload was gone.
    pub metastable: bool,
    /// For simulations only: the median of the routers' combined limit on misses that may reach the database,
    /// over the times when a limit was reached.
    pub miss_limit: Option<u64>,
    /// The results of the named workloads. A simulation has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<WorkloadFigures>,
}

impl Figures {
    /// The phases of the kind `measure`. If there are none, all but the warm-up.
    pub(crate) fn measured_phases(&self) -> impl Iterator<Item = &Span> {
        let has_read = |phase: &&Span| phase.totals.gets > 0;
        let is_measured = |phase: &Span| phase.kind == "measure";
        let any = self.phases.iter().filter(has_read).any(is_measured);
        let phases = self.phases.iter().filter(has_read);
        phases.filter(move |phase| {
            if any {
                is_measured(phase)
            } else {
                phase.kind != "warmup"
            }
        })
    }

    /// The misses that the cache has anyway while its changes cost hits. Unlike all misses, they do not grow with
    /// the length of the run. A cost that has no end takes all misses of the measured phases.
    pub(crate) fn misses_during_changes(&self) -> f64 {
        let costly = self.events.iter().filter(|event| event.cost() >= 1.0);
        let usual = costly.map(|event| match event.after.extra_reads_within {
            Recovery::After { gets, .. } => Some((1.0 - event.baseline?) * gets as f64),
            Recovery::Never | Recovery::Unknown => None,
        });
        usual
            .sum::<Option<f64>>()
            .unwrap_or(self.measured_totals().misses as f64)
    }

    /// The totals of the measured phases, or of the whole run if it has only a warm-up.
    #[must_use]
    pub(crate) fn measured_totals(&self) -> Totals {
        let totals = self.measured_phases().map(|phase| phase.totals);
        totals.reduce(Totals::plus).unwrap_or(self.run.totals)
    }

    fn sum_measured_phases(&mut self) {
        if self.measured_totals().gets >= self.run.totals.gets {
            return;
        }
        let names = Vec::from_iter(self.measured_phases().map(|phase| phase.name.clone()));
        let sum = |phases: &[Span]| {
            let measured = phases.iter().filter(|phase| names.contains(&phase.name));
            measured.cloned().reduce(Span::plus)
        };
        self.measured_phases = sum(&self.phases);
        for workload in &mut self.workloads {
            workload.measured_phases = sum(&workload.phases);
        }
    }
}

/// Stands for the sum of the measured phases wherever a phase is named.
pub(crate) const MEASURED_PHASES: &str = "(measured phases)";

/// A piece of advice for the report, with the simulated database reads before and after following it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remedy {
    pub advice: String,
    /// Whether the database reads are those of the busiest second, rather than of all measured phases.
    pub is_of_peak: bool,
    pub before: f64,
    pub after: f64,
}

/// Counters, hit rates and latencies for the whole run or for one phase.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Span {
    pub name: String,
    /// The phase's kind: `warmup`, `baseline`, `measure`, `search` or `cooldown`. Empty for the whole run.
    pub kind: String,
    pub start_seconds: f64,
    pub end_seconds: f64,
    pub totals: Totals,
    /// The lowest hit rate in any measurement window. `hit_rate_max` is the highest.
    pub hit_rate_min: Option<f64>,
    pub hit_rate_max: Option<f64>,
    /// Whether the hit rate was constant within random noise.
    pub is_steady: Option<bool>,
    /// The most reads of the backing store in any one second.
    pub backend_peak: Option<f64>,
    /// Time from a request's scheduled start until the client has the value, including any backing store
    /// read.
    pub latency: Percentiles,
    /// Time from sending a request until the cache's reply.
    pub service: Percentiles,
    /// Time from a request's scheduled start until it was sent, which shows how late the generator was.
    pub lag: Percentiles,
    #[serde(skip_serializing_if = "Checks::is_empty")]
    pub checks: Checks,
}

impl Span {
    /// Adds a later phase. The sum has no name, and no percentiles, which cannot be added up.
    fn plus(mut self, later: Self) -> Self {
        let extreme = |one: Option<f64>, other, choose: fn(f64, f64) -> f64| {
            one.into_iter().chain(other).reduce(choose)
        };
        self.checks.add(&later.checks);
        Self {
            start_seconds: self.start_seconds,
            end_seconds: later.end_seconds,
            totals: self.totals.plus(later.totals),
            hit_rate_min: extreme(self.hit_rate_min, later.hit_rate_min, f64::min),
            hit_rate_max: extreme(self.hit_rate_max, later.hit_rate_max, f64::max),
            backend_peak: extreme(self.backend_peak, later.backend_peak, f64::max),
            checks: self.checks,
            ..Self::default()
        }
    }
}

/// Summary of a latency histogram, in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Percentiles {
    pub count: u64,
    pub mean_us: f64,
    pub p50_us: u64,
    pub p90_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
}

/// Request counters. Each counts client-visible requests, unless its name says otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Totals {
    /// Number of scheduled requests, whether they were sent or dropped.
    pub offered: u64,
    /// Number of requests that got a reply other than an error.
    pub done: u64,
    pub gets: u64,
    pub hits: u64,
    pub misses: u64,
    /// Number of sets in the workload itself, excluding those that fill a miss.
    pub sets: u64,
    pub deletes: u64,
    /// Sets sent to fill a miss, and those that failed. A failed fill is not a client error, because the
    /// client already has the value.
    pub fills: u64,
    pub fill_errors: u64,
    /// Number of requests that got an error reply or whose connection broke.
    pub errors: u64,
    /// Number of requests that timed out.
    pub timeouts: u64,
    /// Sets, deletes and fills that timed out. A server may still carry them out, even after a later write of the key.
    pub abandoned_writes: u64,
    /// Number of scheduled requests that were never sent because `max_in_flight` was reached.
    pub dropped: u64,
    /// Backing store reads, and how many of them failed or timed out.
    pub backend_reads: u64,
    pub backend_failed: u64,
    /// Hits whose value was verified, and those with a wrong value: another key's, corrupt, or a version
    /// never written.
    pub verified: u64,
    pub mismatches: u64,
    /// Hits that returned a version that an acknowledged write had replaced before the get was sent.
    /// `lost_deletes` counts those where the key's last change was a delete.
    pub stale_reads: u64,
    pub lost_deletes: u64,
    pub misses_by_reason: MissCounts,
}

impl Totals {
    fn plus(mut self, other: Self) -> Self {
        self.misses_by_reason.add(&other.misses_by_reason);
        Self {
            offered: self.offered + other.offered,
            done: self.done + other.done,
            gets: self.gets + other.gets,
            hits: self.hits + other.hits,
            misses: self.misses + other.misses,
            sets: self.sets + other.sets,
            deletes: self.deletes + other.deletes,
            fills: self.fills + other.fills,
            fill_errors: self.fill_errors + other.fill_errors,
            errors: self.errors + other.errors,
            timeouts: self.timeouts + other.timeouts,
            abandoned_writes: self.abandoned_writes + other.abandoned_writes,
            dropped: self.dropped + other.dropped,
            backend_reads: self.backend_reads + other.backend_reads,
            backend_failed: self.backend_failed + other.backend_failed,
            verified: self.verified + other.verified,
            mismatches: self.mismatches + other.mismatches,
            stale_reads: self.stale_reads + other.stale_reads,
            lost_deletes: self.lost_deletes + other.lost_deletes,
            misses_by_reason: self.misses_by_reason,
        }
    }

    /// Returns hits divided by hits, misses and failed gets. Returns `None` if no get has ended.
    #[must_use]
    pub(crate) fn hit_rate(&self) -> Option<f64> {
        ratio(self.hits, self.hits + self.misses + self.failed_gets())
    }

    /// The gets that got an error or timed out. The other gets without a result are still in flight.
    fn failed_gets(&self) -> u64 {
        let without_result = self.gets.saturating_sub(self.hits + self.misses);
        without_result.min(self.errors + self.timeouts)
    }

    /// The misses for which there is no evidence of a reason.
    pub(crate) fn unknown_misses(&self) -> u64 {
        let known: u64 = self.misses_by_reason.named().iter().map(|(_, count)| count).sum();
        self.misses.saturating_sub(known)
    }

    /// The database reads of clients whose get failed or timed out.
    pub(crate) fn reads_after_failures(&self) -> u64 {
        self.failed_gets()
            .min(self.backend_reads.saturating_sub(self.misses))
    }

    /// Errors, timeouts and dropped requests combined.
    #[must_use]
    pub(crate) fn failed(&self) -> u64 {
        self.errors + self.timeouts + self.dropped
    }
}

/// Returns `part / whole`, or `None` if `whole` is 0.
#[must_use]
pub(crate) fn ratio(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

/// Miss counts by reason. Each miss is counted under at most one reason. The reason of the others is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MissCounts {
    /// Misses on keys that were never stored in this run.
    pub compulsory: u64,
    /// Misses on keys that a client had deleted.
    pub invalidated: u64,
    /// Misses on keys whose TTL had run out.
    pub expired: u64,
    /// Misses because the key's node, or every replica, had lost its items or was unreachable.
    pub node_cold: u64,
    /// Misses because the key was assigned to another node after it was stored.
    pub remapped: u64,
    /// Misses with no other explanation, while a server has evicted items.
    pub evicted: u64,
}

impl MissCounts {
    /// The name and count of each miss reason.
    #[must_use]
    pub(crate) fn named(&self) -> [(&'static str, u64); 6] {
        [
            ("compulsory", self.compulsory),
            ("invalidated", self.invalidated),
            ("expired", self.expired),
            ("node_cold", self.node_cold),
            ("remapped", self.remapped),
            ("evicted", self.evicted),
        ]
    }

    /// Returns the number of misses caused by cluster changes: remapped keys and cold nodes.
    #[must_use]
    pub(crate) fn of_changes(&self) -> u64 {
        self.remapped + self.node_cold
    }
}

/// The measured effect of one scenario event on the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EventSummary {
    /// The event's action name, such as `add_node` or `flush`.
    pub action: String,
    /// A human-readable label for the event, such as `add node node5`.
    pub label: String,
    /// The name of the phase in which the event fired.
    pub phase: String,
    pub at_seconds: f64,
    /// The sequence number of the first get after the event.
    pub at_get: u64,
    /// The error message, if the event failed.
    pub error: Option<String>,
    /// The fraction of the keys requested so far that the event moved to another node.
    pub remapped: Option<f64>,
    /// The hit rate just before the event. `None` if the event overlaps the change before it. That change then has
    /// the figures of both.
    pub baseline: Option<f64>,
    pub after: After,
    /// Hit rate over the first 1,000, 5,000 and 20,000 gets after the event. `None` if there were fewer.
    pub first_1k: Option<f64>,
    pub first_5k: Option<f64>,
    pub first_20k: Option<f64>,
}

impl EventSummary {
    /// The number of hits that the event cost: its total loss, or its temporary loss if that is larger.
    #[must_use]
    pub(crate) fn cost(&self) -> f64 {
        let extra = self.after.extra_reads.or(self.after.excess_misses).unwrap_or(0.0);
        self.after
            .effect
            .map_or(extra, |effect| extra.max(effect.lost).max(effect.passing))
    }

    /// The database reads that the event caused, as a whole number. Negative if it saved some.
    pub(crate) fn extra_reads(&self) -> Option<f64> {
        let after = self.after;
        // Results of earlier releases have a saving only in `effect`.
        let exact = after.effect.map(|effect| effect.lost - effect.spared);
        let reads = exact.or(after.extra_reads).or(after.excess_misses)?;
        // Adding zero turns -0 into 0.
        Some(reads.round() + 0.0)
    }

    /// When the hit rate was back: its misses stay within [`BACK`](crate::workload::long_run::BACK) of the usual ones. It
    /// is not back while the run without the changes still hits more. One that did not fall needed no time.
    pub(crate) fn recovery(&self) -> Recovery {
        let after = self.after;
        match (after.effect.and_then(|effect| effect.lasting), after.recovery) {
            (Some([with, without]), _) if with < without => Recovery::Never,
            (_, Recovery::After { .. }) if !after.fell && after.extra_reads.is_some() => Recovery::After {
                seconds: 0.0,
                gets: 0,
            },
            (_, recovery) => recovery,
        }
    }

    /// Whether the event acts on the servers or their items, rather than on the load or the database.
    pub(crate) fn is_change(&self) -> bool {
        is_change(&self.action)
    }

    /// Whether the event overlaps the change before it, which then has the figures of both.
    pub(crate) fn shares_price(&self) -> bool {
        self.is_change() && self.baseline.is_none()
    }
}

/// Whether the action with this name acts on the servers or their items.
pub(crate) fn is_change(action: &str) -> bool {
    !matches!(action, "load" | "backend" | "mark" | "down")
}

/// An event's effect on hits, compared with the same requests in a run with only the earlier changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Effect {
    /// The total number of hits that the event cost. Negative if hits were gained.
    pub lost: f64,
    /// The lost hits that did not read the database, for example because a router refused them. Negative if
    /// clients repeated their database reads.
    pub spared: f64,
    /// The hits lost temporarily, until the cache had settled. A permanent drop in hit rate is not included.
    pub passing: f64,
    /// The final hit rates of the runs with and without the cluster changes, if they still differ.
    pub lasting: Option<[f64; 2]>,
}

/// How the hit rate developed between an event and the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct After {
    /// The lowest window hit rate before recovery, or before the end if there was none.
    pub minimum: Option<f64>,
    /// The most database reads per get in any window.
    pub reads_max: Option<f64>,
    /// The hit rate from before an earlier change, if it had not come back before this one. Recovery then means
    /// a return to that hit rate.
    pub earlier_baseline: Option<f64>,
    pub recovery: Recovery,
    /// When the hit rate was back at 95 % of its level before the event.
    pub recovery_95: Recovery,
    /// Misses above the baseline rate, from the event until recovery.
    pub excess_misses: Option<f64>,
    /// Whether the hit rate fell by more than random noise.
    pub fell: bool,
    /// The number of database reads that the event caused. Negative if it saved some.
    ///
    /// It follows from `effect`, if that is known. Otherwise it is the misses on servers that were
    /// new, empty or unreachable. `excess_misses` replaces that count if it is higher or if items were
    /// evicted.
    pub extra_reads: Option<f64>,
    /// Time from the event until 90 % of the extra reads had occurred.
    pub extra_reads_within: Recovery,
    /// The final hit rate, if it has stabilized.
    pub level: Option<f64>,
    pub effect: Option<Effect>,
}

impl After {
    /// Takes the lost hits and the extra reads of `other`, and keeps its own hit rates.
    pub(crate) fn take_cost_of(&mut self, other: &Self) {
        let lasting = self.effect.and_then(|effect| effect.lasting);
        self.effect = other.effect.map(|effect| Effect { lasting, ..effect });
        self.extra_reads = other.extra_reads;
        self.extra_reads_within = other.extra_reads_within;
    }
}

/// When the miss rate returned to its level before the event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub(crate) enum Recovery {
    /// Recovery cannot be determined, because there is no baseline or no data.
    #[default]
    Unknown,
    /// The hit rate did not recover before the next event or the end of the run. Thresholds treat this as
    /// infinite.
    Never,
    /// The hit rate recovered. The fields count from the event to the end of the first recovered window.
    After { seconds: f64, gets: u64 },
}

impl Recovery {
    /// The time until the recovery, which is infinite if it never came.
    pub(crate) const fn seconds(self) -> Option<f64> {
        match self {
            Self::After { seconds, .. } => Some(seconds),
            Self::Never => Some(f64::INFINITY),
            Self::Unknown => None,
        }
    }

    /// The same as a number of gets.
    pub(crate) const fn gets(self) -> Option<f64> {
        match self {
            Self::After { gets, .. } => Some(gets as f64),
            Self::Never => Some(f64::INFINITY),
            Self::Unknown => None,
        }
    }
}

/// The measurements for one second of the run, or for one window of gets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Row {
    /// The row's start time in seconds. `seconds` is its duration.
    pub t: f64,
    pub seconds: f64,
    /// The sequence number of the first get in this row.
    pub first_get: u64,
    pub phase: String,
    pub offered: u64,
    pub done: u64,
    pub hits: u64,
    pub misses: u64,
    pub failed: u64,
    pub stale: u64,
    pub misses_by_reason: MissCounts,
    /// The hit rate that the simulation predicted for this row's gets.
    pub predicted: Option<f64>,
    /// Backing store reads in this row, and the queue length at its end.
    pub backend_reads: u64,
    pub backend_queue: u64,
    pub p50_us: u64,
    pub p99_us: u64,
}

impl Row {
    /// The gets of a window. In a row of one second, `failed` counts other requests too.
    pub(crate) fn gets_of_window(&self) -> u64 {
        self.hits + self.misses + self.failed
    }

    /// The hit rate of the gets that were answered.
    #[must_use]
    pub(crate) fn hit_rate(&self) -> Option<f64> {
        ratio(self.hits, self.hits + self.misses)
    }
}

/// One second's sample of a node, taken from its `stats` and from `/proc`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeRow {
    pub t: f64,
    pub node: String,
    pub up: bool,
    /// Gets since the node's previous sample. `hits` and `evictions` are deltas too.
    pub gets: u64,
    pub hits: u64,
    pub evictions: u64,
    /// Current item count and bytes, not deltas.
    pub items: u64,
    pub bytes: u64,
    /// Resident memory, and CPU seconds since the last row. Only known for processes that loadtest started.
    pub rss_bytes: Option<u64>,
    pub cpu_seconds: Option<f64>,
}

/// Whether the generator kept its schedule. If it did not, latencies are invalid but hit rates remain valid.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Generator {
    /// The reason why timing results are invalid, if they are.
    pub late: Option<String>,
    /// Whether the machine was too busy for the generator to send on time.
    pub was_starved: bool,
    /// CPU seconds that the load generator used during the run.
    pub cpu_seconds: f64,
}

/// The result of one request rate tried in a capacity search.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Probe {
    pub rate: f64,
    /// Latency at the search's quantile. `lag_us` is the generator's lag at the same quantile.
    pub latency_us: u64,
    pub lag_us: u64,
    pub held: bool,
}

/// The result of evaluating one threshold after the run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ThresholdResult {
    pub expr: String,
    /// A human-readable form of the expression, with metric titles instead of names.
    pub words: String,
    pub why: String,
    pub end: ThresholdEnd,
    /// The comparison with its actual values, such as `0.661 >= 0.543`.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ThresholdEnd {
    Held,
    #[default]
    Failed,
    /// The threshold was not judged, because the machine was too busy or a simulation cannot tell.
    Void,
}

/// The results of one named workload. It has the spans of a run, so the same metrics read them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WorkloadFigures {
    pub name: String,
    pub kind: Kind,
    pub run: Span,
    /// As in [`Figures`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured_phases: Option<Span>,
    pub phases: Vec<Span>,
}

impl WorkloadFigures {
    /// The span of a phase, or of the whole run if `phase` is empty.
    pub(crate) fn span(&self, phase: &str) -> Option<&Span> {
        match phase {
            "" => Some(&self.run),
            MEASURED_PHASES => self.measured_phases.as_ref(),
            _ => self.phases.iter().find(|span| span.name == phase),
        }
    }
}

impl Figures {
    /// The workload that a [scope](super::workloads::scope) names, and its phase.
    pub(crate) fn workload_of<'s>(&self, scope: &'s str) -> Option<(&WorkloadFigures, &'s str)> {
        let (phase, name) = scope.split_once('.').unwrap_or(("", scope));
        let workload = self.workloads.iter().find(|workload| workload.name == name)?;
        Some((workload, phase))
    }

    /// Adds a workload. Its checks and its wrong and stale values also count for the run and its phases.
    pub(crate) fn add_workload(&mut self, workload: WorkloadFigures) {
        for span in self.phases.iter_mut() {
            if let Some(own) = workload.span(&span.name) {
                add_findings(span, own);
            }
        }
        add_findings(&mut self.run, &workload.run);
        self.workloads.push(workload);
    }
}

fn add_findings(span: &mut Span, of_workload: &Span) {
    span.checks.add(&of_workload.checks);
    span.totals.verified += of_workload.totals.verified;
    span.totals.mismatches += of_workload.totals.mismatches;
    span.totals.stale_reads += of_workload.totals.stale_reads;
    span.totals.abandoned_writes += of_workload.totals.abandoned_writes;
}

#[cfg(test)]
mod tests {
    use super::{EventSummary, Outcome, Recovery};

    #[test]
    fn the_json_has_no_time_of_recovery_for_a_hit_rate_that_did_not_fall() {
        let mut event = EventSummary::default();
        event.after.extra_reads = Some(0.0);
        event.after.recovery = Recovery::After {
            seconds: 1.5,
            gets: 1_000,
        };
        let mut outcome = Outcome::default();
        outcome.measured.events.push(event);
        outcome.store_derived();
        assert_eq!(outcome.measured.events[0].after.recovery.seconds(), Some(0.0));
    }
}

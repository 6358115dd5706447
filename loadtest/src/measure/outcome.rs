//! `Outcome`: everything a run has to say, and the schema of `run.json`.
//!
//! Reports are drawn from this alone. Rates and shares are fractions of one, times are seconds from the start of the run,
//! latencies microseconds. What was never measured is `None`, never zero; "never recovered" is a value of its own.

use serde::{Deserialize, Serialize};

/// Version of this schema. A field added keeps it; a field changed or removed raises it.
pub const SCHEMA_VERSION: u32 = 2;

/// One run, whole.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// [`SCHEMA_VERSION`] of the writer.
    pub schema: u32,
    /// `name` of the scenario.
    pub scenario: String,
    pub description: String,
    /// The one seed everything random was drawn from.
    pub seed: u64,
    /// When the run began, Unix seconds.
    pub started_unix_seconds: u64,
    /// How long it took, cluster start and stop included.
    pub elapsed_seconds: f64,
    /// The run was cut short; the figures cover what was driven until then.
    pub interrupted: bool,
    /// Nothing was started: the cluster, its clients and the time are those of a simulation.
    pub simulated: bool,
    /// What was driven and with what, a line each.
    pub cluster: String,
    pub workload: String,
    /// Program, command line and machine.
    pub environment: String,
    pub measured: Figures,
    /// The same run, simulated beforehand.
    pub predicted: Option<Figures>,
    /// If the overload outlived its cause: the same run, simulated with routers that refuse misses beyond their limit.
    pub protected: Option<Figures>,
    /// Why nothing was predicted.
    pub unpredictable: Option<String>,
    /// One row per second (the last may be shorter), and one per window of equal numbers of gets.
    pub series: Vec<Row>,
    pub windows: Vec<Row>,
    /// One row per node and second.
    pub nodes: Vec<NodeRow>,
    pub generator: Generator,
    /// The first of the wrong and of the stale values, in words.
    pub examples: Vec<String>,
    /// Rates that a search tried.
    pub probes: Vec<Probe>,
    pub thresholds: Vec<ThresholdResult>,
}

impl Outcome {
    /// Whether the requests of a trace were sent as fast as the servers answer. Times then depend on the machine.
    #[must_use]
    pub fn is_replay(&self) -> bool {
        self.workload.starts_with("trace")
    }
}

/// What a metric can be read from: measured, or predicted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    pub run: Span,
    /// In the order they ran.
    pub phases: Vec<Span>,
    /// In the order they fired.
    pub events: Vec<EventSummary>,
    /// The overload outlived its cause.
    pub metastable: bool,
    /// Of a simulation: the misses that all routers gave out at a time while clients had to wait for them, as a median.
    pub miss_limit: Option<u64>,
}

/// The whole run, or a phase of it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Span {
    pub name: String,
    /// `warmup`, `baseline`, `measure`, `search` or `cooldown`; empty for the run.
    pub kind: String,
    pub start_seconds: f64,
    pub end_seconds: f64,
    pub totals: Totals,
    /// Lowest and highest hit rate of a window.
    pub hit_rate_min: Option<f64>,
    pub hit_rate_max: Option<f64>,
    /// The hit rate stood still, but for chance.
    pub is_steady: Option<bool>,
    /// The most reads of the backing store in any one second.
    pub backend_peak: Option<f64>,
    /// From the intended start to the value in the client's hands, the backing store's answer included.
    pub latency: Percentiles,
    /// From the send to the cache's reply.
    pub service: Percentiles,
    /// From the intended start to the send: how late the generator was.
    pub lag: Percentiles,
}

/// A latency histogram, told. Microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Percentiles {
    pub count: u64,
    pub mean_us: f64,
    pub p50_us: u64,
    pub p90_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
}

/// Counts; each is one client-visible request unless the name says otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// Arrivals that were sent or dropped.
    pub offered: u64,
    /// Answered, and not with an error.
    pub done: u64,
    pub gets: u64,
    pub hits: u64,
    pub misses: u64,
    /// Writes of the workload itself, not fills.
    pub sets: u64,
    pub deletes: u64,
    /// Sets that filled a miss, and those that the cache refused or did not answer: the user has the value already.
    pub fills: u64,
    pub fill_errors: u64,
    /// Error replies and broken connections.
    pub errors: u64,
    /// Not answered in time.
    pub timeouts: u64,
    /// Arrivals never sent because `max_in_flight` was reached.
    pub dropped: u64,
    /// Reads the backing store was asked for, and those given up on.
    pub backend_reads: u64,
    pub backend_failed: u64,
    /// Hits whose value was checked for key and version; another key's, damaged, or of a version never written.
    pub verified: u64,
    pub mismatches: u64,
    /// Hits with a version that was impossible by then: a write that began after it had ended was acknowledged before
    /// the get was sent. Of these, hits of keys whose last acknowledged change was a delete.
    pub stale_reads: u64,
    pub lost_deletes: u64,
    pub misses_by_reason: MissCounts,
}

impl Totals {
    /// Hits over hits and misses; errors are in neither. `None` without gets.
    #[must_use]
    pub fn hit_rate(&self) -> Option<f64> {
        ratio(self.hits, self.hits + self.misses)
    }

    /// Requests that came to nothing.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.errors + self.timeouts + self.dropped
    }
}

/// `part / whole`, `None` for an empty whole.
#[must_use]
pub fn ratio(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

/// Misses by reason, in the order in which the first match decides. They sum to the misses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MissCounts {
    /// Never stored in this run.
    pub compulsory: u64,
    /// Deleted by a client since it was stored.
    pub invalidated: u64,
    /// Its TTL had run out.
    pub expired: u64,
    /// Its owner, or every replica, lost its memory since, or cannot be reached.
    pub node_cold: u64,
    /// Its owner changed since it was stored.
    pub remapped: u64,
    /// None of these: lost for space.
    pub evicted: u64,
}

impl MissCounts {
    /// Names and counts, in the order in which the first match decides.
    #[must_use]
    pub fn named(&self) -> [(&'static str, u64); 6] {
        [
            ("compulsory", self.compulsory),
            ("invalidated", self.invalidated),
            ("expired", self.expired),
            ("node_cold", self.node_cold),
            ("remapped", self.remapped),
            ("evicted", self.evicted),
        ]
    }

    /// Misses because the servers had changed.
    #[must_use]
    pub fn of_changes(&self) -> u64 {
        self.remapped + self.node_cold
    }
}

/// What one event did to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventSummary {
    /// `add_node`, `flush`, ….
    pub action: String,
    /// For a person: `add node node5`.
    pub label: String,
    /// The phase it fired in.
    pub phase: String,
    pub at_seconds: f64,
    /// The next get to be sent was number …
    pub at_get: u64,
    /// Why it failed, if it did.
    pub error: Option<String>,
    /// Share of the keys asked for so far that changed owner.
    pub remapped: Option<f64>,
    /// Hit rate just before it.
    pub baseline: Option<f64>,
    pub after: After,
    /// Hit rate over the first so many gets after it; `None` if there were fewer.
    pub first_1k: Option<f64>,
    pub first_5k: Option<f64>,
    pub first_20k: Option<f64>,
}

/// What became of the hit rate after an event, until the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct After {
    /// Lowest window until it was back (or until the end).
    pub minimum: Option<f64>,
    pub recovery: Recovery,
    /// When the hit rate was back at 95 % of that from before.
    pub recovery_95: Recovery,
    /// Misses beyond those of before, until it was back.
    pub excess_misses: Option<f64>,
    /// The hit rate fell by more than chance.
    pub fell: bool,
    /// Database reads that the event caused: misses because a key's server was new, empty or away, until the next event. If more was
    /// missed for another reason, `excess_misses`.
    pub extra_reads: Option<f64>,
    /// From the event until nine of ten of them had come.
    pub extra_reads_within: Recovery,
    /// The hit rate from then on, if it stands still at the end.
    pub level: Option<f64>,
}

/// When no more was missed than before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Recovery {
    /// Nothing to compare with.
    #[default]
    Unknown,
    /// Not before the next event or the end of the run: infinite to a threshold.
    Never,
    /// Seconds and gets from the event to the end of the first window that was back.
    After { seconds: f64, gets: u64 },
}

/// One second of the run, or one window of gets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    /// Start and length, seconds.
    pub t: f64,
    pub seconds: f64,
    /// Number of the first get in it.
    pub first_get: u64,
    pub phase: String,
    pub offered: u64,
    pub done: u64,
    pub hits: u64,
    pub misses: u64,
    pub failed: u64,
    pub stale: u64,
    pub misses_by_reason: MissCounts,
    /// The hit rate that the simulation had for these gets.
    pub predicted: Option<f64>,
    /// Reads that reached the backing store, and how many waited there in the end.
    pub backend_reads: u64,
    pub backend_queue: u64,
    pub p50_us: u64,
    pub p99_us: u64,
}

impl Row {
    #[must_use]
    pub fn hit_rate(&self) -> Option<f64> {
        ratio(self.hits, self.hits + self.misses)
    }
}

/// One node in one second, from its `stats` and from /proc.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeRow {
    pub t: f64,
    pub node: String,
    pub up: bool,
    /// Since the last row.
    pub gets: u64,
    pub hits: u64,
    pub evictions: u64,
    /// As they stand.
    pub items: u64,
    pub bytes: u64,
    /// Resident memory and CPU seconds since the last row, when the process is ours to look at.
    pub rss_bytes: Option<u64>,
    pub cpu_seconds: Option<f64>,
}

/// Whether the generator kept its schedule. If not, latencies tell of it and not of the cluster; hit rates stand.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Generator {
    /// Why what depends on time is void.
    pub late: Option<String>,
    /// CPU seconds of the generator while it drove.
    pub cpu_seconds: f64,
}

/// One rate that a search tried.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Probe {
    pub rate: f64,
    /// At the search's quantile; and what of it is the generator's own lateness.
    pub latency_us: u64,
    pub lag_us: u64,
    pub held: bool,
}

/// One threshold after the run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThresholdResult {
    pub expr: String,
    /// The expression with the titles of its metrics, for people.
    pub words: String,
    pub why: String,
    pub end: ThresholdEnd,
    /// The two sides as they came out: `0.661 >= 0.543`.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ThresholdEnd {
    Held,
    #[default]
    Failed,
    /// It asks about time, and the generator was late.
    Void,
}

//! The figures of a scenario's named workloads. Each has the spans of a run, so the same metrics read them.

use serde::{Deserialize, Serialize};

use super::histogram::Micros;
use super::outcome::{Figures, Span, Totals};

/// What the clients of a named workload do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Lookaside,
    Sessions,
    Locks,
    RateLimit,
    Scan,
}

/// The metrics that every kind of workload has.
const OF_ALL_KINDS: [&str; 11] = [
    "requests",
    "requests.failed",
    "errors",
    "error_rate",
    "timeouts",
    "dropped",
    "p50",
    "p90",
    "p99",
    "p999",
    "p100",
];

impl Kind {
    pub(crate) const ALL: [Self; 5] = [
        Self::Lookaside,
        Self::Sessions,
        Self::Locks,
        Self::RateLimit,
        Self::Scan,
    ];

    /// The name in scenario files.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Lookaside => "lookaside",
            Self::Sessions => "sessions",
            Self::Locks => "locks",
            Self::RateLimit => "rate_limit",
            Self::Scan => "scan",
        }
    }

    /// The metrics that only this kind has. A run has their sum over its workloads.
    pub(crate) const fn own_metrics(self) -> &'static [&'static str] {
        match self {
            Self::Lookaside | Self::Scan => &[],
            Self::Sessions => &["logout_rate", "logouts", "visits"],
            Self::Locks => &["second_holders", "lost_locks", "refused_locks"],
            Self::RateLimit => &["wrong_counts"],
        }
    }

    /// The names of all metrics of such a workload.
    pub(crate) fn metrics(self) -> impl Iterator<Item = &'static str> {
        let of_reads: &[&str] = match self {
            Self::Lookaside | Self::Scan => &["hit_rate", "misses", "mismatches"],
            Self::Sessions => &["hit_rate", "mismatches", "stale_reads"],
            Self::Locks | Self::RateLimit => &[],
        };
        let particular = self.own_metrics().iter().chain(of_reads);
        particular.copied().chain(OF_ALL_KINDS)
    }
}

/// What the clients of sessions, locks and rate limits have verified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checks {
    /// Reads of a session, visits that have ended, and those of them that ended in a logout.
    pub session_reads: u64,
    pub visits: u64,
    pub logouts: u64,
    /// Attempts to take a lock that succeeded, and those that found it taken.
    pub granted_locks: u64,
    pub refused_locks: u64,
    pub second_holders: u64,
    pub lost_locks: u64,
    /// Counts of a rate limit that were verified, and those that were wrong.
    pub counts: u64,
    pub wrong_counts: u64,
}

impl Checks {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn has_sessions(&self) -> bool {
        self.session_reads + self.visits > 0
    }

    pub(crate) fn has_locks(&self) -> bool {
        self.granted_locks + self.refused_locks + self.lost_locks > 0
    }

    fn add(&mut self, other: &Self) {
        self.session_reads += other.session_reads;
        self.visits += other.visits;
        self.logouts += other.logouts;
        self.granted_locks += other.granted_locks;
        self.refused_locks += other.refused_locks;
        self.second_holders += other.second_holders;
        self.lost_locks += other.lost_locks;
        self.counts += other.counts;
        self.wrong_counts += other.wrong_counts;
    }
}

/// The results of one named workload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WorkloadFigures {
    pub name: String,
    pub kind: Kind,
    /// Its gets, hits and misses leave out the warm-up.
    pub run: Span,
    pub phases: Vec<Span>,
}

impl WorkloadFigures {
    /// The span of a phase, or of the whole run if `phase` is empty.
    pub(crate) fn span(&self, phase: &str) -> Option<&Span> {
        match phase {
            "" => Some(&self.run),
            _ => self.phases.iter().find(|span| span.name == phase),
        }
    }
}

/// What stands before a metric of a workload: `WORKLOAD`, or `PHASE.WORKLOAD`.
pub(crate) fn scope(phase: &str, workload: &str) -> String {
    match phase {
        "" => workload.to_owned(),
        _ => format!("{phase}.{workload}"),
    }
}

impl Figures {
    /// The workload that a [`scope`] names, and its phase.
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

/// A span that is being counted.
#[derive(Debug, Default)]
struct OpenSpan {
    span: Span,
    latency: Micros,
}

impl OpenSpan {
    fn so_far(&self) -> Span {
        Span {
            latency: self.latency.percentiles(),
            ..self.span.clone()
        }
    }
}

/// Counts for one workload. Everything counts for the phase in which it is seen.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    run: OpenSpan,
    phase: OpenSpan,
    earlier_phases: Vec<Span>,
}

impl Tally {
    pub(crate) fn begin_phase(&mut self, name: &str, kind: &str) {
        // The load starts a moment before its first phase.
        if !self.phase.span.name.is_empty() {
            self.earlier_phases.push(std::mem::take(&mut self.phase).so_far());
        }
        name.clone_into(&mut self.phase.span.name);
        kind.clone_into(&mut self.phase.span.kind);
    }

    pub(crate) fn count(&mut self, change: impl Fn(&mut Totals)) {
        change(&mut self.run.span.totals);
        change(&mut self.phase.span.totals);
    }

    /// Like [`Tally::count`], for the counts of the hit rate. That of a whole run leaves out the warm-up.
    pub(crate) fn count_read(&mut self, change: impl Fn(&mut Totals)) {
        if self.phase.span.kind != "warmup" {
            change(&mut self.run.span.totals);
        }
        change(&mut self.phase.span.totals);
    }

    pub(crate) fn check(&mut self, change: impl Fn(&mut Checks)) {
        change(&mut self.run.span.checks);
        change(&mut self.phase.span.checks);
    }

    pub(crate) fn record_latency(&mut self, nanos: u64) {
        self.run.latency.record(nanos);
        self.phase.latency.record(nanos);
    }

    pub(crate) fn figures(&self, name: &str, kind: Kind) -> WorkloadFigures {
        let mut phases = self.earlier_phases.clone();
        phases.push(self.phase.so_far());
        WorkloadFigures {
            name: name.to_owned(),
            kind,
            run: self.run.so_far(),
            phases,
        }
    }
}

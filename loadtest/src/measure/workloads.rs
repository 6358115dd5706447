//! The kinds of a scenario's named workloads, their metrics, and what their clients verify.

use serde::{Deserialize, Serialize};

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

    pub(super) fn add(&mut self, other: &Self) {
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

/// What stands before a metric of a workload: `WORKLOAD`, or `PHASE.WORKLOAD`.
pub(crate) fn scope(phase: &str, workload: &str) -> String {
    match phase {
        "" => workload.to_owned(),
        _ => format!("{phase}.{workload}"),
    }
}

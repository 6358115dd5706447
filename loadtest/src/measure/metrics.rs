//! Defines a run's metrics. Each has a name for expressions and JSON, a display title, a unit, a description
//! and a function that computes it.
//!
//! Thresholds, reports, comparisons, `/metrics`, `loadtest explain` and the table in the manual are generated
//! from this list.

use service::number;

use super::outcome::{After, EventSummary, Figures, MEASURED_PHASES, Outcome, Span, ratio};
use super::workloads::Kind;

/// The unit of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    /// A fraction from 0 to 1, shown as a percentage.
    Share,
    /// A multiple, such as 2×.
    Factor,
    Seconds,
    /// A yes-or-no value, stored as 1 or 0.
    Flag,
}

impl Unit {
    /// Formats a value of this unit for display.
    #[must_use]
    pub(crate) fn text(self, value: f64) -> String {
        match self {
            _ if value.is_infinite() => "not reached".to_owned(),
            Self::Count if value < 0.0 => format!("−{}", self.text(-value)),
            Self::Share => number::percent(Some(value)),
            Self::Factor => number::factor(Some(value)),
            Self::Seconds => number::seconds(value),
            Self::Flag if value == 0.0 => "no".to_owned(),
            Self::Flag => "yes".to_owned(),
            Self::Count if value < 100.0 => number::three_digits(value),
            Self::Count => number::whole(value),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Better {
    Higher,
    Lower,
    Neither,
}

/// How the figure of a sample becomes that of its site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scaling {
    /// The sample has the site's figure. That holds for shares, factors, times and flags.
    Same,
    /// Each request counts for all that it stands for. That holds for counts.
    Multiplied,
    /// The count stays as it was read, so the site has at least as many.
    AsSeen,
    /// The figure needs a certain number of reads, which a small sample does not have.
    IfEnoughReads,
    /// The figure is that of the worst window, which is too good if a sample needs seconds to fill one.
    OfWindow,
    /// The figure separates a change from chance, and a sample has more chance than its site.
    OfChance,
    /// The figure depends on the load of the servers.
    Unknown,
}

#[derive(Debug)]
pub(crate) struct Metric {
    /// The metric's identifier in expressions and JSON, such as `first_1k`.
    pub name: &'static str,
    /// The metric's display title, such as "Hit rate in the first 1,000 requests after the change".
    title: &'static str,
    pub unit: Unit,
    pub help: &'static str,
    pub better: Better,
    /// Whether the metric depends on timing, which makes it invalid if the load generator fell behind its
    /// schedule.
    pub of_time: bool,
    /// Whether the metric describes a single event rather than a phase or the whole run.
    pub of_change: bool,
    scaling: Option<Scaling>,
    read: fn(&View<'_>) -> Option<f64>,
}

impl PartialEq for Metric {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// The data that a metric is computed from: the whole run or one phase, either measured or predicted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a> {
    pub outcome: &'a Outcome,
    pub figures: &'a Figures,
    pub span: &'a Span,
    /// The phase's first event. For the whole run, set only if there is exactly one event.
    pub event: Option<&'a EventSummary>,
    /// Set if `span` is that of a named workload.
    workload: Option<Kind>,
}

impl<'a> View<'a> {
    /// Selects a phase, the whole run if `phase` is empty, or the [scope](super::workloads::scope) of a workload. Returns `None` if the phase or the requested
    /// prediction does not exist. A simulated run serves as its own prediction.
    #[must_use]
    pub(crate) fn of(outcome: &'a Outcome, phase: &str, predicted: bool) -> Option<Self> {
        let figures = if predicted && !outcome.simulated {
            outcome.predicted.as_ref()?
        } else {
            &outcome.measured
        };
        let mut events = figures
            .events
            .iter()
            .filter(|event| event.after != After::default());
        let (span, event) = if let Some((workload, phase)) = figures.workload_of(phase) {
            (workload.span(phase)?, None)
        } else if phase == MEASURED_PHASES {
            (figures.measured_phases.as_ref()?, None)
        } else if phase.is_empty() {
            let first = events.next();
            let only = if events.next().is_none() { first } else { None };
            (&figures.run, only)
        } else {
            let span = figures.phases.iter().find(|span| span.name == phase)?;
            let shared = || {
                let is_of_phase = |event: &EventSummary| event.phase == phase && event.shares_price();
                let earlier = &figures.events[..figures.events.iter().position(is_of_phase)?];
                earlier.iter().rfind(|event| event.after != After::default())
            };
            (span, events.find(|event| event.phase == phase).or_else(shared))
        };
        Some(Self {
            outcome,
            figures,
            span,
            event,
            workload: figures.workload_of(phase).map(|(workload, _)| workload.kind),
        })
    }
}

impl<'a> View<'a> {
    /// A view of a single event.
    #[must_use]
    pub(crate) fn of_event(outcome: &'a Outcome, event: &'a EventSummary) -> Self {
        Self {
            outcome,
            figures: &outcome.measured,
            span: &outcome.measured.run,
            event: Some(event),
            workload: None,
        }
    }
}

impl Metric {
    /// Returns the metric's display title. An old metric uses the title of the replacement that its
    /// description names.
    #[must_use]
    pub(crate) fn title(&self) -> &'static str {
        let successor = || find(self.help.trim_matches('`')).map_or(self.help, |metric| metric.title);
        if self.title.is_empty() {
            successor()
        } else {
            self.title
        }
    }

    #[must_use]
    pub(crate) fn value(&self, view: &View<'_>) -> Option<f64> {
        let is_simulated = view.outcome.simulated || !std::ptr::eq(view.figures, &view.outcome.measured);
        if is_simulated && self.needs_real_servers() {
            return None;
        }
        if view
            .workload
            .is_some_and(|kind| kind.metrics().all(|name| name != self.name))
        {
            return None;
        }
        (self.read)(view)
    }

    /// Whether the metric depends on the speed of the servers, which a simulation does not know.
    #[must_use]
    pub(crate) fn needs_real_servers(&self) -> bool {
        (self.of_time && self.unit == Seconds) || matches!(self.name, "capacity" | "lag.p99")
    }

    pub(crate) fn scaling(&self) -> Scaling {
        let successor = || Some(find(self.help.trim_matches('`'))?.scaling());
        self.scaling.or_else(successor).unwrap_or(match self.unit {
            _ if self.needs_real_servers() => Scaling::Unknown,
            Count => Scaling::Multiplied,
            Share | Factor | Seconds | Flag => Scaling::Same,
        })
    }

    const fn scales(mut self, scaling: Scaling) -> Self {
        self.scaling = Some(scaling);
        self
    }

    const fn better(mut self, better: Better) -> Self {
        self.better = better;
        self
    }

    const fn of_change(mut self) -> Self {
        self.of_change = true;
        self
    }

    const fn of_time(mut self) -> Self {
        self.of_time = true;
        self.better = Lower;
        self
    }
}

#[must_use]
pub(crate) const fn metric(
    name: &'static str,
    title: &'static str,
    unit: Unit,
    help: &'static str,
    read: fn(&View<'_>) -> Option<f64>,
) -> Metric {
    Metric {
        name,
        title,
        unit,
        help,
        better: Better::Neither,
        of_time: false,
        of_change: false,
        scaling: None,
        read,
    }
}

#[must_use]
pub(crate) fn find(name: &str) -> Option<&'static Metric> {
    METRICS.iter().find(|metric| metric.name == name)
}

fn count(value: u64) -> Option<f64> {
    Some(value as f64)
}

/// Converts microseconds to seconds. Zero means that nothing was measured.
fn micros(value: u64) -> Option<f64> {
    (value > 0).then_some(value as f64 / 1e6)
}

use Better::{Higher, Lower};
use Unit::{Count, Factor, Flag, Seconds, Share};

pub(crate) static METRICS: &[Metric] = &[
    metric("hit_rate", "Hit rate", Share, "Hits divided by reads. A read that fails or times out is no hit", |v| {
        v.span.totals.hit_rate()
    })
    .better(Higher),
    metric("hit_rate.min", "Lowest hit rate", Share, "Hit rate of the worst window. A window is about one second with at least 1,000 reads, or 5,000 reads of a replay (1,000 of a short one)", |v| {
        v.span.hit_rate_min
    })
    .scales(Scaling::OfWindow)
    .better(Higher),
    metric("hit_rate.max", "Highest hit rate", Share, "Hit rate of the best window", |v| v.span.hit_rate_max),
    metric("is_steady", "The hit rate was steady", Flag, "The hit rate neither rose nor fell by more than chance", |v| {
        v.span.is_steady.map(f64::from)
    })
    .scales(Scaling::OfChance),
    metric("baseline", "Hit rate before the change", Share, "Hit rate just before the event", |v| v.event?.baseline).of_change(),
    metric("minimum", "Lowest hit rate after the change", Share, "Hit rate of the worst window between the event and the recovery", |v| {
        v.event?.after.minimum
    })
    .scales(Scaling::OfWindow)
    .of_change()
    .better(Higher),
    metric("extra_reads", "Extra database reads", Count, "Database reads that the change adds to the same requests with all earlier changes, until the end of the run. A saving is a negative number. On a running cluster that evicts items, this is an estimate", |v| {
        v.event?.extra_reads()
    })
    .of_change()
    .better(Lower),
    metric("passing_reads", "Extra database reads until the cache had settled", Count, "The part of the lost hits that ends by itself. A lasting gain or loss does not count", |v| {
        Some(v.event?.after.effect?.passing.round())
    })
    .of_change()
    .better(Lower),
    metric("level.unchanged", "Hit rate at the end without the changes", Share, "Hit rate of the same requests without the changes, if it still differs at the end", |v| {
        Some(v.event?.after.effect?.lasting?[1])
    })
    .scales(Scaling::OfChance)
    .of_change(),
    metric("extra_reads.seconds", "Time in which 90 % of the extra reads came", Seconds, "Time from the event until nine of ten extra database reads had come", |v| {
        v.event?.after.extra_reads_within.seconds()
    })
    .of_change()
    .better(Lower),
    metric(
        "recovery.seconds",
        "Time until the hit rate was back",
        Seconds,
        "Time from the event until misses stay within 10 % of those of the same requests without any change. A running cluster compares with the misses before the event. If the next event or the end comes first, thresholds take it as `never`, which is infinite",
        |v| v.event?.recovery().seconds(),
    )
    .of_change()
    .better(Lower),
    metric("recovery.gets", "Reads until the hit rate was back", Count, "Reads from the event until the hit rate was back", |v| v.event?.recovery().gets())
    .of_change()
    .better(Lower),
    metric("level", "Hit rate at the end", Share, "Hit rate of the last third until the next event or the end of the run, if it is steady", |v| v.event?.after.level)
        .scales(Scaling::OfChance)
        .of_change()
        .better(Higher),
    metric("first_1k", "Hit rate in the first 1,000 requests after the change", Share, "Hit rate of the first 1,000 reads after the event", |v| v.event?.first_1k)
        .scales(Scaling::IfEnoughReads)
        .of_change()
        .better(Higher),
    metric("first_5k", "Hit rate in the first 5,000 requests after the change", Share, "Hit rate of the first 5,000 reads after the event", |v| v.event?.first_5k)
        .scales(Scaling::IfEnoughReads)
        .of_change()
        .better(Higher),
    metric("first_20k", "Hit rate in the first 20,000 requests after the change", Share, "Hit rate of the first 20,000 reads after the event", |v| v.event?.first_20k)
        .scales(Scaling::IfEnoughReads)
        .of_change()
        .better(Higher),
    metric("peak", "Misses at the worst moment, compared with before", Factor, "Misses in the worst window, divided by the misses in a window before the event", |v| {
        let after = v.event?.after;
        let baseline = after.earlier_baseline.or(v.event?.baseline)?;
let minimum = after.minimum?;
        (baseline < 1.0).then(|| (1.0 - minimum) / (1.0 - baseline))
    })
    .scales(Scaling::OfWindow)
    .of_change()
    .better(Lower),
    metric("remapped", "Keys that moved to another server", Share, "Share of the keys that belong to another server than before the event", |v| v.event?.remapped)
        .of_change(),
    metric("excess_misses", "Misses above the usual number, until the hit rate was back", Count, "Misses after the event minus the usual number, until the hit rate is back", |v| {
        v.event?.after.excess_misses
    })
    .of_change()
    .better(Lower),
    metric("misses", "Misses", Count, "Reads of keys that were not in the cache", |v| count(v.span.totals.misses)).better(Lower),
    metric("misses.compulsory", "Misses: never stored before", Count, "Misses of keys that no client had stored during this run", |v| {
        count(v.span.totals.misses_by_reason.compulsory)
    }),
    metric("misses.invalidated", "Misses: deleted by a client", Count, "Misses of keys that a client had deleted", |v| {
        count(v.span.totals.misses_by_reason.invalidated)
    }),
    metric("misses.expired", "Misses: expired", Count, "Misses of keys whose time to live had passed", |v| {
        count(v.span.totals.misses_by_reason.expired)
    }),
    metric("misses.node_cold", "Misses: the server was empty or down", Count, "Misses because the key's server had lost its memory, or did not answer", |v| {
        count(v.span.totals.misses_by_reason.node_cold)
    }),
    metric("misses.remapped", "Misses: the key had moved to another server", Count, "Misses because the key belongs to another server than when it was stored. After a warm resize of full servers, these count as evicted", |v| {
        count(v.span.totals.misses_by_reason.remapped)
    }),
    metric("misses.evicted", "Misses: evicted for lack of memory", Count, "Misses of keys that a server had removed to make room for new items", |v| {
        count(v.span.totals.misses_by_reason.evicted)
    }),
    metric("misses.unknown", "Misses: reason unknown", Count, "Misses of stored keys that no event and no eviction explains", |v| {
        count(v.span.totals.unknown_misses())
    }),
    metric("backend.reads", "Database reads", Count, "Reads that the simulated database got, after misses, errors and timeouts", |v| count(v.span.totals.backend_reads)).better(Lower),
    metric("backend.peak", "Most database reads in one second", Count, "Database reads in the busiest second, at whatever time that second begins", |v| v.span.backend_peak).better(Lower),
    metric("backend.failed", "Failed database reads", Count, "Database reads that were refused or took too long", |v| {
        count(v.span.totals.backend_failed)
    })
    .better(Lower),
    metric("p50", "Median latency", Seconds, "Half of the requests took at most this long. Latency counts from the intended start of a request until the client has the value, including the database read after a miss", |v| {
        micros(v.span.latency.p50_us)
    })
    .of_time(),
    metric("p90", "Latency, 90th percentile", Seconds, "90 % of the requests took at most this long", |v| micros(v.span.latency.p90_us)).of_time(),
    metric("p99", "Latency, 99th percentile", Seconds, "99 % of the requests took at most this long", |v| micros(v.span.latency.p99_us)).of_time(),
    metric("p999", "Latency, 99.9th percentile", Seconds, "99.9 % of the requests took at most this long", |v| micros(v.span.latency.p999_us)).of_time(),
    metric("p100", "Latency of the slowest request", Seconds, "No request took longer", |v| micros(v.span.latency.max_us)).of_time(),
    metric("service.p99", "Reply time of the cache", Seconds, "99 % of the replies came within this time after the request was sent", |v| {
        micros(v.span.service.p99_us)
    })
    .of_time(),
    metric("lag.p99", "Delay of the load generator", Seconds, "99 % of the requests were sent at most this long after their intended start", |v| {
        micros(v.span.lag.p99_us)
    }),
    metric("requests", "Requests", Count, "Requests that were sent, and those that could not be sent", |v| count(v.span.totals.offered)),
    metric("requests.failed", "Failed requests", Count, "Errors, timeouts and requests that were not sent", |v| count(v.span.totals.failed())).better(Lower),
    metric("gets", "Reads", Count, "Keys that clients read", |v| count(v.span.totals.gets)),
    metric("errors", "Errors", Count, "Requests that got an error, or whose connection broke", |v| count(v.span.totals.errors)).better(Lower),
    metric("error_rate", "Share of requests with an error", Share, "Errors divided by requests", |v| {
        ratio(v.span.totals.errors, v.span.totals.offered)
    })
    .better(Lower),
    metric("timeouts", "Timeouts", Count, "Requests that got no reply in time", |v| count(v.span.totals.timeouts)).of_time(),
    metric("writes.abandoned", "Abandoned writes", Count, "Sets, deletes and fills that got no reply in time. Such a write can land after a later one, and so cause stale values", |v| {
        count(v.span.totals.abandoned_writes)
    })
    .better(Lower),
    metric("fills.failed", "Failed sets after a miss", Count, "Sets after a miss that got an error or no reply. They do not count as failed requests", |v| count(v.span.totals.fill_errors)).better(Lower),
    metric("dropped", "Requests that were not sent", Count, "Requests that were left out because too many earlier ones were waiting for replies", |v| {
        count(v.span.totals.dropped)
    })
    .of_time(),
    metric("mismatches", "Wrong values", Count, "Hits with a damaged value, another key's value, or a value that was never stored", |v| {
        count(v.span.totals.mismatches)
    })
    .scales(Scaling::AsSeen)
    .better(Lower),
    metric("stale_reads", "Stale values", Count, "Hits with a stale value, although the newer write was acknowledged before the read was sent", |v| {
        count(v.span.totals.stale_reads)
    })
    .scales(Scaling::AsSeen)
    .better(Lower),
    metric("lost_deletes", "Deleted values that came back", Count, "Stale values of keys that had been deleted", |v| {
        count(v.span.totals.lost_deletes)
    })
    .scales(Scaling::AsSeen)
    .better(Lower),
    metric("logouts", "Logouts", Count, "Reads of a session that missed or failed before its TTL could have passed", |v| {
        v.span.checks.has_sessions().then_some(v.span.checks.logouts as f64)
    })
    .better(Lower),
    metric("logout_rate", "Visits that ended in a logout", Share, "Logouts divided by the visits that ended", |v| {
        v.span.checks.has_sessions().then(|| ratio(v.span.checks.logouts, v.span.checks.visits).unwrap_or(0.0))
    })
    .better(Lower),
    metric("visits", "Visits", Count, "Visits that ended, because the user left, the session expired, or the user was logged out", |v| {
        v.span.checks.has_sessions().then_some(v.span.checks.visits as f64)
    }),
    metric("second_holders", "Second lock holders", Count, "Locks that were granted while another client held them, before their TTL could have passed", |v| {
        v.span.checks.has_locks().then_some(v.span.checks.second_holders as f64)
    })
    .scales(Scaling::AsSeen)
    .better(Lower),
    metric("lost_locks", "Lost locks", Count, "Locks that were gone when their holder released them, before their TTL could have passed", |v| {
        v.span.checks.has_locks().then_some(v.span.checks.lost_locks as f64)
    })
    .scales(Scaling::AsSeen)
    .better(Lower),
    metric("refused_locks", "Refused locks", Count, "Attempts to take a lock that found it taken", |v| {
        v.span.checks.has_locks().then_some(v.span.checks.refused_locks as f64)
    }),
    metric("wrong_counts", "Wrong counts", Count, "Counts of a rate limit that lack an acknowledged increment, or exceed the increments that were sent", |v| {
        (v.span.checks.counts > 0).then_some(v.span.checks.wrong_counts as f64)
    })
    .scales(Scaling::AsSeen)
    .better(Lower),
    metric("metastable", "The overload outlasted its cause", Flag, "The database stayed overloaded after the event that caused it was over", |v| {
        Some(f64::from(v.figures.metastable))
    })
    .better(Lower),
    metric("capacity", "Highest request rate within the latency limit", Count, "Requests per second at the highest rate of a search that kept its limit. 0 if none did", |v| {
        let held = v.outcome.probes.iter().filter(|probe| probe.held);
        let highest = held.map(|probe| probe.rate).fold(0.0, f64::max);
        (!v.outcome.probes.is_empty()).then_some(highest)
    })
    .of_time()
    .better(Higher),
    metric("elapsed", "Duration", Seconds, "Length of the run or the phase", |v| Some(v.span.end_seconds - v.span.start_seconds)),
];

#[cfg(test)]
mod tests {
    use super::{METRICS, View};
    use crate::measure::outcome::{After, EventSummary, Figures, Outcome, Recovery, Span};

    #[test]
    fn a_phase_has_the_figures_of_its_event_and_a_run_those_of_its_only_one() {
        let event = |phase: &str, minimum| EventSummary {
            phase: phase.to_owned(),
            baseline: Some(0.9),
            after: After {
                minimum: Some(minimum),
                recovery: Recovery::Never,
                ..After::default()
            },
            ..EventSummary::default()
        };
        let span = |name: &str| Span {
            name: name.to_owned(),
            ..Span::default()
        };
        let mut outcome = Outcome {
            measured: Figures {
                phases: vec![span("a"), span("b")],
                events: vec![event("b", 0.5)],
                ..Figures::default()
            },
            ..Outcome::default()
        };
        let read = |outcome: &Outcome, phase, name| {
            super::find(name)
                .unwrap()
                .value(&View::of(outcome, phase, false)?)
        };
        assert_eq!(read(&outcome, "b", "minimum"), Some(0.5));
        assert!((read(&outcome, "b", "peak").unwrap() - 5.0).abs() < 1e-9);
        assert_eq!(read(&outcome, "", "recovery.seconds"), Some(f64::INFINITY));
        assert_eq!(read(&outcome, "a", "minimum"), None);
        assert_eq!(read(&outcome, "c", "gets"), None);
        assert!(View::of(&outcome, "b", true).is_none(), "nothing was predicted");
        outcome.measured.events.push(event("a", 0.7));
        assert_eq!(read(&outcome, "", "minimum"), None, "of which event?");
    }

    #[test]
    fn every_metric_has_a_name_of_its_own_for_people_and_for_prometheus() {
        for (place, metric) in METRICS.iter().enumerate() {
            assert!(
                METRICS[..place].iter().all(|other| other.name != metric.name),
                "{}",
                metric.name
            );
            let shown = METRICS.iter().filter(|other| other.title == metric.title);
            assert!(
                shown.count() == 1 && !metric.title.contains('_'),
                "{}",
                metric.title
            );
            let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '.';
            assert!(
                metric.name.chars().all(good) && !metric.help.is_empty(),
                "{}",
                metric.name
            );
        }
    }
}

//! The price of a change, when the hit rate is back, and the words for both. `run`, `compare`, `resize` and `forecast`
//! share them, so that their tiles, sentences, tables and advice agree.

use std::fmt;

use serde::Serialize;
use service::number::{count, factor, percent, seconds, three_digits, whole};

use crate::measure::caveat::Caveat;
use crate::measure::event::{clause, happened_together};
use crate::measure::label::{Label, Target};
use crate::measure::outcome::{EventSummary, Figures, Recovery, Row, ThresholdEnd, ThresholdResult, ratio};
use crate::measure::result::RunResult;

/// Misses or database reads count as risen only at this multiple of their usual number.
const FALL: f64 = 1.2;
/// Reports state the rise in database reads as a multiple only up to this factor. Above it, they give the share of
/// all reads.
pub(super) const TIMES_MAX: f64 = 20.0;
/// A report names the misses without a reason from this share of the gets on, and from this number.
const UNKNOWN: (f64, f64) = (0.002, 20.0);

/// The headline mentions failed requests only if more than this fraction of requests failed.
pub(super) const FAILED: f64 = 0.01;

/// What [`observed`] returns if no other change follows.
pub(super) const RUN_ENDED: &str = "the run ended";

/// Returns the events whose effect on the hit rate was measured.
pub(super) fn changes(outcome: &RunResult) -> Vec<&EventSummary> {
    changes_of(&outcome.measured)
}

fn changes_of(run: &Figures) -> Vec<&EventSummary> {
    run.events
        .iter()
        .filter(|event| event.baseline.is_some() && event.after.minimum.is_some())
        .collect()
}

/// Says what happened in a change, and in the events that share its price.
pub(super) fn what(outcome: &RunResult, change: &EventSummary) -> String {
    happened_together(outcome, change)
}

/// Whether the scenario expects what these metrics count: it has a threshold that allows some, and none has failed.
fn is_expected(outcome: &RunResult, metrics: &[&str]) -> bool {
    let is_about_them = |text: &&str| metrics.iter().any(|metric| text.contains(metric));
    let about_them = || {
        outcome
            .thresholds
            .iter()
            .filter(|one| is_about_them(&one.expr.as_str()))
    };
    // A threshold that forbids them in one phase does not allow them in the others.
    let forbids = |one: &ThresholdResult| {
        let expr = one.expr.replace(' ', "");
        let mut parts = expr.split("and").filter(is_about_them);
        parts.all(|part| ["==0", "<=0", "<1"].iter().any(|end| part.ends_with(end)))
    };
    about_them().any(|one| !forbids(one)) && about_them().all(|one| one.end == ThresholdEnd::Held)
}

/// The reads that returned a stale value. 0 if the scenario expects them.
pub(super) fn unexpected_stale_reads(outcome: &RunResult) -> u64 {
    match is_expected(outcome, &["stale_reads"]) {
        true => 0,
        false => outcome.measured.run.totals.stale_reads,
    }
}

pub(super) fn failed_share(outcome: &RunResult) -> f64 {
    let totals = &outcome.measured.run.totals;
    ratio(totals.failed(), totals.offered).unwrap_or(0.0)
}

/// Whether many requests failed, or any in an outage, although the scenario does not expect that.
pub(super) fn has_unexpected_failures(outcome: &RunResult) -> bool {
    let has_outage = outcome
        .measured
        .events
        .iter()
        .any(|event| event.action == "outage");
    failed_share(outcome) > if has_outage { 0.0 } else { FAILED }
        && !is_expected(outcome, &["errors", "error_rate", "timeouts", "requests.failed"])
}

/// Whether the run's size is all that can keep it from judging a threshold.
pub(super) fn is_only_a_sample(outcome: &RunResult) -> bool {
    (outcome.one_in() > 1.0 || outcome.is_resized()) && !outcome.generator.was_starved
}

/// The caveat of a simulation whose events would make requests time out.
pub(super) fn without_timeouts(outcome: &RunResult) -> Option<&str> {
    let caveat = outcome
        .caveat(Caveat::NoDelay)
        .or(outcome.caveat(Caveat::NoTimeouts));
    if outcome.simulated { caveat } else { None }
}

/// The misses without a reason, if they are many and no simulation has priced them.
pub(super) fn unknown_misses(outcome: &RunResult) -> Option<u64> {
    let totals = &outcome.measured.run.totals;
    let is_priced = outcome.unpredictable.is_none() && !changes(outcome).is_empty();
    let least = (UNKNOWN.0 * totals.gets as f64).max(UNKNOWN.1);
    Some(totals.unknown_misses()).filter(|unknown| *unknown as f64 >= least && !is_priced)
}

/// The servers that did not answer when the run began, as in `b and c were down from the start`.
pub(super) fn down_from_start(outcome: &RunResult) -> Option<String> {
    let names: Vec<String> = outcome
        .events()
        .filter(|(event, _)| event.action == "down")
        .flat_map(|(_, facts)| facts.label.servers().to_vec())
        .collect();
    (!names.is_empty()).then(|| clause("down", &Label::new("down", Target::Servers(names))))
}

/// Whether the run had changes, but too few reads to measure any of them.
pub(super) fn is_unmeasured(outcome: &RunResult) -> bool {
    changes(outcome).is_empty() && outcome.measured.events.iter().any(EventSummary::is_change)
}

pub(super) fn costliest(outcome: &RunResult) -> Option<&EventSummary> {
    changes(outcome)
        .into_iter()
        .max_by(|a, b| a.cost().total_cmp(&b.cost()))
}

/// The extra database reads of an event, or 0 if they are not known.
pub(super) fn extra_reads(event: &EventSummary) -> f64 {
    event.extra_reads().unwrap_or(0.0)
}

pub(super) fn all_extra_reads(outcome: &RunResult) -> f64 {
    changes(outcome)
        .into_iter()
        .map(extra_reads)
        .fold(0.0, |sum, reads| sum + reads)
}

/// The hits that all changes cost. Negative if they gained hits.
pub(super) fn lost_hits(outcome: &RunResult) -> f64 {
    lost_in(&outcome.measured)
}

fn lost_in(run: &Figures) -> f64 {
    changes_of(run).into_iter().map(lost_by).sum()
}

/// The hits that one change has cost.
pub(crate) fn lost_by(event: &EventSummary) -> f64 {
    let exact = event.after.effect.map(|effect| effect.lost.round());
    exact.unwrap_or_else(|| extra_reads(event))
}

/// The hit rates with and without the changes, if they still differ at the end of the run.
pub(super) fn lasting(outcome: &RunResult) -> Option<[f64; 2]> {
    changes(outcome).last()?.after.effect?.lasting
}

/// The multiple of its reads that the database gets for good. Only fewer servers that are full lose hits for good:
/// a cold server, for example, may still warm up.
pub(super) fn for_good(outcome: &RunResult) -> Option<f64> {
    let has_shrunk = outcome
        .measured
        .events
        .iter()
        .any(|event| event.action == "remove_node");
    let has_evicted = outcome.nodes.is_empty() || outcome.nodes.iter().any(|node| node.evictions > 0);
    let is_full = has_evicted && outcome.measured.run.totals.misses_by_reason.evicted > 0;
    let [with, without] = lasting(outcome)?;
    (has_shrunk && is_full && with < without).then(|| (1.0 - with) / (1.0 - without).max(1e-6))
}

/// The misses in the largest wave of expiry of the measured phases, above their mean.
pub(super) fn wave(outcome: &RunResult) -> f64 {
    let is_measured = |row: &&Row| {
        outcome
            .measured
            .measured_phases()
            .any(|phase| phase.name == row.phase)
    };
    let rows = outcome.series.iter().filter(is_measured);
    let expired = |row: &Row| row.misses_by_reason.expired as f64;
    let mean = rows.clone().map(expired).sum::<f64>() / rows.clone().map(|row| row.seconds).sum::<f64>();
    // Kadane's algorithm finds the consecutive rows with the largest excess.
    let excesses = rows.scan(0.0, |excess, row| {
        *excess = f64::max(0.0, *excess + expired(row) - mean * row.seconds);
        Some(*excess)
    });
    excesses.fold(0.0, f64::max)
}

/// The hit rate to which an event's recovery refers.
pub(super) fn baseline(event: &EventSummary) -> Option<f64> {
    event.after.earlier_baseline.or(event.baseline)
}

/// Of the changes that made the hit rate fall, the one with the lowest hit rate.
pub(super) fn deepest_fall(outcome: &RunResult) -> Option<&EventSummary> {
    let falls = changes(outcome).into_iter().filter_map(|event| {
        let before = baseline(event)?;
        let lowest = event.after.minimum?;
        let has_fallen = event.cost() >= 1.0 && 1.0 - lowest >= FALL * (1.0 - before).max(1e-6);
        has_fallen.then_some((event, lowest))
    });
    falls.min_by(|a, b| a.1.total_cmp(&b.1)).map(|(event, _)| event)
}

/// The database's load in the worst window after any change.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peak {
    /// Database reads per get.
    pub(super) share: f64,
    /// The multiple of the load before the first change. A later baseline may still suffer from earlier changes.
    pub(super) times: f64,
}

impl Peak {
    pub(super) fn is_clear(self) -> bool {
        self.times >= FALL
    }
}

/// Returns `None` if no change cost a hit.
pub(super) fn peak(outcome: &RunResult) -> Option<Peak> {
    let changes = changes(outcome);
    let usual = (1.0 - changes.first()?.baseline?).max(1e-6);
    // Items that expire together would otherwise have expired at other times. Their cost is the peak alone.
    let is_costly =
        |event: &EventSummary| event.cost() >= 1.0 || (event.action == "expire" && event.after.fell);
    let costly = changes.iter().filter(|event| is_costly(event));
    let shares = costly.filter_map(|event| {
        event
            .after
            .reads_max
            .or(event.after.minimum.map(|rate| 1.0 - rate))
    });
    let share = shares.reduce(f64::max)?;
    Some(Peak {
        share,
        times: share / usual,
    })
}

/// How long the run observed the effect of an event, and what ended that, such as `8 s` and `the run ended`.
pub(super) fn observed(outcome: &RunResult, event: &EventSummary) -> (String, &'static str) {
    let run = &outcome.measured.run;
    let changes = changes(outcome);
    let (end_seconds, end_get, end) = match changes.iter().find(|next| next.at_get > event.at_get) {
        Some(next) => (next.at_seconds, next.at_get, "the next change came"),
        None => (run.end_seconds, run.totals.gets, RUN_ENDED),
    };
    let took = (end_seconds - event.at_seconds).max(0.0);
    (duration(outcome, took, end_get.saturating_sub(event.at_get)), end)
}

/// Formats a recovery time, if there is one.
pub(super) fn long(outcome: &RunResult, after: Recovery) -> Option<String> {
    match after {
        Recovery::After { seconds, gets } => Some(duration(outcome, seconds, gets)),
        Recovery::Never | Recovery::Unknown => None,
    }
}

fn duration(outcome: &RunResult, took_seconds: f64, gets: u64) -> String {
    match outcome.counts_reads() {
        true => format!("{} reads", count(gets)),
        false => seconds(took_seconds),
    }
}

/// Formats a factor in words, such as `1.3 times` or `2 times`.
pub(super) fn times_words(times: f64) -> String {
    format!("{} times", three_digits((times * 10.0).round() / 10.0))
}

/// What the change of a run cost. Hit rates are fractions from 0 to 1.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Cost {
    /// The hits that the same requests have without the change, minus those with it. At least 0.
    pub(crate) hits_lost: u64,
    /// The same difference, if more memory has raised the number of hits.
    pub(crate) hits_gained: u64,
    pub(crate) hit_rate_before: Option<f64>,
    pub(crate) lowest_hit_rate: Option<f64>,
    pub(crate) hit_rate_after: Option<f64>,
    /// The hit rates with and without the change, if they still differ at the end.
    pub(crate) hit_rate_at_end: Option<f64>,
    pub(crate) hit_rate_at_end_unchanged: Option<f64>,
    /// The reads after the change. All counts refer to them.
    pub(crate) reads_after: u64,
    pub(crate) keys_moved: Option<f64>,
    pub(crate) database_reads_after: u64,
    pub(crate) failed_requests: u64,
    pub(crate) wrong_values: u64,
    pub(crate) outdated_values: u64,
    #[serde(skip)]
    pub(super) dip: Dip,
}

impl Cost {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "counts, saturating at 0"
    )]
    pub(crate) fn of(outcome: &RunResult) -> Self {
        let run = &outcome.measured.run.totals;
        let after = outcome.measured.measured_totals();
        let event = outcome.measured.events.first();
        let balance = match is_unmeasured(outcome) {
            true => run.misses_by_reason.of_changes() as f64,
            false => lost_hits(outcome),
        };
        let lasting = lasting(outcome);
        Self {
            hits_lost: balance as u64,
            hits_gained: -balance as u64,
            hit_rate_before: event.and_then(|event| event.baseline),
            lowest_hit_rate: event.and_then(|event| event.after.minimum).or(after.hit_rate()),
            hit_rate_after: after.hit_rate(),
            hit_rate_at_end: lasting.map(|[with, _]| with),
            hit_rate_at_end_unchanged: lasting.map(|[_, without]| without),
            reads_after: after.gets,
            keys_moved: event.and_then(|event| event.remapped),
            database_reads_after: after.backend_reads,
            failed_requests: run.failed(),
            wrong_values: run.mismatches,
            outdated_values: run.stale_reads,
            dip: Dip::of(outcome),
        }
    }

    /// Leaves out what new memory gains, which an invented workload only guesses. `gained` is that of the warm run.
    pub(crate) fn leave_out_gain(&mut self, gained: u64) {
        self.hits_lost = (self.hits_lost + gained).saturating_sub(self.hits_gained);
        self.hits_gained = 0;
    }

    pub(super) fn balance(&self) -> String {
        Hits(self.hits_lost as f64 - self.hits_gained as f64).verb()
    }
}

/// The hits that changes have lost. Negative if they have gained some.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hits(pub(super) f64);

impl Hits {
    fn noun(self) -> &'static str {
        if self.0.abs() == 1.0 { "hit" } else { "hits" }
    }

    /// As in `loses 5 hits`.
    pub(super) fn verb(self) -> String {
        match self.0 {
            0.5.. => format!("loses {} {}", whole(self.0), self.noun()),
            ..-0.5 => format!("gains {} {}", whole(-self.0), self.noun()),
            _ => "loses no hits".to_owned(),
        }
    }

    /// As in `5 hits were lost when node5 joined.`
    pub(super) fn sentence(self, when: &str) -> String {
        match self.0 {
            1.5.. => format!("{} hits were lost {when}.", whole(self.0)),
            0.5.. => format!("1 hit was lost {when}."),
            ..-0.5 => format!("No hits were lost {when}. {} were gained.", whole(-self.0)),
            _ => format!("No hits were lost {when}."),
        }
    }

    /// What stands beside the number, as in `hits lost`.
    pub(super) fn unit(self) -> String {
        format!("{} {}", self.noun(), if self.0 < 0.0 { "gained" } else { "lost" })
    }
}

/// What the changes of a run did to its hit rate. The lowest rate of a run without a fall is chance.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum Dip {
    #[default]
    Unknown,
    Level {
        before: f64,
    },
    Fell {
        before: f64,
        lowest: f64,
    },
}

impl Dip {
    pub(super) fn of(outcome: &RunResult) -> Self {
        let changes = changes(outcome);
        let costly = changes
            .iter()
            .copied()
            .filter(|event| event.cost() >= 1.0 || event.after.fell);
        let rates = |event: &EventSummary| baseline(event).zip(event.after.minimum);
        // Reports print a tenth of a point.
        let slight = costly
            .filter_map(rates)
            .filter(|(before, lowest)| before - lowest >= 0.001);
        let fall = deepest_fall(outcome)
            .and_then(rates)
            .or(slight.min_by(|a, b| a.1.total_cmp(&b.1)));
        match (fall, changes.first().and_then(|first| first.baseline)) {
            (Some((before, lowest)), _) => Self::Fell { before, lowest },
            (None, Some(before)) => Self::Level { before },
            (None, None) => Self::Unknown,
        }
    }
}

impl fmt::Display for Dip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Unknown => f.write_str("not measured"),
            Self::Level { before } => write!(f, "{} before, no dip", percent(Some(before))),
            Self::Fell { before, lowest } => write!(
                f,
                "{} before, lowest {}",
                percent(Some(before)),
                percent(Some(lowest))
            ),
        }
    }
}

/// Whether the run has a price, and a busy machine may have changed it. Late refills cause misses of their own.
pub(super) fn is_late(outcome: &RunResult) -> bool {
    outcome.generator.was_starved && !changes(outcome).is_empty()
}

/// The price of the same changes in the run's simulation.
pub(super) fn simulated(outcome: &RunResult) -> Option<Hits> {
    let run = outcome
        .predicted
        .as_ref()
        .filter(|run| !changes_of(run).is_empty())?;
    Some(Hits(lost_in(run)))
}

/// The sentences that stand beside the price of a run that was late.
pub(crate) fn lateness(outcome: &RunResult) -> Option<String> {
    let simulated = simulated(outcome).map(|hits| format!(" Simulated, the run {}.", hits.verb()));
    is_late(outcome).then(|| {
        format!(
            "The machine was busy and requests were late, which can change this cost.{}",
            simulated.unwrap_or_default()
        )
    })
}

/// The ordinary day of a site, with which the database's reads after a change are compared.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usual {
    pub(crate) hit_rate: f64,
    /// The keys that clients read in a second.
    pub(crate) reads: f64,
}

impl Usual {
    /// A multiple of fewer misses says nothing.
    pub(crate) const MISSES_MIN: f64 = 0.0005;

    /// The database's reads in a second.
    pub(crate) fn misses(self, hit_rate: f64) -> f64 {
        (1.0 - hit_rate) * self.reads
    }

    fn times(self, hit_rate: f64) -> Option<f64> {
        (1.0 - self.hit_rate >= Self::MISSES_MIN).then(|| (1.0 - hit_rate) / (1.0 - self.hit_rate))
    }

    /// The database's reads for a table: `1.20×`, or `40/s` if it usually has hardly any.
    pub(crate) fn cell(self, hit_rate: f64) -> String {
        match self.times(hit_rate) {
            None => format!("{}/s", whole(self.misses(hit_rate))),
            times => factor(times),
        }
    }

    /// The same for a sentence, such as `1.20× its reads`.
    pub(crate) fn words(self, hit_rate: f64) -> String {
        match self.times(hit_rate) {
            None => format!(
                "{} reads a second instead of almost none",
                whole(self.misses(hit_rate))
            ),
            times => format!("{} its reads", factor(times)),
        }
    }
}

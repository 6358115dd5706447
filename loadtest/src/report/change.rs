//! What the changes of a run cost. The sentences, the tables and the advice of a report share these figures, so
//! that they agree.

use crate::measure::caveat::Caveat;
use crate::measure::event::{clause, happened_together};
use crate::measure::label::{Label, Target};
use crate::measure::outcome::{EventSummary, Outcome, Recovery, Row, ThresholdEnd, ThresholdResult, ratio};
use crate::number::{count, seconds, three_digits};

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
pub(super) fn changes(outcome: &Outcome) -> Vec<&EventSummary> {
    let events = outcome.measured.events.iter();
    events
        .filter(|event| event.baseline.is_some() && event.after.minimum.is_some())
        .collect()
}

/// Says what happened in a change, and in the events that share its price.
pub(super) fn what(outcome: &Outcome, change: &EventSummary) -> String {
    happened_together(&outcome.measured.events, change)
}

/// Whether the scenario expects what these metrics count: it has a threshold that allows some, and none has failed.
fn is_expected(outcome: &Outcome, metrics: &[&str]) -> bool {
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

/// The reads that returned an outdated value. 0 if the scenario expects them.
pub(super) fn unexpected_stale_reads(outcome: &Outcome) -> u64 {
    match is_expected(outcome, &["stale_reads"]) {
        true => 0,
        false => outcome.measured.run.totals.stale_reads,
    }
}

pub(super) fn failed_share(outcome: &Outcome) -> f64 {
    let totals = &outcome.measured.run.totals;
    ratio(totals.failed(), totals.offered).unwrap_or(0.0)
}

/// Whether many requests failed, or any in an outage, although the scenario does not expect that.
pub(super) fn has_unexpected_failures(outcome: &Outcome) -> bool {
    let has_outage = outcome
        .measured
        .events
        .iter()
        .any(|event| event.action == "outage");
    failed_share(outcome) > if has_outage { 0.0 } else { FAILED }
        && !is_expected(outcome, &["errors", "error_rate", "timeouts", "requests.failed"])
}

/// Whether the run's size is all that can keep it from judging a threshold.
pub(super) fn is_only_a_sample(outcome: &Outcome) -> bool {
    (outcome.one_in() > 1.0 || outcome.generator.is_resized()) && !outcome.generator.was_starved
}

/// The caveat of a simulation whose events would make requests time out.
pub(super) fn without_timeouts(outcome: &Outcome) -> Option<&str> {
    let caveat = Caveat::NoDelay.of(outcome).or(Caveat::NoTimeouts.of(outcome));
    caveat.filter(|_| outcome.simulated)
}

/// The misses without a reason, if they are many and no simulation has priced them.
pub(super) fn unknown_misses(outcome: &Outcome) -> Option<u64> {
    let totals = &outcome.measured.run.totals;
    let is_priced = outcome.unpredictable.is_none() && !changes(outcome).is_empty();
    let least = (UNKNOWN.0 * totals.gets as f64).max(UNKNOWN.1);
    Some(totals.unknown_misses()).filter(|unknown| *unknown as f64 >= least && !is_priced)
}

/// The servers that did not answer when the run began, as in `b and c were down from the start`.
pub(super) fn down_from_start(outcome: &Outcome) -> Option<String> {
    let events = outcome.measured.events.iter();
    let names: Vec<String> = events
        .filter(|event| event.action == "down")
        .flat_map(|event| event.typed_label().servers().to_vec())
        .collect();
    (!names.is_empty()).then(|| clause("down", &Label::new("down", Target::Servers(names))))
}

/// Whether the run had changes, but too few reads to measure any of them.
pub(super) fn is_unmeasured(outcome: &Outcome) -> bool {
    changes(outcome).is_empty() && outcome.measured.events.iter().any(EventSummary::is_change)
}

pub(super) fn costliest(outcome: &Outcome) -> Option<&EventSummary> {
    changes(outcome)
        .into_iter()
        .max_by(|a, b| a.cost().total_cmp(&b.cost()))
}

/// The extra database reads from an event until the next one, as a whole number. Negative if reads were saved.
pub(super) fn extra_reads(event: &EventSummary) -> f64 {
    let after = event.after;
    let exact = after.effect.map(|effect| effect.lost - effect.spared);
    // Adding zero turns -0 into 0.
    exact
        .or(after.extra_reads)
        .or(after.excess_misses)
        .unwrap_or(0.0)
        .round()
        + 0.0
}

pub(super) fn all_extra_reads(outcome: &Outcome) -> f64 {
    changes(outcome)
        .into_iter()
        .map(extra_reads)
        .fold(0.0, |sum, reads| sum + reads)
}

/// The hits that all changes cost. Negative if they gained hits.
pub(super) fn lost_hits(outcome: &Outcome) -> f64 {
    let lost = |event: &EventSummary| {
        let exact = event.after.effect.map(|effect| effect.lost.round());
        exact.unwrap_or_else(|| extra_reads(event))
    };
    changes(outcome).into_iter().map(lost).sum()
}

/// The hit rates with and without the changes, if they still differ at the end of the run.
pub(super) fn lasting(outcome: &Outcome) -> Option<[f64; 2]> {
    changes(outcome).last()?.after.effect?.lasting
}

/// The multiple of its reads that the database gets for good. Only fewer servers that are full lose hits for good:
/// a cold server, for example, may still warm up.
pub(super) fn for_good(outcome: &Outcome) -> Option<f64> {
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
pub(super) fn wave(outcome: &Outcome) -> f64 {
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

/// When the hit rate was back. It is not back while the run without the changes still hits more.
pub(super) fn recovery(event: &EventSummary) -> Recovery {
    match event.after.effect.and_then(|effect| effect.lasting) {
        Some([with, without]) if with < without => Recovery::Never,
        Some(_) | None => event.after.recovery,
    }
}

/// Of the changes that made the hit rate fall, the one with the lowest hit rate.
pub(super) fn deepest_fall(outcome: &Outcome) -> Option<&EventSummary> {
    let falls = changes(outcome).into_iter().filter_map(|event| {
        let (before, lowest) = (baseline(event)?, event.after.minimum?);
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
pub(super) fn peak(outcome: &Outcome) -> Option<Peak> {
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
pub(super) fn observed(outcome: &Outcome, event: &EventSummary) -> (String, &'static str) {
    let (run, changes) = (&outcome.measured.run, changes(outcome));
    let (end_seconds, end_get, end) = match changes.iter().find(|next| next.at_get > event.at_get) {
        Some(next) => (next.at_seconds, next.at_get, "the next change came"),
        None => (run.end_seconds, run.totals.gets, RUN_ENDED),
    };
    let took = (end_seconds - event.at_seconds).max(0.0);
    (duration(outcome, took, end_get.saturating_sub(event.at_get)), end)
}

/// Formats a recovery time, if there is one.
pub(super) fn long(outcome: &Outcome, after: Recovery) -> Option<String> {
    match after {
        Recovery::After { seconds, gets } => Some(duration(outcome, seconds, gets)),
        Recovery::Never | Recovery::Unknown => None,
    }
}

fn duration(outcome: &Outcome, took_seconds: f64, gets: u64) -> String {
    match outcome.counts_reads() {
        true => format!("{} reads", count(gets)),
        false => seconds(took_seconds),
    }
}

/// Formats a factor in words, such as `1.3 times` or `2 times`.
pub(super) fn times_words(times: f64) -> String {
    format!("{} times", three_digits((times * 10.0).round() / 10.0))
}

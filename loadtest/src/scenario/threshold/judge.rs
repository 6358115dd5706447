//! Decides whether a run has met its thresholds, or cannot know. Each comparison is judged alone, and one that fails
//! fails its threshold.

use super::Term;
use crate::measure::caveat::Caveat;
use crate::measure::metrics::{Scaling, Unit};
use crate::measure::outcome::{ThresholdEnd, ThresholdResult};
use crate::measure::result::RunResult;
use crate::scenario::Threshold;

/// A sample judges a count only if it lies this many standard deviations from its limit.
const DEVIATIONS: f64 = 2.0;
const CANNOT_KNOW: &str = "a sample cannot know this";

type Comparison = (Term, &'static str, Term);

struct Judged {
    end: ThresholdEnd,
    /// The values, as in `81.8 % > 90.0 %`, and the same in words.
    detail: String,
    words: String,
    /// The measured value alone. Empty if there is none.
    value: String,
}

impl Judged {
    fn without_values(end: ThresholdEnd, why: &str) -> Self {
        Self {
            end,
            detail: why.to_owned(),
            words: why.to_owned(),
            value: String::new(),
        }
    }

    fn void(self, why: &str) -> Self {
        Self {
            end: ThresholdEnd::Void,
            detail: format!("{why}: {}", self.detail),
            words: format!("{why}: {}", self.words),
            value: self.value,
        }
    }
}

/// Evaluates every threshold against a run's results.
pub(crate) fn judge(thresholds: &[Threshold], run: &mut RunResult) {
    let judge = |threshold: &Threshold| {
        let mut parts = Vec::from_iter(threshold.condition.0.iter().map(|one| in_circumstances(one, run)));
        let mut ends = [ThresholdEnd::Failed, ThresholdEnd::Void].into_iter();
        let end = ends
            .find(|end| parts.iter().any(|part| part.end == *end))
            .unwrap_or(ThresholdEnd::Held);
        parts.dedup_by(|a, b| a.end == ThresholdEnd::Void && a.detail == b.detail);
        let (details, words, values): (Vec<_>, Vec<_>, Vec<_>) = parts
            .into_iter()
            .map(|part| (part.detail, part.words, part.value))
            .collect();
        let result = ThresholdResult {
            expr: threshold.expr.clone(),
            words: threshold.condition.words(),
            why: threshold.why.clone(),
            end,
            detail: details.join(" and "),
        };
        (result, words.join(" and "), values.join(", "))
    };
    let mut judged = Vec::from_iter(thresholds.iter().map(judge));
    // A run must not pass only because no threshold asks what its sample cannot know.
    let is_open = run.facts.database.is_some() && run.caveat(Caveat::Unsure).is_some();
    if is_open && judged.iter().all(|(result, ..)| result.end == ThresholdEnd::Held) {
        let result = ThresholdResult {
            expr: "backend.failed == 0".to_owned(),
            words: "The database keeps up".to_owned(),
            why: String::new(),
            end: ThresholdEnd::Void,
            detail: CANNOT_KNOW.to_owned(),
        };
        judged.push((result, CANNOT_KNOW.to_owned(), String::new()));
    }
    run.set_thresholds(judged);
}

/// Whether a simulation of the whole site could judge more than this one.
pub(crate) fn is_hindered_by_sample(thresholds: &[Threshold], run: &RunResult) -> bool {
    let mut comparisons = thresholds.iter().flat_map(|threshold| &threshold.condition.0);
    comparisons.any(|one| doubt_of_sample(one, run).is_some())
}

fn has((left, _, right): &Comparison, scaling: Scaling) -> bool {
    left.metrics()
        .into_iter()
        .chain(right.metrics())
        .any(|(_, metric, _)| metric.scaling() == scaling)
}

fn in_circumstances(comparison: &Comparison, run: &RunResult) -> Judged {
    let judged = by_values(comparison, run);
    match judged.end {
        ThresholdEnd::Void => judged,
        // Their items take memory, so real servers can end any comparison otherwise.
        _ if run.caveat(Caveat::NoWorkloads).is_some() => {
            const WHY: &str = "a simulation has no named workloads";
            match judged.value.is_empty() {
                true => Judged::without_values(ThresholdEnd::Void, WHY),
                false => judged.void(WHY),
            }
        }
        _ if let Some(why) = doubt_of_sample(comparison, run) => judged.void(why),
        // Nothing excuses a wrong or an outdated value.
        _ if has(comparison, Scaling::AsSeen) => judged,
        ThresholdEnd::Failed if is_disturbed(comparison, run) => {
            judged.void("the machine was too busy to judge this")
        }
        ThresholdEnd::Held if run.simulated && run.caveat(Caveat::NoDelay).is_some() => {
            Judged::without_values(ThresholdEnd::Void, "a simulation has no slow network")
        }
        ThresholdEnd::Failed | ThresholdEnd::Held => judged,
    }
}

/// On a machine that is too busy, requests time out or are never sent, and every count is off.
fn is_disturbed(comparison: &Comparison, run: &RunResult) -> bool {
    match &run.predicted {
        _ if !run.generator.was_starved => false,
        Some(predicted) => {
            let mut calm = RunResult::default();
            calm.outcome.measured = predicted.clone();
            calm.outcome.simulated = true;
            by_values(comparison, &calm).end != ThresholdEnd::Failed
        }
        // Without a simulation, only failed requests show that the machine has changed the counts.
        None => {
            let of_workloads = run.measured.workloads.iter().map(|workload| &workload.run);
            of_workloads
                .chain([&run.measured.run])
                .any(|span| span.totals.failed() > 0)
        }
    }
}

/// Why the whole site may end this comparison otherwise than its sample.
fn doubt_of_sample(comparison: &Comparison, run: &RunResult) -> Option<&'static str> {
    let (left, operator, right) = comparison;
    let one_in = Some(run.one_in()).filter(|one_in| *one_in > 1.0)?;
    if has(comparison, Scaling::OfChance) {
        return Some("a sample cannot tell a slow change from chance");
    }
    let (Some(a), Some(b)) = (left.value(run), right.value(run)) else {
        return has(comparison, Scaling::IfEnoughReads).then_some("a sample has too few of these reads");
    };
    let count_and_limit = match (left, right) {
        (Term::Metric { .. }, Term::Number(..)) => Some((a, b)),
        (Term::Number(..), Term::Metric { .. }) => Some((b, a)),
        _ => None,
    };
    let count_and_limit = count_and_limit.filter(|(count, _)| *count > 0.0 && count.is_finite());
    if has(comparison, Scaling::AsSeen) {
        let (seen, limit) = count_and_limit?;
        let is_open = seen < limit || (seen <= limit && holds(a, operator, b));
        return (is_open && limit <= seen * one_in).then_some("a sample sees only a part of these reads");
    }
    if run.caveat(Caveat::Unsure).is_some() {
        return Some(CANNOT_KNOW);
    }
    if has(comparison, Scaling::OfWindow) && run.facts.scale?.has_long_windows && holds(a, operator, b) {
        return Some("a sample has too few reads to see the worst second");
    }
    // A count below `one_in` is that of a single key, which is not multiplied.
    let (count, limit) = count_and_limit.filter(|(count, limit)| *count >= one_in && *limit > 1.0)?;
    (has(comparison, Scaling::Multiplied) && (count - limit).abs() < DEVIATIONS * (count * one_in).sqrt())
        .then_some("this is within the chance of a sample")
}

/// `==` is for counts and flags, which are exact.
fn holds(a: f64, operator: &str, b: f64) -> bool {
    match operator {
        "<" => a < b,
        "<=" => a <= b,
        ">" => a > b,
        ">=" => a >= b,
        "==" => a == b,
        _ => a != b,
    }
}

fn by_values((left, operator, right): &Comparison, run: &RunResult) -> Judged {
    let metrics: Vec<_> = left.metrics().into_iter().chain(right.metrics()).collect();
    let is_simulated = |term: &Term| run.simulated || matches!(term, Term::Metric { predicted: true, .. });
    if metrics
        .iter()
        .any(|(_, metric, term)| metric.needs_real_servers() && is_simulated(term))
    {
        return Judged::without_values(
            ThresholdEnd::Void,
            "a simulation does not know the speed of the servers",
        );
    }
    let late = run.generator.late.is_some() && metrics.iter().any(|(_, metric, _)| metric.of_time);
    // A capacity search is exempt, because a rate that passed is still valid.
    if late && run.probes.is_empty() {
        let why = match run.is_resized() {
            true => "a sample does not have the load of the site",
            false => "the load generator was too slow to judge this",
        };
        return Judged::without_values(ThresholdEnd::Void, why);
    }
    let (Some(a), Some(b)) = (left.value(run), right.value(run)) else {
        let missing = metrics.iter().filter(|(.., term)| term.value(run).is_none());
        let names: Vec<&str> = missing.map(|(_, metric, _)| metric.title()).collect();
        return Judged::without_values(
            ThresholdEnd::Failed,
            &format!("not measured: {}", names.join(", ")),
        );
    };
    let end = match holds(a, operator, b) {
        true => ThresholdEnd::Held,
        false if late => ThresholdEnd::Void,
        false => ThresholdEnd::Failed,
    };
    let unit = metrics.first().map_or(Unit::Count, |(_, metric, _)| metric.unit);
    // The distance of `abs(x - y) < limit` would read as the value of x.
    let sides = if operator.starts_with('<') {
        left.distance()
    } else {
        None
    };
    if let Some((x, y)) = sides.and_then(|[x, y]| x.value(run).zip(y.value(run))) {
        let [measured, least, most] = [x, y - b, y + b].map(|value| unit.text(value));
        let words = format!("measured {measured}, expected {least} to {most}");
        return Judged {
            end,
            detail: words.clone(),
            words,
            value: measured,
        };
    }
    let relation = match *operator {
        "<" => "below ",
        "<=" => "at most ",
        ">" => "above ",
        ">=" => "at least ",
        "==" => "",
        _ => "anything but ",
    };
    let [a, b] = [a, b].map(|value| unit.text(value));
    Judged {
        end,
        detail: format!("{a} {operator} {b}"),
        words: format!("measured {a}, expected {relation}{b}"),
        value: a,
    }
}
